//! The rules of asynchronous log writes, each by its smallest case. The test decides when a write completes.

use std::env;
use std::process::Command;
use std::time::{Duration, Instant};

use raft::eraftpb::{Entry, HardState, Message, MessageType, Snapshot};
use raft::{Config, RawNode, StateRole};
use raftring::GroupId;
use raftring::raft_rs::{
    Mail, Member, Members, Saves, StepError, from_raft_rs, propose, receive, round, tick,
};

use crate::groups::replica::{Change, Log};

/// What a member has done, in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Did {
    Begin,
    /// It has waited for all writes in flight.
    Wait,
    Sync,
    Send(MessageType, u64),
    Apply(u64),
}
use Did::{Apply, Begin, Send, Sync, Wait};
use MessageType::{
    MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgPropose, MsgReadIndex,
    MsgRequestVote, MsgRequestVoteResponse, MsgTimeoutNow,
};

const ELECTION: usize = 10;

/// Member 1, whose log begins after entry 1 of term 1.
struct One {
    node: RawNode<Log>,
    saves: Saves,
    begun: u64,
    saved: u64,
    /// Changes the result of `Member::saved`.
    miscount: fn(u64) -> u64,
    did: Vec<Did>,
}

impl Member for One {
    type Storage = Log;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<Log> {
        &mut self.node
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        messages.sort_by_key(|message| message.to);
        self.did.extend(messages.iter().map(|message| Send(message.get_msg_type(), message.to)));
    }

    fn install(&mut self, snapshot: &Snapshot, state: Option<&HardState>) -> Result<(), StepError> {
        assert!(
            state.is_none_or(|state| state.commit <= snapshot.get_metadata().index),
            "the log has nothing else"
        );
        self.node.mut_store().change(&Change::Install(snapshot.clone(), state.cloned()));
        self.did.push(Sync);
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), StepError> {
        assert_eq!(self.saved, self.begun, "one write at a time");
        self.node.mut_store().change(&Change::Save(entries.to_vec(), state.cloned()));
        self.did.extend(sync.then_some(Sync));
        Ok(())
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        Some(&mut self.saves)
    }

    fn begin_save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<(), StepError> {
        self.node.mut_store().change(&Change::Save(entries.to_vec(), state.cloned()));
        self.begun += 1;
        self.did.push(Begin);
        Ok(())
    }

    fn saved(&mut self, all: bool) -> Result<u64, StepError> {
        if all && self.saved < self.begun {
            self.saved = self.begun;
            self.did.push(Wait);
        }
        Ok((self.miscount)(self.saved))
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        self.did.extend(entries.last().map(|last| Apply(last.index)));
        Ok(())
    }
}

fn message(kind: MessageType, from: u64, term: u64, index: u64) -> Message {
    Message { msg_type: kind as _, from, to: 1, term, index, ..Message::default() }
}

/// From member 2: so many entries of a term, after the entry with this index and term.
fn append(term: u64, (index, log_term): (u64, u64), count: u64) -> Message {
    let entries = (1..=count).map(|nth| Entry { term, index: index + nth, ..Entry::default() }).collect();
    Message { log_term, entries, ..message(MsgAppend, 2, term, index) }
}

impl One {
    fn start(voters: &[u64], learners: &[u64]) -> Self {
        let mut log = Log::bootstrapped(voters.to_vec());
        log.snapshot.mut_metadata().mut_conf_state().learners = learners.to_vec();
        let config = Config {
            election_tick: ELECTION,
            heartbeat_tick: 1,
            applied: 1,
            skip_bcast_commit: true,
            max_size_per_msg: 1 << 20,
            ..Config::new(1)
        };
        let node =
            RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!())).expect("a valid log");
        Self { node, saves: Saves::new(), begun: 0, saved: 0, miscount: |saved| saved, did: Vec::new() }
    }

    /// Follows member 2 in term 2. Entry 2 is durable, 3 and 4 are in flight.
    fn follower(voters: &[u64], learners: &[u64]) -> Self {
        let mut one = Self::start(voters, learners);
        assert_eq!(one.get([append(2, (1, 1), 1)]), [Sync, Send(MsgAppendResponse, 2)]);
        assert_eq!(one.get([append(2, (2, 2), 2)]), [Begin]);
        one
    }

    /// Leads in term 2, and all members have entry 2.
    fn leader() -> Self {
        let mut one = Self::start(&[1, 2, 3], &[]);
        one.node.campaign().expect("it votes");
        one.get([]);
        one.get([message(MsgRequestVoteResponse, 2, 2, 0)]);
        one.get([2, 3].map(|from| message(MsgAppendResponse, from, 2, 2)));
        one
    }

    /// Receives messages, and returns what it has done since the last time.
    fn get<const N: usize>(&mut self, messages: [Message; N]) -> Vec<Did> {
        let mut mail = Mail::<()>::default();
        mail.messages.extend(messages.map(|message| from_raft_rs(message).expect("etcd has it")));
        receive(self, &mut mail).expect("no error");
        while self.node.has_ready() {
            round(self).expect("no error");
        }
        std::mem::take(&mut self.did)
    }

    fn write(&mut self, count: usize) -> Vec<Did> {
        let entries = vec![Entry::default(); count];
        self.node
            .step(Message { entries: entries.into(), ..message(MsgPropose, 1, 0, 0) })
            .expect("there is a leader");
        self.get([])
    }

    fn end_saves(&mut self) -> Vec<Did> {
        self.saved = self.begun;
        self.get([])
    }

    fn tick(&mut self) -> Vec<Did> {
        tick(self).expect("no error");
        self.get([])
    }
}

const APPENDS: [Did; 2] = [Send(MsgAppend, 2), Send(MsgAppend, 3)];

#[test]
fn an_ack_waits_for_all_earlier_saves_also_without_entries_of_its_own() {
    let mut one = One::follower(&[1, 2, 3], &[]);
    assert_eq!(one.get([append(2, (2, 2), 2)]), [], "the same append again");
    assert_eq!(one.get([append(2, (4, 2), 1)]), [Begin]);
    one.saved = 1;
    assert_eq!(one.get([]), [Send(MsgAppendResponse, 2); 2]);
    assert_eq!(one.end_saves(), [Send(MsgAppendResponse, 2)]);
}

#[test]
fn what_promises_nothing_leaves_at_once() {
    let mut one = One::follower(&[1, 2, 3], &[]);
    assert_eq!(one.get([message(MsgHeartbeat, 2, 2, 0)]), [Send(MsgHeartbeatResponse, 2)]);
    propose(&mut one.node, vec![], vec![1]).expect("there is a leader");
    one.node.read_index(vec![1]);
    assert_eq!(one.get([]), [Send(MsgPropose, 2), Send(MsgReadIndex, 2)]);
}

#[test]
fn a_new_term_a_vote_and_a_snapshot_wait_for_everything() {
    let ack = Send(MsgAppendResponse, 2);
    let replaces = One::follower(&[1, 2, 3], &[]).get([append(3, (2, 2), 2)]);
    assert_eq!(replaces, [Wait, ack, Sync, ack]);
    let request = Message { log_term: 2, ..message(MsgRequestVote, 3, 3, 4) };
    assert_eq!(
        One::follower(&[1, 2, 3], &[]).get([request]),
        [Wait, ack, Sync, Send(MsgRequestVoteResponse, 3)]
    );
    let mut snapshot = Log::bootstrapped(vec![1, 2, 3]).snapshot;
    (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (9, 2);
    let sent = Message { snapshot: Some(snapshot).into(), ..message(MessageType::MsgSnapshot, 2, 2, 0) };
    assert_eq!(One::follower(&[1, 2, 3], &[]).get([sent])[..3], [Wait, ack, Sync]);
}

/// The power may fail between the two.
#[test]
fn a_snapshot_is_not_saved_with_the_commit_index_of_entries_after_it() {
    let mut snapshot = Log::bootstrapped(vec![1, 2, 3]).snapshot;
    (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (9, 2);
    let sent = Message { snapshot: Some(snapshot).into(), ..message(MessageType::MsgSnapshot, 2, 2, 0) };
    let did = One::start(&[1, 2, 3], &[]).get([sent, Message { commit: 11, ..append(2, (9, 2), 2) }]);
    assert_eq!(did.last(), Some(&Apply(11)));
}

/// The leader of term 3 has only sent a heartbeat before.
#[test]
fn entries_that_replace_others_are_not_written_asynchronously() {
    let mut one = One::follower(&[1, 2, 3], &[]);
    one.get([message(MsgHeartbeat, 2, 3, 0)]);
    assert_eq!(one.get([append(3, (2, 2), 2)]), [Sync, Send(MsgAppendResponse, 2)]);
}

#[test]
fn vote_requests_wait_for_the_disk() {
    let expected = [Wait, Send(MsgAppendResponse, 2), Sync, Send(MsgRequestVote, 2), Send(MsgRequestVote, 3)];
    let mut one = One::follower(&[1, 2, 3], &[]);
    one.node.campaign().expect("it votes");
    assert_eq!(one.get([]), expected);
    assert_eq!(One::follower(&[1, 2, 3], &[]).get([message(MsgTimeoutNow, 2, 2, 0)]), expected);
}

/// raft-rs panics if it leads with entries that are not saved.
#[test]
fn the_only_voter_leads_with_a_saved_log_and_sends_after_its_vote_is_saved() {
    let ack = Send(MsgAppendResponse, 2);
    let mut one = One::follower(&[1], &[2]);
    assert_eq!(one.get([message(MsgTimeoutNow, 2, 2, 0)])[..4], [Wait, ack, Sync, Send(MsgAppend, 2)]);
    let mut one = One::follower(&[1], &[2]);
    one.node.raft.election_elapsed = 2 * ELECTION;
    assert_eq!(one.tick()[..4], [Wait, ack, Sync, Send(MsgAppend, 2)]);
    assert_eq!(one.node.raft.state, StateRole::Leader);
}

#[test]
fn a_leader_sends_while_it_saves_and_counts_itself_after_that() {
    let mut one = One::leader();
    assert_eq!(one.write(2), [APPENDS[0], APPENDS[1], Begin]);
    assert_eq!(one.get([message(MsgAppendResponse, 2, 2, 4)]), []);
    assert_eq!(one.node.raft.raft_log.committed, 2);
    assert_eq!(one.end_saves(), [Apply(4)]);
}

#[test]
fn committed_entries_are_applied_when_they_are_saved_here() {
    let mut one = One::leader();
    one.write(2);
    assert_eq!(one.get([2, 3].map(|from| message(MsgAppendResponse, from, 2, 4))), []);
    assert_eq!((one.node.raft.raft_log.committed, one.end_saves()), (4, vec![Apply(4)]));
}

#[test]
fn a_single_pending_entry_is_fsynced_on_the_raft_thread() {
    assert_eq!(One::leader().write(1), [APPENDS[0], APPENDS[1], Sync]);
}

#[test]
fn only_after_a_read_does_a_leader_apply_a_committed_entry_before_the_fsync_of_the_next() {
    for (has_read, write) in [(false, Sync), (true, Begin)] {
        let mut one = One::leader();
        one.write(1);
        if has_read {
            one.saves().expect("it has some").note_read();
        }
        propose(&mut one.node, vec![], vec![1]).expect("it leads");
        assert_eq!(one.get([message(MsgAppendResponse, 2, 2, 3)]), [APPENDS[0], APPENDS[1], write, Apply(3)]);
    }
}

#[test]
fn a_sole_voter_notices_the_reads_of_a_learner() {
    let mut one = One::start(&[1], &[2]);
    one.node.campaign().expect("it votes");
    one.get([]);
    let entries = vec![Entry { data: vec![1].into(), ..Entry::default() }];
    one.get([Message { entries: entries.into(), ..message(MsgReadIndex, 2, 0, 0) }]);
    assert_eq!(one.write(1).last(), Some(&Begin));
}

#[test]
fn no_entry_is_fsynced_on_the_raft_thread_for_an_election_timeout_after_a_read() {
    let mut leader = One::leader();
    leader.node.read_index(vec![1]);
    leader.get([Message { context: vec![1].into(), ..message(MsgHeartbeatResponse, 2, 2, 0) }]);
    for _ in 0..ELECTION {
        assert_eq!(leader.write(1).last(), Some(&Begin));
        leader.end_saves();
        leader.tick();
    }
    assert_eq!(leader.write(1).last(), Some(&Sync));

    // A follower reads itself, or confirms a read of another member.
    let heartbeat = Message { context: vec![1].into(), ..message(MsgHeartbeat, 2, 2, 0) };
    for reads in [true, false] {
        let mut follower = One::start(&[1, 2, 3], &[]);
        follower.get([append(2, (1, 1), 1)]);
        match reads {
            true => follower.node.read_index(vec![1]),
            false => _ = follower.get([heartbeat.clone()]),
        }
        assert_eq!(follower.get([append(2, (2, 2), 1)]).last(), Some(&Begin));
    }
}

/// While it waits its thread sends no heartbeats, and another member is elected.
#[test]
fn a_leader_whose_disk_hangs_falls_silent_after_an_election_timeout() {
    let mut one = One::leader();
    one.write(2);
    for _ in 0..ELECTION {
        assert_eq!(one.tick(), [Send(MsgHeartbeat, 2), Send(MsgHeartbeat, 3)]);
    }
    assert_eq!(one.tick()[0], Wait);
}

#[test]
fn a_slow_disk_that_completes_each_write_in_time_does_not_block_the_raft_thread() {
    let mut one = One::leader();
    (0..3).for_each(|_| _ = one.write(2));
    for _ in 0..3 {
        (0..ELECTION).for_each(|_| assert!(!one.tick().contains(&Wait)));
        one.saved += 1;
        one.get([]);
    }
}

#[test]
fn a_commit_index_goes_alone_only_to_a_member_whose_client_waits() {
    let mut one = One::leader();
    let forwarded = Message { entries: vec![Entry::default()].into(), ..message(MsgPropose, 3, 0, 0) };
    assert_eq!(one.get([forwarded]), [APPENDS[0], APPENDS[1], Sync]);
    assert_eq!(one.get([message(MsgAppendResponse, 2, 2, 3)]), [Send(MsgAppend, 3), Apply(3)]);
    one.write(1);
    assert_eq!(one.get([message(MsgAppendResponse, 2, 2, 4)]), [Apply(4)]);
}

#[test]
fn a_count_that_cannot_be_right_stops_the_member_before_it_acks() {
    // It also counts other writes; or it does not count those of the default `begin_save`, or ignores `all`.
    let miscounts: [fn(u64) -> u64; 2] = [|saved| saved + 2, |_| 0];
    for miscount in miscounts {
        let mut one = One { miscount, ..One::follower(&[1, 2, 3], &[]) };
        let mut mail = Mail::<()>::default();
        mail.messages.push(from_raft_rs(message(MsgTimeoutNow, 2, 2, 0)).expect("etcd has it"));
        let error = receive(&mut one, &mut mail).expect_err("one write was begun");
        assert!(
            matches!(error, StepError::SavedCount { saved, begun: 1 } if saved == miscount(0)),
            "{error}"
        );
        assert!(error.is_fatal() && !one.did.contains(&Send(MsgAppendResponse, 2)));
    }
}

#[test]
fn a_count_may_decrease_and_the_largest_number_stands_for_all_writes() {
    let mut one = One::follower(&[1, 2, 3], &[]);
    assert_eq!(one.end_saves(), [Send(MsgAppendResponse, 2)]);
    one.miscount = |_| 0;
    assert_eq!(one.get([append(2, (4, 2), 2)]), [Begin]);
    one.miscount = |_| u64::MAX;
    assert_eq!(one.end_saves(), [Send(MsgAppendResponse, 2)]);
}

/// Implements `saves` and `begin_save`, but not `saved`.
struct Forgetful(One);

impl Member for Forgetful {
    type Storage = Log;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<Log> {
        self.0.node()
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.0.send(messages);
    }

    fn install(&mut self, snapshot: &Snapshot, state: Option<&HardState>) -> Result<(), StepError> {
        self.0.install(snapshot, state)
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), StepError> {
        self.0.save(entries, state, sync)
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        self.0.saves()
    }

    fn begin_save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<(), StepError> {
        self.0.begin_save(entries, state)
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        self.0.apply(entries)
    }
}

#[test]
fn a_member_without_saved_acks_after_its_fsync() {
    let mut member = Forgetful(One::start(&[1, 2, 3], &[]));
    for message in [append(2, (1, 1), 1), append(2, (2, 2), 2)] {
        member.0.node.step(message).expect("of its leader");
        round(&mut member).expect("no error");
    }
    assert_eq!(member.0.did, [Sync, Send(MsgAppendResponse, 2)].repeat(2));
}

#[test]
fn a_member_without_saved_is_warned_once() {
    let mut test = Command::new(env::current_exe().expect("this program"));
    let output = test.args(["--exact", "saves::a_member_without_saved_acks_after_its_fsync"]).output();
    let printed = String::from_utf8(output.expect("it starts").stderr).expect("UTF-8");
    assert_eq!(printed.matches("`Member::saved` is missing").count(), 1, "{printed}");
}

#[test]
fn a_member_of_many_groups_also_sends_the_commit_index_to_a_member_whose_client_waits() {
    let mut one = One::leader();
    one.get([Message { entries: vec![Entry::default()].into(), ..message(MsgPropose, 3, 0, 0) }]);
    one.node.step(message(MsgAppendResponse, 2, 2, 3)).expect("of a follower");
    let tick = Duration::from_secs(3_600);
    let mut members = Members::<One, ()>::new(tick);
    members.insert(GroupId(1), one, members.inbox(GroupId(1)));
    for now in [Instant::now(), Instant::now() + 2 * tick] {
        assert!(members.turn_at(now, || (), |_, ()| ()).is_empty());
    }
    let did = &members.get_mut(GroupId(1)).expect("it runs").did;
    assert!(did.contains(&Send(MsgAppend, 3)) && !did.contains(&Send(MsgAppend, 2)), "{did:?}");
}
