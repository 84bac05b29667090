//! The network of the release in between: it sends over raftring to each member that has it, and otherwise over the former network.

use std::io::Cursor;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{BasicNode, RaftNetworkFactory};
use raftring_openraft::Connection;
pub(crate) use raftring_openraft::{Disk, Machine, Network};

use crate::former::{Former, FormerClient};
use crate::map::{Map, Types};

pub(crate) type Raft = openraft::Raft<Types, Machine<Types, Map>>;
pub(crate) type Data = Cursor<Vec<u8>>;

pub(crate) struct Both {
    pub(crate) former: Former,
    pub(crate) new: Network<Types>,
}

pub(crate) struct Clients {
    former: FormerClient,
    new: Connection<Types, Data>,
}

impl RaftNetworkFactory<Types> for Both {
    type Network = Clients;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Clients {
        Clients {
            former: self.former.new_client(target, node).await,
            new: self.new.new_client(target, node).await,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> Clients {
        let former = self.former.new_heartbeat_client(target, node).await;
        Clients { former, new: self.new.new_heartbeat_client(target, node).await }
    }
}

impl RaftNetworkV2<Types> for Clients {
    type SnapshotData = Data;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if self.new.is_linked() {
            self.new.append_entries(rpc, option).await
        } else {
            self.former.append_entries(rpc, option).await
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.new.is_linked() {
            self.new.vote(rpc, option).await
        } else {
            self.former.vote(rpc, option).await
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Data>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        if self.new.is_linked() {
            self.new.full_snapshot(vote, snapshot, cancel, option).await
        } else {
            self.former.full_snapshot(vote, snapshot, cancel, option).await
        }
    }
}
