//! The map of openraft's examples, with the network and the disk of raftring-openraft.

#[path = "../../../../../openraft/examples/map/mod.rs"]
mod map;

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use map::{Map, Set, Types};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, Raft, SnapshotPolicy};
use raftring_member::raftring::{Config, Cores, CoresConfig, Listen};
use raftring_member_bench::{Flags, Outcome, Server, runtime, serve};
use raftring_openraft::{Disk, Machine, Network};

#[derive(Clone)]
struct MapServer {
    network: Network<Types>,
    raft: Raft<Types, Machine<Types, Map>>,
}

impl Server for MapServer {
    async fn set(&self, key: String, value: String) -> Outcome {
        self.network.write(&self.raft, Set { key, value }, Duration::from_secs(5)).await?;
        Ok(())
    }

    fn is_leader(&self) -> bool {
        self.raft.metrics().borrow_watched().state.is_leader()
    }
}

async fn run(flags: Flags) -> Outcome {
    let id = flags.urls.iter().position(|url| *url == flags.url).ok_or("its URL is not listed")? as u64 + 1;
    fs::create_dir_all(&flags.folder)?;
    let cluster = 0x1000;
    let disk = Disk::create(format!("{}/map.redb", flags.folder), id, cluster)?;
    let mut config = Config::new(id, cluster);
    config.listen = Listen::url(&flags.url)?;
    let cores = Cores::start(&CoresConfig::unpinned(1))?;
    let network = Network::start(config, &cores)?;
    // The timers and the distance of snapshots are those of `raft_server`.
    let settings = openraft::Config {
        heartbeat_interval: 100,
        election_timeout_min: 1_000,
        election_timeout_max: 2_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(100_000),
        ..openraft::Config::default()
    };
    let map = Machine::open(disk.clone())?;
    let raft = Raft::new(id, Arc::new(settings.validate()?), network.clone(), disk, map).await?;
    network.serve(raft.clone());
    if id == 1 {
        let nodes = flags.urls.iter().map(|url| BasicNode::new(url.trim_start_matches("http://")));
        raft.initialize(BTreeMap::from_iter((1..).zip(nodes))).await?;
    }
    serve(&flags, MapServer { network, raft }).await
}

fn main() -> Outcome {
    runtime()?.block_on(run(Flags::read()?))
}
