//! A member that implements only the required methods of `Member` restarts with a membership that is safe and can elect a leader.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message as _;
use raft::eraftpb::{Entry, EntryType, HardState, Message, Snapshot};
use raft::{Config, RawNode, StateRole};
use raftring::raft_rs::{
    Inbox, Member, Members, Saves, StepError, apply_conf_change, entry_from_raft_rs, entry_to_raft_rs,
    from_raft_rs, propose, propose_conf_change, receive, round, tick,
};
use raftring::raftpb::ConfChangeType::{ConfChangeAddNode, ConfChangeRemoveNode};
use raftring::raftpb::{self, ConfChange, ConfChangeType};
use raftring::{GroupId, MemberId, Origin, Raft as _, Via};

use crate::groups::replica::{Change, Log};

/// The synced part of a [`File`] after 0.10.0 had let member 1 add the members 2 and 3. It lacks the commit index of the first change.
const FILE_OF_0_10_0: &[u8] = include_bytes!("fixtures/log-0.10.0");

const GROUP: GroupId = GroupId(1);
const TICK: Duration = Duration::from_millis(100);

/// Enough for several elections.
const LONG: usize = 200;

/// The ways in which the library runs a member.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Loop {
    Blocking,
    Asynchronous,
    Members,
}

const LOOPS: [Loop; 3] = [Loop::Blocking, Loop::Asynchronous, Loop::Members];

/// Each record is a message with the entries and the hard state of one call of `save`.
struct File {
    bytes: Vec<u8>,
    synced: usize,
}

impl File {
    fn append(&mut self, entries: &[Entry], state: Option<&HardState>) {
        let convert = |entry: &Entry| entry_from_raft_rs(entry.clone()).expect("it has no context");
        let record = raftpb::Message {
            entries: entries.iter().map(convert).collect(),
            term: state.map(|state| state.term),
            vote: state.map(|state| state.vote),
            commit: state.map(|state| state.commit),
            ..raftpb::Message::default()
        };
        self.bytes.extend(record.encode_length_delimited_to_vec());
    }

    const fn sync(&mut self) {
        self.synced = self.bytes.len();
    }

    /// Each log begins with a snapshot that names member 1 as the only voter.
    fn read(mut bytes: &[u8]) -> Log {
        let mut log = Log::bootstrapped(vec![1]);
        while !bytes.is_empty() {
            let record = raftpb::Message::decode_length_delimited(&mut bytes).expect("a record");
            let (vote, commit) = (record.vote(), record.commit());
            let state = record.term.map(|term| HardState { term, vote, commit, ..HardState::default() });
            let convert = |entry| entry_to_raft_rs(entry).expect("its type is known");
            log.change(&Change::Save(record.entries.into_iter().map(convert).collect(), state));
        }
        log
    }
}

/// Its state machine is in memory, so a restart applies the log again.
struct Replica {
    node: RawNode<Log>,
    file: Rc<RefCell<File>>,
    saves: Option<Saves>,
    begun: u64,
    sent: Vec<Message>,
    writes: Vec<Vec<u8>>,
}

impl Member for Replica {
    type Storage = Log;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<Log> {
        &mut self.node
    }

    fn send(&mut self, messages: Vec<Message>) {
        self.sent.extend(messages);
    }

    fn install(&mut self, _: &Snapshot, _: Option<&HardState>) -> Result<(), StepError> {
        unreachable!("no log is compacted")
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), StepError> {
        self.node.mut_store().change(&Change::Save(entries.to_vec(), state.cloned()));
        self.file.borrow_mut().append(entries, state);
        if sync {
            self.file.borrow_mut().sync();
        }
        Ok(())
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        self.saves.as_mut()
    }

    fn begin_save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<(), StepError> {
        self.begun += 1;
        self.save(entries, state, true)
    }

    fn saved(&mut self, _: bool) -> Result<u64, StepError> {
        Ok(self.begun)
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        for entry in entries {
            if entry.get_entry_type() != EntryType::EntryNormal {
                apply_conf_change(&mut self.node, &entry)?;
            } else if !entry.data.is_empty() {
                self.writes.push(entry.data.into());
            }
        }
        Ok(())
    }
}

/// One replica and its loop. Only [`Loop::Members`] runs it by the turns of `members`.
struct Process {
    kind: Loop,
    members: Members<Replica, ()>,
    inbox: Arc<Inbox<()>>,
    now: Instant,
}

impl Process {
    fn start(kind: Loop, id: u64, bytes: &[u8]) -> Self {
        let config = Config { applied: 1, check_quorum: true, pre_vote: true, ..Config::new(id) };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let replica = Replica {
            node: RawNode::new(&config, File::read(bytes), &logger).expect("valid settings"),
            file: Rc::new(RefCell::new(File { bytes: bytes.to_vec(), synced: bytes.len() })),
            saves: (kind == Loop::Asynchronous).then(Saves::always_async),
            begun: 0,
            sent: Vec::new(),
            writes: Vec::new(),
        };
        let mut members = Members::new(TICK);
        let inbox = members.inbox(GROUP);
        members.insert(GROUP, replica, Arc::clone(&inbox));
        Self { kind, members, inbox, now: Instant::now() }
    }

    fn replica(&mut self) -> &mut Replica {
        self.members.get_mut(GROUP).expect("it has not failed")
    }

    fn is_leader(&mut self) -> bool {
        self.replica().node.raft.state == StateRole::Leader
    }

    fn synced(&mut self) -> Vec<u8> {
        let file = self.replica().file.borrow();
        file.bytes[..file.synced].to_vec()
    }

    fn lose_power(&mut self) {
        *self = Self::start(self.kind, self.replica().node.raft.id, &self.synced());
    }

    /// Handles the input, and returns what the member sends.
    fn turn(&mut self, ticks: bool) -> Vec<Message> {
        if self.kind == Loop::Members {
            self.turn_of_members(ticks);
        } else {
            let mut mail = self.inbox.wait(self.now);
            let replica = self.replica();
            receive(replica, &mut mail).expect("no error");
            if ticks {
                tick(replica).expect("no error");
            }
            while replica.node.has_ready() {
                round(replica).expect("no error");
            }
        }
        mem::take(&mut self.replica().sent)
    }

    fn turn_of_members(&mut self, ticks: bool) {
        self.now += TICK * u32::from(ticks);
        self.inbox.push_report(());
        let file = Rc::clone(&self.replica().file);
        assert!(self.members.turn_at(self.now, || file.borrow_mut().sync(), |_, ()| ()).is_empty());
    }
}

/// The members 1, 2 and 3. Messages arrive only between members with the same number in `sides`.
struct Cluster {
    all: [Process; 3],
    sides: [u8; 3],
}

const TOGETHER: [u8; 3] = [0, 0, 0];
const FIRST_ALONE: [u8; 3] = [0, 1, 1];

impl Cluster {
    /// Member 1 leads, and has added these voters.
    fn grown(kind: Loop, added: &[u64]) -> Self {
        let mut cluster = Self { all: [1, 2, 3].map(|id| Process::start(kind, id, &[])), sides: TOGETHER };
        cluster.pass(50);
        added.iter().for_each(|id| cluster.change(ConfChangeAddNode, *id));
        cluster
    }

    fn change(&mut self, kind: ConfChangeType, id: u64) {
        let change = ConfChange { r#type: Some(kind as i32), node_id: Some(id), ..ConfChange::default() };
        propose_conf_change(&mut self.all[0].replica().node, change).expect("member 1 leads");
        self.pass(5);
    }

    fn pass(&mut self, ticks: usize) {
        for _ in 0..ticks {
            let mut sent = self.turn(true);
            while !sent.is_empty() {
                sent.into_iter().for_each(|message| self.deliver(message));
                sent = self.turn(false);
            }
        }
    }

    fn turn(&mut self, ticks: bool) -> Vec<Message> {
        self.all.iter_mut().flat_map(|process| process.turn(ticks)).collect()
    }

    fn deliver(&self, message: Message) {
        let (from, to) = (message.from as usize - 1, message.to as usize - 1);
        if self.sides[from] == self.sides[to] {
            let origin = Origin { peer: MemberId(message.from), via: Via::Message, proposals: true };
            self.all[to].inbox.process(origin, &mut vec![from_raft_rs(message).expect("etcd has it")]);
        }
    }

    /// Member 1 has restarted without its peers. It must not lead, and must get the write of the other two afterwards.
    fn assert_first_follows_the_majority(&mut self) {
        let kind = self.all[0].kind;
        self.sides = FIRST_ALONE;
        for _ in 0..LONG {
            self.pass(1);
            assert!(!self.all[0].is_leader(), "{kind:?}: one of three voters leads");
        }
        propose(&mut self.all[1].replica().node, Vec::new(), b"majority".to_vec()).expect("it has a leader");
        self.pass(5);
        self.sides = TOGETHER;
        self.pass(LONG);
        for process in &mut self.all {
            assert_eq!(process.replica().writes, [b"majority"], "{kind:?}");
        }
    }
}

#[test]
fn a_sole_voter_that_has_added_two_members_does_not_lead_alone_after_a_power_cut() {
    for kind in LOOPS {
        let mut cluster = Cluster::grown(kind, &[2, 3]);
        cluster.all[0].lose_power();
        cluster.assert_first_follows_the_majority();
    }
}

#[test]
fn the_last_voter_leads_after_a_power_cut_although_the_removed_one_has_stopped() {
    for kind in LOOPS {
        let mut cluster = Cluster::grown(kind, &[2]);
        cluster.change(ConfChangeRemoveNode, 2);
        cluster.all[0].lose_power();
        cluster.sides = FIRST_ALONE;
        cluster.pass(LONG);
        assert!(cluster.all[0].is_leader(), "{kind:?}");
    }
}

#[test]
fn each_member_has_synced_the_commit_index_of_a_change_that_it_has_applied() {
    for kind in LOOPS {
        for process in &mut Cluster::grown(kind, &[2, 3]).all {
            let log = File::read(&process.synced());
            assert_eq!(log.state.commit, log.last(), "{kind:?}");
        }
    }
}

#[test]
fn a_log_of_0_10_0_without_its_commit_index_opens_whole_and_is_safe() {
    let log = File::read(FILE_OF_0_10_0);
    let changes = log.entries.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
    assert_eq!(changes.filter(|change| change.index > log.state.commit).count(), 2);
    for kind in LOOPS {
        let mut cluster = Cluster::grown(kind, &[2, 3]);
        cluster.all[0] = Process::start(kind, 1, FILE_OF_0_10_0);
        cluster.assert_first_follows_the_majority();
        assert!(cluster.all[0].replica().node.store().entries.starts_with(&log.entries));
    }
}

#[test]
fn a_campaign_of_the_application_with_such_a_log_leaves_no_entry_and_no_message() {
    for kind in LOOPS {
        let mut process = Process::start(kind, 1, FILE_OF_0_10_0);
        let node = &mut process.replica().node;
        node.campaign().expect("it is a voter");
        propose(node, Vec::new(), b"minority".to_vec()).expect("it takes itself for the only voter");
        assert_eq!(process.turn(false), []);
        assert!(!process.is_leader(), "{kind:?}");
        assert_eq!(File::read(&process.synced()).entries, File::read(FILE_OF_0_10_0).entries);
    }
}
