//! openraft 0.9 on raftring and on tonic.

#[path = "../both_versions/mod.rs"]
mod both_versions;
mod grpc;
mod memory;

use std::time::Duration;

use anyhow::Result;
pub(crate) use both_versions::{on_raftring, on_tonic};
use openraft_09 as openraft;
use raftring_openraft_09::Network;

type Node = openraft::Raft<memory::Types>;

async fn wait_until_leader(raft: &Node, limit: Duration) -> Result<()> {
    raft.wait(Some(limit)).applied_index_at_least(Some(1), "it leads").await?;
    Ok(())
}
