//! The same measurement with openraft 0.9, on raftring and on tonic.

mod grpc;
mod memory;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use memory::{Counter, Log, Types};
use openraft_09::{BasicNode, Raft, RaftNetworkFactory, SnapshotPolicy};
use raftring::{Config, Cores, CoresConfig, Listen};
use tokio::runtime::Runtime;

use crate::{Failure, Kind, Leader, Load, loads};

impl Leader for Raft<Types> {
    async fn write(&self, text: String) {
        self.client_write(text).await.expect("the leader stays");
    }
}

async fn start(id: u64, network: impl RaftNetworkFactory<Types>) -> Result<Raft<Types>, Failure> {
    let config = openraft_09::Config {
        heartbeat_interval: 500,
        election_timeout_min: 3_000,
        election_timeout_max: 6_000,
        snapshot_policy: SnapshotPolicy::Never,
        ..openraft_09::Config::default()
    };
    Ok(Raft::new(id, Arc::new(config.validate()?), network, Log::default(), Counter::default()).await?)
}

/// Starts three members on these runtimes, and writes with each number of clients.
pub(crate) fn measure(kind: Kind, runtimes: &[Runtime], time: Duration) -> Result<[Load; 3], Failure> {
    let cores =
        runtimes.iter().map(|_| Cores::start(&CoresConfig::unpinned(1))).collect::<Result<Vec<_>, _>>()?;
    let (mut nodes, mut members, mut networks) = (BTreeMap::new(), Vec::new(), Vec::new());
    for id in 1..=3 {
        let at = id as usize % runtimes.len();
        let _inside = runtimes[at].enter();
        let listener = TcpListener::bind("127.0.0.1:0")?;
        nodes.insert(id, BasicNode::new(listener.local_addr()?));
        members.push(if matches!(kind, Kind::Raftring09) {
            let mut config = Config::new(id, 0x1000);
            config.listen = Listen::Listener(listener);
            let network = raftring_openraft_09::Network::start(config, &cores[at])?;
            let raft = runtimes[at].block_on(start(id, network.clone()))?;
            network.serve(raft.clone());
            networks.push(network);
            raft
        } else {
            let raft = runtimes[at].block_on(start(id, grpc::Network))?;
            grpc::serve(listener, raft.clone())?;
            raft
        });
    }
    runtimes[1 % runtimes.len()].block_on(async {
        let leader = members[0].clone();
        leader.initialize(nodes).await?;
        leader.wait(Some(Duration::from_secs(20))).applied_index_at_least(Some(1), "it leads").await?;
        let results = loads(leader, time).await?;
        for member in members {
            member.shutdown().await?;
        }
        for network in networks {
            network.transport().stop().await;
        }
        Ok(results)
    })
}
