//! ReadIndex without the raft threads: a leader proves with one round of heartbeats that it still leads.
//!
//! The thread that has a read begins the round, the I/O thread of each follower responds, and the leader's I/O thread
//! counts the responses. They know of Raft only the [`PublishedState`], which the raft thread publishes **before** it sends a
//! message or has an entry applied. So no member has seen a vote of a later term than the published one, and no client
//! has seen an entry beyond the published commit index. Time only ends rounds; it never confirms a read.
//!
//! # The reads of a follower
//!
//! A round proves one fact: at some time after a read began, each member of a majority still had the leader's term. Then no later
//! leader was elected before the read began, because one of them would have voted for it. So every write that had completed by then
//! is within this leader's commit index.
//!
//! A follower [states its term](state_term) in its MsgReadIndex, which it sends after its reads began. The leader looks at its own
//! term later still. If the terms are equal and the two are a majority, they have proved the same fact, and the leader
//! [responds at once](ReadRounds::respond_to_follower). It does not matter how long either message takes.
//!
//! - **Membership changes.** The leader counts the voters of the last change that it has applied, and publishes them before it
//!   proposes the next one. A change adds or removes one voter, so the two overlap every majority that could elect the next leader. What the
//!   follower believes about the voters does not count.
//! - **Leadership transfers.** A transfer only skips the election timeout. Its target still needs a vote from one of the two, and
//!   that vote raises the voter's term first.
//! - **Restarts.** A vote is durable before it is sent, so no member states a lower term afterwards. A response names the start of
//!   its request.
//!
//! raft-rs gets all other requests, and confirms them with heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb::{Message, MessageType};
use raftring::raft_rs::entry_to_raft_rs;
use raftring::raftpb;

use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;
use crate::wire::health::{HeartbeatMarks, ROUND_CONTEXT_BYTES};

/// A leader and one follower are a majority of up to this many voters.
const PAIR_VOTERS_MAX: usize = 3;

/// What the raft thread has published.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PublishedState {
    pub(crate) term: u64,
    pub(crate) committed: u64,
    /// True if this member leads, is not stopping, and has committed an entry of its term. Until then its commit index may lack
    /// entries that an earlier leader has committed.
    pub(crate) may_confirm: bool,
    /// What the heartbeats of a round carry for followers whose raft thread gets them, because they are in another term.
    pub(crate) marks: HeartbeatMarks,
    /// When the raft thread's turn began.
    pub(crate) time: Duration,
}

#[derive(Default)]
pub(crate) struct ReadRounds {
    id: u64,
    tick: Duration,
    published: PublishedState,
    /// For each voter, this one too, the last round that it has confirmed.
    confirmed: BTreeMap<u64, u64>,
    /// The rounds that were begun in this term and with these voters. Their numbers rise, with gaps.
    begun: Option<Begun>,
}

#[derive(Clone, Copy)]
struct Begun {
    first: u64,
    last: u64,
    /// The commit index at the start of the last round. That index is also valid for the earlier rounds.
    index: u64,
}

impl ReadRounds {
    pub(crate) fn new(id: u64, tick: Duration) -> Self {
        Self { id, tick, ..Self::default() }
    }

    /// A round is repeated after this time, like any heartbeat.
    pub(crate) const fn tick(&self) -> Duration {
        self.tick
    }

    /// Takes a new state. Returns true if the new state ends the rounds under way.
    pub(crate) fn publish(&mut self, published: PublishedState) -> bool {
        assert!(published.term >= self.published.term, "the term has decreased");
        assert!(published.committed >= self.published.committed, "the commit index has decreased");
        let has_ended = published.term != self.published.term || !published.may_confirm;
        self.published = published;
        has_ended && self.begun.take().is_some()
    }

    /// Takes the voters in the order of their ids. Returns true if a change ends the rounds under way.
    pub(crate) fn set_voters(&mut self, voters: impl Iterator<Item = u64> + Clone) -> bool {
        if voters.clone().eq(self.confirmed.keys().copied()) {
            return false;
        }
        self.confirmed = voters.map(|id| (id, 0)).collect();
        self.begun.take().is_some()
    }

    /// True if this member can confirm reads. A leader whose raft thread hangs does not, because it is about to be
    /// replaced.
    pub(crate) fn may_begin(&self, now: Duration) -> bool {
        let has_hung = self.is_older(ELECTION_TICKS, now);
        self.published.may_confirm && self.confirmed.contains_key(&self.id) && !has_hung
    }

    /// Returns the heartbeats of a round. Its number must be above that of all earlier ones.
    pub(crate) fn begin(&mut self, number: u64, now: Duration) -> Vec<Message> {
        assert!(self.may_begin(now), "a round begins at a member that cannot confirm reads");
        assert!(self.begun.is_none_or(|begun| begun.last < number), "round {number} follows a later round");
        let first = self.begun.map_or(number, |begun| begun.first);
        self.begun = Some(Begun { first, last: number, index: self.published.committed });
        self.confirmed.insert(self.id, number);
        let is_recent = !self.is_older(RECENT_TICKS, now);
        let marks = if is_recent { self.published.marks } else { self.published.marks.repeated() };
        let heartbeat = |to: &u64| {
            let mut heartbeat = self.message(MessageType::MsgHeartbeat, *to, self.published.term, number);
            marks.write(&mut heartbeat);
            heartbeat
        };
        self.confirmed.keys().filter(|id| **id != self.id).map(heartbeat).collect()
    }

    /// The response to the heartbeat of a round. Returns `None` if the raft thread must get the heartbeat.
    pub(crate) fn respond(&self, heartbeat: &raftpb::Message, number: u64) -> Option<Message> {
        let is_in_term = heartbeat.term() == self.published.term || !Rule::RoundNeedsSameTerm.holds();
        is_in_term.then(|| {
            self.message(MessageType::MsgHeartbeatResponse, heartbeat.from(), heartbeat.term(), number)
        })
    }

    /// The response to a MsgReadIndex whose sender is a majority with this leader. Returns `None` if raft-rs must get the request.
    pub(crate) fn respond_to_follower(&self, request: &raftpb::Message, now: Duration) -> Option<Message> {
        let is_other_voter = request.from() != self.id && self.confirmed.contains_key(&request.from());
        let are_majority =
            is_other_voter && self.confirmed.len() <= PAIR_VOTERS_MAX || !Rule::PairIsMajority.holds();
        let is_in_term = request.log_term() == self.published.term;
        if !self.may_begin(now) || !are_majority || !is_in_term {
            return None;
        }
        let [context] = &request.entries[..] else { return None };
        let mut response = Message::default();
        response.set_msg_type(MessageType::MsgReadIndexResp);
        response.from = self.id;
        response.to = request.from();
        response.term = self.published.term;
        response.index = self.published.committed;
        response.mut_entries().push(entry_to_raft_rs(context.clone()).ok()?);
        Some(response)
    }

    pub(crate) fn note_response(&mut self, response: &raftpb::Message, number: u64) {
        let is_begun = self.begun.is_some_and(|begun| (begun.first..=begun.last).contains(&number));
        if is_begun
            && response.term() == self.published.term
            && let Some(last) = self.confirmed.get_mut(&response.from())
        {
            *last = number.max(*last);
        }
    }

    /// The last round that a majority has confirmed, and its read index.
    pub(crate) fn last_confirmed(&self) -> Option<(u64, u64)> {
        let begun = self.begun?;
        let majority = self.confirmed.len() / 2 + usize::from(Rule::RoundNeedsMajority.holds());
        let has_majority =
            |number: &u64| self.confirmed.values().filter(|last| *last >= number).count() >= majority;
        let number = self.confirmed.values().copied().filter(has_majority).max()?;
        (number >= begun.first).then_some((number, begun.index))
    }

    fn is_older(&self, ticks: usize, now: Duration) -> bool {
        now > self.published.time + self.tick * ticks as u32
    }

    fn message(&self, kind: MessageType, to: u64, term: u64, number: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.from = self.id;
        message.to = to;
        message.term = term;
        message.set_context(number.to_le_bytes().into_iter().collect());
        message
    }
}

/// Adds a follower's present term to its own MsgReadIndex. Raft refuses a term in the usual field of that message.
pub(crate) const fn state_term(request: &mut Message, term: u64) {
    request.log_term = term;
}

/// True if the [`SharedReads`](super::shared_reads::SharedReads) should get this message before the raft thread does.
pub(crate) fn is_for_reads(message: &raftpb::Message) -> bool {
    message.is(raftpb::MessageType::MsgReadIndex) || round_of(message).is_some()
}

/// The number of the round to which a heartbeat or its response belongs.
pub(crate) fn round_of(message: &raftpb::Message) -> Option<u64> {
    use raftpb::MessageType::{MsgHeartbeat, MsgHeartbeatResp};
    let context: [u8; ROUND_CONTEXT_BYTES] = message.context().try_into().ok()?;
    (message.is(MsgHeartbeat) || message.is(MsgHeartbeatResp)).then_some(u64::from_le_bytes(context))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use raftring::raft_rs::from_raft_rs;

    use super::*;
    use crate::wire::health::CAN_LOSE_VOTER;

    const TICK: Duration = Duration::from_millis(100);
    const NOW: Duration = Duration::ZERO;

    fn published(term: u64, committed: u64) -> PublishedState {
        let marks = HeartbeatMarks { flags: CAN_LOSE_VOTER, ..HeartbeatMarks::default() };
        PublishedState { term, committed, may_confirm: true, marks, time: NOW }
    }

    /// Member 1 of five, in term 2.
    fn leader() -> ReadRounds {
        let mut leader = ReadRounds::new(1, TICK);
        leader.set_voters(1..=5);
        leader.publish(published(2, 7));
        leader
    }

    fn ack(leader: &mut ReadRounds, from: u64, term: u64, number: u64) -> Option<(u64, u64)> {
        leader.note_response(
            &raftpb::Message { from: Some(from), term: Some(term), ..Default::default() },
            number,
        );
        leader.last_confirmed()
    }

    #[test]
    fn a_round_needs_a_majority_of_voters_in_its_term() {
        let mut leader = leader();
        assert_eq!(leader.begin(3, NOW).len(), 4);
        for (from, term, number) in
            [(2, 2, 3), (2, 2, 3), (6, 2, 3), (3, 1, 3), (3, 3, 3), (3, 2, 2), (3, 2, 4)]
        {
            assert_eq!(ack(&mut leader, from, term, number), None);
        }
        assert_eq!(ack(&mut leader, 3, 2, 3), Some((3, 7)));
    }

    #[test]
    fn a_round_that_was_repeated_is_still_confirmed_by_late_responses() {
        let mut leader = leader();
        leader.begin(1, NOW);
        leader.publish(published(2, 9));
        leader.begin(2, NOW);
        assert_eq!([ack(&mut leader, 2, 2, 2), ack(&mut leader, 3, 2, 1)], [None, Some((1, 9))]);
    }

    #[test]
    fn responses_do_not_outlast_their_term_or_their_voters() {
        let changes: [fn(&mut ReadRounds) -> bool; 2] =
            [|it| it.publish(published(3, 7)), |it| it.set_voters(1..=4)];
        for change in changes {
            let mut leader = leader();
            leader.begin(1, NOW);
            ack(&mut leader, 2, 2, 1);
            assert!(!leader.set_voters(1..=5) && change(&mut leader));
            leader.begin(2, NOW);
            let term = leader.published.term;
            assert_eq!([3, 4].map(|from| ack(&mut leader, from, term, 1)), [None, None]);
        }
    }

    #[test]
    fn the_bytes_of_a_round() {
        let heartbeat = from_raft_rs(leader().begin(5, NOW).remove(0)).expect("etcd has it");
        let response =
            leader().respond(&heartbeat, 5).and_then(|it| from_raft_rs(it).ok()).expect("a response");
        let number = b"\x62\x08\x05\0\0\0\0\0\0\0";
        assert_eq!(
            heartbeat.encode_to_vec(),
            [&b"\x08\x08\x10\x02\x18\x01\x20\x02\x58\x01"[..], number].concat()
        );
        assert_eq!(response.encode_to_vec(), [&b"\x08\x09\x10\x01\x18\x01\x20\x02"[..], number].concat());
    }

    #[test]
    fn a_follower_responds_only_in_its_own_term() {
        let heartbeat = from_raft_rs(leader().begin(5, NOW).remove(0)).expect("etcd has it");
        let responds = |term| {
            let mut follower = ReadRounds::new(2, TICK);
            follower.publish(published(term, 0));
            follower
                .respond(&heartbeat, round_of(&heartbeat)?)
                .and_then(|it| round_of(&from_raft_rs(it).ok()?))
        };
        assert_eq!([1, 2, 3].map(responds), [None, Some(5), None]);
    }

    #[test]
    fn only_a_voter_in_the_same_term_that_completes_a_majority_gets_its_read_index_at_once() {
        let read_index = |leader: &ReadRounds, from, term| {
            let mut request = Message { from, ..Message::default() };
            request.set_msg_type(MessageType::MsgReadIndex);
            request.mut_entries().push(Default::default());
            state_term(&mut request, term);
            let request = from_raft_rs(request).expect("etcd has it");
            leader.respond_to_follower(&request, NOW).map(|response| response.index)
        };
        let mut leader = leader();
        leader.set_voters(1..=4);
        assert_eq!(read_index(&leader, 2, 2), None);
        leader.set_voters(1..=3);
        assert_eq!([0, 1, 2, 3].map(|term| read_index(&leader, 2, term)), [None, None, Some(7), None]);
        assert_eq!([1, 3, 4].map(|from| read_index(&leader, from, 2)), [None, Some(7), None]);
        leader.publish(PublishedState { may_confirm: false, ..published(2, 7) });
        assert_eq!(read_index(&leader, 2, 2), None);
        leader.publish(published(2, 7));
        leader.set_voters(2..=3);
        assert_eq!(read_index(&leader, 2, 2), None, "the leader is no voter");
    }

    #[test]
    fn a_leader_whose_raft_thread_hangs_first_vouches_for_nothing_and_then_falls_silent() {
        let mut leader = leader();
        let flags = [(1, NOW), (2, TICK * ELECTION_TICKS as u32)]
            .map(|(number, now)| leader.begin(number, now)[0].reject_hint);
        assert_eq!(flags, [CAN_LOSE_VOTER, 0]);
        assert!(!leader.may_begin(TICK * (ELECTION_TICKS as u32 + 1)));
    }
}
