//! The thread of one operation. It waits for the call, keeps its outcome, and reads the chunks of a backup.

use std::io::Read;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use bytes::Bytes;
use raftring::{Answer, Reply};
use serde_json::{Value, json};

use crate::{Backup, Error, Pending, RecoveredShard, Refusal};

/// A request waits so long for the outcome, and then gets "running".
const POLL_WAIT: Duration = Duration::from_millis(500);

/// One response has at most so many bytes of a backup.
const CHUNK_BYTES_MAX: u64 = 4 << 20;

pub(super) enum Ask {
    Outcome,
    Bytes { offset: u64, length: u64 },
}

pub(super) type Question = (Ask, Reply);

pub(super) enum Underway {
    Change(Pending<()>),
    Recovery(Pending<RecoveredShard>),
    /// Unless it is fetched, it only renews the snapshot.
    Backup {
        pending: Pending<Backup>,
        is_fetched: bool,
    },
}

/// A request is not served. That says nothing about an operation that has begun.
pub(super) fn rejection(status: u16, message: &str) -> Answer {
    Answer::new(status, "application/json", json!({"message": message}).to_string()).expect("a valid status")
}

/// The outcome of a call that this member has not begun, and that another one may accept.
pub(super) fn unavailable(message: &str) -> Answer {
    Answer::json(json!({"state": "refused", "message": message, "try_another": true}).to_string())
}

/// The same if it has too many open operations. The order may be repeated under the same id.
pub(super) fn full(message: &str) -> Answer {
    Answer::json(
        json!({"state": "refused", "message": message, "try_another": true, "full": true}).to_string(),
    )
}

/// Returns when the operation is closed, or has had no question for `idle_max`. That does not cancel a change.
pub(super) fn run(mut call: Underway, questions: &Receiver<Question>, idle_max: Duration) {
    let (outcome, mut download, first) = loop {
        let Ok((ask, reply)) = questions.recv_timeout(idle_max) else { return };
        match call.wait() {
            Ok((outcome, backup)) => break (outcome, backup.map(Download::new), (ask, reply)),
            Err(same) => call = same,
        }
        reply.answer(match ask {
            Ask::Outcome => Answer::json(json!({"state": "running"}).to_string()),
            Ask::Bytes { .. } => rejection(409, "the backup is not ready"),
        });
    };
    let later = std::iter::from_fn(|| questions.recv_timeout(idle_max).ok());
    for (ask, reply) in [first].into_iter().chain(later) {
        reply.answer(match (ask, &mut download) {
            (Ask::Outcome, _) => Answer::json(outcome.to_string()),
            (Ask::Bytes { offset, length }, Some(download)) => match download.chunk(offset, length) {
                Ok(chunk) => Answer::new(200, "application/octet-stream", chunk).expect("a valid type"),
                Err(cause) => rejection(409, &cause),
            },
            (Ask::Bytes { .. }, None) => rejection(409, "this operation has no backup"),
        });
    }
}

impl Underway {
    /// Returns the outcome, or itself.
    fn wait(self) -> Result<(Value, Option<Backup>), Self> {
        let result = match self {
            Self::Change(pending) => pending
                .wait_timeout(POLL_WAIT)
                .map_err(Self::Change)?
                .map(|()| (json!({"state": "done"}), None)),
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
    use Refusal::{
        Behind, Busy, CatchingUp, Changing, Ended, FullDisk, Leaving, NoLeader, NoLink, NoReplica,
        ShardFailed, SlowDisk, SlowLink, Snapshot, TooFewWitnesses,
    };
    let Error::Refused(refusal) = error else { return json!({"state": "unknown"}) };
    let is_local =
        matches!(
            refusal,
            NoLeader | CatchingUp | Changing | NoLink | SlowLink | Busy | Behind | Ended | Snapshot(_)
        ) || matches!(refusal, ShardFailed(_) | SlowDisk | FullDisk | Leaving | NoReplica | TooFewWitnesses);
    json!({"state": "refused", "message": refusal.to_string(), "try_another": is_local})
}

/// A backup can be read only once. The last chunk is kept, because its response may be lost.
struct Download<R> {
    /// After a failed read, its cause.
    source: Result<R, String>,
    start: u64,
    chunk: Bytes,
}

impl<R: Read> Download<R> {
    const fn new(source: R) -> Self {
        Self { source: Ok(source), start: 0, chunk: Bytes::new() }
    }

    /// Returns up to `length` bytes, and none at the end.
    fn chunk(&mut self, offset: u64, length: u64) -> Result<Bytes, String> {
        let (length, end) = (length.clamp(1, CHUNK_BYTES_MAX), self.start + self.chunk.len() as u64);
        if offset == end {
            (self.start, self.chunk) = (end, Bytes::new());
            let (source, mut bytes) = (self.source.as_mut().map_err(|cause| cause.clone())?, Vec::new());
            bytes.reserve_exact(length as usize);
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
        let ((sender, pending), (_questions, asked)) = (Pending::new(Error::Unknown), sync_channel(1));
        run(Underway::Backup { pending, is_fetched: true }, &asked, Duration::from_millis(1));
        assert!(sender.is_canceled());
    }
}
