//! Membership changes, and the switch to protocol 2. The leader takes one step at a time, and reads the next one from
//! the membership, so a crash or a new leader only delays a change.

use raftring::raftpb::ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};

use crate::group::health::tracker;
use crate::group::leadership::wish::Cause;
use crate::group::raft_state::{Action, RaftState};
use crate::group::warnings::Warning;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::wire::health::NodeHealth;
use crate::wire::hello::Joiner;
use crate::wire::membership::REPLICA;
use crate::wire::version::{PROTOCOL_OF_PACKS, check_app_version};
use crate::{Config, Failure, MEMBERS_MAX, url};

/// The most entries that a learner may lack at its promotion, of those that were committed a tick ago. Its state machine must
/// also be at most an election timeout behind the leader's.
const LAG_MAX: u64 = 100;

/// Decides who may join.
pub(crate) struct Admissions {
    require_allow: bool,
    lists_no_other: bool,
}

impl Admissions {
    pub(crate) const fn new(config: &Config) -> Self {
        Self { require_allow: config.require_allow, lists_no_other: config.lists_no_other() }
    }

    /// Decides on a request to join. A member with an empty data directory repeats that request until it has a snapshot.
    pub(crate) fn admit(&self, state: &RaftState, joiner: &Joiner) -> Option<Action> {
        let RaftState { membership, contacts, .. } = state;
        let id = joiner.id;
        let url = &*joiner.url;
        let is_known = id == 0 || membership.members.contains_key(&id) || membership.removed.contains(&id);
        if is_known || self.lists_no_other || !url::is_normal(url) {
            return None;
        }
        if let Err(cause) = state.check_scheme_of(url) {
            state.warn(Warning::JoinerLacksTls, || format!("a member without TLS is not admitted: {cause}"));
            return None;
        }
        if self.require_allow && !membership.is_allowed(url) {
            // A read replica uses its `allow` up when it is added. If it fails before its first snapshot, it
            // returns with another id.
            let has_failed =
                |id: &u64| state.matched(*id) == 0 && contacts.is_silent(*id) && contacts.contact(*id).is_new;
            return membership
                .id_at(url)
                .filter(|id| state.is_leader() && has_failed(id))
                .map(Action::AllowAgain);
        }
        if !is_compatible(state, joiner) || !state.is_leader() {
            return None;
        }
        match membership.id_at(url) {
            // The former member has lost its data, because the joiner has its URL.
            Some(former) if contacts.is_silent(former) || !Rule::OnlySilentIsReplaced.holds() => {
                Some(Action::Change(ConfChangeRemoveNode, former, String::new()))
            }
            None if membership.members.len() < MEMBERS_MAX => {
                let context = [url, if joiner.votes { "" } else { REPLICA }].concat();
                Some(Action::Change(ConfChangeAddLearnerNode, id, context))
            }
            _ => None,
        }
    }
}

/// True if the joiner speaks the cluster's protocol, and supports its version of the application.
fn is_compatible(state: &RaftState, joiner: &Joiner) -> bool {
    let url = &joiner.url;
    let speaks = joiner.protocol;
    let needs = state.membership.protocol();
    if speaks < needs {
        state.warn(Warning::JoinerIsOutdated, || {
            format!("{url} speaks protocol {speaks}, and cannot join a cluster with {needs}: upgrade it")
        });
        return false;
    }
    // The joiner learns the cause from the response to its request.
    if check_app_version(state.membership.app_version, joiner.app_version).is_err() {
        return false;
    }
    // Protocol 1 has no read replicas.
    joiner.votes || needs >= PROTOCOL_OF_PACKS
}

/// At the leader, switches to protocol 2 once all members have reported that they speak it.
pub(crate) fn switch_protocol(state: &RaftState) -> Option<Action> {
    let speaks_it = |id| state.contacts.health(id).protocol >= PROTOCOL_OF_PACKS;
    let is_due = state.is_leader()
        && state.membership.protocol() < PROTOCOL_OF_PACKS.min(state.protocol)
        && state.membership.is_bootstrapped()
        && !state.raft.raft.has_pending_conf()
        && (state.contacts.others().all(speaks_it) || !Rule::AllSpeakProtocol.holds());
    is_due.then_some(Action::Upgrade)
}

/// At the leader, promotes a learner that has caught up, or removes a member that is marked as leaving. `own`
/// is the leader's health.
pub(crate) fn next_change(state: &RaftState, own: NodeHealth) -> Option<Action> {
    if !state.is_leader() {
        return None;
    }
    let RaftState { membership, contacts, .. } = state;
    let learner = membership.members.iter().find(|(id, member)| {
        let is_candidate =
            !member.is_voter && (!member.is_read_replica || !Rule::ReplicaIsNotPromoted.holds());
        is_candidate && !member.is_leaving && has_caught_up(state, **id)
    });
    if let Some((id, _)) = learner {
        return Some(Action::Change(ConfChangeAddNode, *id, String::new()));
    }
    if let Some(id) = membership.leaving().find(|id| tracker::has_quorum_without(state, own, *id)) {
        // The next leader removes this one, and so knows that the removal is committed.
        if id == state.id() {
            return Some(Action::MoveLeadership(Cause::Removal.to_successor()));
        }
        return Some(Action::Change(ConfChangeRemoveNode, id, String::new()));
    }
    let url = membership.url_of(membership.leaving().next()?);
    if contacts.others().all(|id| contacts.responds(id) || contacts.is_silent(id)) {
        state.warn(Warning::RemovalIsPending, || {
            let call = state.vocabulary.name("cancel_removal");
            format!("{url} is removed as soon as the others are a majority: {call} keeps it")
        });
    }
    None
}

fn has_caught_up(state: &RaftState, id: u64) -> bool {
    // A member that matches any entry has a snapshot. Its progress may still be `Probe`, while nothing is written.
    let matched = state.matched(id);
    let is_near = matched > 0 && matched + LAG_MAX >= state.indexes_ago(1).committed;
    // A voter whose state machine fails would cost the cluster its majority.
    let has_state = state.has_applied(id, state.indexes_ago(ELECTION_TICKS).applied.max(1));
    is_near && state.contacts.responds(id) && (has_state || !Rule::LearnerHasApplied.holds())
        || !Rule::LearnerCatchesUp.holds()
}

/// Refuses settings that contradict the membership in a member's own log.
pub(crate) fn check_settings(config: &Config, state: &RaftState) -> Result<(), Failure> {
    let members = &state.membership.members;
    let others = || members.iter().filter(|(id, _)| **id != state.id()).map(|(_, member)| member);
    if let Some(other) = others().find(|other| url::is_secure(&other.url) && config.tls.is_none()) {
        let advice = format!(
            "the member at {} has moved to https, so this one needs a certificate: set it",
            other.url
        );
        return Err(Failure::Config { setting: "tls", advice });
    }
    // The replicas of a shard are reached through the connections of the root group.
    for other in others().filter(|other| other.home == 0) {
        if !other.urls().any(|url| url::is_secure(url))
            && let Err(advice) = state.check_scheme_of(&other.url)
        {
            return Err(Failure::Config { setting: "members", advice: format!("the member at {advice}") });
        }
    }
    if let Some(other) = others().find(|_| config.lists_no_other()) {
        let problem = "this member lists no other, and would bootstrap a second cluster if it lost its disk";
        return Err(Failure::Config { setting: "members", advice: format!("{problem}: add {}", other.url) });
    }
    let advice = match members.get(&state.id()).map(|own| (own.is_read_replica, config.votes)) {
        Some((true, true)) => {
            "this member has joined as a read replica: set `false`, or delete its data directory to join as a voter"
        }
        Some((false, false)) => {
            "this member is a voter, as is a recovered one: set `true`, or remove it from the cluster first"
        }
        _ => return Ok(()),
    };
    Err(Failure::Config { setting: "votes", advice: advice.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftring::Plaintext;

    use super::*;

    fn admissions(require_allow: bool) -> Admissions {
        Admissions { require_allow, lists_no_other: false }
    }

    fn joiner(url: &str, protocol: u32) -> Joiner {
        Joiner { id: 9, url: url.to_owned(), protocol, app_version: 0, votes: true }
    }

    #[test]
    fn a_new_url_is_added_and_a_known_one_is_replaced_once_its_member_is_silent() {
        let mut state = RaftState::leader();
        let new = joiner("http://m4:1", 2);
        let known = joiner("http://m2:1", 2);
        let added = Action::Change(ConfChangeAddLearnerNode, 9, new.url.clone());
        assert_eq!(admissions(false).admit(&state, &new), Some(added));
        assert_eq!(admissions(false).admit(&RaftState::follower(), &new), None);
        assert_eq!(admissions(true).admit(&state, &new), None);
        assert_eq!(admissions(false).admit(&state, &known), None);
        state.pass(ELECTION_TICKS + 1);
        let removed = Action::Change(ConfChangeRemoveNode, 2, String::new());
        assert_eq!(admissions(false).admit(&state, &known), Some(removed));
    }

    #[test]
    fn a_cluster_with_tls_admits_a_joiner_without_it_only_if_it_allows_plaintext() {
        let mut state = RaftState::leader();
        for (plaintext, url, is_admitted) in [
            (Plaintext::Never, "http://m4:1", false),
            (Plaintext::Never, "https://m4:1", true),
            (Plaintext::Allowed, "http://m4:1", true),
        ] {
            state.plaintext = plaintext;
            assert_eq!(admissions(false).admit(&state, &joiner(url, 2)).is_some(), is_admitted, "{url}");
        }
    }

    #[test]
    fn a_joiner_must_speak_the_protocol_of_the_cluster() {
        let mut state = RaftState::leader();
        Arc::make_mut(&mut state.membership).needs = 3;
        let is_admitted =
            |protocol| admissions(false).admit(&state, &joiner("http://m4:1", protocol)).is_some();
        assert_eq!([2, 3].map(is_admitted), [false, true]);
    }

    #[test]
    fn the_switch_to_protocol_2_waits_for_all_members() {
        let mut state = RaftState::leader();
        state.hear(2, NodeHealth::good());
        assert_eq!(switch_protocol(&state), None);
        state.hear(3, NodeHealth::good());
        assert_eq!(switch_protocol(&state), Some(Action::Upgrade));
    }
}
