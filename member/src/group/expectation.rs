//! What a node expects after a turn, so that its executor can spare it the turns that would have no effect.
//!
//! With hundreds of shards on one thread, even a turn without work is slow, probably because of cache misses. An entry would cause
//! eight turns at three replicas. Three or four of these change nothing that the next turn could not notice as well: a follower's
//! fsync, the leader's fsync before any ack, and the ack of the slower follower. A node has a turn at each tick in any case.

use raft::{Progress, ProgressState};
use raftring::raft_rs::{Mail, Saves};
use raftring::raftpb::{Message, MessageType};

use super::raft_state::RaftState;
use crate::MEMBERS_MAX;
use crate::rules::Rule;

/// At most this many late acks wait for a turn.
const LATE_ACKS_MAX: usize = MEMBERS_MAX;

#[derive(Clone, Copy)]
pub(crate) struct Expectation {
    /// True if the node has something to do as soon as its records are durable.
    awaits_fsync: bool,
    term: u64,
    /// An ack in `term` up to this index commits no entry, and lets the leader send none. The index is 0 if any ack may do so.
    settled_index: u64,
}

impl Expectation {
    pub(super) fn of(state: &RaftState, saves: &Saves) -> Self {
        let raft = &state.raft.raft;
        let log = &raft.raft_log;
        // An entry is applied only once it is durable here.
        let awaits_fsync = log.persisted < log.committed || saves.has_acks();
        if !state.is_leader() {
            return Self { awaits_fsync, term: raft.term, settled_index: 0 };
        }
        let followers = || raft.prs().iter().filter(|(id, _)| **id != raft.id).map(|(_, progress)| progress);
        let may_complete_majority =
            raft.prs().is_singleton() || followers().any(|follower| follower.matched > log.committed);
        let has_got_all = |follower: &Progress| {
            follower.state == ProgressState::Replicate
                && follower.next_idx > log.last_index()
                && !follower.is_paused()
        };
        let is_settled = raft.lead_transferee.is_none() && followers().all(has_got_all);
        Self {
            awaits_fsync: awaits_fsync || may_complete_majority,
            term: raft.term,
            settled_index: if is_settled { log.committed } else { 0 },
        }
    }

    /// False if the `mail`, and any fsync since the node's last turn, can wait for a later turn.
    pub(crate) fn needs_turn<T>(&self, mail: &Mail<T>) -> bool {
        let has_reports =
            !mail.unreachable.is_empty() || !mail.refused.is_empty() || !mail.snapshots.is_empty();
        let has_only_late_acks = mail.messages.len() <= LATE_ACKS_MAX
            && mail.messages.iter().all(|message| self.is_late_ack(message));
        let awaits_fsync = self.awaits_fsync && Rule::FsyncGetsItsTurn.holds();
        awaits_fsync || !mail.tasks.is_empty() || mail.closed || has_reports || !has_only_late_acks
    }

    fn is_late_ack(&self, message: &Message) -> bool {
        message.is(MessageType::MsgAppResp)
            && !message.reject()
            && message.term() == self.term
            && (1..=self.settled_index).contains(&message.index())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader in term 2 that has sent all entries, of which those up to index 5 are committed.
    const SETTLED: Expectation = Expectation { awaits_fsync: false, term: 2, settled_index: 5 };

    fn ack(term: u64, index: u64) -> Message {
        let r#type = Some(MessageType::MsgAppResp as i32);
        Message { r#type, term: Some(term), index: Some(index), ..Message::default() }
    }

    fn needs_turn(messages: Vec<Message>) -> bool {
        let mut mail = Mail::<()>::default();
        mail.messages = messages;
        SETTLED.needs_turn(&mail)
    }

    #[test]
    fn only_a_few_acks_of_committed_entries_in_the_same_term_can_wait() {
        assert!(!needs_turn(vec![ack(2, 4), ack(2, 5)]));
        assert!(needs_turn(vec![ack(2, 5), ack(2, 6)]));
        assert!(needs_turn(vec![ack(3, 5)]));
        assert!(needs_turn(vec![Message { reject: Some(true), ..ack(2, 5) }]));
        assert!(needs_turn(vec![ack(2, 5); LATE_ACKS_MAX + 1]));
    }

    #[test]
    fn no_ack_waits_while_a_follower_lacks_entries() {
        let mut state = RaftState::leader();
        let settled_index = |state: &RaftState| Expectation::of(state, &Saves::new()).settled_index;
        let next = state.raft.raft.raft_log.last_index() + 1;
        for id in [2, 3] {
            assert_eq!(settled_index(&state), 0);
            let follower = state.raft.raft.mut_prs().get_mut(id).expect("a voter");
            follower.become_replicate();
            follower.next_idx = next;
        }
        assert_eq!(settled_index(&state), 1);
    }
}
