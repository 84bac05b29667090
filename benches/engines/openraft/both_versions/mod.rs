//! Starts three members, measures them, and stops them. This module is compiled for each version of openraft.

mod load;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use raftring::{Config, Cores, CoresConfig, Listen, Transport};
use raftring_engines::rounds::Figures;
use tokio::runtime::Runtime;

use super::memory::{Counter, Log};
use super::openraft::{self, BasicNode, SnapshotPolicy};
use super::{Network, Node, grpc, wait_until_leader};
use crate::Plan;

pub(super) fn config() -> Result<Arc<openraft::Config>> {
    let config = openraft::Config {
        heartbeat_interval: 500,
        election_timeout_min: 3_000,
        election_timeout_max: 6_000,
        snapshot_policy: SnapshotPolicy::Never,
        ..openraft::Config::default()
    };
    Ok(Arc::new(config.validate()?))
}

pub(crate) fn on_raftring(plan: Plan) -> Result<Figures> {
    measure(plan, async |id, listener, cores| {
        let mut transport_config = Config::new(id, 0x1000);
        transport_config.listen = Listen::Listener(listener);
        let network = Network::start(transport_config, cores)?;
        let raft = Node::new(id, config()?, network.clone(), Log::default(), Counter::default()).await?;
        network.serve(raft.clone());
        Ok((raft, Some(network.transport().clone())))
    })
}

pub(crate) fn on_tonic(plan: Plan) -> Result<Figures> {
    measure(plan, async |id, listener, _| {
        let raft = Node::new(id, config()?, grpc::Network, Log::default(), Counter::default()).await?;
        grpc::serve(listener, raft.clone())?;
        Ok((raft, None))
    })
}

/// Calls `start` on the runtime of each member. It returns the member, with its transport if that is raftring.
pub(super) fn measure(
    plan: Plan,
    mut start: impl AsyncFnMut(u64, TcpListener, &Cores) -> Result<(Node, Option<Transport>)>,
) -> Result<Figures> {
    let runtimes = (0..plan.runtimes).map(|_| Runtime::new()).collect::<Result<Vec<_>, _>>()?;
    let cores =
        runtimes.iter().map(|_| Cores::start(&CoresConfig::unpinned(1))).collect::<Result<Vec<_>, _>>()?;
    let (mut nodes, mut members, mut transports) = (BTreeMap::new(), Vec::new(), Vec::new());
    for id in 1..=3 {
        let at = id as usize % runtimes.len();
        let listener = TcpListener::bind("127.0.0.1:0")?;
        nodes.insert(id, BasicNode::new(listener.local_addr()?));
        let (member, transport) = runtimes[at].block_on(start(id, listener, &cores[at]))?;
        members.push(member);
        transports.extend(transport);
    }
    runtimes[1 % runtimes.len()].block_on(async {
        members[0].initialize(nodes).await?;
        wait_until_leader(&members[0], Duration::from_secs(20)).await?;
        let figures = load::loads(&members, plan.time).await?;
        for member in members {
            member.shutdown().await?;
        }
        for transport in transports {
            transport.stop().await;
        }
        Ok(figures)
    })
}
