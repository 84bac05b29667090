//! The RPC client for one member.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::{Either, select};
use openraft::error::{
    Fatal, InstallSnapshotError, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError,
    Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{
    AnyError, ErrorSubject, ErrorVerb, OptionalSend, RaftNetwork, RaftTypeConfig, Snapshot, StorageIOError,
    Vote,
};
use raftring::{MemberId, StreamKind};
use raftring_openraft_shared::wire::{self, Append};
use raftring_openraft_shared::{Client, Failure, Network, Rejected, SnapshotFailure};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

use crate::appends::Appends;
use crate::network::V09;

type Error<C, E = RaftError<<C as RaftTypeConfig>::NodeId>> =
    RPCError<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node, E>;

/// openraft's RPC client for one member.
pub struct Connection<C: RaftTypeConfig> {
    entries: Arc<Client<V09<C>>>,
    appends: Appends<C>,
    /// The id of this member, once its raft is served.
    own_id: Arc<OnceLock<C::NodeId>>,
}

impl<C: RaftTypeConfig> fmt::Debug for Connection<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("target", self.entries.target()).finish_non_exhaustive()
    }
}

impl<C: RaftTypeConfig> Connection<C> {
    pub(crate) fn new(
        network: &Network,
        own_id: Arc<OnceLock<C::NodeId>>,
        target: C::NodeId,
        address: &str,
    ) -> Self
    where
        C::NodeId: Into<MemberId>,
    {
        let client = |kind| Arc::new(Client::new(network, target.clone(), address, kind));
        let (entries, heartbeats) = (client(StreamKind::Msgapp), client(StreamKind::Message));
        Self { appends: Appends::new(Arc::clone(&entries), heartbeats), entries, own_id }
    }

    /// True while raftring reaches this member. During a changeover, send over the former network otherwise.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        self.entries.is_linked()
    }

    fn error<E: std::error::Error>(&self, failure: Failure, action: RPCTypes) -> Error<C, E> {
        match (failure, self.own_id.get()) {
            (Failure::Timeout(timeout), Some(id)) => {
                Timeout { action, id: id.clone(), target: self.entries.target().clone(), timeout }.into()
            }
            (Failure::Timeout(timeout), None) => {
                NetworkError::from(AnyError::error(format!("no response in {timeout:?}"))).into()
            }
            (Failure::Network(reason), _) => NetworkError::from(AnyError::error(reason)).into(),
            (Failure::Unreachable(reason), _) => Unreachable::from(AnyError::error(reason)).into(),
        }
    }
}

impl<C> RaftNetwork<C> for Connection<C>
where
    C: RaftTypeConfig,
    C::SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Send + Unpin + 'static,
{
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<C::NodeId>, Error<C>> {
        let AppendEntriesRequest { vote, prev_log_id: prev, entries, leader_commit: commit } = rpc;
        let append = Append { vote, prev: prev.clone(), entries, commit };
        let last = append.last();
        let stored = self.appends.send(append, option.soft_ttl()).await;
        match stored.map_err(|failure| self.error(failure, RPCTypes::AppendEntries))? {
            Ok(stored) if stored >= last => Ok(AppendEntriesResponse::Success),
            Ok(stored) => Ok(AppendEntriesResponse::PartialSuccess(stored)),
            Err(Rejected::HigherVote(vote)) => Ok(AppendEntriesResponse::HigherVote(vote)),
            Err(Rejected::Conflict(at)) if Some(&at) == prev.as_ref() => Ok(AppendEntriesResponse::Conflict),
            Err(Rejected::Conflict(at)) => {
                Err(self.error(Failure::Network(format!("a conflict at {at}")), RPCTypes::AppendEntries))
            }
        }
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<C>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<C::NodeId>, Error<C, RaftError<C::NodeId, InstallSnapshotError>>>
    {
        let reason = "`full_snapshot` sends snapshots".to_owned();
        Err(self.error(Failure::Unreachable(reason), RPCTypes::InstallSnapshot))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<C::NodeId>,
        option: RPCOption,
    ) -> Result<VoteResponse<C::NodeId>, Error<C>> {
        // `false`: not a leadership transfer. This is the last field of the request in openraft 0.10.
        let answer = self.entries.ask(wire::encode_vote(&(rpc, false)), option.soft_ttl()).await;
        answer.map_err(|failure| self.error(failure, RPCTypes::Vote))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<C::NodeId>,
        Snapshot { meta, snapshot }: Snapshot<C>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C::NodeId>, StreamingError<C, Fatal<C::NodeId>>> {
        let (wanted, time) = (option.snapshot_chunk_size(), option.hard_ttl());
        let sent = self.entries.send_snapshot(&vote, &meta, snapshot, wanted, time);
        let sent = match select(pin!(cancel), pin!(sent)).await {
            Either::Left((closed, _)) => return Err(closed.into()),
            Either::Right((sent, _)) => sent,
        };
        sent.map(SnapshotResponse::new).map_err(|failure| match failure {
            SnapshotFailure::Unreadable(error) => {
                let subject = ErrorSubject::Snapshot(Some(meta.signature()));
                let error = StorageIOError::new(subject, ErrorVerb::Read, AnyError::new(&error));
                StreamingError::StorageError(error.into())
            }
            SnapshotFailure::Unanswered(failure) => {
                match self.error::<Fatal<C::NodeId>>(failure, RPCTypes::InstallSnapshot) {
                    RPCError::Timeout(error) => error.into(),
                    RPCError::Unreachable(error) => error.into(),
                    RPCError::Network(error) => error.into(),
                    RPCError::RemoteError(error) => error.into(),
                    RPCError::PayloadTooLarge(error) => NetworkError::new(&error).into(),
                }
            }
        })
    }
}
