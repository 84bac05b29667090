//! A server with registers and lists on raftring-member, which the judge starts and injects faults into.
//!
//! `raftring-faults-server VOLUME URL CLIENT_ADDRESS MEMBER_URL...` logs to the standard output, and prints `READY` when it accepts
//! clients. On the volume, `data` is the member's directory, and `database` and `bulk` are files of the state. The database of
//! a shard is in that shard's directory.
//!
//! `raftring-faults-server restore BACKUP VOLUME URL` starts a cluster of one from a backup, and prints its state.
//!
//! `raftring-faults-server read-set-aside DIRECTORY` prints the state of a replica that was set aside.

mod calls;
mod database;
mod log;
mod node;
mod recovery;
mod settings;
mod state;
mod tally;

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::{env, thread};

use raftring_member::raftring::{Level, LogObserver};
use raftring_member::{Config, Failure};

use crate::calls::Service;
use crate::node::Node;
use crate::settings::Settings;
use crate::state::State;

const CLUSTER: &str = "faults";

/// The exit statuses that the judge expects after a removal, a failed fsync (`EIO`), a full disk (`ENOSPC`), and a
/// start at a new URL of which no member that responds knows.
const REMOVED: u8 = 3;
const DISK_FAILED: u8 = 4;
const DISK_FULL: u8 = 5;
const OTHER_URL: u8 = 6;

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let result = match &arguments[..] {
        [command, backup, volume, url] if command == "restore" => restore(backup, volume.as_ref(), url),
        [command, replica] if command == "read-set-aside" => recovery::print_set_aside(replica.as_ref()),
        [volume, url, client_address, members @ ..] => run(volume.as_ref(), url, client_address, members),
        _ => panic!(
            "give VOLUME URL CLIENT_ADDRESS MEMBER_URL..., restore BACKUP VOLUME URL, or read-set-aside DIRECTORY"
        ),
    };
    let Err(failure) = result else { return ExitCode::SUCCESS };
    println!("FAILURE {failure}");
    match failure {
        Failure::Removed => REMOVED.into(),
        Failure::OtherUrl(_) => OTHER_URL.into(),
        Failure::Disk(error) if error.to_string().contains("(os error 5)") => DISK_FAILED.into(),
        Failure::Disk(error) if error.kind() == ErrorKind::StorageFull => DISK_FULL.into(),
        _ => ExitCode::FAILURE,
    }
}

fn restore(backup: &str, volume: &Path, url: &str) -> Result<(), Failure> {
    let config = Config::new(CLUSTER, url, [url]);
    raftring_member::restore(volume.join("data"), &config, File::open(backup)?)?;
    let node = Node::open(volume, config, Settings::offline())?;
    let dump = match &node {
        Node::Plain(member) => member.read_stale(State::dump).wait(),
        Node::Sharded(_) => node.dump(),
    };
    println!("{}", dump.expect("the member runs"));
    Ok(())
}

fn run(volume: &Path, url: &str, client_address: &str, members: &[String]) -> Result<(), Failure> {
    let settings = Settings::from_environment();
    let mut config = Config::new(CLUSTER, url, members);
    // The members have their own network namespaces.
    config.allow_plaintext = true;
    config.votes = !settings.replica;
    config.log_bytes = settings.log_bytes.unwrap_or(config.log_bytes);
    config.timeout = settings.timeout.unwrap_or(config.timeout);
    config.zone = env::var("ZONE").ok();
    config.replace_after = settings.replace_after.unwrap_or(config.replace_after);
    config.logger = log::logger();
    config.observer = Arc::new(LogObserver::spawn(Level::Info, |line| println!("{line}")).expect("a thread"));

    let node = Node::open(volume, config, settings)?;
    if settings.recover_at_start {
        recovery::recover_all(node.shards());
    }
    let ended = node.ended();
    let listener = TcpListener::bind(client_address).expect("a free address for clients");
    let service = Arc::new(Service::new(node, settings));
    println!("READY");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let service = Arc::clone(&service);
            thread::spawn(move || serve(&service, &client));
        }
    });
    ended.wait()
}

/// Responds to each line with one line, until the client closes the connection.
fn serve(service: &Service, mut client: &TcpStream) {
    for request in BufReader::new(client).lines().map_while(Result::ok) {
        if client.write_all((service.respond(&request) + "\n").as_bytes()).is_err() {
            return;
        }
    }
}
