//! Three members of a replicated map in one process. Their leader is stopped, and the others continue.
//!
//!     cargo run -p raftring-openraft --example three_members -- [CLUSTER]

mod map;

use std::{collections::BTreeMap, error::Error, net::TcpListener, sync::Arc, time::Duration};

use openraft::{BasicNode, Raft};
use raftring::{ClusterId, Config, Cores, CoresConfig, Level, Listen, LogObserver};
use raftring_openraft::{Disk, Machine, Network};

use map::{Map, Set, Types};

const PATIENCE: Duration = Duration::from_secs(20);

struct Member {
    address: String,
    network: Network<Types>,
    raft: Raft<Types, Machine<Types, Map>>,
    map: Machine<Types, Map>,
}

/// Starts a new member. To restart one, call `Disk::open` instead of `Disk::create`.
async fn start(cluster: ClusterId, id: u64, cores: &Cores) -> Result<Member, Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let mut config = Config::new(id, cluster);
    config.listen = Listen::Listener(listener);
    config.observer = Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{line}"))?);
    let network = Network::start(config, cores)?;

    let file = std::env::temp_dir().join(format!("three_members-{}-{id}", std::process::id()));
    let disk = Disk::create(&file, id, cluster)?;
    std::fs::remove_file(file)?; // the open file stays until the end of the process
    let map = Machine::open(disk.clone())?;
    let settings = openraft::Config {
        heartbeat_interval: 100,
        election_timeout_min: 500,
        election_timeout_max: 1000,
        ..openraft::Config::default()
    };
    let raft = Raft::new(id, Arc::new(settings.validate()?), network.clone(), disk, map.clone()).await?;
    network.serve(raft.clone());
    Ok(Member { address, network, raft, map })
}

async fn lead(raft: &Raft<Types, Machine<Types, Map>>) {
    let leads = raft.wait(None).leader_with_quorum_acked(None, "it leads").await;
    leads.expect("raft runs");
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Each cluster has its own name, so that it refuses the members of another one.
    let name = std::env::args().nth(1).unwrap_or_else(|| format!("three_members-{}", std::process::id()));
    let cores = Cores::start(&CoresConfig::here(1))?;
    let mut members = Vec::new();
    for id in 1..=3 {
        members.push(start(ClusterId::from_name(&name), id, &cores).await?);
    }
    let nodes = members.iter().map(|member| (*member.raft.node_id(), BasicNode::new(&member.address)));
    members[0].raft.initialize(nodes.collect::<BTreeMap<_, _>>()).await?; // once in the life of the cluster

    for value in ["blue", "grey"] {
        // The leader can write as soon as the others have responded to it.
        let leading = members.iter().map(|member| Box::pin(lead(&member.raft)));
        let (_, at, _) = futures_util::future::select_all(leading).await;
        let leader = members.remove(at);
        let written = leader.raft.client_write(Set { key: "sky".into(), value: value.into() }).await?;
        println!("leader {} set sky={value}, which was {:?}", leader.raft.node_id(), written.data);
        for member in &members {
            let applied = Some(written.log_id.index);
            member.raft.wait(Some(PATIENCE)).applied_index_at_least(applied, "the write").await?;
            assert_eq!(member.map.read(|map| map.0["sky"].clone()), value);
        }
        leader.raft.shutdown().await?;
        leader.network.transport().stop().await;
    }
    Ok(())
}
