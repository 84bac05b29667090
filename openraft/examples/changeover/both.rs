//! The network of the release in between: it sends over raftring to each member that has it, and otherwise over the former network.
//!
//! It forwards the methods with a default too, because a default would replace what each network does. clippy reports a missing one.

use std::io::Cursor;

use futures_util::Stream;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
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

#[deny(clippy::missing_trait_methods)]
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

    async fn new_snapshot_client(&mut self, target: u64, node: &BasicNode) -> Clients {
        let former = self.former.new_snapshot_client(target, node).await;
        Clients { former, new: self.new.new_snapshot_client(target, node).await }
    }
}

#[deny(clippy::missing_trait_methods)]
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

    /// A stream stays on its network. When it fails, openraft starts another one.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.new.is_linked() {
            self.new.stream_append(input, option)
        } else {
            self.former.stream_append(input, option)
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

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.new.is_linked() {
            self.new.pre_vote(rpc, option).await
        } else {
            self.former.pre_vote(rpc, option).await
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        if self.new.is_linked() {
            self.new.transfer_leader(rpc, option).await
        } else {
            self.former.transfer_leader(rpc, option).await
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

    fn backoff(&self) -> Option<Backoff> {
        if self.new.is_linked() { self.new.backoff() } else { self.former.backoff() }
    }
}
