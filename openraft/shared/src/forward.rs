//! Writes and reads at any member: a follower forwards them to the leader.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::{MemberId, RequestError, Responder, StreamKind};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::sync::Semaphore;

use crate::encoding::{Format, size_of_write};
use crate::formats::{Choice, Formats};
use crate::wire::{self, Invalid, Unsendable};
use crate::{Network, Version, timeout};

/// The pause before a request is retried, as long as its timeout allows.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How often a pending request checks whether the leader has changed.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum timeout; longer timeouts are capped.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Limit on the bytes of forwarded requests that a leader handles at once. A larger request is accepted while
/// there is no other.
const FORWARDED_BYTES_MAX: u32 = 64 << 20;

/// Limit on the number of these requests.
const FORWARDED_MAX: u32 = 4096;

/// A write that is committed, and applied by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written<R> {
    /// The log index of the write.
    pub index: u64,
    /// The response of the leader's state machine.
    pub data: R,
}

/// Why a write or a read has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ForwardError {
    /// No leader accepted the request in time. A write was not applied.
    #[error(
        "no leader has accepted the request in time: check that a majority of the members is running, and retry"
    )]
    NoLeader,
    /// The leader or the link to it was overloaded until the timeout. A write was not applied.
    #[error("the leader has too many requests: send more slowly")]
    Busy,
    /// The write exceeds the frame size limit. It was not applied.
    #[error("the write is too large: raise `frames.frame_bytes_max` of all members")]
    TooLarge,
    /// A member cannot encode or decode the request. A write was not applied.
    #[error(
        "the request is not supported ({0}): check that all members have types and a release that can read it"
    )]
    Unsupported(String),
    /// The leader received the write, but no readable response arrived. The write may be applied, now or
    /// later.
    #[error("the outcome of the write is unknown: retry it only if it may be applied twice")]
    OutcomeUnknown,
    /// This member has not applied the leader's entries in time.
    #[error("this member is behind the leader: retry the read, or read at another member")]
    Behind,
    /// This member's raft has stopped. A write was not applied.
    #[error("this member's raft has stopped: restart the member")]
    Stopped,
}

/// The leader's response to a forwarded request.
#[derive(Debug, Deserialize, Serialize)]
pub enum Outcome {
    /// A write has this index and this encoded response. A read must see the entries up to this index.
    Done(u64, Vec<u8>),
    /// The member is not the leader, and has not appended the write.
    NotLeader,
    /// The member has too many requests, and has not appended the write.
    Busy,
    /// The member has appended the write, and does not know whether it is committed.
    Unknown,
    /// The member cannot decode the request.
    Unsupported(String),
}

/// The operations of a raft that client requests need.
pub trait Replica: Send + Sync + 'static {
    /// A write of the application.
    type Write: Serialize + DeserializeOwned + Send;
    /// The response of the state machine.
    type Response: Serialize + DeserializeOwned + Send;

    /// The leader that this member knows. Fails with [`ForwardError::Stopped`] if raft has stopped.
    fn leader(&self) -> Result<Option<MemberId>, ForwardError>;
    /// Replicates a write, if this member is the leader. Returns its index and its response.
    fn write(
        &self,
        write: Self::Write,
    ) -> impl Future<Output = Result<(u64, Self::Response), Outcome>> + Send;
    /// ReadIndex: confirms with a quorum that this member is the leader.
    fn read_index(&self) -> impl Future<Output = Outcome> + Send;
    /// Waits until this entry is applied. Returns false if raft stops first.
    fn applied(&self, index: u64) -> impl Future<Output = bool> + Send;
}

/// A request that a member forwards to its leader.
#[derive(Clone)]
pub(crate) enum Forwarded {
    /// Its response has the same format.
    Write(Format, Bytes),
    Read,
}

/// Passes requests to this member's raft, except for writes that it could not replicate: their entries would block all later ones.
#[derive(Clone)]
pub(crate) struct Proposer {
    formats: Arc<Formats>,
    write_bytes_max: usize,
}

impl Proposer {
    pub(crate) fn new(formats: Arc<Formats>, request_bytes_max: usize) -> Self {
        Self { formats, write_bytes_max: request_bytes_max.saturating_sub(wire::WRITE_OVERHEAD_MAX) }
    }

    async fn run<R: Replica>(&self, replica: &R, request: Forwarded) -> Outcome {
        let Forwarded::Write(format, write) = request else { return replica.read_index().await };
        let write = match self.accept::<R::Write>(format, &write) {
            Ok(write) => write,
            Err(error) => return Outcome::Unsupported(error.to_string()),
        };
        match replica.write(write).await {
            Ok((index, response)) => {
                format.encode(&response).map_or(Outcome::Unknown, |bytes| Outcome::Done(index, bytes))
            }
            Err(outcome) => outcome,
        }
    }

    /// Decodes a write, and checks that it can be sent in each format that a member reads.
    fn accept<W: Serialize + DeserializeOwned>(&self, format: Format, write: &[u8]) -> Result<W, Unsendable> {
        let write = format.decode(write)?;
        let mut bytes = size_of_write(&write)?;
        if format == Format::Postcard || self.formats.has_postcard() {
            bytes = bytes.max(Format::Postcard.encode(&write)?.len());
        }
        (bytes <= self.write_bytes_max).ok_or(Unsendable::TooLarge(bytes))?;
        Ok(write)
    }
}

/// Limits the forwarded requests that a leader handles.
pub(crate) struct Admission {
    room: Arc<Semaphore>,
    proposer: Proposer,
}

impl Admission {
    pub(crate) fn new(proposer: Proposer) -> Self {
        Self { room: Arc::new(Semaphore::new(FORWARDED_BYTES_MAX as usize)), proposer }
    }

    /// Responds from a separate task. The request waits for the responses to appends, so it must not count
    /// towards the limit at which their link is no longer read.
    pub(crate) fn answer<V: Version>(&self, replica: impl Replica, request: Forwarded, responder: Responder) {
        let respond = |outcome| responder.respond(wire::response(Ok::<Outcome, ForwardError>(outcome)));
        let bytes = if let Forwarded::Write(_, write) = &request { write.len() } else { 0 };
        let Ok(permit) = Arc::clone(&self.room).try_acquire_many_owned(cost(bytes)) else {
            return respond(Outcome::Busy);
        };
        let proposer = self.proposer.clone();
        V::spawn(async move {
            respond(proposer.run(&replica, request).await);
            drop(permit);
        });
    }
}

/// The bytes with which a request of this size counts.
fn cost(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).clamp(FORWARDED_BYTES_MAX / FORWARDED_MAX, FORWARDED_BYTES_MAX)
}

/// Awaits a leader's response until the deadline, or until the leader changes. A former leader may never
/// respond: openraft 0.9 forgets a write whose entry a snapshot has replaced.
async fn until_replaced<V: Version>(
    answer: impl Future<Output = Outcome> + Send,
    is_replaced: impl Fn() -> bool,
    deadline: Instant,
) -> Outcome {
    let mut answer = pin!(answer);
    loop {
        let check = deadline.min(Instant::now() + LEADER_CHECK_INTERVAL);
        match timeout::<V, _>(check, answer.as_mut()).await {
            Some(outcome) => return outcome,
            None if check == deadline || is_replaced() => return Outcome::Unknown,
            None => {}
        }
    }
}

impl Network {
    /// Writes at the leader. The write is retried only if it certainly was not appended.
    pub async fn write<V: Version, R: Replica>(
        &self,
        replica: &R,
        write: R::Write,
        time: Duration,
    ) -> Result<Written<R::Response>, ForwardError> {
        let deadline = Instant::now() + time.min(TIMEOUT_MAX);
        let write =
            Format::Cbor.encode(&write).map_err(|error| ForwardError::Unsupported(error.to_string()))?;
        let request = Forwarded::Write(Format::Cbor, write.into());
        let (index, data) = self.forward::<V, R>(replica, request, deadline).await?;
        Ok(Written { index, data: Format::Cbor.decode(&data).map_err(|_| ForwardError::OutcomeUnknown)? })
    }

    /// Waits until this member has applied everything that was committed before the call.
    pub async fn ensure_linearizable<V: Version>(
        &self,
        replica: &impl Replica,
        time: Duration,
    ) -> Result<(), ForwardError> {
        let deadline = Instant::now() + time.min(TIMEOUT_MAX);
        let (index, _) = self.forward::<V, _>(replica, Forwarded::Read, deadline).await?;
        match timeout::<V, _>(deadline, replica.applied(index)).await {
            Some(true) => Ok(()),
            Some(false) => Err(ForwardError::Stopped),
            None => Err(ForwardError::Behind),
        }
    }

    async fn forward<V: Version, R: Replica>(
        &self,
        replica: &R,
        request: Forwarded,
        deadline: Instant,
    ) -> Result<(u64, Vec<u8>), ForwardError> {
        let proposer = self.proposer();
        let is_write = match &request {
            Forwarded::Write(_, write) if write.len() > proposer.write_bytes_max => {
                return Err(ForwardError::TooLarge);
            }
            Forwarded::Write(..) => true,
            Forwarded::Read => false,
        };
        loop {
            let leader = replica.leader()?;
            let attempt = async {
                match leader {
                    Some(leader) if leader == self.transport.id() => {
                        proposer.run(replica, request.clone()).await
                    }
                    Some(leader) => self.ask_in_its_format::<R>(leader, &request, deadline).await,
                    None => Outcome::NotLeader,
                }
            };
            let is_replaced = || matches!(replica.leader(), Ok(now @ Some(_)) if now != leader);
            let error = match until_replaced::<V>(attempt, is_replaced, deadline).await {
                Outcome::Done(index, response) => return Ok((index, response)),
                Outcome::Unsupported(reason) => return Err(ForwardError::Unsupported(reason)),
                Outcome::Unknown if is_write => return Err(ForwardError::OutcomeUnknown),
                Outcome::Unknown | Outcome::NotLeader => ForwardError::NoLeader,
                Outcome::Busy => ForwardError::Busy,
            };
            V::sleep(RETRY_PAUSE.min(deadline.saturating_duration_since(Instant::now()))).await;
            if Instant::now() >= deadline {
                return Err(error);
            }
        }
    }

    /// Converts a write and its response, if the leader reads only postcard.
    async fn ask_in_its_format<R: Replica>(
        &self,
        leader: MemberId,
        request: &Forwarded,
        deadline: Instant,
    ) -> Outcome {
        let Forwarded::Write(format, write) = request else {
            return self.ask(leader, StreamKind::Message, Choice::FIXED, request, deadline).await;
        };
        let choice = self.formats.of(leader);
        if choice.format == *format {
            return self.ask(leader, StreamKind::Msgapp, choice, request, deadline).await;
        }
        let request = match format.convert::<R::Write>(write, choice.format) {
            Ok(write) => Forwarded::Write(choice.format, write.into()),
            Err(error) => return Outcome::Unsupported(error.to_string()),
        };
        match self.ask(leader, StreamKind::Msgapp, choice, &request, deadline).await {
            Outcome::Done(index, response) => {
                let response = choice.format.convert::<R::Response>(&response, *format);
                response.map_or(Outcome::Unknown, |response| Outcome::Done(index, response))
            }
            outcome => outcome,
        }
    }

    async fn ask(
        &self,
        leader: MemberId,
        kind: StreamKind,
        choice: Choice,
        request: &Forwarded,
        deadline: Instant,
    ) -> Outcome {
        let body = wire::for_group(self.group, wire::encode_forwarded(request));
        let time = deadline.saturating_duration_since(Instant::now());
        let response = match self.transport.request(leader, kind, body, time) {
            Ok(response) => response.await,
            Err(RequestError::TooMany) => return Outcome::Busy,
            Err(_) => return Outcome::NotLeader,
        };
        match response.as_deref().map(wire::decode_response) {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(Invalid::OnlyPostcard)) => {
                self.formats.fall_back(leader, choice);
                // The leader has not read the write, so the caller may retry it.
                Outcome::NotLeader
            }
            Ok(Err(Invalid::Refused(reason))) => Outcome::Unsupported(reason),
            _ => Outcome::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Tested;

    #[tokio::test]
    async fn the_wait_for_a_leader_ends_when_it_is_replaced_and_not_before() {
        let deadline = Instant::now() + TIMEOUT_MAX;
        let silent = until_replaced::<Tested>(std::future::pending(), || true, deadline);
        assert!(matches!(silent.await, Outcome::Unknown));
        let late = async {
            Tested::sleep(2 * LEADER_CHECK_INTERVAL).await;
            Outcome::Busy
        };
        assert!(matches!(until_replaced::<Tested>(late, || false, deadline).await, Outcome::Busy));
    }

    #[test]
    fn forwarded_requests_are_limited_by_number_and_size() {
        for (bytes, admitted) in [(0, FORWARDED_MAX as usize), (1 << 20, 64), (usize::MAX, 1)] {
            let room = Admission::new(Proposer::new(Arc::default(), 0)).room;
            let permits: Vec<_> = std::iter::from_fn(|| room.try_acquire_many(cost(bytes)).ok()).collect();
            assert_eq!(permits.len(), admitted);
        }
    }
}
