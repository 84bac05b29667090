//! Members that crash at any point of a round lose no write that they have acknowledged.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashSet};
use std::mem;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use raft::eraftpb::{Entry, EntryType, HardState, Message, Snapshot};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use raftring::raft_rs::{Member, Proposals, StepError, from_raft_rs, round};
use raftring::raftpb;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// What survives a crash, and writes of which any number may survive.
#[derive(Default)]
struct Disk {
    entries: Vec<Entry>,
    state: HardState,
    unsynced: Vec<(Vec<Entry>, Option<HardState>)>,
}

impl Disk {
    fn sync(&mut self, count: usize) {
        for (entries, state) in self.unsynced.drain(..count) {
            if let Some(first) = entries.first() {
                self.entries.truncate(first.index as usize - 1);
            }
            self.entries.extend(entries);
            if let Some(state) = state {
                self.state = state;
            }
        }
        self.unsynced.clear();
    }
}

/// Why a round ended early.
#[derive(Debug)]
enum Stop {
    Crash,
    Bug(StepError),
}

impl From<StepError> for Stop {
    fn from(error: StepError) -> Self {
        Self::Bug(error)
    }
}

/// A member whose clients are the numbers that they write.
struct Replica {
    node: RawNode<MemStorage>,
    disk: Disk,
    proposals: Proposals<u64>,
    applied: Vec<u64>,
    acknowledged: Rc<RefCell<BTreeSet<u64>>>,
    sent: Vec<raftpb::Message>,
    /// Calls of this trait until it crashes.
    calls_left: Cell<u32>,
}

impl Replica {
    fn start(id: u64, disk: Disk, acknowledged: Rc<RefCell<BTreeSet<u64>>>) -> Self {
        let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        storage.wl().append(&disk.entries).expect("they follow");
        storage.wl().set_hardstate(disk.state.clone());
        let config = Config {
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 8,
            ..Config::new(id)
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Self {
            node: RawNode::new(&config, storage, &logger).expect("it starts from its disk"),
            disk,
            proposals: Proposals::new(Duration::from_secs(3_600)),
            applied: Vec::new(),
            acknowledged,
            sent: Vec::new(),
            calls_left: Cell::new(u32::MAX),
        }
    }

    /// Counts down to the crash, after which nothing has an effect.
    fn call(&self) -> Result<(), Stop> {
        self.calls_left.set(self.calls_left.get().saturating_sub(1));
        if self.calls_left.get() == 0 { Err(Stop::Crash) } else { Ok(()) }
    }
}

impl Member for Replica {
    type Storage = MemStorage;
    type Error = Stop;

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            if self.call().is_ok() {
                self.sent.push(from_raft_rs(message).expect("etcd has such a message"));
            }
        }
    }

    fn install(&mut self, _: &Snapshot, _: Option<&HardState>) -> Result<(), Stop> {
        unreachable!("no log is compacted")
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), Stop> {
        self.call()?;
        self.disk.unsynced.push((entries.to_vec(), state.cloned()));
        self.call()?;
        if sync {
            self.disk.sync(self.disk.unsynced.len());
        }
        self.node.store().wl().append(entries).expect("they follow");
        state.into_iter().for_each(|state| self.node.store().wl().set_hardstate(state.clone()));
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Stop> {
        for entry in entries {
            self.call()?;
            assert!(entry.get_entry_type() == EntryType::EntryNormal);
            if let Ok(number) = entry.get_data().try_into() {
                self.applied.push(u64::from_be_bytes(number));
            }
            if let Some(client) = self.proposals.applied(&entry) {
                assert_eq!(self.applied.last(), Some(&client), "each client has its own entry");
                self.acknowledged.borrow_mut().insert(client);
            }
        }
        Ok(())
    }
}

/// Seeds of the short test; the long one runs the others.
const SEEDS_SHORT: u64 = 12;
const SEEDS: u64 = 60;
const ACTIONS: u64 = 10_000;

/// Messages in flight. The oldest are lost first.
const MESSAGES_MAX: usize = 30;

struct Cluster {
    members: Vec<Replica>,
    messages: Vec<raftpb::Message>,
    acknowledged: Rc<RefCell<BTreeSet<u64>>>,
    random: StdRng,
    crashes: u32,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        let acknowledged = Rc::default();
        let members = (1..=3).map(|id| Replica::start(id, Disk::default(), Rc::clone(&acknowledged)));
        let random = StdRng::seed_from_u64(seed);
        Self { members: members.collect(), messages: Vec::new(), acknowledged, random, crashes: 0 }
    }

    /// Something happens to a member, which then does all of its rounds, or crashes in one of them.
    fn act(&mut self, at: usize, action: impl FnOnce(&mut Replica) -> Result<(), Stop>) {
        let member = &mut self.members[at];
        let mut ended = action(member);
        while ended.is_ok() && member.node.has_ready() {
            ended = round(member).and_then(|()| member.call());
        }
        self.messages.append(&mut member.sent);
        self.messages.drain(..self.messages.len().saturating_sub(MESSAGES_MAX));
        match ended {
            Ok(()) => {}
            Err(Stop::Crash) => self.restart(at),
            Err(Stop::Bug(error)) => panic!("{error}"),
        }
    }

    fn restart(&mut self, at: usize) {
        self.crashes += 1;
        let mut disk = mem::take(&mut self.members[at].disk);
        disk.sync(self.random.random_range(0..=disk.unsynced.len()));
        self.members[at] = Replica::start(at as u64 + 1, disk, Rc::clone(&self.acknowledged));
    }

    /// Delivers, loses or repeats one of the messages.
    fn deliver(&mut self, loses: bool) {
        if self.messages.is_empty() {
            return;
        }
        let next = self.random.random_range(0..self.messages.len().min(8));
        let message = self.messages.remove(next);
        if loses && self.random.random_ratio(1, 20) {
            return;
        }
        if loses && self.random.random_ratio(1, 20) {
            self.messages.push(message.clone());
        }
        self.act(message.to() as usize - 1, |member| member.step(message));
    }

    fn tick(&mut self, at: usize) {
        self.act(at, |member| {
            member.node.tick();
            Ok(())
        });
    }

    fn write(&mut self, at: usize, number: u64) {
        self.act(at, |member| {
            // Without a leader the client is refused at once.
            let _ = member.proposals.propose(&mut member.node, number.to_be_bytes().to_vec(), number);
            Ok(())
        });
    }
}

#[test]
fn no_acknowledged_write_is_lost_in_a_crash() {
    crash_at_random(0..SEEDS_SHORT);
}

#[test]
#[ignore = "long"]
fn no_acknowledged_write_is_lost_with_more_seeds() {
    crash_at_random(SEEDS_SHORT..SEEDS);
}

fn crash_at_random(seeds: Range<u64>) {
    let (mut acknowledged, mut crashes) = (0, 0);
    for seed in seeds.clone() {
        let mut cluster = Cluster::new(seed);
        for number in 0..ACTIONS {
            let at = cluster.random.random_range(0..3);
            match cluster.random.random_range(0..1_000) {
                0..800 => cluster.deliver(true),
                800..900 => cluster.tick(at),
                900..996 => cluster.write(at, number),
                _ => cluster.members[at].calls_left.set(cluster.random.random_range(1..20)),
            }
        }
        // Without further crashes a last write gets through, and all members apply what was written before it.
        cluster.messages.clear();
        cluster.members.iter_mut().for_each(|member| member.calls_left.set(u32::MAX));
        let has_last = |member: &Replica| member.applied.iter().any(|number| *number >= 1 << 32);
        for step in 0.. {
            if cluster.members.iter().all(has_last) {
                break;
            }
            assert!(step < 10_000, "seed {seed}: there is no leader");
            (0..3).for_each(|at| cluster.tick(at));
            (0..50).for_each(|_| cluster.deliver(false));
            if let Some(at) =
                cluster.members.iter().position(|member| member.node.raft.state == StateRole::Leader)
            {
                cluster.write(at, (1 << 32) + step);
            }
        }
        let known = cluster.acknowledged.borrow();
        for member in &cluster.members {
            let applied: HashSet<_> = member.applied.iter().copied().collect();
            let lost: Vec<_> =
                known.iter().filter(|number| **number < 1 << 32 && !applied.contains(number)).collect();
            assert!(lost.is_empty(), "seed {seed}: member {} has lost {lost:?}", member.node.raft.id);
        }
        let shortest =
            cluster.members.iter().map(|member| member.applied.len()).min().expect("three members");
        let first = &cluster.members[0].applied[..shortest];
        assert!(cluster.members.iter().all(|member| &member.applied[..shortest] == first), "the same order");
        acknowledged += known.len();
        crashes += cluster.crashes;
    }
    let count = seeds.count();
    assert!(
        acknowledged > 50 * count && crashes as usize > 17 * count,
        "{acknowledged} writes, {crashes} crashes"
    );
}
