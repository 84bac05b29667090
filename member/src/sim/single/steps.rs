//! One leader, which gets its inputs step by step.

use std::mem;
use std::sync::mpsc::channel;

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::MessageType::MsgTransferLeader;

use raftring::Message;
use raftring::raft_rs::Member as _;
use raftring::raftpb::{MessageType, Snapshot};

use super::Process;
use crate::apply::applier::{Applier, Outcome};
use crate::apply::progress::Position;
use crate::apply::work::{Caller, Work};
use crate::cluster::open::{self, Start};
use crate::group::delay::DelayMeter;
use crate::group::ports::Input;
use crate::group::time::Now;
use crate::limits::{Limits, PROTOCOL};
use crate::sim::SimDir;
use crate::sim::devices::Output;
use crate::sim::history::{Kinds, List};
use crate::sim::operator::begin;
use crate::snapshot::base::MemberBase;
use crate::snapshot::checkpoint::{Checkpoint, SnapshotHead, SnapshotMeta};
use crate::snapshot::snapshot_file;
use crate::wal::scan::scan;
use crate::wal::writer::Writer;
use crate::wire::batch::{BatchId, ForwardedWrites, LEADER_IS_BEHIND, unreadable_batch};
use crate::wire::command::{Command, Kind};
use crate::wire::hello::Joiner;
use crate::wire::membership::Membership;
use crate::{Config, Failure, StateMachine as _};

const URLS: [&str; 2] = ["http://a:1", "http://b:1"];
const LOG_BYTES: u64 = 4 << 10;

struct Leader {
    process: Process,
    dir: SimDir,
    now: Now,
}

fn config(listed: &[&str]) -> Config {
    let mut config = Config::new("steps", URLS[0], listed);
    config.log_bytes = LOG_BYTES;
    config.logger = slog::Logger::root(slog::Discard, slog::o!());
    config.allow_plaintext = true;
    config.checked().expect("valid settings")
}

fn write() -> Command {
    Command::new(Kind::Write, vec![0; 8])
}

impl Leader {
    /// Returns a member that has bootstrapped a cluster of one, runs with this list, and was asked to let member 2 in.
    fn asked_to_admit(listed: &[&str]) -> Self {
        Limits::SMALLEST.set();
        let dir = SimDir::default();
        let start = Start::bootstrap(&dir, &config(&[]), 1, 1, List::default()).expect("a cluster");
        let process = Process::start(
            &config(listed),
            &dir,
            start,
            DelayMeter::shared(config(listed).tick()),
            Now::default(),
        )
        .expect("a member");
        let mut leader = Self { process, dir, now: Now::default() };
        leader.turn().expect("it leads");
        leader.input(Input::Join(Joiner::new(&Config::new("steps", URLS[1], URLS), 2)));
        leader
    }

    fn turn(&mut self) -> Result<(), Failure> {
        self.process.node.turn(mem::take(&mut self.process.mail), self.now)?;
        let mut devices = self.process.io.0.borrow_mut();
        devices.write_waiting();
        devices.run_job();
        self.process.mail.tasks.extend(devices.done.drain(..).map(Input::Store));
        drop(devices);
        self.process.node.turn(mem::take(&mut self.process.mail), self.now)
    }

    fn input(&mut self, input: Input<List>) {
        self.process.mail.tasks.push(input);
        self.turn().expect("no failure");
    }

    fn receive(&mut self, kind: MessageType, message: Message) -> Result<(), Failure> {
        let r#type = Some(kind as i32);
        let term = Some(self.process.view().term);
        self.process.mail.messages.push(Message { r#type, from: Some(2), to: Some(1), term, ..message });
        self.turn()
    }

    /// Returns the response.
    fn forward(&mut self, number: u64, command: Command) -> Option<Bytes> {
        let id = BatchId { term: self.process.view().term, start: 1, number };
        let body = ForwardedWrites { id, commands: vec![command] }.encode();
        let (sender, responses) = channel();
        self.input(Input::Batch { from: 2, body, respond: Box::new(move |body| _ = sender.send(body)) });
        responses.try_recv().ok()
    }

    fn work(&self) -> Vec<Work<List>> {
        self.process.queue.try_iter().flatten().collect()
    }

    fn write_and_apply(&mut self, count: u64) {
        for _ in 0..count {
            self.input(Input::Command(write(), None, Caller::Write(begin().0)));
            let applier = self.process.applier.take().expect("it runs");
            let work = self.work();
            let done = |outcome| match outcome {
                Outcome::Report(report) => self.process.mail.tasks.push(Input::Applier(Ok(report))),
                Outcome::View(_) | Outcome::Digest(_) => unreachable!("the list makes no copies"),
            };
            self.process.applier = Some(applier.run(work, &self.dir, done).expect("no failure"));
        }
    }
}

#[test]
fn a_member_that_is_alone_on_its_list_admits_no_other() {
    assert_eq!(Leader::asked_to_admit(&[]).process.view().membership.members.len(), 1);
    assert_eq!(Leader::asked_to_admit(&URLS).process.view().membership.members.len(), 2);
}

#[test]
fn a_batch_that_was_rejected_is_never_accepted() {
    let mut leader = Leader::asked_to_admit(&URLS);
    let health = Message { reject_hint: Some(1), ..Message::default() };
    leader.receive(MessageType::MsgHeartbeatResp, health).expect("no failure");
    let large = Command::new(Kind::Write, vec![0; 8 * LOG_BYTES as usize]);
    assert_eq!(leader.forward(1, large), Some(Bytes::new()));
    assert_eq!(leader.forward(2, write()), Some(LEADER_IS_BEHIND.into()));
    leader.write_and_apply(2);
    assert_eq!(leader.forward(2, write()), Some(LEADER_IS_BEHIND.into()));
    assert_eq!(leader.forward(3, write()), Some(Bytes::new()));
}

#[test]
fn what_a_later_release_sends_is_refused_with_the_cure() {
    let asks_to_upgrade = |result: Result<(), Failure>| matches!(result, Err(Failure::Format(_)));
    let later = Command { kind: 99, ..Command::default() };
    let mut leader = Leader::asked_to_admit(&URLS);
    assert_eq!(leader.forward(1, later.clone()), Some(unreadable_batch().into()));
    leader.process.node.node().propose(Vec::new(), later.encode_to_vec()).expect("it leads");
    assert!(asks_to_upgrade(leader.turn()));

    let mut leader = Leader::asked_to_admit(&URLS);
    let mut membership = Membership::clone(&leader.process.view().membership);
    membership.needs = PROTOCOL + 1;
    let snapshot = Snapshot { data: Some(membership.encode_to_vec().into()), ..Snapshot::default() };
    let message = Message { snapshot: Some(Box::new(snapshot)), ..Message::default() };
    assert!(asks_to_upgrade(leader.receive(MessageType::MsgSnap, message)));

    let mut manifest = scan::<MemberBase>(&leader.dir, LOG_BYTES).ok().flatten().expect("a log").manifest;
    manifest.base.checkpoint.snapshot.membership = membership;
    Writer::create(&leader.dir, manifest, [], LOG_BYTES).expect("a log");
    assert!(asks_to_upgrade(open::read_log(&leader.dir, &config(&URLS), 0).map(drop)));
}

/// Earlier releases wrote such snapshots from a copy that was not frozen.
#[test]
fn writes_that_a_snapshot_has_beyond_its_index_are_not_applied_again() {
    let dir = SimDir::default();
    let mut ahead = List::default();
    ahead.writes = vec![[0, 5, 0, 0], [0, 6, 0, 0]];
    let head = SnapshotHead { index: 5, last_write: 5, ..SnapshotHead::default() };
    let file_bytes = snapshot_file::write(&dir, &head, |to| ahead.save(to)).ok();
    let checkpoint =
        Checkpoint { snapshot: SnapshotMeta { index: 5, ..SnapshotMeta::default() }, head, file_bytes };
    let applier =
        Applier::new(List::new(Kinds { has_own_disk: true, ..Kinds::default() }), 0, 0, config(&[]).logger);
    let apply = |index| Work::Apply(Position { index, ..Position::default() }, write(), Vec::new());
    let work = vec![Work::Restore(Box::new(checkpoint)), apply(6), apply(7)];
    let state = applier.run(work, &dir, drop).expect("no failure").state;
    assert_eq!(state.writes, [[0, 5, 0, 0], [0, 6, 0, 0], [0, 7, 0, 0]]);
}

#[test]
fn a_follower_forwards_a_transfer_only_to_a_voter_that_the_leader_names_as_a_successor() {
    for successors in [0, 0b111] {
        let mut member = Leader::asked_to_admit(&URLS);
        let r#type = Some(MessageType::MsgHeartbeat as i32);
        let term = Some(member.process.view().term + 1);
        let heartbeat = Message {
            r#type,
            term,
            from: Some(2),
            to: Some(1),
            log_term: Some(successors),
            ..Message::default()
        };
        // The first one changes the leader, which resets what is known of it.
        for _ in 0..2 {
            member.process.mail.messages.push(heartbeat.clone());
            member.turn().expect("it follows");
        }
        member.input(Input::TransferLeadership(URLS[0].to_owned(), begin().0));
        member.now.elapsed = member.process.node.next_tick();
        member.turn().expect("it follows");
        let outputs = &member.process.io.0.borrow().outputs;
        let is_request = |output: &Output| matches!(output, Output::Message(message, _) if message.get_msg_type() == MsgTransferLeader);
        assert_eq!(outputs.iter().any(is_request), successors != 0);
    }
}
