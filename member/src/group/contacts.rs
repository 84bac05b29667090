//! What a member knows about each of the others.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb;
use raftring::raftpb::{Message, MessageType};

use super::time::{Now, Reading};
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::batch::{BatchId, LEADER_IS_BEHIND};
use crate::wire::health::{CAN_LOSE_VOTER, HeartbeatMarks, NodeHealth};
use crate::wire::membership::Membership;

/// The backoff after a failed snapshot transfer begins at two ticks, and doubles up to 2 to the power of this number.
const PAUSE_DOUBLINGS_MAX: u32 = 5;

pub(super) struct Contacts {
    own: u64,
    /// A contact for each member, this member included.
    by_member: BTreeMap<u64, Contact>,
    batches: BTreeMap<u64, LastBatches>,
}

/// The last batches that another member has forwarded to this one. Both ids only increase.
#[derive(Default)]
struct LastBatches {
    accepted: BatchId,
    /// The last batch that this member has rejected for good.
    rejected: BatchId,
}

/// What this member has heard from a peer. A contact is reset when the leader changes, because followers do not hear each other.
#[derive(Clone, Copy, Default)]
pub(super) struct Contact {
    was_heard: bool,
    /// The ticks since the peer's last message, or since the reset.
    pub(super) silent_ticks: usize,
    /// The ticks since the peer's raft thread last sent a heartbeat or a heartbeat response, which are at least `silent_ticks`.
    /// `None` before the first such message, and after the peer has refused a connection.
    unreported_ticks: Option<usize>,
    /// The peer's health and clock, from its last heartbeat response.
    pub(super) health: Option<NodeHealth>,
    pub(super) clock: Reading,
    /// At the leader, the shortest round trip that the link to the peer has had.
    pub(super) distance: Duration,
    /// The term, the commit index, the flags and the named successors of the peer's last heartbeat.
    pub(super) leader_term: u64,
    pub(super) leader_commit: u64,
    pub(super) leader_flags: u64,
    pub(super) successors: u64,
    pub(super) preferred_successors: u64,
    /// True if this leader has admitted the peer, and has not allowed its URL again.
    pub(super) is_new: bool,
    /// The snapshot transfers that have failed in a row, up to `PAUSE_DOUBLINGS_MAX`.
    snapshot_failures: u32,
    /// True from a snapshot transfer until the peer has caught up.
    pub(super) follows_snapshot: bool,
    /// The ticks until the next snapshot transfer may begin.
    pub(super) snapshot_pause: usize,
    /// The index after which an append probes the peer's log, until the peer responds to that probe.
    probe: Option<u64>,
    /// The ticks until a probe may count as lost again.
    loss_pause: usize,
}

impl Contact {
    pub(super) const fn do_snapshots_keep_failing(&self) -> bool {
        self.snapshot_failures == PAUSE_DOUBLINGS_MAX
    }
}

impl Contacts {
    pub(super) fn new(own: u64, membership: &Membership) -> Self {
        let by_member = membership.members.keys().map(|id| (*id, Contact::default())).collect();
        Self { own, by_member, batches: BTreeMap::new() }
    }

    /// Adopts a new membership. What a leader has reported about the loss of one of the former voters no longer holds.
    pub(super) fn set_members(&mut self, membership: &Membership) {
        self.by_member = membership.members.keys().map(|id| (*id, self.contact(*id))).collect();
        for contact in self.by_member.values_mut() {
            contact.leader_flags &= !CAN_LOSE_VOTER;
        }
        self.batches.retain(|id, _| membership.members.contains_key(id));
    }

    pub(super) fn reset_contacts(&mut self) {
        for contact in self.by_member.values_mut() {
            *contact = Contact::default();
        }
    }

    pub(super) fn tick(&mut self) {
        for contact in self.by_member.values_mut() {
            contact.silent_ticks += 1;
            contact.unreported_ticks = contact.unreported_ticks.map(|ticks| ticks + 1);
            contact.snapshot_pause = contact.snapshot_pause.saturating_sub(1);
            contact.loss_pause = contact.loss_pause.saturating_sub(1);
        }
    }

    pub(super) fn note_distances(&mut self, distance_of: impl Fn(u64) -> Duration) {
        for (id, contact) in &mut self.by_member {
            contact.distance = distance_of(*id);
        }
    }

    pub(super) fn others(&self) -> impl Iterator<Item = u64> + Clone {
        self.by_member.keys().copied().filter(|id| *id != self.own)
    }

    pub(super) fn contact(&self, id: u64) -> Contact {
        self.by_member.get(&id).copied().unwrap_or_default()
    }

    /// The last health that a peer has reported. If it has reported none, no flag is set.
    pub(super) fn health(&self, id: u64) -> NodeHealth {
        self.contact(id).health.unwrap_or_default()
    }

    /// True if nothing has arrived from a member for an election timeout, counted from when this one began to lead.
    pub(super) fn is_silent(&self, id: u64) -> bool {
        id != self.own && self.contact(id).silent_ticks > ELECTION_TICKS
    }

    /// True if a member was heard within an election timeout. Unlike `!is_silent`, this is false if
    /// a new leader has not heard from the member yet.
    pub(super) fn responds(&self, id: u64) -> bool {
        self.was_heard_within(id, ELECTION_TICKS)
    }

    pub(super) fn was_heard_within(&self, id: u64, ticks: usize) -> bool {
        let Contact { was_heard, silent_ticks, .. } = self.contact(id);
        id == self.own || was_heard && silent_ticks <= ticks
    }

    /// True if a member's raft thread has just shown that it runs. Health, removals and leadership transfers all use this test.
    pub(super) fn has_reported(&self, id: u64) -> bool {
        id == self.own || self.contact(id).unreported_ticks.is_some_and(|ticks| ticks <= RECENT_TICKS)
    }

    /// Like [`Self::has_reported`], for a member that is late itself, or whose links are.
    pub(super) fn runs(&self, id: u64) -> bool {
        self.contact(id).unreported_ticks.is_some_and(|ticks| ticks <= ELECTION_TICKS)
    }

    /// Records a message. Returns true for a heartbeat, and for a heartbeat response that the sender's raft thread has made.
    pub(super) fn note_received(&mut self, message: &Message, now: Now) -> bool {
        let Some(contact) = self.by_member.get_mut(&message.from()) else { return false };
        contact.was_heard = true;
        contact.silent_ticks = 0;
        match message.r#type() {
            MessageType::MsgAppResp => {
                let index = message.index();
                let answers = |probe| if message.reject() { index == probe } else { index > probe };
                if contact.probe.is_some_and(answers) {
                    contact.probe = None;
                } else if contact.probe == Some(index) && contact.loss_pause == 0 {
                    // The probe was lost, or this is a late ack of an earlier append. There may be many late
                    // acks, hence the pause.
                    contact.probe = None;
                    contact.loss_pause = ELECTION_TICKS;
                }
                return false;
            }
            MessageType::MsgHeartbeat => {
                contact.leader_term = message.term();
                contact.leader_commit = message.index();
                contact.leader_flags = message.reject_hint();
                contact.successors = message.log_term();
                contact.preferred_successors = HeartbeatMarks::preferred_successors_in(message);
            }
            MessageType::MsgHeartbeatResp => {
                let Some(health) = NodeHealth::read(message).filter(|it| !it.is_repeated) else {
                    return false;
                };
                contact.health = Some(health);
                contact.clock.follow(Reading::new(health.clock, now));
            }
            _ => return false,
        }
        contact.unreported_ticks = Some(0);
        true
    }

    /// A member has refused a connection, so its process has probably exited.
    pub(super) fn note_refused(&mut self, id: u64) {
        if let Some(contact) = self.by_member.get_mut(&id) {
            contact.unreported_ticks = None;
        }
    }

    pub(super) fn set_new(&mut self, id: u64, is_new: bool) {
        if let Some(contact) = self.by_member.get_mut(&id) {
            contact.is_new = is_new;
        }
    }

    /// raft-rs would send the next snapshot at the next heartbeat, however often the transfer fails, so a failure begins a pause.
    /// Returns true once that pause is at its longest.
    pub(super) fn note_snapshot(&mut self, to: u64, has_failed: bool) -> bool {
        let Some(contact) = self.by_member.get_mut(&to) else { return false };
        contact.follows_snapshot = !has_failed;
        if has_failed {
            contact.snapshot_failures = PAUSE_DOUBLINGS_MAX.min(contact.snapshot_failures + 1);
            contact.snapshot_pause = 1 << contact.snapshot_failures;
        } else {
            contact.snapshot_failures = 0;
        }
        contact.do_snapshots_keep_failing()
    }

    pub(super) fn note_caught_up(&mut self, id: u64) {
        if let Some(contact) = self.by_member.get_mut(&id) {
            contact.follows_snapshot = false;
        }
    }

    /// While raft-rs probes a log, it repeats the whole append at each heartbeat, which fills a slow link. So a probe has one
    /// entry, and its repetitions have none. If the probe was lost, the response to one of them lets the next probe through.
    pub(super) fn limit_probe(&mut self, append: &mut eraftpb::Message) {
        if let Some(contact) = self.by_member.get_mut(&append.to)
            && Rule::SlowAppendIsNotResent.holds()
        {
            let is_repeated = contact.probe.replace(append.index) == Some(append.index);
            append.entries.truncate(if is_repeated { 0 } else { 1 });
        }
    }

    /// The leader's response to a batch that it must not append: a batch that it has already, or that it rejects for good.
    pub(super) fn screen_batch(
        &mut self,
        from: u64,
        batch: BatchId,
        is_behind: bool,
    ) -> Option<&'static str> {
        let LastBatches { accepted, rejected } = self.batches.entry(from).or_default();
        if batch <= *accepted && Rule::BatchIsAcceptedOnce.holds() {
            return Some("");
        }
        if is_behind {
            *rejected = batch.max(*rejected);
        }
        (batch <= *rejected).then_some(LEADER_IS_BEHIND)
    }

    pub(super) fn note_accepted(&mut self, from: u64, batch: BatchId) {
        self.batches.entry(from).or_default().accepted = batch;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::raft_state::RaftState;

    #[test]
    fn a_report_ages_faster_than_a_contact_and_a_repeated_one_is_only_a_contact() {
        let mut state = RaftState::leader();
        let describe = |RaftState { contacts, .. }: &RaftState| {
            (contacts.has_reported(2), contacts.responds(2), contacts.is_silent(2))
        };
        assert_eq!(describe(&state), (false, false, false));
        state.hear(2, NodeHealth::good());
        state.pass(RECENT_TICKS);
        assert_eq!(describe(&state), (true, true, false));
        state.pass(1);
        state.hear(2, NodeHealth { is_repeated: true, ..NodeHealth::good() });
        state.pass(ELECTION_TICKS);
        assert_eq!(describe(&state), (false, true, false));
        state.pass(1);
        assert_eq!(describe(&state), (false, false, true));
        state.hear(2, NodeHealth::good());
        state.contacts.note_refused(2);
        assert_eq!(describe(&state), (false, true, false));
    }

    #[test]
    fn a_batch_is_accepted_once_and_a_rejected_one_never() {
        let mut state = RaftState::leader();
        state.hear(2, NodeHealth::good());
        let contacts = &mut state.contacts;
        let batch = |number| BatchId { term: 2, start: 1, number };
        assert_eq!(contacts.screen_batch(2, batch(1), false), None);
        contacts.note_accepted(2, batch(1));
        assert_eq!(contacts.screen_batch(2, batch(2), true), Some(LEADER_IS_BEHIND));
        contacts.reset_contacts();
        let responses = [1, 2, 3].map(|number| contacts.screen_batch(2, batch(number), false));
        assert_eq!(responses, [Some(""), Some(LEADER_IS_BEHIND), None]);
    }

    #[test]
    fn the_pause_after_a_failed_snapshot_doubles_up_to_its_limit() {
        let mut contacts = RaftState::leader().contacts;
        let mut fail = || (contacts.note_snapshot(2, true), contacts.contact(2).snapshot_pause);
        let pauses = [(); 6].map(|()| fail());
        assert_eq!(pauses, [(false, 2), (false, 4), (false, 8), (false, 16), (true, 32), (true, 32)]);
        assert!(!contacts.note_snapshot(2, false) && !contacts.note_snapshot(2, true));
        assert_eq!(contacts.contact(2).snapshot_pause, 2);
    }
}
