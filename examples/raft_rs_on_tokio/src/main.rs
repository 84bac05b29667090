//! A replicated map: raft-rs in a loop on tokio, with a durable log that is compacted, and members that join by a snapshot.
//! README.md has the commands.

mod clients;
mod engine;
mod join;
mod members;
mod round;
mod snapshot;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use raftring::events::{Level, LogObserver};
use raftring::settings::Tls;
use raftring::snapshots::SnapshotFolder;
use raftring::{ClusterId, Config, Peers, TokioInputs};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::clients::Call;
use crate::engine::Engine;
use crate::members::{Member, Members};
use crate::store::Store;

/// At an exit, the responses that are under way get so much time.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(1);

/// One member of a replicated map.
#[derive(Parser)]
struct Flags {
    /// The name that all members of the cluster share.
    #[arg(long)]
    cluster: String,
    /// A number other than 0, which no other member has ever had.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// The data directory.
    #[arg(long)]
    directory: PathBuf,
    /// Where this member listens for the others, such as http://127.0.0.1:2380. With a secret it begins with https.
    #[arg(long)]
    url: String,
    /// Where it listens for clients, such as 127.0.0.1:2379.
    #[arg(long, required_unless_present = "create")]
    clients: Option<SocketAddr>,
    /// Create a new cluster with this member as its only voter, and exit. Run this once, and never from a supervisor.
    #[arg(long, conflicts_with_all = ["clients", "join"])]
    create: bool,
    /// Join the cluster of the member at this URL, if the directory has none.
    #[arg(long, value_name = "URL")]
    join: Option<String>,
    /// The file with the cluster's secret. Only loopback addresses work without one.
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,
}

async fn start_transport(flags: &Flags, store: &Store) -> Result<(Peers, TokioInputs<Call>)> {
    let mut config = Config::new(flags.id, ClusterId(store.cluster().id));
    config.listen_urls = vec![flags.url.clone()];
    config.peer_urls = vec![flags.url.clone()];
    config.tls = flags.secret.as_ref().map(Tls::from_secret_file);
    // This disk must keep 1 GiB free.
    config.file_folder =
        Some(SnapshotFolder::open(flags.directory.join("incoming"))?.with_reserve(1 << 30, 0));
    config.observer = Arc::new(LogObserver::spawn(Level::Info, |line| eprintln!("{line}"))?);
    TokioInputs::start(config).await.context("check --url and --secret")
}

/// Only `--create` and `--join` create a database, so a member whose volume is missing does not start.
fn open_store(flags: &Flags) -> Result<Store> {
    let directory = flags.directory.display();
    let may_be_new = flags.create || flags.join.is_some();
    match Store::open(&flags.directory, &flags.cluster, flags.id, may_be_new)? {
        Some(store) if may_be_new || !store.members().is_empty() => Ok(store),
        _ => bail!(
            "{directory} has no cluster: check that its volume is mounted. A new member needs --join and a new ID, and a new \
             cluster needs one call with --create"
        ),
    }
}

/// Returns a future that is ready after SIGTERM or SIGINT.
fn termination() -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[tokio::main]
async fn main() -> Result<()> {
    let flags = Flags::parse();
    let mut termination = Box::pin(termination()?);
    // The database is locked first, so that a second process touches no file of a running one.
    let mut store = open_store(&flags)?;
    let own = Member { url: flags.url.clone(), directory: store.directory_id(), is_learner: true };
    if store.members().is_empty() {
        // A cluster must not store a URL at which this member cannot listen.
        start_transport(&flags, &store).await?.0.stop().await;
    }
    if flags.create {
        let directory = flags.directory.display();
        ensure!(store.members().is_empty(), "{directory} has a cluster: start without --create");
        return store.create_cluster(own);
    }
    store.members().check_own(flags.id, &own)?;

    let listener = TcpListener::bind(flags.clients.context("--clients")?).await.context("--clients")?;
    let mut members_of_seed = Members::default();
    if let Some(seed) = flags.join.as_ref().filter(|_| store.members().is_empty()) {
        let tls = flags.secret.as_ref().map(Tls::from_secret_file);
        let (members, cluster) = tokio::select! {
            joined = join::join(seed, flags.id, &own, store.cluster(), tls) => joined?,
            () = &mut termination => return Ok(()),
        };
        members_of_seed = members;
        store.set_cluster(cluster);
    }
    let (peers, inputs) = start_transport(&flags, &store).await?;
    members_of_seed.tell(&peers)?;

    let (is_running, has_stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, clients::router(peers.clone(), inputs.sender()));
    let server = tokio::spawn(server.with_graceful_shutdown(async { _ = has_stopped.await }).into_future());
    let engine = Engine::new(peers.clone(), store, &flags.directory.join("outgoing"))?;
    let outcome = tokio::spawn(engine.run(inputs, termination)).await?;
    drop(is_running);
    let _ = tokio::join!(peers.stop(), tokio::time::timeout(RESPONSE_TIME_MAX, server));
    outcome
}
