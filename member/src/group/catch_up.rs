//! What a leader's followers need of its disk: old entries, which another thread reads a chunk at a time, or a snapshot.

use std::time::Duration;

use raft::ProgressState;

use super::replica::Replica;
use crate::limits::ELECTION_TICKS;

/// The next chunk is read while fewer appends are on their way, and at each tick, because these may have been lost.
const IN_FLIGHT_MAX: usize = 8;

/// The log is kept for a silent member for an election timeout, and a second more for so many bytes of the last snapshot.
const BYTES_PER_SECOND: u64 = 10 << 20;

/// At the leader, each other member with its progress.
fn followers(replica: &Replica) -> impl Iterator<Item = (u64, &raft::Progress)> {
    let others = replica.peers.others().filter(|_| replica.is_leader());
    others.filter_map(|id| Some((id, replica.raft.raft.prs().get(id)?)))
}

/// The first entry that a follower may need.
const fn first_needed(progress: &raft::Progress) -> u64 {
    match progress.state {
        ProgressState::Probe => progress.next_idx,
        ProgressState::Replicate => progress.matched + 1,
        ProgressState::Snapshot => progress.pending_snapshot + 1,
    }
}

/// Returns the followers whose fetched entries are still of use, and those that need the chunk with an index.
pub(super) fn plan_fetches(replica: &Replica, has_ticked: bool) -> (Vec<u64>, Vec<(u64, u64)>) {
    let (log, mut used, mut needed) = (replica.log(), Vec::new(), Vec::new());
    let on_disk = log.entries.first()..log.entries.first_in_memory();
    for (id, progress) in followers(replica).filter(|(_, progress)| on_disk.contains(&progress.next_idx)) {
        let has_room =
            !replica.peers.health(id).is_behind && (progress.ins.count() < IN_FLIGHT_MAX || has_ticked);
        if log.has_fetched(id, progress.next_idx) {
            used.push(id);
        } else if has_room && progress.state != ProgressState::Snapshot && replica.peers.responds(id) {
            needed.push((id, progress.next_idx));
        }
    }
    (used, needed)
}

/// The followers that need entries from before the log.
pub(super) fn beyond_log(replica: &Replica) -> impl Iterator<Item = u64> {
    let first = replica.log().entries.first();
    followers(replica).filter(move |(_, progress)| first_needed(progress) < first).map(|(id, _)| id)
}

pub(super) fn is_snapshot_awaited(replica: &Replica) -> bool {
    beyond_log(replica).any(|id| replica.peers.responds(id))
}

/// True if a follower receives a snapshot, or waits for one.
pub(super) fn is_snapshot_needed(replica: &Replica) -> bool {
    let receives =
        |(id, it): (u64, &raft::Progress)| it.state == ProgressState::Snapshot && replica.peers.responds(id);
    followers(replica).any(receives) || is_snapshot_awaited(replica)
}

/// The same, apart from followers whose last transfer has just failed.
pub(super) fn is_snapshot_due(replica: &Replica) -> bool {
    let first = replica.log().entries.first();
    followers(replica).any(|(id, progress)| {
        let needs_one = progress.state == ProgressState::Snapshot || first_needed(progress) < first;
        needs_one && replica.peers.responds(id) && replica.peers.contact(id).snapshot_pause == 0
    })
}

/// The first entry to keep for followers. One that is receiving a large snapshot would otherwise need another afterwards.
pub(super) fn first_to_keep(replica: &Replica, state_bytes: u64) -> u64 {
    let ticks = ELECTION_TICKS + replica.ticks_in(Duration::from_secs(state_bytes / BYTES_PER_SECOND));
    let heard = followers(replica).filter(|(id, _)| replica.peers.was_heard_within(*id, ticks));
    let needed = heard.map(|(_, progress)| first_needed(progress));
    needed.filter(|index| *index >= replica.log().entries.first()).min().unwrap_or(u64::MAX)
}
