//! A replica, its disk, and what must hold for all of them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use raft::eraftpb::{ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, Snapshot};
use raft::{
    Config, GetEntriesContext, RaftState, RawNode, ReadState, SoftState, StateRole, Storage, StorageError,
};
use raftring::GroupId;
use raftring::raft_rs::{
    Member, StepError, apply_conf_change, drop_superseded_acks, from_raft_rs, propose, propose_conf_change,
};
use raftring::raftpb;

pub(crate) const HEARTBEAT: u64 = 4;
pub(crate) const ELECTION: u64 = 20;
/// A group that is used must have a leader after this many ticks, if a majority runs and is connected.
pub(crate) const LEADERLESS_MAX: u64 = 20 * ELECTION;
/// Clients give a write up after this many ticks.
pub(crate) const CLIENT_TIMEOUT: u64 = 5 * ELECTION;
/// Groups that nobody uses must sleep after this many ticks.
pub(crate) const AWAKE_MAX: u64 = 120 * ELECTION;

/// A random number that depends only on `parts`, and not on how many were drawn before.
pub(crate) fn roll(parts: &[u64]) -> u64 {
    parts.iter().fold(0x9e37_79b9_7f4a_7c15, |hash: u64, part| {
        let hash = (hash ^ part).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let hash = (hash ^ hash >> 29).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ hash >> 32
    })
}

/// The process where a replica lives.
pub(crate) const fn home(replica: u64) -> u64 {
    replica % 10
}

/// What a disk has of one replica.
#[derive(Clone, Default)]
pub(crate) struct Log {
    pub(crate) state: HardState,
    /// The state machine, from which a restart begins.
    pub(crate) snapshot: Snapshot,
    /// Index and term of the entry before the first one.
    pub(crate) before: (u64, u64),
    pub(crate) entries: Vec<Entry>,
    /// A snapshot is needed that is newer than this one.
    pub(crate) wants_snapshot: Cell<bool>,
}

#[derive(Clone)]
pub(crate) enum Change {
    Save(Vec<Entry>, Option<HardState>),
    Install(Snapshot, Option<HardState>),
    /// A snapshot is taken, and the log begins after this index.
    Compact(Snapshot, u64),
}

impl Log {
    /// The log of a new group, which begins with a snapshot at index 1, as `MemStorage` has it.
    pub(crate) fn bootstrapped(voters: Vec<u64>) -> Self {
        let mut log = Self::default();
        let meta = log.snapshot.mut_metadata();
        (meta.index, meta.term) = (1, 1);
        meta.mut_conf_state().voters = voters;
        log.state.term = 1;
        log.state.commit = 1;
        log.before = (1, 1);
        log
    }

    pub(crate) fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    pub(crate) fn change(&mut self, change: &Change) {
        match change {
            Change::Save(entries, _) => {
                if let Some(first) = entries.first() {
                    assert!(
                        first.index > self.before.0 && first.index <= self.last() + 1,
                        "entries must follow"
                    );
                    self.entries.truncate((first.index - self.before.0 - 1) as usize);
                    self.entries.extend_from_slice(entries);
                }
            }
            Change::Install(snapshot, _) => {
                self.snapshot = snapshot.clone();
                self.before = (snapshot.get_metadata().index, snapshot.get_metadata().term);
                self.state.commit = self.before.0;
                self.entries.clear();
            }
            Change::Compact(snapshot, first) => {
                self.snapshot = snapshot.clone();
                let gone = first.saturating_sub(self.before.0) as usize;
                if let Some(last) = self.entries.drain(..gone).next_back() {
                    self.before = (last.index, last.term);
                }
                // raft-rs cannot start with more applied than committed.
                self.state.commit = self.state.commit.max(snapshot.get_metadata().index);
            }
        }
        if let Change::Save(_, Some(state)) | Change::Install(_, Some(state)) = change {
            self.state = state.clone();
        }
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let conf_state = self.snapshot.get_metadata().get_conf_state().clone();
        Ok(RaftState { hard_state: self.state.clone(), conf_state })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(StorageError::Compacted.into());
        }
        let range = (low - self.before.0 - 1) as usize..(high - self.before.0 - 1) as usize;
        let mut entries = self.entries[range].to_vec();
        raft::util::limit_size(&mut entries, max.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.before.0) {
            None => Err(StorageError::Compacted.into()),
            Some(0) => Ok(self.before.1),
            Some(at) => {
                self.entries.get(at as usize - 1).map(|it| it.term).ok_or(StorageError::Unavailable.into())
            }
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// raft-rs ignores a snapshot in whose configuration the receiver is not.
    fn snapshot(&self, _: u64, to: u64) -> raft::Result<Snapshot> {
        if members(self.snapshot.get_metadata().get_conf_state()).contains(&to) {
            return Ok(self.snapshot.clone());
        }
        self.wants_snapshot.set(true);
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

/// What all replicas and clients of a group have seen.
#[derive(Default)]
pub(crate) struct History {
    /// Term and data of each applied entry.
    pub(crate) entries: BTreeMap<u64, (u64, Vec<u8>)>,
    /// The writes in the order in which they were applied.
    pub(crate) list: Vec<u64>,
    /// As many of them are known to clients. A later read must return them.
    pub(crate) known: usize,
    pub(crate) leaders: BTreeMap<u64, u64>,
    /// The newest configuration, and the index of its entry.
    pub(crate) conf: (u64, ConfState),
    /// All replicas that were ever in one.
    pub(crate) seen: BTreeSet<u64>,
    pub(crate) acknowledged: u64,
    pub(crate) reads: u64,
}

/// What the replicas of a process share, with the simulation.
#[derive(Default)]
pub(crate) struct Host {
    pub(crate) seed: u64,
    /// In ticks.
    pub(crate) now: Cell<u64>,
    pub(crate) disk: RefCell<BTreeMap<u64, Log>>,
    pub(crate) unsynced: RefCell<Vec<(u64, Change)>>,
    pub(crate) sent: RefCell<Vec<(GroupId, raftpb::Message)>>,
    /// Calls of `Member` until the process crashes. What happens after that has no effect.
    pub(crate) calls_left: Cell<u64>,
    /// Calls of `Member::save` with `sync`, which `Members` promises not to make.
    pub(crate) forbidden_syncs: Cell<u64>,
    /// Replicas that have applied their own removal.
    pub(crate) removed: RefCell<Vec<(GroupId, u64)>>,
}

impl Host {
    /// Counts down to the crash. Returns false after it.
    pub(crate) fn lives(&self) -> bool {
        self.calls_left.set(self.calls_left.get().saturating_sub(1));
        self.calls_left.get() > 0
    }

    pub(crate) fn sync(&self, lasts: impl Fn(u64) -> bool) {
        let mut disk = self.disk.borrow_mut();
        let mut unsynced = self.unsynced.borrow_mut();
        for (replica, change) in unsynced.iter().filter(|(replica, _)| lasts(*replica)) {
            disk.entry(*replica).or_default().change(change);
        }
        unsynced.retain(|(replica, _)| !lasts(*replica));
    }

    /// Removes a replica from the disk.
    pub(crate) fn forget(&self, replica: u64) {
        self.unsynced.borrow_mut().retain(|(other, _)| *other != replica);
        self.disk.borrow_mut().remove(&replica);
    }
}

pub(crate) enum Task {
    Write(u64),
    /// A client that knows this many writes reads.
    Read(u64, usize),
    /// Only if the newest configuration is still the one of this index.
    Change(ConfChangeV2, u64),
    AddLearner(u64, u64),
    Transfer(u64),
    Compact,
}

pub(crate) struct Replica {
    pub(crate) group: GroupId,
    pub(crate) node: RawNode<Log>,
    pub(crate) host: Rc<Host>,
    pub(crate) history: Rc<RefCell<BTreeMap<GroupId, History>>>,
    pub(crate) applied: u64,
    pub(crate) list: Vec<u64>,
    pub(crate) conf: ConfState,
    /// Clients that wait, each until a tick.
    pub(crate) writes: BTreeMap<u64, u64>,
    /// What each reader knows, and the index that it waits for.
    pub(crate) reads: BTreeMap<u64, (usize, Option<u64>)>,
}

impl Replica {
    pub(crate) fn start(
        group: GroupId,
        id: u64,
        host: &Rc<Host>,
        history: &Rc<RefCell<BTreeMap<GroupId, History>>>,
    ) -> Self {
        let log = host.disk.borrow().get(&id).cloned().unwrap_or_default();
        let applied = log.snapshot.get_metadata().index;
        let (list, conf) = (decode(&log.snapshot.data), log.snapshot.get_metadata().get_conf_state().clone());
        let config = Config {
            election_tick: ELECTION as usize,
            heartbeat_tick: HEARTBEAT as usize,
            applied,
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: 64,
            max_inflight_msgs: 8,
            ..Config::new(id)
        };
        let node =
            RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!())).expect("a valid log");
        let (writes, reads) = Default::default();
        let (host, history) = (Rc::clone(host), Rc::clone(history));
        Self { group, node, host, history, applied, list, conf, writes, reads }
    }

    pub(crate) fn handle(&mut self, task: Task) {
        if let Task::Change(_, index) | Task::AddLearner(_, index) = task
            && (self.node.raft.state != StateRole::Leader
                || self.history.borrow()[&self.group].conf.0 != index)
        {
            return;
        }
        let node = self.node();
        match task {
            Task::Write(id) => {
                if propose(node, vec![], id.to_be_bytes().to_vec()).is_ok() {
                    self.writes.insert(id, self.host.now.get() + CLIENT_TIMEOUT);
                }
            }
            Task::Read(id, known) => {
                node.read_index(id.to_be_bytes().to_vec());
                self.reads.insert(id, (known, None));
            }
            Task::Change(change, _) => {
                // It has raft-rs's numbers, which are etcd's for these types.
                let _ = node.propose_conf_change(vec![], change);
            }
            Task::AddLearner(id, _) => {
                let kind = Some(raftpb::ConfChangeType::ConfChangeAddLearnerNode as i32);
                let change =
                    raftpb::ConfChange { r#type: kind, node_id: Some(id), ..raftpb::ConfChange::default() };
                let _ = propose_conf_change(node, change);
            }
            Task::Transfer(to) => node.transfer_leader(to),
            Task::Compact => self.compact(),
        }
    }

    /// Takes a snapshot, and compacts most of the log.
    pub(crate) fn compact(&mut self) {
        let log = self.node.store();
        if self.applied <= log.snapshot.get_metadata().index {
            return;
        }
        let mut snapshot = Snapshot { data: encode(&self.list).into(), ..Snapshot::default() };
        let meta = snapshot.mut_metadata();
        (meta.index, meta.term) = (self.applied, log.term(self.applied).expect("it is in the log"));
        *meta.mut_conf_state() = self.conf.clone();
        let first = log.before.0.max(self.applied.saturating_sub(roll(&[self.host.seed, self.applied]) % 8));
        self.write(Change::Compact(snapshot, first));
    }

    pub(crate) fn write(&mut self, change: Change) {
        self.node.mut_store().change(&change);
        if self.host.lives() {
            self.host.unsynced.borrow_mut().push((self.node.raft.id, change));
        }
    }

    pub(crate) fn check(&mut self, entry: &Entry) {
        let mut history = self.history.borrow_mut();
        let history = history.entry(self.group).or_default();
        let known = history.entries.entry(entry.index).or_insert_with(|| (entry.term, entry.data.to_vec()));
        assert_eq!(
            *known,
            (entry.term, entry.data.to_vec()),
            "{}: entry {} was another one",
            self.group,
            entry.index
        );
        if let Ok(write) = <[u8; 8]>::try_from(&entry.data[..]).map(u64::from_be_bytes)
            && entry.get_entry_type() == EntryType::EntryNormal
        {
            self.list.push(write);
            if history.list.len() < self.list.len() {
                history.list.push(write);
            }
            assert_eq!(history.list[self.list.len() - 1], write);
            if self.writes.remove(&write).is_some() && self.host.lives() {
                history.acknowledged += 1;
                history.known = history.known.max(self.list.len());
            }
        }
    }

    pub(crate) fn answer_reads(&mut self) {
        let (applied, len, lives) = (self.applied, self.list.len(), self.host.calls_left.get() > 0);
        let mut history = self.history.borrow_mut();
        let history = history.entry(self.group).or_default();
        self.reads.retain(|_, (known, index)| {
            let is_ready = index.is_some_and(|index| index <= applied);
            if is_ready && lives {
                assert!(
                    len >= *known,
                    "{}: a read returned {len} writes, and {known} were known before",
                    self.group
                );
                history.known = history.known.max(len);
                history.reads += 1;
            }
            !is_ready
        });
    }
}

pub(crate) fn encode(list: &[u64]) -> Vec<u8> {
    list.iter().flat_map(|write| write.to_be_bytes()).collect()
}

pub(crate) fn decode(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect()
}

impl Member for Replica {
    type Storage = Log;
    type Error = StepError;

    /// raft-rs draws its timeouts from the system. Here they follow from the seed.
    fn node(&mut self) -> &mut RawNode<Log> {
        let (raft, now) = (&mut self.node.raft, self.host.now.get());
        let timeout = ELECTION + roll(&[self.host.seed, raft.id, raft.term, now / 64]) % ELECTION;
        raft.set_randomized_election_timeout(timeout as usize);
        &mut self.node
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        drop_superseded_acks(&mut messages);
        for message in messages {
            if self.host.lives() {
                let message = from_raft_rs(message).expect("etcd has it");
                self.host.sent.borrow_mut().push((self.group, message));
            }
        }
    }

    fn install(&mut self, snapshot: &Snapshot, state: Option<&HardState>) -> Result<(), StepError> {
        self.write(Change::Install(snapshot.clone(), state.cloned()));
        let id = self.node.raft.id;
        if self.host.lives() {
            self.host.sync(|replica| replica == id);
        }
        self.applied = snapshot.get_metadata().index;
        self.list = decode(&snapshot.data);
        self.conf = snapshot.get_metadata().get_conf_state().clone();
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), StepError> {
        self.write(Change::Save(entries.to_vec(), state.cloned()));
        if sync {
            self.host.forbidden_syncs.set(self.host.forbidden_syncs.get() + 1);
            if self.host.lives() {
                self.host.sync(|_| true);
            }
        }
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        if self.host.calls_left.get() == 0 {
            return Ok(()); // It may have counted itself for what is not on its disk.
        }
        for entry in entries {
            assert_eq!(entry.index, self.applied + 1, "entries are applied in order");
            self.check(&entry);
            self.applied = entry.index;
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.conf = apply_conf_change(&mut self.node, &entry).expect("it can be read");
                let mut history = self.history.borrow_mut();
                let conf = &mut history.entry(self.group).or_default().conf;
                if entry.index > conf.0 {
                    *conf = (entry.index, self.conf.clone());
                    history.entry(self.group).or_default().seen.extend(members(&self.conf));
                }
                if !members(&self.conf).contains(&self.node.raft.id) {
                    self.host.removed.borrow_mut().push((self.group, self.node.raft.id));
                }
            }
        }
        self.answer_reads();
        Ok(())
    }

    /// As `Proposals::expire`, which is to be called here.
    fn peer_refused(&mut self, peer: u64) {
        raftring::raft_rs::forget_leader(self.node(), peer);
    }

    fn ticked(&mut self) {
        let now = self.host.now.get();
        self.writes.retain(|_, until| *until > now);
        if self.node.store().wants_snapshot.take() {
            self.compact();
        }
    }

    fn leadership_changed(&mut self, state: &SoftState) {
        if state.raft_state == StateRole::Leader && self.host.calls_left.get() > 0 {
            let (id, term) = (self.node.raft.id, self.node.raft.term);
            let mut history = self.history.borrow_mut();
            let leader = *history.entry(self.group).or_default().leaders.entry(term).or_insert(id);
            assert_eq!(leader, id, "{}: two leaders in term {term}", self.group);
        }
    }

    fn read_confirmed(&mut self, read: ReadState) {
        let id = u64::from_be_bytes(<[u8; 8]>::try_from(&read.request_ctx[..]).expect("8 bytes"));
        if let Some((_, index)) = self.reads.get_mut(&id) {
            *index = Some(read.index);
        }
        self.answer_reads();
    }
}

/// Kinds of notes.
pub(crate) const ASK: u8 = 4;
pub(crate) const BEAT: u8 = 7;

/// Whether `Members` has sent this for itself.
pub(crate) fn is_note(message: &raftpb::Message, content: u8) -> bool {
    let context = message.context.as_ref().and_then(|context| context.strip_prefix(b"raftring"));
    context.is_some_and(|note| note[0] == content)
}

/// All replicas of a configuration.
pub(crate) fn members(conf: &ConfState) -> BTreeSet<u64> {
    [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next]
        .into_iter()
        .flatten()
        .copied()
        .collect()
}
