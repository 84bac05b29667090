//! What a leader's followers need of its disk: old entries, which another thread reads a chunk at a time, or a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::ProgressState;

use crate::group::raft_state::RaftState;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;

/// The next chunk is read while fewer appends than this are in flight. It is also read at each tick, because appends may be lost.
const IN_FLIGHT_MAX: usize = 32;

/// The most chunks in one read for a follower.
const FETCH_CHUNKS_MAX: u64 = 8;

/// The assumed rate at which a follower restores a snapshot. The leader keeps the log for a silent follower for an election
/// timeout, plus the time that the last snapshot takes at this rate.
const BYTES_PER_SECOND: u64 = 10 << 20;

/// At the leader, each other member with its progress.
fn followers(state: &RaftState) -> impl Iterator<Item = (u64, &raft::Progress)> {
    let others = state.contacts.others().filter(|_| state.is_leader());
    others.filter_map(|id| Some((id, state.raft.raft.prs().get(id)?)))
}

/// The first entry that a follower may need.
const fn first_needed(progress: &raft::Progress) -> u64 {
    match progress.state {
        ProgressState::Probe => progress.next_idx,
        ProgressState::Replicate => progress.matched + 1,
        ProgressState::Snapshot => progress.pending_snapshot + 1,
    }
}

/// Which chunks of old entries a leader needs in memory.
#[derive(Default)]
pub(crate) struct FetchPlan {
    /// The followers whose fetched chunk is still of use.
    pub(crate) in_use: Vec<u64>,
    pub(crate) needed: Vec<Fetch>,
}

/// A follower needs the chunk that begins with the entry at `index`.
pub(crate) struct Fetch {
    pub(crate) follower: u64,
    pub(crate) index: u64,
}

/// `is_shard_full` says that the followers with a full disk take entries now.
pub(crate) fn plan_fetches(
    state: &RaftState,
    size: &FetchSize,
    is_shard_full: bool,
    has_ticked: bool,
) -> FetchPlan {
    let log = state.log();
    let only_on_disk = log.entries.first()..log.entries.first_in_memory();
    let mut plan = FetchPlan::default();
    let is_old = |progress: &raft::Progress| {
        only_on_disk.contains(&progress.next_idx) || only_on_disk.contains(&first_needed(progress))
    };
    for (id, progress) in followers(state).filter(|(_, progress)| is_old(progress)) {
        let health = state.contacts.health(id);
        let takes_entries = !health.is_behind || health.is_disk_full && is_shard_full;
        let has_room = takes_entries && (progress.ins.count() < IN_FLIGHT_MAX || has_ticked);
        let has_next = log.has_fetched(id, progress.next_idx);
        // Sent entries are kept if it would take long to read them again after a rejection, also when no further one must be read.
        if has_next || size.chunks(state) > 1 && log.has_fetched(id, first_needed(progress)) {
            plan.in_use.push(id);
        }
        let lacks_next = !has_next && only_on_disk.contains(&progress.next_idx);
        if lacks_next && has_room && progress.state != ProgressState::Snapshot && state.contacts.responds(id)
        {
            plan.needed.push(Fetch { follower: id, index: progress.next_idx });
        }
    }
    plan
}

/// Sizes the reads of old entries. The other voters commit without a leader's slow disk, so at one chunk for each read a follower
/// could fall further behind for ever.
#[derive(Default)]
pub(crate) struct FetchSize {
    /// When the unfinished read for each follower began.
    began: BTreeMap<u64, Duration>,
    last_took: Duration,
}

impl FetchSize {
    /// Returns how many chunks to read.
    pub(crate) fn begin(&mut self, state: &RaftState, follower: u64) -> u64 {
        self.began.insert(follower, state.now.elapsed);
        self.chunks(state)
    }

    /// One chunk for each tick that the last read took.
    fn chunks(&self, state: &RaftState) -> u64 {
        let ticks = if Rule::SlowReadsGrow.holds() { state.ticks_in(self.last_took) } else { 0 };
        (ticks as u64).clamp(1, FETCH_CHUNKS_MAX)
    }

    pub(crate) fn finish(&mut self, state: &RaftState, follower: u64) {
        if let Some(began) = self.began.remove(&follower) {
            self.last_took = state.now.elapsed.saturating_sub(began);
        }
    }
}

/// How far a leader has come in bringing a follower up to date.
#[derive(Clone, Copy, Default)]
pub(crate) struct CatchUp {
    /// The bytes written so far of the snapshot for which a follower waits.
    pub(crate) saved_bytes: Option<u64>,
    /// The committed entries that a learner has not applied, once it has restored its snapshot.
    pub(crate) learner_lag: Option<u64>,
}

pub(crate) fn describe(state: &RaftState) -> CatchUp {
    let learners = followers(state).filter(|(id, _)| !state.membership.is_voter(*id));
    let applied =
        learners.map(|(id, _)| state.contacts.health(id).applied).filter(|applied| *applied > 0).min();
    CatchUp {
        saved_bytes: is_save_progress(state).then(|| state.progress.saving.bytes()),
        learner_lag: applied.map(|applied| state.raft.raft.raft_log.committed.saturating_sub(applied)),
    }
}

/// True if a follower waits for a snapshot that may reach it. Each snapshot of a growing state is larger than the last, so the
/// saves for a follower whose transfers keep failing would look like progress for ever.
fn is_save_progress(state: &RaftState) -> bool {
    let is_futile =
        |id| state.contacts.contact(id).do_snapshots_keep_failing() && Rule::FutileSaveIsNoProgress.holds();
    beyond_log(state).any(|id| state.contacts.responds(id) && !is_futile(id))
}

/// The followers that need entries from before the log.
pub(crate) fn beyond_log(state: &RaftState) -> impl Iterator<Item = u64> {
    let first = state.log().entries.first();
    followers(state).filter(move |(_, progress)| first_needed(progress) < first).map(|(id, _)| id)
}

/// True if a follower that responds needs entries from before the log.
pub(crate) fn is_snapshot_awaited(state: &RaftState) -> bool {
    beyond_log(state).any(|id| state.contacts.responds(id))
}

/// The followers to which a snapshot is on its way.
pub(crate) fn snapshot_receivers(state: &RaftState) -> impl Iterator<Item = u64> {
    let receivers = followers(state).filter(|(_, progress)| progress.state == ProgressState::Snapshot);
    receivers.map(|(id, _)| id).filter(|id| state.contacts.responds(*id))
}

/// True if a follower receives a snapshot, or waits for one.
pub(crate) fn is_snapshot_needed(state: &RaftState) -> bool {
    snapshot_receivers(state).next().is_some() || is_snapshot_awaited(state)
}

/// Like [`is_snapshot_needed`], but ignores followers whose last transfer has just failed.
pub(crate) fn is_snapshot_due(state: &RaftState) -> bool {
    let first = state.log().entries.first();
    followers(state).any(|(id, progress)| {
        let needs_one = progress.state == ProgressState::Snapshot || first_needed(progress) < first;
        needs_one && state.contacts.responds(id) && state.contacts.contact(id).snapshot_pause == 0
    })
}

/// The followers that have got a snapshot from this leader, and have not caught up since.
fn after_snapshot(state: &RaftState) -> impl Iterator<Item = u64> {
    followers(state).map(|(id, _)| id).filter(|id| state.contacts.contact(*id).follows_snapshot)
}

/// A follower has caught up when it is recent, and was sent all committed entries. The next leader may have dropped even the last of them.
pub(crate) fn note_caught_up(state: &mut RaftState) {
    let raft = &state.raft.raft;
    let was_sent_all = |id| raft.prs().get(id).is_some_and(|it| it.next_idx > raft.raft_log.committed);
    let has_caught_up =
        |id: &u64| was_sent_all(*id) && state.has_applied(*id, state.indexes_ago(ELECTION_TICKS).committed);
    for id in Vec::from_iter(after_snapshot(state).filter(has_caught_up)) {
        state.contacts.note_caught_up(id);
    }
}

/// True if a follower still needs the entries after its snapshot. Only this leader has kept them for it, so another one might have
/// to send a second snapshot.
pub(crate) fn follows_snapshot(state: &RaftState) -> bool {
    let is_in_log = |id| beyond_log(state).all(|beyond| beyond != id);
    after_snapshot(state).any(|id| state.contacts.responds(id) && is_in_log(id))
        && Rule::CatchUpEndsBeforeYield.holds()
}

/// The first entry to keep for followers. A follower that is receiving a large snapshot would otherwise need another afterwards.
pub(crate) fn first_to_keep(state: &RaftState, state_bytes: u64) -> u64 {
    let ticks = ELECTION_TICKS + state.ticks_in(Duration::from_secs(state_bytes / BYTES_PER_SECOND));
    let heard = followers(state).filter(|(id, _)| state.contacts.was_heard_within(*id, ticks));
    let needed = heard.map(|(_, progress)| first_needed(progress));
    needed.filter(|index| *index >= state.log().entries.first()).min().unwrap_or(u64::MAX)
}
