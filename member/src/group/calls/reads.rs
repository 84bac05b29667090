//! Linearizable reads. One request for the leader's commit index serves all reads that arrived before it was sent.

use std::collections::VecDeque;
use std::time::Duration;

use super::backups::Wanted;
use crate::apply::work::Read;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::{Backup, Refusal};

/// A request to raft-rs without an answer is repeated after this time, because raft-rs drops requests while there is no leader.
pub(crate) const RETRY: Duration = Duration::from_millis(200);

pub(crate) enum Reader<S> {
    State(Read<S>),
    Backup(Reply<Backup>, Wanted),
    /// The node's own read, after which it has caught up with the leader.
    CatchUp,
}

impl<S> Reader<S> {
    pub(crate) fn fail(self, refusal: Refusal) {
        match self {
            Self::State(read) => read(Err(refusal.into())),
            Self::Backup(reply, _) => reply.send(Err(refusal.into())),
            Self::CatchUp => {}
        }
    }
}

pub(crate) struct Reads<S> {
    /// What the contexts of requests begin with. The prefix is unique to this member and this start.
    prefix: Vec<u8>,
    /// The number of the last request that was sent.
    last_request: u64,
    /// When to repeat the last request, until it is answered.
    retry_at: Option<Duration>,
    /// The reads that wait for a read index. Each awaits the first request that can confirm it.
    unconfirmed: VecDeque<WaitingRead<S>>,
    /// The reads that wait for the state machine. Each awaits the entry at its read index.
    confirmed: VecDeque<WaitingRead<S>>,
    /// The first request that can confirm the last backup.
    backup_request: Option<u64>,
    lag: Lag,
}

/// A follower that was down or cut off may need a snapshot, which would leave the outcome of its forwarded writes unknown. So
/// after a time without a leader, its writes wait until it has applied an entry of a later term, or the entry at a read index.
#[derive(Clone, Copy, PartialEq)]
enum Lag {
    CaughtUp,
    Lagging,
    /// The node's own read waits until this time.
    Reading(Duration),
}

struct WaitingRead<S> {
    read: Reader<S>,
    /// The number of a request while the read is unconfirmed, and then the index of an entry.
    awaited: u64,
    deadline: Duration,
}

impl<S> Reads<S> {
    pub(crate) fn new(member: u64, start: u64) -> Self {
        let prefix = [member.to_le_bytes(), start.to_le_bytes()].concat();
        Self {
            prefix,
            last_request: 0,
            retry_at: None,
            unconfirmed: VecDeque::new(),
            confirmed: VecDeque::new(),
            backup_request: None,
            lag: Lag::Lagging,
        }
    }

    pub(crate) fn add(&mut self, read: Reader<S>, deadline: Duration) {
        let request = self.last_request + u64::from(Rule::ReadHasLaterRequest.holds());
        if matches!(read, Reader::Backup(..)) {
            self.backup_request = Some(request);
        }
        self.unconfirmed.push_back(WaitingRead { read, awaited: request, deadline });
    }

    pub(crate) fn has_callers(&self) -> bool {
        self.unconfirmed.iter().chain(&self.confirmed).any(|waiting| !matches!(waiting.read, Reader::CatchUp))
    }

    pub(crate) fn has_unconfirmed_backup(&self) -> bool {
        self.unconfirmed.front().is_some_and(|first| Some(first.awaited) <= self.backup_request)
    }

    /// The number of the request to send now. Without an answer, another one is due after `retry`.
    pub(crate) fn next_request(&mut self, now: Duration, retry: Duration) -> Option<u64> {
        if self.unconfirmed.is_empty() || self.retry_at.is_some_and(|time| now < time) {
            return None;
        }
        self.last_request += 1;
        self.retry_at = Some(now + retry);
        Some(self.last_request)
    }

    /// The context of a request to raft-rs.
    pub(crate) fn context(&self, request: u64) -> Vec<u8> {
        [&self.prefix[..], &request.to_le_bytes()].concat()
    }

    /// Makes the next request due at once, because the last request will not be answered.
    pub(crate) const fn retry(&mut self) {
        self.retry_at = None;
    }

    /// An entry of a new leader is applied. That leader has not got the last request.
    pub(crate) const fn reach_term(&mut self) {
        self.retry();
        self.lag = Lag::CaughtUp;
    }

    pub(crate) const fn lose_leader(&mut self) {
        self.lag = Lag::Lagging;
    }

    pub(crate) fn is_lagging(&self) -> bool {
        self.lag != Lag::CaughtUp
    }

    /// Begins the read that ends the lag of this member, for which writes wait, unless such a read is under way.
    pub(crate) fn catch_up(&mut self, now: Duration, deadline: Duration) {
        if !matches!(self.lag, Lag::Reading(until) if now < until) {
            self.lag = Lag::Reading(deadline);
            self.add(Reader::CatchUp, deadline);
        }
    }

    /// raft-rs has answered a request, perhaps of an earlier start.
    pub(crate) fn confirm_context(&mut self, context: &[u8], index: u64) {
        let request = context.strip_prefix(&*self.prefix).and_then(|number| number.try_into().ok());
        if let Some(request) = request {
            self.confirm(u64::from_le_bytes(request), index);
        }
    }

    /// Gives this read index to all reads that had arrived before the request was sent.
    pub(crate) fn confirm(&mut self, request: u64, index: u64) {
        if request == self.last_request {
            self.retry_at = None;
        }
        let count = self.unconfirmed.partition_point(|waiting| waiting.awaited <= request);
        self.confirmed
            .extend(self.unconfirmed.drain(..count).map(|waiting| WaitingRead { awaited: index, ..waiting }));
    }

    /// The reads that can follow the entry at `applied`.
    pub(crate) fn take_ready(&mut self, applied: u64) -> impl Iterator<Item = Reader<S>> {
        let is_ready =
            |waiting: &&WaitingRead<S>| waiting.awaited <= applied || !Rule::ReadWaitsForIndex.holds();
        let count = self.confirmed.iter().take_while(is_ready).count();
        if self.confirmed.range(..count).any(|waiting| matches!(waiting.read, Reader::CatchUp)) {
            self.lag = Lag::CaughtUp;
        }
        self.confirmed.drain(..count).map(|waiting| waiting.read)
    }

    /// Returns the reads whose time is over, each with its cause.
    pub(crate) fn take_expired(&mut self, now: Duration, refusal: &Refusal) -> Vec<(Reader<S>, Refusal)> {
        let mut expired = Vec::new();
        // A confirmed read has waited for entries that this member lacks, so only a local cause can explain its timeout.
        let local_cause = match refusal {
            Refusal::Behind | Refusal::Snapshot(_) | Refusal::SlowDisk | Refusal::FullDisk => refusal,
            _ => &Refusal::CatchingUp,
        };
        for (queue, refusal) in [(&mut self.confirmed, local_cause), (&mut self.unconfirmed, refusal)] {
            let count = queue.partition_point(|waiting| waiting.deadline <= now);
            expired.extend(queue.drain(..count).map(|waiting| (waiting.read, refusal.clone())));
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_needs_a_later_request_and_its_index() {
        let mut reads = Reads::<()>::new(1, 1);
        let now = Duration::ZERO;
        reads.catch_up(now, RETRY);
        reads.catch_up(now, RETRY);
        let first = reads.next_request(now, RETRY).expect("a read waits");
        reads.add(Reader::State(Box::new(|_| ())), RETRY);
        assert_eq!(reads.next_request(now, RETRY), None);
        reads.confirm_context(&Reads::<()>::new(1, 2).context(first), 3);
        reads.confirm_context(&reads.context(first), 5);
        assert!(reads.take_ready(4).count() == 0 && reads.is_lagging());
        assert!(reads.take_ready(9).count() == 1 && !reads.is_lagging());
        assert!(reads.has_callers() && reads.next_request(now, RETRY).is_some_and(|second| second != first));
    }
}
