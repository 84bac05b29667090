//! openraft 0.10 on each network.

#[path = "../both_versions/mod.rs"]
mod both_versions;
mod direct;
mod grpc;
mod memory;
mod network;
mod tcp;

use std::time::Duration;

use ::openraft;
use anyhow::Result;
use both_versions::{config, measure};
pub(crate) use both_versions::{on_raftring, on_tonic};
use memory::{Counter, Log, Types};
use raftring_engines::rounds::Figures;
use raftring_openraft::Network;

use crate::Plan;

type Node = openraft::Raft<Types, Counter>;

async fn wait_until_leader(raft: &Node, limit: Duration) -> Result<()> {
    raft.wait(Some(limit)).leader_with_quorum_acked(None, "it leads").await?;
    Ok(())
}

pub(crate) fn on_tcp(plan: Plan) -> Result<Figures> {
    let mut streams = tcp::connect_all()?.into_iter();
    measure(plan, async |id, _, _| {
        let (network, connections) = tcp::Network::new(streams.next().expect("each member has streams"))?;
        let raft = Node::new(id, config()?, network, Log::default(), Counter::default()).await?;
        for connection in connections {
            tokio::spawn(connection.read(raft.clone()));
        }
        Ok((raft, None))
    })
}

pub(crate) fn without_network(plan: Plan) -> Result<Figures> {
    let network = direct::Network::default();
    measure(plan, async |id, _, _| {
        let raft = Node::new(id, config()?, network.clone(), Log::default(), Counter::default()).await?;
        network.add(raft.clone());
        Ok((raft, None))
    })
}
