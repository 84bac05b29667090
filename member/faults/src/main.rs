//! A server with registers and lists on raftring-member, which the judge starts and injects faults into.
//!
//! `raftring-faults-server DIRECTORY URL CLIENT_ADDRESS MEMBER_URL...`
//!
//! It logs to the standard output, and prints `READY` when it accepts clients.

mod calls;
mod log;
mod settings;
mod state;

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::Arc;
use std::{env, thread};

use raftring_member::raftring::{Level, LogObserver};
use raftring_member::{Config, Failure, Member};

use crate::calls::Service;
use crate::settings::Settings;
use crate::state::State;

/// The exit statuses that the judge expects after a removal, and after a failed fsync (`EIO`).
const REMOVED: u8 = 3;
const DISK_FAILED: u8 = 4;

fn main() -> ExitCode {
    let Err(failure) = run() else { return ExitCode::SUCCESS };
    println!("FAILURE {failure}");
    match failure {
        Failure::Removed => REMOVED.into(),
        Failure::Disk(error) if error.to_string().contains("(os error 5)") => DISK_FAILED.into(),
        _ => ExitCode::FAILURE,
    }
}

fn run() -> Result<(), Failure> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [directory, url, client_address, members @ ..] = &arguments[..] else {
        panic!("give DIRECTORY URL CLIENT_ADDRESS MEMBER_URL...");
    };
    let settings = Settings::from_environment();
    let mut config = Config::new("faults", url, members);
    config.log_bytes = settings.log_bytes.unwrap_or(config.log_bytes);
    config.timeout = settings.timeout.unwrap_or(config.timeout);
    config.logger = log::logger();
    config.observer = Arc::new(LogObserver::spawn(Level::Info, |line| println!("{line}")).expect("a thread"));

    let member = Member::open(directory, config, State::new(settings))?;
    let ended = member.ended();
    let listener = TcpListener::bind(client_address).expect("a free address for clients");
    let service = Arc::new(Service::new(member, settings));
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
