//! A replicated map: raft-rs in its own loop on tokio, with a durable log that is compacted, and members that join by a snapshot.
//! README.md has the commands.

mod clients;
mod engine;
mod members;
mod snapshot;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use clap::Parser;
use raftring::events::{Level, LogObserver};
use raftring::settings::Tls;
use raftring::snapshots::SnapshotFolder;
use raftring::{ClusterId, Config, TokioInputs};
use tokio::net::TcpListener;

use crate::engine::Engine;
use crate::members::Member;
use crate::store::Store;

/// One member of a replicated map.
#[derive(Parser)]
struct Flags {
    /// The name that all members of the cluster share.
    #[arg(long)]
    cluster: String,
    /// A number other than 0, which no other member has ever had.
    #[arg(long)]
    id: u64,
    /// The data directory.
    #[arg(long)]
    directory: PathBuf,
    /// Where this member listens for the others, such as http://127.0.0.1:2380. With a secret it begins with https.
    #[arg(long)]
    url: String,
    /// Where it listens for clients, such as 127.0.0.1:2379.
    #[arg(long)]
    clients: SocketAddr,
    /// Begin a new cluster, if the directory has none.
    #[arg(long, conflicts_with = "join")]
    first: bool,
    /// Join the cluster of the member at this URL, if the directory has none.
    #[arg(long, value_name = "URL")]
    join: Option<String>,
    /// The file with the cluster's secret. Only loopback addresses work without one.
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,
}

fn config(flags: &Flags) -> Result<Config> {
    let mut config = Config::new(flags.id, ClusterId::from_name(&flags.cluster));
    config.listen_urls = vec![flags.url.clone()];
    config.peer_urls = vec![flags.url.clone()];
    config.tls = flags.secret.as_ref().map(Tls::from_secret_file);
    // This disk must keep 1 GiB free.
    config.file_folder =
        Some(SnapshotFolder::open(flags.directory.join("incoming"))?.with_reserve(1 << 30, 0));
    config.observer = Arc::new(LogObserver::spawn(Level::Info, |line| eprintln!("{line}"))?);
    Ok(config)
}

#[tokio::main]
async fn main() -> Result<()> {
    let flags = Flags::parse();
    // The database is locked first, so that a second process touches no file of a running one.
    let mut store = Store::open(&flags.directory, flags.id)?;
    let (peers, inputs) = TokioInputs::start(config(&flags)?).await?;
    let listener = TcpListener::bind(flags.clients).await.context("--clients")?;

    let own = Member { url: flags.url.clone(), directory: store.directory_id(), is_learner: true };
    if store.members().is_empty() && flags.first {
        store.begin_cluster(flags.id, own)?;
    } else if store.members().is_empty() {
        let seed = flags.join.as_ref().context("the directory has no cluster: give --first or --join")?;
        members::join(&peers, seed, own, flags.secret.as_ref().map(Tls::from_secret_file)).await?;
    }

    let router = clients::router(peers.clone(), inputs.sender());
    tokio::spawn(axum::serve(listener, router).into_future());
    let engine = Engine::new(peers.clone(), store, &flags.directory.join("outgoing"))?;
    let outcome = tokio::spawn(engine.run(inputs)).await?;
    peers.stop().await;
    outcome
}
