//! The local raft, as client requests use it.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft::{Raft, RaftTypeConfig, ReadPolicy};
use raftring::MemberId;
use raftring_openraft_shared::{ForwardError, Outcome, Replica};

/// From openraft 0.10.1 on, each append changes a follower's server metrics. A task that watches them pauses this long between two
/// changes, because its wake-ups would slow the appends down.
pub(crate) const WATCH_PAUSE: Duration = Duration::from_millis(10);

/// Waits until this raft has stopped, and returns why: a storage error, a panic, or `Raft::shutdown`.
///
/// A stopped raft never resumes, and its metrics and state machine keep their last values. A server should
/// exit with the error, so that its supervisor restarts it.
pub async fn stopped<C: RaftTypeConfig, SM: RaftStateMachine<C>>(raft: &Raft<C, SM>) -> Fatal<C> {
    let mut metrics = raft.server_metrics();
    // The first call takes an earlier change, so a raft that has stopped already needs no pause.
    while metrics.changed().await.is_ok() && metrics.changed().await.is_ok() {
        C::sleep(WATCH_PAUSE).await;
    }
    // A raft that panics reports nothing.
    raft.metrics().borrow_watched().running_state.clone().err().unwrap_or(Fatal::Panicked)
}

/// The raft of this member.
pub(crate) struct Local<C: RaftTypeConfig, SM: RaftStateMachine<C>>(pub(crate) Raft<C, SM>);

impl<C: RaftTypeConfig<NodeId: Into<MemberId>>, SM: RaftStateMachine<C>> Replica for Local<C, SM> {
    type Write = C::D;
    type Response = C::R;

    fn leader(&self) -> Result<Option<MemberId>, ForwardError> {
        if futures_util::FutureExt::now_or_never(stopped(&self.0)).is_some() {
            return Err(ForwardError::Stopped);
        }
        Ok(self.0.metrics().borrow_watched().current_leader.clone().map(Into::into))
    }

    async fn write(&self, write: C::D) -> Result<(u64, C::R), Outcome> {
        match self.0.client_write(write).await {
            Ok(written) => Ok((written.log_id.index, written.data)),
            // A write that was appended before the leader changed fails with another error.
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(Outcome::NotLeader),
            Err(_) => Err(Outcome::Unknown),
        }
    }

    async fn read_index(&self) -> Outcome {
        let read = self.0.get_read_linearizer(ReadPolicy::ReadIndex).await;
        read.map_or(Outcome::NotLeader, |read| Outcome::Done(read.read_log_id().index(), Vec::new()))
    }

    async fn applied(&self, index: u64) -> bool {
        self.0.wait(None).applied_index_at_least(Some(index), "a read").await.is_ok()
    }
}
