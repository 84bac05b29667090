//! The metrics of raft itself, `raftring_member_*`. All members on a transport share one series per metric.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::family::{Families, Kind, Value};
use super::number::{Counter, Histogram, ROUND_TRIP_SECONDS};
use crate::id::MemberId;
use crate::sync::Mutex;

/// The state of a raft member, for [`MemberMetrics::report`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct MemberState {
    /// The current term.
    pub term: u64,
    /// Whether the member knows the leader of this term, which may be the member itself.
    pub has_leader: bool,
    /// Whether the member is the leader.
    pub is_leader: bool,
    /// The index of the last entry that is known to be committed.
    pub commit_index: u64,
    /// The index of the last entry that the state machine has applied.
    pub applied_index: u64,
}

/// Where a raft loop records its member's state and latencies: `transport.metrics().member`. The module
/// `raft_rs` does that for a `Member` whose `metrics` returns this. Clones refer to the same member.
#[derive(Clone, Debug, Default)]
pub struct MemberMetrics(Arc<Share>);

/// What one member adds to the totals.
#[derive(Debug, Default)]
struct Share {
    totals: Arc<Totals>,
    last: Mutex<Last>,
}

#[derive(Debug, Default)]
struct Last {
    state: Option<MemberState>,
    /// The last term whose leader the member has known.
    led_term: Option<u64>,
}

#[derive(Debug)]
struct Totals {
    sums: Mutex<Sums>,
    lags: Mutex<Vec<(MemberId, u64)>>,
    ticks: Counter,
    syncs: Histogram<16>,
    rounds: Histogram<16>,
}

/// Sums over all members that have a state. They wrap, because a peer can claim any term.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    members: u64,
    term: u64,
    has_leader: u64,
    is_leader: u64,
    commit_index: u64,
    applied_index: u64,
    leader_changes: u64,
}

impl MemberMetrics {
    /// Sets the gauges, and counts a leader change if the member knows the leader of a new term.
    pub fn report(&self, state: MemberState) {
        self.0.replace(Some(state));
    }

    /// Sets by how many entries each follower is behind the leader's log. Call it at each tick, and with an empty list while the
    /// member does not lead. It is for an engine, whose acks the transport cannot read.
    pub fn report_lags<I: Into<MemberId>>(&self, lags: impl IntoIterator<Item = (I, u64)>) {
        let lags = Vec::from_iter(lags.into_iter().map(|(follower, entries)| (follower.into(), entries)));
        *self.0.totals.lags.lock() = lags;
    }

    /// Removes the member from the gauges, because it has stopped.
    pub fn clear(&self) {
        self.0.replace(None);
    }

    /// Counts a tick of the loop. An idle member may have no rounds, so only ticks show that the loop is not blocked.
    pub fn count_tick(&self) {
        self.0.totals.ticks.add(1);
    }

    /// Records how long the member waited until a log write was durable.
    pub fn observe_sync(&self, took: Duration) {
        self.0.totals.syncs.observe(took);
    }

    /// Records the duration of one round of the loop, without the wait for work.
    pub fn observe_round(&self, took: Duration) {
        self.0.totals.rounds.observe(took);
    }

    /// Returns the metrics for the member of another group on the same transport. That member's state is
    /// included in the sums until the result is dropped.
    #[must_use]
    pub fn for_group(&self) -> Self {
        Self(Arc::new(Share { totals: Arc::clone(&self.0.totals), last: Mutex::default() }))
    }

    pub(super) fn export(&self, families: &mut Families, local: MemberId) {
        let Totals { sums, lags, ticks, syncs, rounds } = &*self.0.totals;
        let help = "Entries of the leader's log that a follower has not acked.";
        families.begin(Kind::Gauge, "raftring_follower_lag_entries", &["Local", "To"], help);
        for (follower, entries) in &*lags.lock() {
            families.sample([&local, follower], Value::Level(*entries as f64));
        }
        let sums = *sums.lock();
        let mut export = |kind, name, help, value: Option<Value>| {
            families.begin(kind, name, &["Local"], help);
            value.into_iter().for_each(|value| families.sample([&local], value));
        };
        let with_leader = sums.has_leader as f64 / sums.members as f64;
        for (name, help, level) in [
            ("raftring_member_term", "The raft term, summed over groups.", sums.term as f64),
            ("raftring_member_has_leader", "1 if a leader is known, averaged over groups.", with_leader),
            (
                "raftring_member_is_leader",
                "1 if this member is the leader, summed over groups.",
                sums.is_leader as f64,
            ),
            (
                "raftring_member_commit_index",
                "The commit index, summed over groups.",
                sums.commit_index as f64,
            ),
            (
                "raftring_member_applied_index",
                "The applied index, summed over groups.",
                sums.applied_index as f64,
            ),
        ] {
            export(Kind::Gauge, name, help, (sums.members > 0).then_some(Value::Level(level)));
        }
        let changes =
            (sums.members > 0 || sums.leader_changes > 0).then_some(Value::Count(sums.leader_changes));
        export(
            Kind::Counter,
            "raftring_member_leader_changes_total",
            "Leader changes seen: terms with a known leader.",
            changes,
        );
        let ticks = ticks.value().filter(|_| ticks.get() > 0);
        export(Kind::Counter, "raftring_member_ticks_total", "Ticks of the raft loop.", ticks);
        export(
            Kind::Histogram,
            "raftring_member_sync_seconds",
            "Time until a log write is durable.",
            syncs.value(),
        );
        export(
            Kind::Histogram,
            "raftring_member_round_seconds",
            "Duration of a round of the raft loop.",
            rounds.value(),
        );
    }
}

impl Share {
    fn replace(&self, state: Option<MemberState>) {
        let mut last = self.last.lock();
        let before = mem::replace(&mut last.state, state);
        if before == state {
            return;
        }
        let mut sums = self.totals.sums.lock();
        before.into_iter().for_each(|before| sums.change(before, u64::wrapping_sub));
        let Some(state) = state else { return };
        sums.change(state, u64::wrapping_add);
        if state.has_leader && last.led_term.replace(state.term) != Some(state.term) {
            sums.leader_changes += 1;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.replace(None);
    }
}

impl Sums {
    fn change(&mut self, state: MemberState, by: fn(u64, u64) -> u64) {
        self.members = by(self.members, 1);
        self.term = by(self.term, state.term);
        self.has_leader = by(self.has_leader, state.has_leader.into());
        self.is_leader = by(self.is_leader, state.is_leader.into());
        self.commit_index = by(self.commit_index, state.commit_index);
        self.applied_index = by(self.applied_index, state.applied_index);
    }
}

impl Default for Totals {
    fn default() -> Self {
        let seconds = || Histogram::new(&ROUND_TRIP_SECONDS);
        Self {
            sums: Mutex::default(),
            lags: Mutex::default(),
            ticks: Counter::new(),
            syncs: seconds(),
            rounds: seconds(),
        }
    }
}
