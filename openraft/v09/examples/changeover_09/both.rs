//! The network of the release in between: it sends over raftring to each member that has it, and otherwise over the former network.
//!
//! It forwards the methods with a default too, because a default would replace what each network does. clippy reports a missing one.

use openraft::error::{Fatal, InstallSnapshotError, RPCError, RaftError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, SnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetwork, RaftNetworkFactory, Snapshot, Vote};
use raftring_openraft_09::Connection;
pub(crate) use raftring_openraft_09::{Disk, Machine, Network};

use crate::former::{Former, FormerClient};
use crate::map::Types;

pub(crate) type Raft = openraft::Raft<Types>;
pub(crate) type Error<E = RaftError<u64>> = RPCError<u64, BasicNode, E>;

pub(crate) struct Both {
    pub(crate) former: Former,
    pub(crate) new: Network<Types>,
}

pub(crate) struct Clients {
    former: FormerClient,
    new: Connection<Types>,
}

#[deny(clippy::missing_trait_methods)]
impl RaftNetworkFactory<Types> for Both {
    type Network = Clients;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Clients {
        Clients { former: self.former.new_client(target, node).await, new: self.new.new_client(target, node).await }
    }
}

#[deny(clippy::missing_trait_methods)]
impl RaftNetwork<Types> for Clients {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Error> {
        if self.new.is_linked() {
            self.new.append_entries(rpc, option).await
        } else {
            self.former.append_entries(rpc, option).await
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, option: RPCOption) -> Result<VoteResponse<u64>, Error> {
        if self.new.is_linked() { self.new.vote(rpc, option).await } else { self.former.vote(rpc, option).await }
    }

    /// Without this method openraft would call `install_snapshot`, which raftring does not have.
    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        if self.new.is_linked() {
            self.new.full_snapshot(vote, snapshot, cancel, option).await
        } else {
            self.former.full_snapshot(vote, snapshot, cancel, option).await
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Error<RaftError<u64, InstallSnapshotError>>> {
        self.former.install_snapshot(rpc, option).await
    }

    fn backoff(&self) -> Backoff {
        if self.new.is_linked() { self.new.backoff() } else { self.former.backoff() }
    }
}
