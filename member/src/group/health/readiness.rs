//! Whether a replica has caught up with its leader, which is what a readiness probe asks.
//!
//! A replica takes its leader's commit index as a goal, and has caught up if it applies that entry within an election timeout. It
//! falls behind again only if it does not *receive* a goal for a long time. A majority has every committed entry, so neither a
//! lost leader nor an overload makes all members unready at once.

use std::fmt;

use crate::group::raft_state::RaftState;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;

/// How long a replica may lack committed entries, lack a leader after its start, or hang, before that counts.
pub(crate) const PATIENCE_TICKS: usize = 5 * ELECTION_TICKS;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Readiness {
    #[default]
    Behind,
    /// The replica has not caught up, and has heard no leader for a long time.
    Leaderless,
    CaughtUp,
}

/// Why a member that has started is not ready.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Unready {
    Hung,
    NoLeader,
    Behind,
    ReplicasBehind(usize),
    AllReplicasFailed,
    /// The state differs. With shards, each replica of the member differs or has failed.
    Different,
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hung => f.write_str("the member hangs: check its disk"),
            Self::NoLeader => f.write_str("the member has heard no leader: check that it reaches a majority"),
            Self::Behind => f.write_str("the member is catching up"),
            Self::ReplicasBehind(count) => write!(f, "{count} of the member's replicas are catching up"),
            Self::AllReplicasFailed => f.write_str("all of the member's replicas have failed: see its log"),
            Self::Different => f.write_str(
                "the member's state differs from the others, and gives no answer: rebuild the replicas that \
                 `raftring-ctl status` names",
            ),
        }
    }
}

/// A commit index of the leader, and the tick at which this replica learned it.
#[derive(Clone, Copy)]
struct Goal {
    index: u64,
    tick: u64,
}

#[derive(Default)]
pub(crate) struct ReadinessTracker {
    readiness: Readiness,
    goal: Option<Goal>,
    /// The last tick at which this replica knew its leader's commit index.
    leader_tick: u64,
}

impl ReadinessTracker {
    pub(crate) const fn readiness(&self) -> Readiness {
        self.readiness
    }

    pub(crate) fn tick(&mut self, state: &RaftState, is_restoring: bool) {
        let ticks_since = |tick: u64| (state.ticks - tick) as usize;
        let Some(index) = leader_commit(state) else {
            // The entries of the goal may have become unavailable with the leader.
            self.goal = None;
            if self.readiness == Readiness::Behind && ticks_since(self.leader_tick) > PATIENCE_TICKS {
                self.readiness = Readiness::Leaderless;
            }
            return;
        };
        self.leader_tick = state.ticks;
        if self.readiness == Readiness::Leaderless {
            self.readiness = Readiness::Behind;
        }

        let goal = *self.goal.get_or_insert(Goal { index, tick: state.ticks });
        let has_received = state.raft.raft.raft_log.committed >= goal.index && !is_restoring;
        if state.progress.index() >= goal.index {
            self.goal = None;
            if ticks_since(goal.tick) <= ELECTION_TICKS {
                self.readiness = Readiness::CaughtUp;
            }
        } else if !has_received && ticks_since(goal.tick) > PATIENCE_TICKS {
            self.readiness = Readiness::Behind;
        }
    }
}

/// The commit index of the leader, if that is heard.
fn leader_commit(state: &RaftState) -> Option<u64> {
    let raft = &state.raft.raft;
    let committed = raft.raft_log.committed;
    if state.is_leader() {
        return (state.applied.term == raft.term).then_some(committed);
    }
    let reported = state.contacts.contact(raft.leader_id).leader_commit;
    let reported = if Rule::ReadinessNeedsLeadersCommit.holds() { reported } else { 0 };
    state.contacts.has_reported(raft.leader_id).then_some(reported.max(committed))
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{Message, MessageType};

    use super::*;
    use crate::wire::health::HeartbeatMarks;

    /// A follower that has applied entry 1.
    struct Follower {
        state: RaftState,
        tracker: ReadinessTracker,
    }

    impl Follower {
        fn new() -> Self {
            let mut state = RaftState::follower();
            state.progress.advance(1, 1);
            state.raft.raft.become_follower(1, 2);
            Self { state, tracker: ReadinessTracker::default() }
        }

        /// Runs for some ticks, each with a heartbeat that has these marks.
        fn run(&mut self, ticks: usize, marks: Option<HeartbeatMarks>) -> Readiness {
            for _ in 0..ticks {
                if let Some(marks) = marks {
                    let mut heartbeat = Message { from: 2, term: 1, ..Message::default() };
                    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
                    marks.write(&mut heartbeat);
                    let heartbeat = raftring::raft_rs::from_raft_rs(heartbeat).expect("a valid message");
                    self.state.contacts.note_received(&heartbeat, self.state.now);
                }
                self.state.pass(1);
                self.tracker.tick(&self.state, false);
            }
            self.tracker.readiness()
        }
    }

    fn commit(committed: u64) -> Option<HeartbeatMarks> {
        Some(HeartbeatMarks { committed, ..HeartbeatMarks::default() })
    }

    #[test]
    fn a_follower_has_caught_up_when_it_applies_a_recent_commit_index() {
        let mut follower = Follower::new();
        assert_eq!(follower.run(2 * ELECTION_TICKS, commit(100)), Readiness::Behind);
        follower.state.progress.advance(100, 100);
        assert_eq!(follower.run(2, commit(200)), Readiness::Behind, "the first goal is outdated");
        follower.state.progress.advance(200, 200);
        assert_eq!(follower.run(1, commit(300)), Readiness::CaughtUp);
    }

    #[test]
    fn only_missing_entries_make_a_follower_fall_behind() {
        let mut follower = Follower::new();
        assert_eq!(follower.run(1, commit(1)), Readiness::CaughtUp);
        assert_eq!(follower.run(1, commit(100)), Readiness::CaughtUp);
        assert_eq!(follower.run(2 * PATIENCE_TICKS, None), Readiness::CaughtUp, "the leader is lost");
        follower.state.raft.raft.raft_log.committed = 100;
        assert_eq!(follower.run(2 * PATIENCE_TICKS, commit(100)), Readiness::CaughtUp, "an overload");
        follower.state.progress.advance(100, 100);
        assert_eq!(follower.run(PATIENCE_TICKS, commit(200)), Readiness::CaughtUp);
        assert_eq!(follower.run(ELECTION_TICKS, commit(200)), Readiness::Behind);
    }

    #[test]
    fn a_replica_that_starts_without_a_leader_is_leaderless_until_it_hears_one() {
        let mut follower = Follower::new();
        assert_eq!(follower.run(PATIENCE_TICKS, None), Readiness::Behind);
        assert_eq!(follower.run(1, None), Readiness::Leaderless);
        assert_eq!(follower.run(1, commit(100)), Readiness::Behind);
    }
}
