//! A linearizable store that speaks the Redis protocol, on spread shards, tokio and LSM trees.
//!
//! A command passes through the modules in this order: `connection`, `requests`, `command`, `cluster`, `store`, `rows` and `tree`.
//! Its reply returns through `replies`. This file starts and stops the member.

mod budget;
mod cluster;
mod command;
mod connection;
mod database;
mod expiry;
mod messages;
mod migration;
mod replies;
mod requests;
mod rows;
mod settings;
mod store;
mod tree;

use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, io, panic};

use raftring_member::{Failure, Shards};
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::database::Database;
use crate::settings::{HELP, Settings, vocabulary};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long a stop waits for the replies to the commands under way.
const REPLIES_WAIT_MAX: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> ExitCode {
    // The message of a panic may have a client's bytes, which must not imitate a line of the log.
    panic::set_hook(Box::new(|panic| eprintln!("raftring-redis: {}", panic.to_string().escape_debug())));
    // lsm-tree has no setting for the modes of its files.
    umask(Mode::RWXG | Mode::RWXO);
    let result = match env::args_os().nth(1) {
        None => run().await,
        Some(argument) if argument == "--help" || argument == "-h" => {
            print!("{HELP}");
            Ok(())
        }
        // The message does not quote the argument, which may be a secret.
        Some(_) => {
            let advice = "this program takes its settings from the environment: see --help".to_owned();
            Err(Failure::Config { setting: "argument", advice })
        }
    };
    let Err(failure) = result else { return ExitCode::SUCCESS };
    match &failure {
        Failure::Config { setting, advice } => {
            eprintln!("raftring-redis: {}: {advice}", vocabulary(setting).unwrap_or(setting));
        }
        Failure::Layout(_) => eprintln!("raftring-redis: KV_SHARDS: {failure}"),
        _ => eprintln!("raftring-redis: {failure}"),
    }
    // The code tells a supervisor whether a restart can help.
    ExitCode::from(failure.exit_code())
}

async fn run() -> Result<(), Failure> {
    let Settings { dir, config, layout, client_listen, drain } = Settings::from_environment()?;
    let mut signalled = pin!(stop_signal()?);
    // A member that found this port taken only after it had joined would exit as a dead voter.
    let listener = TcpListener::bind(client_listen).await;
    let listener =
        listener.map_err(|error| Failure::Start(format!("KV_CLIENT_LISTEN={client_listen}: {error}")))?;

    let mut starting = Shards::start_shared(dir, config, layout, Database::open);
    let shards = tokio::select! {
        shards = &mut starting => shards?,
        () = &mut signalled => return starting.cancel().await,
    };
    for shard in shards.all() {
        tokio::spawn(expiry::run(shards.clone(), shard));
    }
    let (close_clients, closing) = watch::channel(());
    let clients = tokio::spawn(connection::serve_all(listener, shards.clone(), closing));

    tokio::select! {
        // The member was removed, for example. The last line returns the cause.
        _ = shards.ended() => {}
        () = signalled => {
            // From now on /readyz fails, so a load balancer has the time of the drain to notice.
            shards.announce_stop();
            sleep(drain).await;
        }
    }
    drop(close_clients);
    if timeout(REPLIES_WAIT_MAX, clients).await.is_err() {
        eprintln!("raftring-redis: some clients get no reply, because the member stops");
    }
    // This transfers the leaderships, so the other members need no election.
    shards.stop().await
}

/// A panic while a lock is held fails only that replica, so the others go on.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn free_bytes(dir: &Path) -> io::Result<u64> {
    let volume = rustix::fs::statvfs(dir)?;
    Ok(volume.f_bavail * volume.f_frsize)
}

/// Completes at SIGTERM or SIGINT. SIGHUP is ignored from now on.
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    drop(signal(SignalKind::hangup())?);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
