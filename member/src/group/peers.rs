//! What a member knows about each of the others.

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};
use raftring::raftpb;

use super::clock::Reading;
use super::node::Node;
use crate::StateMachine;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::batch::BatchId;
use crate::wire::health::{CAN_LOSE_VOTER, CHECKS_TRANSFERS, Health, NAMES_SUCCESSORS};

#[derive(Default)]
pub(super) struct PeerState {
    /// The last batch that this member has accepted from the peer.
    pub(super) accepted: BatchId,
    /// The last batch that this member has rejected for good.
    pub(super) rejected: BatchId,
    pub(super) contact: Contact,
}

/// It is reset when the leader changes, because followers do not hear from each other.
#[derive(Default)]
pub(super) struct Contact {
    pub(super) was_heard: bool,
    pub(super) silent_ticks: usize,
    /// The tick at which its raft thread last sent a heartbeat, or a response to one. `None` after it has refused a connection.
    pub(super) reported_at: Option<u64>,
    pub(super) status: Reporting,
    /// Its clock, from the same response.
    pub(super) clock: Reading,
    /// The flags of the peer's last heartbeat, and the successors that it names.
    pub(super) leader_flags: u64,
    pub(super) successors: u64,
    /// This leader has admitted the peer.
    pub(super) is_new: bool,
    /// For how many ticks in a row the peer has kept up, while this leader has not.
    pub(super) ahead_ticks: usize,
    /// Transfers of snapshots that have failed in a row, and the ticks until the next transfer.
    pub(super) snapshot_failures: u32,
    pub(super) snapshot_pause: usize,
    /// The index after which an append probes the peer's log, until the peer responds to that.
    probe: Option<u64>,
    /// Before this tick no probe counts as lost.
    next_loss_at: u64,
}

/// What the peer has put into its last response to a heartbeat.
#[derive(Clone, Copy, Default)]
pub(super) enum Reporting {
    #[default]
    Unknown,
    /// Earlier releases report nothing.
    NotReported,
    Reported(Health),
}

impl<S: StateMachine> Node<S> {
    pub(super) fn contact(&self, id: u64) -> Option<&Contact> {
        self.peers.get(&id).map(|peer| &peer.contact)
    }

    /// True if nothing has arrived from a member for an election timeout, counted from when this one began to lead.
    pub(super) fn is_silent(&self, id: u64) -> bool {
        id != self.id() && self.contact(id).is_none_or(|contact| contact.silent_ticks > ELECTION_TICKS)
    }

    /// Unlike `!is_silent`, false if a new leader has not heard from the member yet.
    pub(super) fn responds(&self, id: u64) -> bool {
        self.was_heard_within(id, ELECTION_TICKS)
    }

    pub(super) fn was_heard_within(&self, id: u64, ticks: usize) -> bool {
        id == self.id()
            || self.contact(id).is_some_and(|contact| contact.was_heard && contact.silent_ticks <= ticks)
    }

    /// The test for all that needs a member to be alive now: health, removals and leadership transfers.
    pub(super) fn has_reported(&self, id: u64) -> bool {
        let is_recent = |tick| self.ticks <= tick + RECENT_TICKS as u64;
        id == self.id() || self.contact(id).is_some_and(|contact| contact.reported_at.is_some_and(is_recent))
    }

    /// At a follower, true if the last heartbeat had this flag.
    pub(super) fn leader_says(&self, flag: u64) -> bool {
        self.contact(self.raft.raft.leader_id).is_some_and(|contact| contact.leader_flags & flag != 0)
    }

    /// At the leader, the last entry that a member is known to have.
    pub(super) fn matched(&self, id: u64) -> u64 {
        self.raft.raft.prs().get(id).map_or(0, |progress| progress.matched)
    }

    /// At the leader, true if the state machine of a member has applied this entry, and has room for more.
    pub(super) fn has_applied(&self, id: u64, index: u64) -> bool {
        match self.contact(id).map(|contact| contact.status) {
            Some(Reporting::Reported(report)) => report.applied >= index && !report.is_behind,
            Some(Reporting::NotReported) => self.matched(id) >= index,
            Some(Reporting::Unknown) | None => false,
        }
    }

    pub(super) fn note_received(&mut self, message: &raftpb::Message) {
        let Some(PeerState { contact, .. }) = self.peers.get_mut(&message.from()) else { return };
        contact.was_heard = true;
        contact.silent_ticks = 0;
        match message.r#type() {
            raftpb::MessageType::MsgAppResp => {
                let index = message.index();
                contact
                    .probe
                    .take_if(|probe| if message.reject() { index == *probe } else { index > *probe });
                // The probe was lost, or this is a late ack of an earlier append. There may be many of those.
                if self.ticks >= contact.next_loss_at
                    && contact.probe.take_if(|probe| index == *probe).is_some()
                {
                    contact.next_loss_at = self.ticks + ELECTION_TICKS as u64;
                }
            }
            raftpb::MessageType::MsgHeartbeat => {
                contact.reported_at = Some(self.ticks);
                contact.leader_flags = message.reject_hint();
                contact.successors = message.log_term();
                if self.can_lose_voter && message.reject_hint() & CAN_LOSE_VOTER == 0 {
                    self.publish();
                }
            }
            raftpb::MessageType::MsgHeartbeatResp => {
                let health = Health::read(message);
                if health.is_none_or(|health| !health.is_repeated) {
                    contact.reported_at = Some(self.ticks);
                    contact.status = health.map_or(Reporting::NotReported, Reporting::Reported);
                    contact.clock = Reading::new(health.unwrap_or_default().clock, self.now);
                    self.begin_requested_transfer(message.from());
                }
            }
            _ => {}
        }
    }

    pub(super) fn prepare_to_send(&mut self, message: &mut Message) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => {
                let health = if self.can_lose_voter { CAN_LOSE_VOTER } else { 0 };
                message.reject_hint = CHECKS_TRANSFERS | NAMES_SUCCESSORS | health;
                message.log_term = self.transfers.successors;
            }
            MessageType::MsgHeartbeatResponse => {
                let mut health = self.health();
                // That keeps a leader of an earlier release from counting on this member.
                health.is_behind |= health.is_stopping && !self.leader_says(NAMES_SUCCESSORS);
                health.write(message);
            }
            MessageType::MsgAppend if !message.entries.is_empty() => self.limit_probe(message),
            _ => {}
        }
    }

    /// While raft-rs probes a log, it repeats the whole append at each heartbeat, which fills a slow link. So a probe has one
    /// entry, and its repetitions have none. If the probe was lost, the response to one of them lets the next probe through.
    fn limit_probe(&mut self, append: &mut Message) {
        let progress = self.raft.raft.prs().get(append.to);
        if progress.is_some_and(|progress| progress.state == ProgressState::Probe)
            && let Some(peer) = self.peers.get_mut(&append.to)
            && Rule::SlowAppendIsNotResent.holds()
        {
            let is_repeated = peer.contact.probe.replace(append.index) == Some(append.index);
            append.entries.truncate(if is_repeated { 0 } else { 1 });
        }
    }
}
