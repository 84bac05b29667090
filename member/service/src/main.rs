//! A replicated key-value store on `raftring-member`, redb and axum. This file starts and stops it.

mod admin;
mod capacity;
mod changes;
mod client;
mod command;
#[cfg(test)]
#[expect(dead_code, reason = "this program gets only some kinds of errors")]
#[path = "../../src/error_samples.rs"]
mod error_samples;
mod expiry;
mod http;
mod logging;
mod migration;
mod settings;
mod store;
mod tables;
#[cfg(test)]
mod tests;
mod watches;
mod wording;

use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::{env, io};

use axum::http::StatusCode;
#[cfg(test)]
use raftring_member as library;
use raftring_member::{Failure, Member, StartProgress, StartWatch, StateMachine};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::capacity::Capacity;
use crate::changes::Changes;
use crate::http::Problem;
use crate::settings::{Settings, USAGE};
use crate::store::Store;
use crate::tables::View;

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// What the routes share. The admin routes are served while the member starts, which takes long if it receives a large state.
struct App {
    settings: Settings,
    start: OnceLock<StartWatch>,
    member: OnceLock<Member<Store>>,
    changes: Changes,
    capacity: Capacity,
    watches: Semaphore,
    history_reads: Semaphore,
    /// False before the client port opens, and from SIGTERM on, which is before it closes.
    is_serving: AtomicBool,
    stopping: watch::Sender<bool>,
}

impl App {
    fn member(&self) -> Result<&Member<Store>, Problem> {
        self.member.get().ok_or_else(|| {
            let progress = match self.start.get().map(StartWatch::progress) {
                None => "locking the directory".to_owned(),
                // The process is about to log the failure and exit.
                Some(StartProgress::Failed(_)) => "failed: its log says why".to_owned(),
                Some(progress) => progress.to_string(),
            };
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, format!("starting: {progress}"))
        })
    }

    /// Linearizable, unless it may be `stale`.
    async fn read<T: Send + 'static>(
        &self,
        stale: bool,
        query: impl FnOnce(View) -> Result<T> + Send + 'static,
    ) -> Result<T, Problem> {
        let (member, query) = (self.member()?, |store: &Store| query(store.view()?));
        let pending = if stale { member.read_stale(query) } else { member.read(query) };
        pending.await?.map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error))
    }
}

fn main() -> ExitCode {
    let _flush_at_exit = logging::init();
    let result = match &env::args_os().skip(1).collect::<Vec<_>>()[..] {
        [] => Settings::from_environment().and_then(run),
        [command] if command == "restore" => Settings::from_environment().and_then(restore),
        [flag] if flag == "--version" => {
            println!("raftring-service {}", env!("CARGO_PKG_VERSION"));
            Ok(())
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    match error.downcast_ref::<Failure>() {
        Some(failure) => {
            tracing::error!(kind = failure.kind(), "{}", wording::of_failure(failure));
            ExitCode::from(failure.exit_code())
        }
        None => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn restore(Settings { dir, member, .. }: Settings) -> Result<()> {
    // A start that was refused after a failed restore has left an empty one.
    let is_empty = || Store::open(&dir, None, Changes::default()).is_ok_and(|store| store.applied() == 0);
    if dir.join(store::FILE).exists() && !is_empty() {
        return Err(format!("{} has a database: restore into an empty directory", dir.display()).into());
    }
    let index = raftring_member::restore(&dir, &member, io::stdin().lock())?;
    if raftring_member::count_shards(&dir)? > 0 {
        return Err(format!(
            "the backup has shards, and so is not of this service: delete {}",
            dir.display()
        )
        .into());
    }
    tracing::info!("restored the writes up to index {index}: start this member, and the others empty");
    Ok(())
}

#[tokio::main]
async fn run(settings: Settings) -> Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    // SIGHUP would end the process, and systemd would count that as a clean exit.
    let _ignored = signal(SignalKind::hangup())?;
    let mut signalled = pin!(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });
    let admins = http::Port::bind(settings.admin_listen, "KV_ADMIN_LISTEN")?.listen()?;
    // A member that found this port taken only after it had joined would exit as a dead voter.
    let client_port = http::Port::bind(settings.client_listen, "KV_CLIENT_LISTEN")?;
    let capacity = Capacity::of_this_process();
    let app = Arc::new(App {
        settings,
        start: OnceLock::new(),
        member: OnceLock::new(),
        changes: Changes::default(),
        watches: Semaphore::new(capacity.watches),
        history_reads: Semaphore::new(watches::READS_MAX),
        capacity,
        is_serving: AtomicBool::new(false),
        stopping: watch::Sender::new(false),
    });
    let (routes, never) = (admin::routes(Arc::clone(&app)), watch::Sender::new(false));
    tokio::spawn(http::serve(admins, routes, admin::CONNECTIONS_MAX, never.subscribe()));

    let (history_bytes, changes) = (app.settings.history_bytes, app.changes.clone());
    // It runs under the lock of the directory, so a second process never touches the database.
    let open = move |dir: &Path| {
        Store::open_or_migrate(dir, history_bytes, changes).map_err(|error| {
            let cure = store::cure_of_open(&*error);
            io::Error::other(format!("the database in {}: {error}; {cure}", dir.display()))
        })
    };
    let mut starting = Member::start_with(&app.settings.dir, app.settings.member.clone(), open);
    app.start.get_or_init(|| starting.watch());
    let member = tokio::select! {
        member = &mut starting => member?,
        () = &mut signalled => return Ok(starting.cancel().await?),
    };
    app.member.get_or_init(|| member.clone());
    tokio::spawn(expiry::run(member.clone(), expiry::INTERVAL));

    let listener = client_port.listen()?;
    let routes = client::routes(Arc::clone(&app));
    let clients =
        tokio::spawn(http::serve(listener, routes, app.capacity.connections, app.stopping.subscribe()));
    app.is_serving.store(true, Relaxed);
    tracing::info!("serving clients at {}", app.settings.client_listen);
    tokio::select! {
        // A full disk, for example, or the removal of this member.
        ended = member.ended() => return Ok(ended?),
        () = signalled => tracing::info!("stopping"),
    }

    app.is_serving.store(false, Relaxed);
    // From now on `can_lose_voter` does not count on this member.
    member.announce_stop();
    sleep(app.settings.drain).await;
    app.stopping.send_replace(true);
    if timeout(app.settings.request_timeout(), clients).await.is_err() {
        tracing::warn!("closing the connections of slow clients");
    }
    // This transfers the leadership, so the other members need no election timeout.
    Ok(member.stop().await?)
}
