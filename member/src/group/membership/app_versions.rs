//! The switch to a later version of the application, and the calls that hold it back.
//!
//! Each member reports the highest version that its program supports. The leader proposes the lowest of these, and from then on
//! stamps it on each write. With shards only the root group switches, and each caller stamps its writes.

use std::time::Duration;

use crate::Refusal;
use crate::group::health::tracker;
use crate::group::raft_state::{Action, RaftState};
use crate::limits::RECENT_TICKS;
use crate::pending::Reply;
use crate::rules::Rule;
use crate::wire::health::TAKES_HOLDS;
use crate::wire::hello::Joiner;
use crate::wire::version::PROTOCOL_OF_APP_VERSIONS;

/// How long a request to join from an earlier version delays a switch. A member that replaces a lost disk asks several times
/// within this time.
const JOIN_TIME: Duration = Duration::from_secs(10);

/// A switch must have been possible for this many ticks. So each member has responded after the last other condition was met, and
/// one that was stopped just before, to be rolled back, still counts as down.
const READY_TICKS: usize = RECENT_TICKS + 2;

#[derive(Default)]
pub(crate) struct AppVersions {
    /// The cluster keeps its version until this time. Each request to join from an earlier version postpones it.
    upgrade_after: Duration,
    /// For how many ticks in a row a switch has been possible.
    ready_ticks: usize,
    /// The calls that wait until all members are known to speak protocol 4.
    holds: Vec<Hold>,
}

/// One call of `hold_app_version`.
pub(crate) struct Hold {
    pub(crate) is_held: bool,
    pub(crate) reply: Reply<()>,
    pub(crate) deadline: Duration,
}

impl AppVersions {
    /// A member that replaces a lost disk is outside the membership for a moment, and must not miss a switch by that.
    pub(crate) fn note_joiner(&mut self, state: &RaftState, joiner: &Joiner) {
        if joiner.app_version < state.app_version {
            self.upgrade_after = state.now.elapsed + JOIN_TIME;
        }
    }

    /// At the leader, switches to the highest version that all members support.
    pub(crate) fn tick(&mut self, state: &RaftState) -> Option<Action> {
        let next = self.next_version(state);
        self.ready_ticks = if next.is_some() { self.ready_ticks + 1 } else { 0 };
        next.filter(|_| self.ready_ticks >= READY_TICKS).map(Action::UpgradeApp)
    }

    /// A member that is down supports no version.
    fn next_version(&self, state: &RaftState) -> Option<u16> {
        let RaftState { membership, contacts, .. } = state;
        let is_due = state.is_leader()
            && u32::from(state.app_version) > membership.app_version
            && (!membership.is_app_version_held || !Rule::HeldAppVersionStays.holds())
            && membership.is_bootstrapped()
            && state.now.elapsed >= self.upgrade_after
            && !state.raft.raft.has_pending_conf();
        if !is_due {
            return None;
        }
        let supported = |id| {
            if contacts.was_heard_within(id, RECENT_TICKS) { contacts.health(id).app_version } else { 0 }
        };
        let others = contacts.others().map(supported).filter(|_| Rule::AllSupportAppVersion.holds());
        let common = others.fold(state.app_version, u16::min);
        (u32::from(common) > membership.app_version).then_some(common)
    }

    pub(crate) fn add(&mut self, hold: Hold) {
        self.holds.push(hold);
    }

    /// Returns the calls that can be proposed now, in their order, and refuses those whose time is over.
    pub(crate) fn take_ready(&mut self, state: &RaftState) -> Vec<Hold> {
        if self.holds.is_empty() || takes_holds(state) {
            return std::mem::take(&mut self.holds);
        }
        let refusal = if tracker::has_leader(state) { Refusal::NotAllUpgraded } else { Refusal::NoLeader };
        for hold in self.holds.extract_if(.., |hold| hold.deadline <= state.now.elapsed) {
            hold.reply.send(Err(refusal.clone().into()));
        }
        Vec::new()
    }
}

/// True if no member would stop at an `AppHold` in the log.
pub(crate) fn takes_holds(state: &RaftState) -> bool {
    let speaks_it =
        |id| state.contacts.responds(id) && state.contacts.health(id).protocol >= PROTOCOL_OF_APP_VERSIONS;
    if state.membership.protocol() >= PROTOCOL_OF_APP_VERSIONS {
        true
    } else if state.is_leader() {
        state.protocol >= PROTOCOL_OF_APP_VERSIONS && state.contacts.others().all(speaks_it)
    } else {
        state.leader_says(TAKES_HOLDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ELECTION_TICKS;
    use crate::wire::health::NodeHealth;

    #[test]
    fn the_leader_switches_to_the_lowest_version_of_members_that_all_respond() {
        let switch_if_third_responds_for = |ticks: usize| {
            let mut state = RaftState::leader();
            state.app_version = 3;
            let mut versions = AppVersions::default();
            (0..ELECTION_TICKS).find_map(|tick| {
                state.hear(2, NodeHealth { app_version: 2, ..NodeHealth::good() });
                if tick < ticks {
                    state.hear(3, NodeHealth { app_version: 4, ..NodeHealth::good() });
                }
                state.pass(1);
                versions.tick(&state)
            })
        };
        assert_eq!([0, 1].map(switch_if_third_responds_for), [None, None]);
        assert_eq!(switch_if_third_responds_for(ELECTION_TICKS), Some(Action::UpgradeApp(2)));
    }

    #[test]
    fn the_first_hold_waits_until_all_members_have_reported_their_protocol() {
        let mut state = RaftState::leader();
        state.hear(2, NodeHealth::good());
        assert!(!takes_holds(&state));
        state.hear(3, NodeHealth::good());
        assert!(takes_holds(&state));
    }
}
