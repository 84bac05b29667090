//! A member with a log in one file of a simulated disk, which may have a flaw.
//!
//! Each record is a length, a checksum, and a message with a snapshot or entries, and the hard state. A snapshot begins a new file.

use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, Snapshot};
use raft::{Config, RawNode, Storage};
use raftring::raft_rs::power_cuts::{Disk, FIRST_MEMBERS, Subject};
use raftring::raft_rs::{Member, Saves, StepError, apply_conf_change, entry_from_raft_rs, entry_to_raft_rs};
use raftring::raftpb;

use crate::groups::replica::{Change, Log};

pub(crate) const HONEST: u8 = 0;
/// It does not save in the background, and is honest.
pub(crate) const WAITS: u8 = 1;
/// It reports a save before its sync.
pub(crate) const EARLY: u8 = 2;
/// The same, one time in ten.
pub(crate) const SOMETIMES_EARLY: u8 = 3;
/// It syncs entries, and not a vote.
pub(crate) const FORGETS_VOTES: u8 = 4;
/// It does not sync the name of a new file.
pub(crate) const FORGETS_NAMES: u8 = 5;
/// It trusts records without their checksum.
pub(crate) const TRUSTS_RECORDS: u8 = 6;
/// It starts with the state of its snapshot, and says that it has applied more.
pub(crate) const SKIPS_ENTRIES: u8 = 7;
/// It stores the term and the vote of a hard state, and not its commit index.
pub(crate) const FORGETS_COMMIT: u8 = 8;

const FILE: &str = "log";
const NEW_FILE: &str = "log.new";
const ENTRIES_BETWEEN_SNAPSHOTS: u64 = 25;

pub(crate) struct Replica<const FLAW: u8> {
    node: RawNode<Log>,
    disk: Disk,
    saves: Saves,
    begun: u64,
    applied: u64,
    /// A hash of all writes in their order.
    state: u64,
    members: ConfState,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn record(snapshot: Option<&Snapshot>, entries: &[Entry], state: &HardState) -> Vec<u8> {
    let message = raftpb::Message {
        snapshot: snapshot.map(|snapshot| Box::new(snapshot.clone().into())),
        entries: entries
            .iter()
            .map(|entry| entry_from_raft_rs(entry.clone()).expect("it has no context"))
            .collect(),
        term: Some(state.term),
        vote: Some(state.vote),
        commit: Some(state.commit),
        ..raftpb::Message::default()
    };
    let body = message.encode_to_vec();
    [&(body.len() as u64).to_le_bytes()[..], &hash(&body).to_le_bytes(), &body].concat()
}

impl<const FLAW: u8> Replica<FLAW> {
    /// Reads the whole records at the begin of a file. Returns their length, too.
    fn read(bytes: &[u8]) -> (Log, usize) {
        let mut log = Log::default();
        let mut rest = bytes;
        while let Some((message, after)) = Self::read_record(rest) {
            let state = Some(HardState {
                term: message.term(),
                vote: message.vote(),
                commit: message.commit(),
                ..HardState::default()
            });
            if let Some(snapshot) = message.snapshot {
                log.change(&Change::Install((*snapshot).into(), None));
            }
            let entries =
                message.entries.into_iter().map(|entry| entry_to_raft_rs(entry).expect("its type is known"));
            log.change(&Change::Save(entries.collect(), state));
            rest = after;
        }
        (log, bytes.len() - rest.len())
    }

    fn read_record(bytes: &[u8]) -> Option<(raftpb::Message, &[u8])> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u64::from_le_bytes(*length) as usize)?;
        let message = raftpb::Message::decode(body).ok()?;
        (hash(body) == u64::from_le_bytes(*checksum) || FLAW == TRUSTS_RECORDS).then_some((message, rest))
    }

    /// Replaces the file by one with the snapshot, and the entries behind it.
    fn rewrite(disk: &Disk, log: &Log) {
        let first = (log.snapshot.get_metadata().index - log.before.0) as usize;
        disk.set_len(NEW_FILE, 0);
        disk.append(NEW_FILE, &record(Some(&log.snapshot), &log.entries[first..], &log.state));
        disk.sync(NEW_FILE);
        disk.rename(NEW_FILE, FILE);
        if FLAW != FORGETS_NAMES {
            disk.sync_folder();
        }
    }

    fn append(&mut self, entries: &[Entry], state: Option<&HardState>) {
        self.node.mut_store().change(&Change::Save(entries.to_vec(), state.cloned()));
        self.disk.append(FILE, &record(None, entries, &self.node.store().state));
    }

    fn restore(&mut self, snapshot: &Snapshot) {
        self.applied = snapshot.get_metadata().index;
        self.state = snapshot.data[..].try_into().map_or(0, u64::from_le_bytes);
        self.members = snapshot.get_metadata().get_conf_state().clone();
    }

    fn shorten(&mut self) {
        let log = self.node.store();
        let mut snapshot = Snapshot { data: self.state.to_le_bytes().to_vec().into(), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied;
        metadata.term = log.term(self.applied).expect("it is in the log");
        metadata.set_conf_state(self.members.clone());
        self.node.mut_store().change(&Change::Compact(snapshot, self.applied.saturating_sub(3)));
        Self::rewrite(&self.disk, self.node.store());
    }
}

impl<const FLAW: u8> Subject for Replica<FLAW> {
    fn open(config: Config, disk: Disk) -> Result<Self, StepError> {
        let mut log = match disk.read(FILE) {
            Some(bytes) => {
                let (log, length) = Self::read(&bytes);
                // A later record must not be followed by a whole one from before the cut.
                disk.set_len(FILE, length);
                disk.sync(FILE);
                log
            }
            None => {
                let is_first = FIRST_MEMBERS.contains(&config.id);
                let log = if is_first { Log::bootstrapped(FIRST_MEMBERS.to_vec()) } else { Log::default() };
                Self::rewrite(&disk, &log);
                log
            }
        };
        let snapshot = log.snapshot.clone();
        if FLAW == FORGETS_COMMIT {
            log.state.commit = snapshot.get_metadata().index;
        }
        let applied = if FLAW == SKIPS_ENTRIES { log.state.commit } else { snapshot.get_metadata().index };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&Config { applied, ..config }, log, &logger).map_err(StepError::Raft)?;
        let mut replica = Self {
            node,
            disk,
            saves: Saves::new(),
            begun: 0,
            applied: 0,
            state: 0,
            members: ConfState::default(),
        };
        replica.restore(&snapshot);
        Ok(replica)
    }

    fn write(number: u64) -> Vec<u8> {
        number.to_string().repeat(4).into_bytes()
    }

    fn state(&self) -> Vec<u8> {
        self.state.to_le_bytes().to_vec()
    }
}

impl<const FLAW: u8> Member for Replica<FLAW> {
    type Storage = Log;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<Log> {
        &mut self.node
    }

    fn send(&mut self, _: Vec<Message>) {
        unreachable!("the simulation sends")
    }

    fn install(&mut self, snapshot: &Snapshot, state: Option<&HardState>) -> Result<(), StepError> {
        self.node.mut_store().change(&Change::Install(snapshot.clone(), state.cloned()));
        Self::rewrite(&self.disk, self.node.store());
        self.restore(snapshot);
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), StepError> {
        self.append(entries, state);
        if sync && !(FLAW == FORGETS_VOTES && entries.is_empty()) {
            self.disk.sync(FILE);
        }
        Ok(())
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        (FLAW != WAITS).then_some(&mut self.saves)
    }

    fn begin_save(&mut self, entries: &[Entry], state: Option<&HardState>) -> Result<(), StepError> {
        self.append(entries, state);
        self.disk.begin_sync(FILE);
        self.begun += 1;
        Ok(())
    }

    fn saved(&mut self, all: bool) -> Result<u64, StepError> {
        let lies = FLAW == EARLY || FLAW == SOMETIMES_EARLY && self.begun.is_multiple_of(10);
        Ok(if lies { self.begun } else { self.disk.synced(all) })
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        for entry in entries {
            self.applied = entry.index;
            if entry.get_entry_type() == EntryType::EntryNormal {
                self.state = hash((self.state, &entry.data));
            } else {
                self.members = apply_conf_change(&mut self.node, &entry)?;
            }
        }
        Ok(())
    }

    fn ticked(&mut self) {
        let log = self.node.store();
        let new = self.applied - log.snapshot.get_metadata().index;
        if new >= ENTRIES_BETWEEN_SNAPSHOTS || new > 0 && log.wants_snapshot.take() {
            self.shorten();
        }
    }
}
