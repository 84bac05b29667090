//! Appends that outlive openraft's calls.
//!
//! openraft drops each call after a heartbeat interval, in which a disk may not have persisted the entries,
//! and retries it. The retry waits for the response to the first request. openraft credits a response to the
//! time of the call that returns it (`millis_since_quorum_ack`), so a late response is held until the member
//! has also acked a new heartbeat.
//!
//! On a slow link no response would arrive within one call, and replication would stall. So once such a heartbeat takes
//! more than 3/8 of `heartbeat_interval`, responses to requests up to twice that round trip old are accepted, until a
//! response is on time again.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{self, Iter};
use openraft::{LogId, RaftTypeConfig, Vote};
use raftring_openraft_shared::wire::Append;
use raftring_openraft_shared::{Client, Failure, Pipeline, Rejected, Stored, timeout};

use crate::network::V09;

/// The shortest time limit for the heartbeat that confirms a late response.
const CONFIRM_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// On a slow link, a response counts for a later call if its request is at most this many round trips old.
const AGE_ROUND_TRIPS_MAX: u32 = 2;

/// The appends to one member.
pub(crate) struct Appends<C: RaftTypeConfig> {
    entries: Arc<Client<V09<C>>>,
    /// Heartbeats do not wait behind entries.
    heartbeats: Arc<Client<V09<C>>>,
    unfinished: Option<Unfinished<C>>,
    /// The last round trip, while the link is too slow for a response within one call. Waiting for such a
    /// response would stall replication.
    slow_round_trip: Option<Duration>,
}

/// An append whose result openraft does not have yet.
struct Unfinished<C: RaftTypeConfig> {
    vote: Vote<C::NodeId>,
    /// The last entry that openraft knows to be stored.
    prev: Option<LogId<C::NodeId>>,
    /// `None` after the last response.
    append: Option<Request<C>>,
    /// A late success or conflict.
    held: Option<Stored<V09<C>>>,
    /// The heartbeat that confirms `held`.
    heartbeat: Option<Request<C>>,
}

/// A request in flight.
struct Request<C: RaftTypeConfig> {
    sent: Instant,
    pipeline: Pipeline<V09<C>, One<Append<V09<C>>>>,
}

/// A stream of one item.
type One<T> = Iter<std::array::IntoIter<T, 1>>;

type Outcome<C> = Result<Stored<V09<C>>, Failure>;

/// One call of openraft.
#[derive(Clone, Copy)]
struct Call {
    began: Instant,
    limit: Duration,
}

impl Call {
    /// The result of `work`, unless the call ends before.
    async fn wait<C: RaftTypeConfig, F: Future + Send>(self, work: F) -> Result<F::Output, Failure> {
        timeout::<V09<C>, _>(self.began + self.limit, work).await.ok_or(Failure::Timeout(self.limit))
    }

    /// Whether a response to a request that was sent at this time may be credited to this call.
    fn is_recent(self, sent: Instant, slow_round_trip: Option<Duration>) -> bool {
        self.began.saturating_duration_since(sent)
            <= slow_round_trip.unwrap_or_default() * AGE_ROUND_TRIPS_MAX
    }
}

impl<C: RaftTypeConfig> Request<C> {
    async fn start(
        client: &Arc<Client<V09<C>>>,
        append: Append<V09<C>>,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let pipeline = client.append(stream::iter([append]), limit).await?;
        Ok(Self { sent: Instant::now(), pipeline })
    }

    async fn response(&mut self, limit: Duration) -> Outcome<C> {
        poll_fn(|cx| self.pipeline.poll_next(cx)).await.unwrap_or(Err(Failure::Timeout(limit)))
    }
}

impl<C: RaftTypeConfig> Appends<C> {
    pub(crate) fn new(entries: Arc<Client<V09<C>>>, heartbeats: Arc<Client<V09<C>>>) -> Self {
        Self { entries, heartbeats, unfinished: None, slow_round_trip: None }
    }

    /// Sends an append, or waits for the entries that are in flight. The future may be dropped at any time.
    pub(crate) async fn send(&mut self, append: Append<V09<C>>, limit: Duration) -> Outcome<C> {
        let call = Call { began: Instant::now(), limit };
        if append.entries.is_empty() {
            let stored = Request::start(&self.heartbeats, append, limit).await?.response(limit).await?;
            self.slow_round_trip = None;
            return Ok(stored);
        }
        let (vote, prev) = (append.vote.clone(), append.prev.clone());
        self.unfinished.take_if(|earlier| earlier.vote != vote || earlier.prev != prev || earlier.is_done());
        let unfinished = match &mut self.unfinished {
            Some(earlier) => earlier,
            none => {
                let append = Some(Request::start(&self.entries, append, limit).await?);
                none.insert(Unfinished { vote, prev, append, held: None, heartbeat: None })
            }
        };
        let stored = unfinished.result(call, &self.heartbeats, &mut self.slow_round_trip).await?;
        match &stored {
            Ok(last) => unfinished.prev = last.clone(),
            Err(_) => self.unfinished = None,
        }
        Ok(stored)
    }
}

impl<C: RaftTypeConfig> Unfinished<C> {
    fn is_done(&self) -> bool {
        self.append.is_none() && self.held.is_none()
    }

    async fn result(
        &mut self,
        call: Call,
        heartbeats: &Arc<Client<V09<C>>>,
        slow_round_trip: &mut Option<Duration>,
    ) -> Outcome<C> {
        if let (Some(append), None) = (&mut self.append, &self.held) {
            let sent = append.sent;
            let stored = match call.wait::<C, _>(append.response(call.limit)).await {
                Ok(outcome) => {
                    self.append = None;
                    outcome?
                }
                Err(timeout) => Ok(Some(append.pipeline.progress().ok_or(timeout)?)),
            };
            if sent >= call.began {
                *slow_round_trip = None;
            }
            if call.is_recent(sent, *slow_round_trip) || matches!(stored, Err(Rejected::HigherVote(_))) {
                return Ok(stored);
            }
            self.held = Some(stored);
        }
        let confirmed = call.wait::<C, _>(self.confirm(call, heartbeats, slow_round_trip)).await??;
        let held = self.held.take().ok_or(Failure::Timeout(call.limit))?;
        Ok(confirmed.and(held))
    }

    /// Sends heartbeats until the member acks a recent heartbeat, or rejects a heartbeat.
    async fn confirm(
        &mut self,
        call: Call,
        heartbeats: &Arc<Client<V09<C>>>,
        slow_round_trip: &mut Option<Duration>,
    ) -> Outcome<C> {
        loop {
            let heartbeat = match &mut self.heartbeat {
                Some(earlier) => earlier,
                none => {
                    // This heartbeat cannot conflict, and needs no write to the member's disk.
                    let empty =
                        Append { vote: self.vote.clone(), prev: None, entries: Vec::new(), commit: None };
                    none.insert(Request::start(heartbeats, empty, call.limit.max(CONFIRM_TIMEOUT_MIN)).await?)
                }
            };
            let (sent, outcome) = (heartbeat.sent, heartbeat.response(call.limit).await);
            self.heartbeat = None;
            let acked = outcome?;
            // Judged by the previous round trip: a single delayed response does not make a slow link.
            let is_recent = call.is_recent(sent, *slow_round_trip);
            // After a shorter round trip, the next heartbeat fits into this call.
            *slow_round_trip = Some(sent.elapsed()).filter(|time| *time >= call.limit / 2);
            if is_recent || acked.is_err() {
                return Ok(acked);
            }
        }
    }
}
