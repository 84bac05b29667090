//! The thread of one operation, which waits for the call, keeps its outcome, and reads the chunks of a backup.

use std::io::Read;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use bytes::Bytes;
use raftring::{Answer, Reply};
use serde_json::{Value, json};

use crate::api::check::{CheckCall, DigestCall};
use crate::{Backup, Error, Pending, RecoveredShard, Refusal};

/// How long a request waits for the outcome before it gets the state "running".
const POLL_WAIT: Duration = Duration::from_millis(500);

/// The most bytes of a backup in one response.
const CHUNK_BYTES_MAX: u64 = 4 << 20;

/// What a request wants from an operation.
pub(super) enum Ask {
    Outcome,
    Bytes { offset: u64, length: u64 },
}

/// A request that waits for the thread of its operation.
pub(super) struct Question {
    pub(super) ask: Ask,
    pub(super) reply: Reply,
}

/// A call of the member that has no outcome yet.
pub(super) enum Underway {
    Change(Pending<()>),
    Recovery(Pending<RecoveredShard>),
    Check(CheckCall),
    Digest {
        pending: DigestCall,
        /// The fields of the outcome that describe the replica.
        replica: Value,
    },
    Backup {
        pending: Pending<Backup>,
        /// False if the operator only wants a new snapshot, and will not download the backup.
        is_fetched: bool,
    },
}

/// The response to a request that is not served. It says nothing about the outcome of an operation that has begun.
pub(super) fn rejection(status: u16, message: &str) -> Answer {
    Answer::new(status, "application/json", json!({"message": message}).to_string()).expect("a valid status")
}

/// The outcome of a call that this member has not begun, and that another member may accept.
pub(super) fn unavailable(message: &str) -> Answer {
    Answer::json(json!({"state": "refused", "message": message, "try_another": true}).to_string())
}

/// Like `unavailable`, for a member with too many open operations. The client may repeat the call under the same id.
pub(super) fn full(message: &str) -> Answer {
    Answer::json(
        json!({"state": "refused", "message": message, "try_another": true, "full": true}).to_string(),
    )
}

/// Answers questions until the operation is closed, or has had none for `idle_max`. Neither cancels a membership change.
/// `record` gets the outcome once. Returns false if the client has left before the outcome, or in the middle of a download.
pub(super) fn run(
    mut call: Underway,
    questions: &Receiver<Question>,
    idle_max: Duration,
    record: impl FnOnce(&Value),
) -> bool {
    let (outcome, mut download, first) = loop {
        let Ok(question) = questions.recv_timeout(idle_max) else {
            record(&outcome_of(&Error::Unknown));
            return false;
        };
        match call.wait() {
            Ok((outcome, backup)) => break (outcome, backup.map(Download::new), question),
            Err(still_running) => call = still_running,
        }
        question.reply.answer(match question.ask {
            Ask::Outcome => Answer::json(json!({"state": "running"}).to_string()),
            Ask::Bytes { .. } => rejection(409, "the backup is not ready"),
        });
    };
    record(&outcome);
    let later = std::iter::from_fn(|| questions.recv_timeout(idle_max).ok());
    for Question { ask, reply } in [first].into_iter().chain(later) {
        reply.answer(match (ask, &mut download) {
            (Ask::Outcome, _) => Answer::json(outcome.to_string()),
            (Ask::Bytes { offset, length }, Some(download)) => match download.chunk(offset, length) {
                Ok(chunk) => Answer::new(200, "application/octet-stream", chunk).expect("a valid type"),
                Err(cause) => rejection(409, &cause),
            },
            (Ask::Bytes { .. }, None) => rejection(409, "this operation has no backup"),
        });
    }
    download.is_none_or(|it| outcome["bytes"] == it.start + it.chunk.len() as u64)
}

impl Underway {
    /// Waits for up to `POLL_WAIT`. Returns the outcome with the backup to download, or `Err(self)` while the call runs.
    fn wait(self) -> Result<(Value, Option<Backup>), Self> {
        let result = match self {
            Self::Change(pending) => pending
                .wait_timeout(POLL_WAIT)
                .map_err(Self::Change)?
                .map(|()| (json!({"state": "done"}), None)),
            Self::Check(mut call) => {
                let Some(result) = call.wait_timeout(POLL_WAIT) else { return Err(Self::Check(call)) };
                result.map(|()| (json!({"state": "done"}), None))
            }
            Self::Digest { pending, mut replica } => {
                let result = match pending.wait_timeout(POLL_WAIT) {
                    Ok(result) => result,
                    Err(pending) => return Err(Self::Digest { pending, replica }),
                };
                result.map(|digest| {
                    let value = digest.and_then(|digest| digest.value).map(|value| format!("{value:016x}"));
                    replica["state"] = json!("done");
                    replica["index"] = json!(digest.map_or(0, |digest| digest.index));
                    replica["digest"] = json!(value);
                    (replica, None)
                })
            }
            Self::Recovery(pending) => {
                let result = pending.wait_timeout(POLL_WAIT).map_err(Self::Recovery)?;
                result.map(|RecoveredShard { url, last_term, last_index }| {
                    (json!({"state": "done", "url": url, "term": last_term, "index": last_index}), None)
                })
            }
            Self::Backup { pending, is_fetched } => {
                let result = pending
                    .wait_timeout(POLL_WAIT)
                    .map_err(|pending| Self::Backup { pending, is_fetched })?;
                result.map(|backup| {
                    let done = json!({"state": "done", "index": backup.index(), "bytes": backup.size()});
                    (done, is_fetched.then_some(backup))
                })
            }
        };
        Ok(result.unwrap_or_else(|error| (outcome_of(&error), None)))
    }
}

fn outcome_of(error: &Error) -> Value {
    let Error::Refused(refusal) = error else { return json!({"state": "unknown"}) };
    json!({
        "state": "refused", "message": refusal.to_string(), "try_another": is_local(refusal),
        "kind": refusal.kind(), "reason": refusal.reason(), "cure": refusal.cure(),
    })
}

/// True if the cause may lie with this member, so that another member may accept the call.
const fn is_local(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NoLeader
            | Refusal::CatchingUp
            | Refusal::Changing
            | Refusal::NoLink
            | Refusal::SlowLink
            | Refusal::Busy
            | Refusal::Behind
            | Refusal::Ended
            | Refusal::Snapshot(_)
            | Refusal::ShardFailed(_)
            | Refusal::SlowDisk
            | Refusal::FullDisk
            | Refusal::Leaving
            | Refusal::NoReplica
            | Refusal::DifferentReplica
            | Refusal::TooFewWitnesses
    )
}

/// Serves a backup in chunks. A backup can be read only once, so the last chunk is kept in case its response is lost.
struct Download<R> {
    /// The rest of the backup, or the cause of a failed read.
    source: Result<R, String>,
    /// The offset of `chunk` in the backup.
    start: u64,
    chunk: Bytes,
}

impl<R: Read> Download<R> {
    const fn new(source: R) -> Self {
        Self { source: Ok(source), start: 0, chunk: Bytes::new() }
    }

    /// Returns up to `length` bytes, and none at the end.
    fn chunk(&mut self, offset: u64, length: u64) -> Result<Bytes, String> {
        let length = length.clamp(1, CHUNK_BYTES_MAX);
        let end = self.start + self.chunk.len() as u64;
        if offset == end {
            self.start = end;
            self.chunk = Bytes::new();
            let source = self.source.as_mut().map_err(|cause| cause.clone())?;
            let mut bytes = Vec::with_capacity(length as usize);
            if let Err(error) = source.take(length).read_to_end(&mut bytes) {
                let cause = format!("the member cannot read its snapshot: {error}");
                self.source = Err(cause.clone());
                return Err(cause);
            }
            self.chunk = bytes.into();
        } else if !(self.start..end).contains(&offset) {
            return Err(format!("a backup is fetched in order: give an offset from {} to {end}", self.start));
        }
        let first = (offset - self.start) as usize;
        Ok(self.chunk.slice(first..self.chunk.len().min(first + length as usize)))
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::mpsc::sync_channel;

    use super::*;

    #[test]
    fn the_last_chunk_can_be_fetched_again_and_in_smaller_parts() {
        let mut download = Download::new(&b"0123456789"[..]);
        for (offset, length, expected) in
            [(0, 4, "0123"), (0, 4, "0123"), (0, 1, "0"), (1, 9, "123"), (4, u64::MAX, "456789"), (10, 1, "")]
        {
            assert_eq!(download.chunk(offset, length).expect("a chunk"), expected);
            assert!(download.chunk(11, 1).is_err() && (offset < 4 || download.chunk(3, 1).is_err()));
        }
    }

    #[test]
    fn a_refusal_keeps_the_message_that_earlier_clients_show_and_has_its_cure_as_data() {
        let refusal = Refusal::RemovalPending("http://a:1".to_owned());
        let expected = json!({
            "state": "refused", "try_another": false, "kind": "removal_pending",
            "message": "the removal of http://a:1 is pending, and would follow: take it back with `cancel_removal` first",
            "reason": "the removal of http://a:1 is pending, and would follow",
            "cure": [{"action": "cancel_removal", "url": "http://a:1"}, {"action": "wait"}],
        });
        assert_eq!(outcome_of(&refusal.into()), expected);
    }

    #[test]
    fn a_chunk_is_bounded() {
        let chunk = Download::new(io::repeat(0)).chunk(0, u64::MAX).expect("a chunk");
        assert_eq!(chunk.len() as u64, CHUNK_BYTES_MAX);
    }

    #[test]
    fn no_bytes_follow_a_failed_read() {
        struct FailsOnce(bool);
        impl Read for FailsOnce {
            fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
                if std::mem::take(&mut self.0) { Err(io::Error::other("damaged")) } else { Ok(buffer.len()) }
            }
        }
        let mut download = Download::new(FailsOnce(true));
        for _ in 0..2 {
            assert!(download.chunk(0, 4).is_err_and(|cause| cause.ends_with("damaged")));
        }
    }

    #[test]
    fn an_abandoned_operation_lets_go_of_its_backup() {
        let (sender, pending) = Pending::new(Error::Unknown);
        let (_questions, asked) = sync_channel(1);
        let mut outcome = Value::Null;
        let call = Underway::Backup { pending, is_fetched: true };
        assert!(!run(call, &asked, Duration::from_millis(1), |it| outcome = it.clone()));
        assert!(sender.is_canceled());
        assert_eq!(outcome["state"], "unknown");
    }
}
