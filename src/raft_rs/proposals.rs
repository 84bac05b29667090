//! Tracks the clients that wait for their proposals.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use ::raft::eraftpb::Entry;
use ::raft::{RawNode, Storage};

use super::{StepError, propose};

/// Limit on the pending proposals in [`Proposals`]. More are refused.
pub const PROPOSALS_MAX: usize = 65_536;

/// Limit on the bytes that [`Proposals::propose_retrying`] keeps. More are refused, but a single proposal may
/// have any size.
pub const RETRY_BYTES_MAX: usize = 64 << 20;

/// Marks the context of an entry that only the leader of one term may append. The id precedes the mark, and
/// the term follows it.
const TERM_MARK: &[u8] = b"\0in term";

/// Matches applied entries to waiting clients, by the context that [`Proposals::propose`] sets in each entry.
///
/// `W` is the waiter that responds to the client, usually the sending half of a channel. If the entry is not
/// known to be applied in time, the waiter is dropped, which notifies the receiving half. The entry may still
/// be applied later.
///
/// Do not use this in a cluster with etcd members, which drop contexts. There the data of the entry must
/// carry an identifier.
#[derive(Debug)]
pub struct Proposals<W> {
    /// By the id in the context of their entry.
    waiting: HashMap<u128, Waiting<W>>,
    /// The last id. Its upper half is random, so ids differ between members and restarts.
    last: u128,
    timeout: Duration,
    /// The term and the index of the last applied entry.
    term: u64,
    index: u64,
    /// No entry from this index on was skipped by a snapshot.
    seen_from: u64,
    /// The ids of the proposals that no leader has.
    lost: Vec<u128>,
    kept_bytes: usize,
}

#[derive(Debug)]
struct Waiting<W> {
    waiter: W,
    /// Where the log stood when the entry was proposed; `None` while the proposal is lost.
    at: Option<Position>,
    deadline: Instant,
    /// The proposal's data, if it is retried.
    kept: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
struct Position {
    term: u64,
    committed: u64,
}

impl Position {
    fn of<T: Storage>(node: &RawNode<T>) -> Self {
        Self { term: node.raft.term, committed: node.raft.raft_log.committed }
    }
}

impl<W> Waiting<W> {
    fn kept_bytes(&self) -> usize {
        self.kept.as_ref().map_or(0, Vec::len)
    }
}

impl<W> Proposals<W> {
    /// An empty table, in which each proposal waits for at most `timeout`.
    pub fn new(timeout: Duration) -> Self {
        let last = u128::from(RandomState::new().hash_one(0)) << 64;
        Self {
            waiting: HashMap::new(),
            last,
            timeout,
            term: 0,
            index: 0,
            seen_from: 0,
            lost: Vec::new(),
            kept_bytes: 0,
        }
    }

    /// Proposes an entry with [`propose`], and keeps `waiter` until the entry is applied.
    ///
    /// # Errors
    /// As [`propose`]. Also [`StepError::Busy`] if too many proposals wait. The waiter is dropped.
    pub fn propose<T: Storage>(
        &mut self,
        node: &mut RawNode<T>,
        data: Vec<u8>,
        waiter: W,
    ) -> Result<(), StepError> {
        let id = self.next_id()?;
        propose(node, id.to_be_bytes().to_vec(), data)?;
        self.wait(id, Position::of(node), waiter, None);
        Ok(())
    }

    /// [`Proposals::propose`] for a write that survives a leader change, and is still applied at most once.
    ///
    /// Only the leader of the current term appends the entry. If this member first applies an entry of a
    /// later term, the write is certainly lost, and [`Proposals::retry`] proposes it to the next leader,
    /// after any writes that were proposed meanwhile. The waiter is dropped only after the timeout, or if a
    /// snapshot may contain the entry.
    ///
    /// **Every member must pass its messages to [`step`](super::step).** Any
    /// other leader would append a proposal from an earlier term, which is then applied twice.
    ///
    /// # Errors
    /// As [`Proposals::propose`].
    pub fn propose_retrying<T: Storage>(
        &mut self,
        node: &mut RawNode<T>,
        data: Vec<u8>,
        waiter: W,
    ) -> Result<(), StepError> {
        if self.kept_bytes > 0 && self.kept_bytes + data.len() > RETRY_BYTES_MAX {
            return Err(StepError::Busy);
        }
        let id = self.next_id()?;
        propose_in_term(node, id, &data)?;
        self.kept_bytes += data.len();
        self.wait(id, Position::of(node), waiter, Some(data));
        Ok(())
    }

    /// Proposes the writes of [`Proposals::propose_retrying`] again that former leaders have lost. Call it in
    /// [`Member::ticked`](super::Member::ticked).
    pub fn retry<T: Storage>(&mut self, node: &mut RawNode<T>) {
        self.lost.sort_unstable();
        self.lost.retain(|id| {
            let Some(Waiting { at, kept: Some(data), .. }) = self.waiting.get_mut(id) else { return false };
            *at = propose_in_term(node, *id, data).is_ok().then(|| Position::of(node));
            at.is_none()
        });
    }

    /// Returns the waiter of an entry that was just applied, if the entry was proposed here. Call it for
    /// every applied entry: the first entry of a new leader drops the waiters of entries that the old leader
    /// has probably lost, unless they are retried.
    pub fn applied(&mut self, entry: &Entry) -> Option<W> {
        let found = read_context(entry).and_then(|(id, _)| self.waiting.remove(&id));
        self.kept_bytes -= found.as_ref().map_or(0, Waiting::kept_bytes);
        if entry.index != self.index.wrapping_add(1) {
            self.seen_from = entry.index;
        }
        self.index = entry.index;
        if entry.term > self.term {
            self.term = entry.term;
            self.end_earlier_terms();
        }
        found.map(|waiting| waiting.waiter)
    }

    /// Drops the waiters that have timed out. Call it in [`Member::ticked`](super::Member::ticked).
    pub fn expire(&mut self) {
        let now = Instant::now();
        self.waiting.retain(|_, waiting| waiting.deadline > now);
        self.lost.retain(|id| self.waiting.contains_key(id));
        self.count_kept();
    }

    fn next_id(&mut self) -> Result<u128, StepError> {
        if self.waiting.len() >= PROPOSALS_MAX {
            return Err(StepError::Busy);
        }
        self.last += 1;
        Ok(self.last)
    }

    fn wait(&mut self, id: u128, at: Position, waiter: W, kept: Option<Vec<u8>>) {
        let deadline = Instant::now() + self.timeout;
        self.waiting.insert(id, Waiting { waiter, at: Some(at), deadline, kept });
    }

    /// No more entries of earlier terms will be applied.
    fn end_earlier_terms(&mut self) {
        self.waiting.retain(|id, waiting| {
            let Some(at) = waiting.at.filter(|at| at.term < self.term) else { return true };
            let is_lost = waiting.kept.is_some() && self.seen_from <= at.committed + 1;
            if is_lost {
                waiting.at = None;
                self.lost.push(*id);
            }
            is_lost
        });
        self.count_kept();
    }

    fn count_kept(&mut self) {
        if self.kept_bytes > 0 {
            self.kept_bytes = self.waiting.values().map(Waiting::kept_bytes).sum();
        }
    }
}

fn propose_in_term<T: Storage>(node: &mut RawNode<T>, id: u128, data: &[u8]) -> Result<(), StepError> {
    let context = [&id.to_be_bytes()[..], TERM_MARK, &node.raft.term.to_be_bytes()].concat();
    propose(node, context, data.to_vec())
}

/// The id of a proposal, and the only term in which it may be appended.
fn read_context(entry: &Entry) -> Option<(u128, Option<u64>)> {
    let (id, rest) = entry.get_context().split_first_chunk()?;
    let term = match rest {
        [] => None,
        rest => Some(u64::from_be_bytes(rest.strip_prefix(TERM_MARK)?.try_into().ok()?)),
    };
    Some((u128::from_be_bytes(*id), term))
}

/// True if a forwarded proposal must be dropped, because its member may have proposed it again.
pub(super) fn is_for_another_term(entries: &[Entry], term: u64) -> bool {
    entries.iter().filter_map(|entry| read_context(entry)?.1).any(|own| own != term)
}
