//! What other threads pass to the raft loop.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::Result;
use bytes::Bytes;
use raft::eraftpb::SnapshotMetadata;
use raftring::raft_rs::{self, Mail};
use raftring::raftpb::Message;
use raftring::{Origin, Raft as _};
use tokio::sync::oneshot;

use crate::etcd::mvccpb::KeyValue;
use crate::etcd::peer::Question;
use crate::member_client::Versions;
use crate::node::Status;
use crate::state::State;

/// Limit on the payload bytes of received messages that wait for the raft loop; a single message may have any
/// size. The transport keeps further messages. A round copies its entries several times on their way to the
/// disk.
const RECEIVED_BYTES_MAX: usize = 8 << 20;

/// The inbox of raftring, with a lower limit for received messages.
#[derive(Default)]
pub(crate) struct Inbox {
    inner: raft_rs::Inbox<Task>,
    /// The used part of [`RECEIVED_BYTES_MAX`].
    received_bytes: Mutex<usize>,
    is_closed: AtomicBool,
}

impl Inbox {
    /// Accepts as many messages from the front as fit.
    pub(crate) fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        let mut received = self.received_bytes();
        let mut fitting = 0;
        for bytes in messages.iter().map(Message::payload_bytes) {
            if bytes > 0 && *received > 0 && *received + bytes > RECEIVED_BYTES_MAX {
                break;
            }
            *received += bytes;
            fitting += 1;
        }
        let mut rest = messages.split_off(fitting);
        self.inner.process(origin, messages);
        messages.append(&mut rest);
    }

    /// Takes all input. Waits until `deadline` if there is none.
    pub(crate) fn wait(&self, deadline: Instant) -> Mail<Task> {
        let mail = self.inner.wait(deadline);
        *self.received_bytes() = 0;
        mail
    }

    /// Refuses tasks from now on, and stops the raft loop.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.inner.close();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    fn received_bytes(&self) -> MutexGuard<'_, usize> {
        self.received_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Deref for Inbox {
    type Target = raft_rs::Inbox<Task>;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

/// Responds to a client. If it is dropped, the response says that this member is shutting down.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, Refusal>>;

/// A task for the raft loop.
pub(crate) enum Task {
    /// Sets the value of a key, or deletes the key if there is no value.
    Write {
        key: Bytes,
        value: Option<Bytes>,
        reply: Reply<Written>,
    },
    /// Reads a key.
    Read {
        key: Bytes,
        reply: Reply<Option<KeyValue>>,
    },
    Status(Reply<Status>),
    TransferLeadership {
        to: u64,
        reply: Reply<()>,
    },
    /// A request of another member on the peer URL.
    Peer(Question, raftring::routes::Reply),
    /// A peer reports that this member was removed.
    Removed,
    /// This peer takes another process for this member.
    Refused(u64),
    /// This peer has accepted a connection.
    Accepted(u64),
    /// The state was written to a snapshot.
    SnapshotSaved(Result<SnapshotMetadata>),
    /// The snapshot of a received MsgSnap was read.
    SnapshotAccepted(Result<Box<(State, Message)>>),
    LogPurged(Result<()>),
    /// The versions that other members have reported.
    Versions(Result<Versions>),
}

/// What a write did.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    /// The revision after the write.
    pub(crate) revision: i64,
    /// The number of deleted keys.
    pub(crate) deleted: u64,
}

/// Why a request was not served.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Refusal {
    /// Too many requests are pending. Nothing was done.
    Busy,
    /// Nothing was done.
    NoLeader,
    /// A write may still happen.
    Timeout,
    /// The leader changed, and the new leader may not have the entry. A write may still happen.
    Lost,
    /// This member is shutting down. A write may still happen.
    Stopping,
    /// This member is shutting down, and accepts no more requests. Nothing was done.
    Closed,
    /// This member cannot do it now. Nothing was done.
    Rejected(&'static str),
    /// The entry was applied and changed nothing.
    Denied(crate::state::Refusal),
}
