//! The state machine of the simulator, and what must hold for all members together.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Write};
use std::panic;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use super::Broken;
use crate::apply::progress::Position;
use crate::apply::work::Work;
use crate::wire::command::Kind;
use crate::{Entry, FrozenView, StateMachine};

/// The id, the index, the time and the term of a write.
pub(super) type Applied = [u64; 4];

/// For each version of the application, the first and the last position of a write with that version.
pub(super) type Versions = BTreeMap<u16, (usize, usize)>;

/// A method of the state machine.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// The function that opens the state of a shard.
    Open,
    Apply,
    Save,
    Sync,
    Restore,
}

/// Which of the optional methods a state machine has.
#[derive(Clone, Copy, Default)]
pub(super) struct Kinds {
    pub(super) has_copy: bool,
    pub(super) has_view: bool,
    /// The state has files that survive a crash.
    pub(super) has_own_disk: bool,
    pub(super) syncs: bool,
    /// The copies of the state are handles of the same database, and so not frozen.
    pub(super) shares_with_copies: bool,
}

impl Kinds {
    pub(super) fn pick(mut random: impl FnMut(u64) -> u64) -> Self {
        let has_own_disk = random(2) == 0;
        Self {
            has_copy: random(2) == 0,
            has_view: random(4) == 0,
            has_own_disk,
            syncs: has_own_disk && random(2) == 0,
            shares_with_copies: has_own_disk && random(2) == 0,
        }
    }
}

/// Remembers all writes.
#[derive(Default)]
pub(super) struct List {
    pub(super) writes: Vec<Applied>,
    pub(super) fails: Option<Step>,
    /// The versions of the application with which this process has applied writes.
    versions: Versions,
    pub(super) kinds: Kinds,
    /// What no crash loses.
    pub(super) synced: Arc<Mutex<Vec<Applied>>>,
    /// The writes once more, if copies share them.
    shared: Option<Arc<Mutex<Vec<Applied>>>>,
}

impl List {
    pub(super) const FAILURE: &str = "the state machine fails as it was told";

    pub(super) fn new(kinds: Kinds) -> Self {
        Self { kinds, shared: kinds.shares_with_copies.then(Arc::default), ..Self::default() }
    }

    /// Returns the same state, as a new process opens it.
    pub(super) fn reopen(&self) -> Self {
        let shared = self.shared.as_ref().map(|_| Arc::new(Mutex::new(self.writes.clone())));
        Self {
            writes: self.writes.clone(),
            versions: Versions::new(),
            synced: Arc::clone(&self.synced),
            shared,
            ..*self
        }
    }

    /// What the files of this state have at least after a crash.
    pub(super) fn after_crash(&self) -> Self {
        let synced = self.synced.lock().expect("no panic").clone();
        Self { writes: synced, kinds: self.kinds, ..Self::default() }
    }

    /// A process has ended. `last` is its state, if that has kept the writes that it had not synced.
    pub(super) fn survive(&mut self, last: Option<Self>) {
        if let Some(last) = last.filter(|last| last.kinds.has_own_disk) {
            *self = last;
        }
        let synced = self.synced.lock().expect("no panic").clone();
        if synced.len() > self.writes.len() {
            self.writes = synced;
        }
    }

    pub(super) fn try_step(&self, step: Step) -> io::Result<()> {
        if self.fails == Some(step) { Err(io::Error::other(Self::FAILURE)) } else { Ok(()) }
    }

    /// Applies a write, and adds `flaw` to the term that is stored. Returns the position of the write.
    pub(super) fn apply_with(&mut self, write: Entry<'_>, flaw: u64) -> usize {
        if self.fails == Some(Step::Apply) {
            // Unlike `panic!`, this prints nothing.
            panic::resume_unwind(Box::new(Self::FAILURE));
        }
        let id = u64::from_le_bytes(*write.data.first_chunk().expect("an id"));
        let time = write.time.duration_since(UNIX_EPOCH).expect("after 1970").as_micros() as u64;
        let fence = write.data[8..].first_chunk().map_or(0, |term| u64::from_le_bytes(*term));
        assert!(
            fence == 0 || fence == write.term,
            "a write for term {fence} is applied in term {}",
            write.term
        );
        let position = self.writes.len();
        self.versions.entry(write.app_version).or_insert((position, position)).1 = position;
        self.writes.push([id, write.index, time, write.term | flaw]);
        self.share();
        self.writes.len() - 1
    }

    fn visible(&self) -> Vec<Applied> {
        self.shared
            .as_ref()
            .map_or_else(|| self.writes.clone(), |shared| shared.lock().expect("no panic").clone())
    }

    fn share(&self) {
        if let Some(shared) = &self.shared {
            shared.lock().expect("no panic").clone_from(&self.writes);
        }
    }
}

impl StateMachine for List {
    /// The position of the write.
    type Answer = usize;

    fn apply(&mut self, write: Entry<'_>) -> usize {
        self.apply_with(write, 0)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        // Unlike `FAILURE`, this must stop no member.
        if self.fails == Some(Step::Save) {
            to.write_all(&[0; 600])?;
            if self.writes.len().is_multiple_of(2) {
                panic::resume_unwind(Box::new("`save` panics"));
            }
            return Err(io::Error::other("`save` fails"));
        }
        for number in self.visible().as_flattened() {
            to.write_all(&number.to_le_bytes())?;
        }
        Ok(())
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.try_step(Step::Restore)?;
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let numbers: Vec<_> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        self.writes = numbers.as_chunks().0.to_vec();
        self.share();
        Ok(self)
    }

    fn copy(&self) -> Option<Self> {
        self.kinds.has_copy.then(|| Self { shared: self.shared.clone(), ..self.reopen() })
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let frozen = self.kinds.has_view.then(|| self.reopen())?;
        Some(Box::new(move |to| frozen.save(to)))
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        if self.kinds.syncs {
            self.try_step(Step::Sync)?;
            self.synced.lock().expect("no panic").clone_from(&self.writes);
        }
        Ok(self.kinds.syncs)
    }

    fn applied(&self) -> u64 {
        let last = |writes: &[Applied]| {
            writes.last().filter(|_| self.kinds.has_own_disk).map_or(0, |[_, index, ..]| *index)
        };
        self.shared
            .as_ref()
            .map_or_else(|| last(&self.writes), |shared| last(&shared.lock().expect("no panic")))
    }
}

#[derive(Default)]
pub(super) struct History {
    /// The longest list that a member has had.
    pub(super) writes: Vec<Applied>,
    /// The entry of raft for each index of the application.
    entries: BTreeMap<u64, u64>,
    applied: BTreeSet<u64>,
    refused: BTreeSet<u64>,
    /// Which process has made a plain write, and the last one of each process that was applied.
    pub(super) origins: BTreeMap<u64, u64>,
    last_of_origin: BTreeMap<u64, u64>,
    pub(super) versions: Versions,
    /// The version that the member of each write knew at the call, unless that was 0.
    pub(super) needed_versions: BTreeMap<u64, u16>,
    /// How many writes a client has seen.
    pub(super) seen: usize,
    leaders: BTreeMap<u64, u64>,
    cluster: Option<u64>,
    /// What this cluster and those before its restore or recovery have given out.
    given: Given,
    /// Writes from this id on are made in this cluster, and must have a higher index and term than these.
    floor: [u64; 3],
}

#[derive(Default)]
struct Given {
    index: u64,
    term: u64,
    clients: BTreeSet<u64>,
}

pub(super) fn check(holds: bool, broken: impl FnOnce() -> Broken) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(broken()) }
}

impl History {
    /// All members apply the same writes: each once, in the order of its member, and none that was refused.
    pub(super) fn state(&mut self, list: &List) -> Result<(), Broken> {
        let known = self.writes.len().min(list.writes.len());
        check(self.writes[..known] == list.writes[..known], || "two members have different writes".into())?;
        for &[id, index, time, term] in &list.writes[known..] {
            check(self.applied.insert(id), || format!("write {id} is applied twice"))?;
            check(!self.refused.contains(&id), || format!("write {id} was refused, and is applied"))?;
            let is_later =
                self.writes.last().is_none_or(|last| last[1] < index && last[2] <= time && last[3] <= term);
            check(is_later, || format!("index, time or term of write {id} go back"))?;
            let last = self.origins.get(&id).and_then(|origin| self.last_of_origin.insert(*origin, id));
            check(last < Some(id), || format!("write {id} is applied after a later one of its member"))?;
            let [first_id, given_index, given_term] = self.floor;
            check(id < first_id || index > given_index && term > given_term, || {
                format!("write {id} has an index or a term that a former cluster has given out")
            })?;
            self.given.index = self.given.index.max(index);
            self.writes.push([id, index, time, term]);
        }
        self.check_versions(list, known)
    }

    /// All replicas switch at the same write, and no write has a lower version than its caller knew. The writes from the position
    /// `first_new` on are new.
    fn check_versions(&mut self, list: &List, first_new: usize) -> Result<(), Broken> {
        for (&version, &(first, last)) in &list.versions {
            let known = self.versions.entry(version).or_insert((first, last));
            *known = (known.0.min(first), known.1.max(last));
            for [id, ..] in list.writes.iter().take(last + 1).skip(first.max(first_new)) {
                let needed = self.needed_versions.remove(id).unwrap_or(0);
                check(needed <= version, || format!("write {id} needs version {needed}, and has {version}"))?;
            }
        }
        let are_apart = self.versions.values().is_sorted_by(|one, next| one.1 < next.0);
        check(are_apart, || format!("the replicas switch at different writes: {:?}", self.versions))
    }

    /// Checks the entries that a state machine is about to apply. Returns how many of them are packs that no member has had before.
    pub(super) fn entries<S: StateMachine>(&mut self, work: &[Work<S>]) -> Result<u64, Broken> {
        let mut new_packs = 0;
        for work in work {
            if let Work::Apply(position, command, _) = work
                && command.kind() != Kind::Gap
            {
                let is_new = self.entry(*position, command.count())?;
                new_packs += u64::from(is_new && command.count() > 1);
            }
        }
        Ok(new_packs)
    }

    /// An entry has the same indexes at all members, and no other entry has them. Returns true for a new entry.
    fn entry(&mut self, at: Position, count: u64) -> Result<bool, Broken> {
        let is_new = self.entries.last_key_value().is_none_or(|(_, last)| *last < at.index);
        for index in at.write_index() + 1 - count..=at.write_index() {
            let known = self.entries.insert(index, at.index);
            check(known.is_none_or(|entry| entry == at.index), || format!("two entries have index {index}"))?;
        }
        Ok(is_new)
    }

    pub(super) fn last_time(&self) -> u64 {
        self.writes.last().map_or(0, |[_, _, time, _]| *time)
    }

    /// Returns the index of the write's entry.
    pub(super) fn answered(&mut self, id: u64, position: usize) -> Result<u64, Broken> {
        let found = self.writes.get(position).filter(|write| write[0] == id);
        self.seen = self.seen.max(position + 1);
        Ok(self.entries[&found.ok_or_else(|| format!("write {id} has the answer of another one"))?[1]])
    }

    pub(super) fn applied_before(&self, id: u64) -> Result<(), Broken> {
        check(self.applied.contains(&id), || format!("write {id} was not applied before"))
    }

    pub(super) fn refused(&mut self, id: u64) -> Result<(), Broken> {
        self.refused.insert(id);
        check(!self.applied.contains(&id), || format!("write {id} was applied, and is refused"))
    }

    pub(super) fn read(&mut self, found: usize, seen_before: usize) -> Result<(), Broken> {
        self.seen = self.seen.max(found);
        check(found >= seen_before, || format!("a read has found {found} of {seen_before} writes"))
    }

    pub(super) fn leader(&mut self, term: u64, id: u64) -> Result<(), Broken> {
        self.given.term = self.given.term.max(term);
        check(*self.leaders.entry(term).or_insert(id) == id, || format!("term {term} has two leaders"))
    }

    pub(super) fn has_led(&self, id: u64, from_term: u64) -> bool {
        self.leaders.range(from_term..).any(|(_, leader)| *leader == id)
    }

    /// A member that is told that it leads has applied all writes of earlier terms.
    pub(super) fn leading(&mut self, term: u64, id: u64, applied: usize) -> Result<(), Broken> {
        let has_all = self.writes.get(applied).is_none_or(|[.., next]| *next >= term);
        check(has_all, || format!("the job of term {term} begins before earlier writes are applied"))?;
        self.leader(term, id)
    }

    pub(super) fn client(&mut self, id: u64) -> Result<(), Broken> {
        check(self.given.clients.insert(id), || format!("client id {id} is given out twice"))
    }

    /// The history of a new cluster, which begins with the first `count` writes. Its own have ids from `first_id` on.
    pub(super) fn continued(mut self, cluster: u64, count: usize, first_id: u64) -> Self {
        self.writes.truncate(count);
        Self {
            applied: self.writes.iter().map(|[id, ..]| *id).collect(),
            writes: self.writes,
            seen: count,
            cluster: Some(cluster),
            floor: [first_id, self.given.index, self.given.term],
            given: self.given,
            ..Self::default()
        }
    }

    pub(super) fn cluster(&mut self, id: u64) -> Result<(), Broken> {
        check(*self.cluster.get_or_insert(id) == id, || "there is a second cluster".into())
    }
}
