//! Processes, the network between them, and what happens to both.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};
use raftring::raft_rs::{Inbox, Members};
use raftring::raftpb::{self, MessageType};
use raftring::{GroupId, MemberId, Origin, Raft, SnapshotStatus, Via};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::replica::{
    AWAKE_MAX, BEAT, ELECTION, HEARTBEAT, History, Host, LEADERLESS_MAX, Log, Replica, Task, home, is_note,
    members, roll,
};

pub(crate) struct Process {
    pub(crate) id: u64,
    pub(crate) host: Rc<Host>,
    pub(crate) members: Members<Replica, Task>,
    /// The replica of each group, and its inbox.
    pub(crate) replicas: BTreeMap<GroupId, (u64, Arc<Inbox<Task>>)>,
    pub(crate) is_up: bool,
    pub(crate) paused_until: u64,
    pub(crate) began: Instant,
    /// If it syncs in the background: how many syncs have begun, and how many have ended.
    syncs: Option<(u64, u64)>,
}

/// Longer than any test.
const TICK: Duration = Duration::from_secs(1 << 16);

/// What a seed may do. `Options::of` draws it.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) processes: u64,
    pub(crate) groups: u64,
    /// There are turns between the ticks, too.
    pub(crate) turns_between: bool,
    /// Of 1,000 messages.
    pub(crate) lost: u64,
    pub(crate) delay_max: u64,
    /// Messages of a group pass each other.
    pub(crate) reorders: bool,
    /// Replicas move to other processes.
    pub(crate) moves: bool,
    /// Replicas stop, and start again later.
    pub(crate) stops: bool,
    /// The application looks at all members now and then.
    pub(crate) touches: bool,
    pub(crate) syncs_in_background: bool,
}

impl Options {
    pub(crate) fn of(seed: u64) -> Self {
        let roll = |number| roll(&[seed, number]);
        Self {
            processes: 3 + roll(1) % 3,
            groups: 1 + roll(2) % 5,
            turns_between: roll(3) % 2 == 0,
            lost: [0, 10, 100][roll(4) as usize % 3],
            delay_max: [1, 2, 4][roll(5) as usize % 3],
            reorders: roll(6) % 2 == 0,
            moves: roll(7) % 2 == 0,
            stops: roll(8) % 2 == 0,
            touches: roll(9) % 2 == 0,
            syncs_in_background: roll(10) % 2 == 0,
        }
    }
}

pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) began: Instant,
    pub(crate) options: Options,
    pub(crate) now: u64,
    pub(crate) processes: Vec<Process>,
    pub(crate) history: Rc<RefCell<BTreeMap<GroupId, History>>>,
    /// By the tick at which they arrive, and their number.
    pub(crate) flying: BTreeMap<(u64, u64), (GroupId, raftpb::Message)>,
    pub(crate) sent: u64,
    /// Processes between which nothing arrives, and whether that is noticed.
    pub(crate) cut: BTreeMap<(u64, u64), bool>,
    pub(crate) random: StdRng,
    pub(crate) last_id: u64,
    pub(crate) last_replica: u64,
    /// The longest time without an acknowledged write when there should be some.
    pub(crate) leaderless: u64,
    /// `RAFTRING_SIM_PRINT` prints all messages.
    pub(crate) prints: bool,
    /// Of everything that was sent.
    pub(crate) trace: u64,
}

impl World {
    pub(crate) fn new(seed: u64, options: Options) -> Self {
        let history = Rc::<RefCell<BTreeMap<GroupId, History>>>::default();
        let mut world = Self {
            seed,
            began: Instant::now(),
            now: 0,
            processes: Vec::new(),
            history,
            flying: BTreeMap::new(),
            sent: 0,
            cut: BTreeMap::new(),
            random: StdRng::seed_from_u64(seed),
            last_id: 0,
            last_replica: 100_000,
            leaderless: 0,
            trace: 0,
            prints: std::env::var_os("RAFTRING_SIM_PRINT").is_some(),
            options,
        };
        for id in 1..=world.options.processes {
            world.processes.push(world.process(id, BTreeMap::new()));
        }
        for group in (1..=world.options.groups).map(GroupId) {
            // Each has three replicas, on different processes.
            let voters: Vec<_> =
                (0..3).map(|at| 10 * group.0 * 100 + 1 + (group.0 + at) % world.options.processes).collect();
            let conf = ConfState { voters: voters.clone(), ..ConfState::default() };
            let history =
                History { conf: (1, conf), seen: voters.iter().copied().collect(), ..History::default() };
            world.history.borrow_mut().insert(group, history);
            for id in voters.iter().copied() {
                let process = &mut world.processes[home(id) as usize - 1];
                process.host.disk.borrow_mut().insert(id, Log::bootstrapped(voters.clone()));
                process.start(group, id, &world.history);
            }
        }
        world
    }

    pub(crate) fn process(&self, id: u64, disk: BTreeMap<u64, Log>) -> Process {
        let host = Host { seed: self.seed, disk: RefCell::new(disk), ..Host::default() };
        host.now.set(self.now);
        host.calls_left.set(u64::MAX);
        let (members, host, replicas) = (Members::new(TICK), Rc::new(host), BTreeMap::new());
        let syncs = self.options.syncs_in_background.then_some((0, 0));
        Process { id, host, members, replicas, is_up: true, paused_until: 0, began: self.began, syncs }
    }

    pub(crate) fn id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// One tick of every process.
    pub(crate) fn step(&mut self) {
        self.now += 1;
        while let Some(first) = self.flying.first_entry().filter(|first| first.key().0 <= self.now) {
            let (group, message) = first.remove();
            self.deliver(group, message);
        }
        for at in 0..self.processes.len() {
            let process = &mut self.processes[at];
            if process.is_up && process.paused_until <= self.now {
                if self.options.turns_between && roll(&[self.seed, self.now, process.id]).is_multiple_of(2) {
                    process.turn();
                }
                process.host.now.set(self.now);
                process.turn();
                if process.host.calls_left.get() == 0 {
                    self.crash(at, true);
                }
            }
            self.send(at);
            self.drop_removed(at);
        }
    }

    /// Removes replicas some time after they have applied their own removal.
    pub(crate) fn drop_removed(&mut self, at: usize) {
        let process = &mut self.processes[at];
        if process.is_up && self.now.is_multiple_of(50) {
            let removed = process.host.removed.take();
            for (group, id) in removed {
                if process.replicas.get(&group).is_some_and(|(running, _)| *running == id) {
                    process.stop(group);
                    process.host.forget(id);
                }
            }
            self.send(at);
        }
    }

    /// Puts what a process has sent on its way.
    pub(crate) fn send(&mut self, at: usize) {
        let (from, mut sent) = (self.processes[at].id, self.processes[at].host.sent.take());
        // The order of groups depends on the tables in `Members`.
        let place = |(group, message): &(GroupId, raftpb::Message)| {
            if is_note(message, BEAT) { (0, home(message.to())) } else { (group.0, 0) }
        };
        sent.sort_by_key(place);
        let (mut last, mut nth) = ((0, 0), 0);
        for (group, message) in sent {
            let place = place(&(group, message.clone()));
            nth = if place == last { nth + 1 } else { 0 };
            last = place;
            self.sent += 1;
            let about =
                [message.type_number() as u64, message.from(), message.to(), message.term(), message.index()];
            let about = if place.0 == 0 { 0 } else { roll(&about) };
            self.trace = roll(&[self.trace, self.now, from, place.0, place.1, about]);
            if self.prints {
                let (kind, from, to) = (message.r#type(), message.from(), message.to());
                let [term, index, commit] = [message.term(), message.index(), message.commit()];
                let (now, count, reject) = (self.now, message.entries.len(), message.reject());
                println!("{now} {from} -> {to} {kind:?} {term} {index} +{count} {commit} {reject}");
            }
            let dice = |what| roll(&[self.seed, self.now, from, place.0, place.1, nth, what]);
            let cut = self.cut.get(&(from, home(message.to()))).copied();
            if cut.is_some() || dice(1) % 1_000 < self.options.lost {
                // A receiver that has no room for a message tells nobody.
                let is_noticed = cut.unwrap_or_else(|| dice(3) % 2 == 0);
                self.lose(&message, group, is_noticed);
                continue;
            }
            let is_snapshot = message.is(MessageType::MsgSnap);
            let delay = if is_snapshot { 5 + dice(2) % 30 } else { 1 + dice(2) % self.options.delay_max };
            let mut at = self.now + delay;
            if !self.options.reorders && !is_snapshot {
                let same = |other: &raftpb::Message| {
                    (other.from(), other.to()) == (message.from(), message.to())
                        && !other.is(MessageType::MsgSnap)
                };
                let last = self.flying.iter().rev().find(|(_, (_, other))| same(other));
                at = at.max(last.map_or(0, |((at, _), _)| *at));
            }
            self.flying.insert((at, self.sent), (group, message));
        }
    }

    /// The transport reports each snapshot, and other messages if it has noticed.
    pub(crate) fn lose(&self, message: &raftpb::Message, group: GroupId, is_noticed: bool) {
        let sender = &self.processes[home(message.from()) as usize - 1];
        let Some((id, inbox)) = sender.replicas.get(&group).filter(|_| sender.is_up) else { return };
        if *id != message.from() {
            return;
        }
        if message.is(MessageType::MsgSnap) {
            inbox.report_snapshot(MemberId(message.to()), SnapshotStatus::Failure);
        } else if is_noticed {
            inbox.report_unreachable(MemberId(message.to()));
        }
    }

    pub(crate) fn deliver(&self, group: GroupId, message: raftpb::Message) {
        let (from, to) = (home(message.from()), home(message.to()));
        let receiver = &self.processes[to as usize - 1];
        let replica = receiver.replicas.get(&group).filter(|(id, _)| receiver.is_up && *id == message.to());
        let Some((_, inbox)) = replica.filter(|_| !self.cut.contains_key(&(from, to))) else {
            // A message for a group that is not open is dropped, and nobody is told.
            return self.lose(&message, group, !receiver.is_up);
        };
        if message.is(MessageType::MsgSnap) {
            let sender = &self.processes[from as usize - 1];
            let running = sender.replicas.get(&group).filter(|(id, _)| sender.is_up && *id == message.from());
            running.into_iter().for_each(|(_, inbox)| {
                inbox.report_snapshot(MemberId(message.to()), SnapshotStatus::Finish);
            });
        }
        let origin = Origin { peer: MemberId(from), via: Via::Message, proposals: false };
        inbox.process(origin, &mut vec![message]);
    }

    pub(crate) fn crash(&mut self, at: usize, is_noticed: bool) {
        let (seed, now) = (self.seed, self.now);
        let process = &mut self.processes[at];
        process.is_up = false;
        // Of what was not synced, any part may have reached the disk, in order for each replica.
        let unsynced = process.host.unsynced.take();
        let mut disk = process.host.disk.borrow_mut();
        let counts = unsynced.iter().fold(BTreeMap::<u64, u64>::new(), |mut counts, (id, _)| {
            *counts.entry(*id).or_default() += 1;
            counts
        });
        let mut left: BTreeMap<_, _> =
            counts.into_iter().map(|(id, count)| (id, roll(&[seed, now, id]) % (count + 1))).collect();
        for (id, change) in &unsynced {
            let left = left.get_mut(id).expect("it was counted");
            if *left > 0 {
                *left -= 1;
                disk.entry(*id).or_default().change(change);
            }
        }
        drop(disk);
        if is_noticed {
            self.report_broken_links(at);
        }
    }

    /// Each group with a replica at the other end is told once.
    pub(crate) fn report_broken_links(&self, at: usize) {
        let id = self.processes[at].id;
        let history = self.history.borrow();
        for process in self.processes.iter().filter(|process| process.is_up && process.id != id) {
            for (group, (_, inbox)) in &process.replicas {
                let there = members(&history[group].conf.1).into_iter().find(|replica| home(*replica) == id);
                there.into_iter().for_each(|replica| inbox.report_unreachable(MemberId(replica)));
            }
        }
    }

    pub(crate) fn restart(&mut self, at: usize) {
        let old = &self.processes[at];
        let mut process = self.process(old.id, old.host.disk.take());
        for (group, (id, _)) in &old.replicas {
            process.start(*group, *id, &self.history);
        }
        self.processes[at] = process;
    }

    /// A client writes or reads at any replica of a group.
    pub(crate) fn use_group(&mut self, group: GroupId) {
        let at = self.random.random_range(0..self.processes.len());
        let (id, reads) = (self.id(), self.random.random_ratio(1, 3));
        self.use_at(group, at, id, reads);
    }

    pub(crate) fn use_at(&self, group: GroupId, at: usize, id: u64, reads: bool) {
        let known = self.history.borrow()[&group].known;
        let process = &self.processes[at];
        if let Some((_, inbox)) = process.replicas.get(&group).filter(|_| process.is_up) {
            let task = if reads { Task::Read(id, known) } else { Task::Write(id) };
            let _ = inbox.push(task, 0);
        }
    }
}

impl Process {
    pub(crate) fn start(
        &mut self,
        group: GroupId,
        id: u64,
        history: &Rc<RefCell<BTreeMap<GroupId, History>>>,
    ) {
        let inbox = self.members.inbox(group);
        let replica = Replica::start(group, id, &self.host, history);
        assert!(self.members.insert(group, replica, Arc::clone(&inbox)).is_none());
        self.replicas.insert(group, (id, inbox));
    }

    pub(crate) fn stop(&mut self, group: GroupId) {
        self.replicas.remove(&group);
        drop(self.members.remove(group));
    }

    /// At most one tick passes since the last turn.
    pub(crate) fn turn(&mut self) {
        let host = &self.host;
        let now = self.began + TICK * host.now.get() as u32;
        let sync = || {
            if host.lives() {
                host.sync(|_| true);
            }
        };
        let stopped = match &mut self.syncs {
            None => self.members.turn_at(now, sync, Replica::handle),
            Some((begun, ended)) => {
                // Most syncs end before the next turn, and some take several ticks.
                if *ended < *begun && !roll(&[host.seed, host.now.get(), self.id, *begun]).is_multiple_of(4) {
                    sync();
                    *ended = *begun;
                }
                let begin = || {
                    *begun += 1;
                    Ok(*begun)
                };
                self.members.turn_with_at(now, *ended, begin, Replica::handle).expect("syncs do not fail")
            }
        };
        assert!(stopped.is_empty() || host.calls_left.get() == 0, "{:?}", stopped[0].2);
    }
}

impl World {
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        (1..=self.options.groups).map(GroupId)
    }

    /// Faults and clients for some time.
    pub(crate) fn trouble(&mut self, ticks: u64) {
        for _ in 0..ticks {
            if self.random.random_ratio(1, 4) {
                let group = GroupId(self.random.random_range(1..=self.options.groups));
                self.use_group(group);
            }
            if self.random.random_ratio(1, 40) {
                self.fault();
            }
            self.step();
        }
    }

    pub(crate) fn fault(&mut self) {
        let count = self.processes.len();
        let (at, other) = (self.random.random_range(0..count), self.random.random_range(0..count));
        let group = GroupId(self.random.random_range(1..=self.options.groups));
        let (from, to) = (self.processes[at].id, self.processes[other].id);
        let is_up = self.processes[at].is_up;
        match self.random.random_range(0..12) {
            0 if is_up => self.processes[at].host.calls_left.set(self.random.random_range(1..40)),
            1 | 2 if !is_up => self.restart(at),
            3 => self.processes[at].paused_until = self.now + self.random.random_range(1..3 * ELECTION),
            4 if at != other => {
                let is_noticed = self.random.random_bool(0.5);
                self.cut.insert((from, to), is_noticed);
                if self.random.random_bool(0.7) {
                    self.cut.insert((to, from), is_noticed);
                }
                if is_noticed {
                    self.report_broken_links(at);
                }
            }
            5 | 6 => self.cut.clear(),
            7 if is_up && self.options.stops => {
                if let Some((id, _)) = self.processes[at].replicas.get(&group).cloned() {
                    let process = &mut self.processes[at];
                    process.stop(group);
                    process.host.sync(|_| true);
                    if self.random.random_bool(0.5) {
                        // Otherwise with the next repair.
                        process.start(group, id, &self.history);
                    }
                }
            }
            8 => self.tell(group, at, Task::Compact),
            9 if self.options.moves => self.reconfigure(group),
            10 => {
                let voters = self.history.borrow()[&group].conf.1.voters.clone();
                let to = voters[self.random.random_range(0..voters.len())];
                self.tell(group, at, Task::Transfer(to));
            }
            11 if self.options.touches => self.processes[at].members.iter_mut().for_each(drop),
            _ => {}
        }
    }

    pub(crate) fn tell(&self, group: GroupId, at: usize, task: Task) {
        if let Some((_, inbox)) = self.processes[at].replicas.get(&group) {
            inbox.push_report(task);
        }
    }

    /// The next step on the way to three voters on other processes.
    pub(crate) fn reconfigure(&mut self, group: GroupId) {
        let (index, conf) = self.history.borrow()[&group].conf.clone();
        let single = |kind: ConfChangeType, id| {
            let mut single = ConfChangeSingle { node_id: id, ..ConfChangeSingle::default() };
            single.set_change_type(kind);
            single
        };
        let swap = |new, old| ConfChangeV2 {
            changes: vec![single(ConfChangeType::AddNode, new), single(ConfChangeType::RemoveNode, old)]
                .into(),
            ..ConfChangeV2::default()
        };
        let old = conf.voters[self.random.random_range(0..conf.voters.len())];
        let change = if !conf.voters_outgoing.is_empty() {
            // raft-rs leaves by itself, unless the leader changes just then.
            ConfChangeV2::default()
        } else if let Some(learner) = conf.learners.first() {
            swap(*learner, old)
        } else if conf.voters.len() > 3 {
            ConfChangeV2 {
                changes: vec![single(ConfChangeType::RemoveNode, old)].into(),
                ..ConfChangeV2::default()
            }
        } else {
            let is_free = |process: &&mut Process| {
                process.is_up && members(&conf).into_iter().all(|id| home(id) != process.id)
            };
            let Some(process) = self.processes.iter_mut().find(is_free) else { return };
            // One from an earlier attempt may be in the log already.
            let there = process.replicas.get(&group).map(|(id, _)| *id);
            let is_fresh = |id: &u64| !self.history.borrow()[&group].seen.contains(id);
            let new = there.filter(is_fresh).unwrap_or_else(|| {
                self.last_replica += 10;
                self.last_replica + process.id
            });
            if there != Some(new) {
                if let Some(old) = there {
                    process.stop(group);
                    process.host.forget(old);
                }
                process.start(group, new, &self.history);
            }
            match self.random.random_range(0..3) {
                0 => {
                    (0..self.processes.len())
                        .for_each(|at| self.tell(group, at, Task::AddLearner(new, index)));
                    return;
                }
                1 => ConfChangeV2 {
                    changes: vec![single(ConfChangeType::AddNode, new)].into(),
                    ..ConfChangeV2::default()
                },
                _ => swap(new, old),
            }
        };
        (0..self.processes.len()).for_each(|at| self.tell(group, at, Task::Change(change.clone(), index)));
    }

    /// Ends all faults but the death of one process, and starts every replica that is in its group's configuration.
    pub(crate) fn repair(&mut self, dead: Option<usize>) {
        self.cut.clear();
        self.options.lost = 0;
        for at in 0..self.processes.len() {
            self.processes[at].paused_until = 0;
            self.processes[at].host.calls_left.set(u64::MAX);
            if Some(at) == dead && self.processes[at].is_up {
                self.crash(at, true);
            } else if Some(at) != dead && !self.processes[at].is_up {
                self.restart(at);
            }
        }
        self.start_missing(false);
    }

    /// Starts what should run, and removes what was in a configuration once, or `all` that is in none.
    pub(crate) fn start_missing(&mut self, all: bool) {
        for group in self.groups() {
            let conf = self.history.borrow()[&group].conf.1.clone();
            for process in self.processes.iter_mut().filter(|process| process.is_up) {
                let wanted = members(&conf).into_iter().find(|id| home(*id) == process.id);
                let running = process.replicas.get(&group).map(|(id, _)| *id);
                let is_old = |id: &u64| all || self.history.borrow()[&group].seen.contains(id);
                if let Some(id) = running.filter(|_| running != wanted).filter(is_old) {
                    process.stop(group);
                    process.host.forget(id);
                }
                if let Some(id) = wanted.filter(|_| running != wanted) {
                    process.start(group, id, &self.history);
                }
            }
        }
    }

    /// False if a replica counts on one that was deleted, because it has not learned of the removal, and on a dead one.
    fn has_majority(&mut self, group: GroupId) -> bool {
        let running = self.processes.iter_mut().filter(|process| process.is_up);
        let replicas = running.filter_map(|process| process.members.get_mut(group));
        let (ids, confs): (Vec<_>, Vec<_>) =
            replicas.map(|replica| (replica.node.raft.id, replica.conf.clone())).unzip();
        let runs = |voters: &[u64]| {
            voters.is_empty() || 2 * voters.iter().filter(|id| ids.contains(id)).count() > voters.len()
        };
        confs.iter().all(|conf| runs(&conf.voters) && runs(&conf.voters_outgoing))
    }

    /// Clients write at every replica of some groups until each has acknowledged something.
    pub(crate) fn wait_for_writes(&mut self, groups: impl IntoIterator<Item = GroupId>) {
        let acknowledged = |world: &Self, group: GroupId| world.history.borrow()[&group].acknowledged;
        let mut silent: Vec<_> = groups.into_iter().map(|group| (group, acknowledged(self, group))).collect();
        let began = self.now;
        while !silent.is_empty() {
            let took = self.now - began;
            if took >= LEADERLESS_MAX {
                let groups: Vec<_> = silent.iter().map(|(group, _)| *group).collect();
                let is_one_dead = self.processes.iter().any(|process| !process.is_up);
                if is_one_dead && !groups.iter().any(|group| self.has_majority(*group)) {
                    return;
                }
                panic!("no leader for {took} ticks, although clients write: {}", self.describe(&groups));
            }
            if took.is_multiple_of(HEARTBEAT) {
                for (group, _) in &silent {
                    for at in 0..self.processes.len() {
                        let id = self.id();
                        self.use_at(*group, at, id, false);
                    }
                }
            }
            self.step();
            silent.retain(|(group, before)| acknowledged(self, *group) == *before);
        }
        self.leaderless = self.leaderless.max(self.now - began);
    }

    /// The index of the process that leads a group.
    pub(crate) fn leader_of(&self, group: GroupId) -> usize {
        let history = self.history.borrow();
        home(*history[&group].leaders.last_key_value().expect("it has a leader").1) as usize - 1
    }

    pub(crate) fn is_asleep(&self) -> bool {
        let mut running = self.processes.iter().filter(|process| process.is_up);
        running.all(|process| process.members.asleep() == process.replicas.len())
    }

    /// Waits until all groups sleep, and then counts messages for some time.
    pub(crate) fn wait_for_sleep(&mut self) {
        let began = self.now;
        while !self.is_asleep() {
            if self.now - began >= AWAKE_MAX {
                panic!(
                    "idle groups are awake after {AWAKE_MAX} ticks: {}",
                    self.describe(&self.groups().collect::<Vec<_>>())
                );
            }
            self.step();
        }
        // The last answers are on their way, and heartbeats to processes that have ended stop.
        (0..2 * ELECTION).for_each(|_| self.step());
        let before = self.sent;
        (0..50 * HEARTBEAT).for_each(|_| self.step());
        let pairs = self.options.processes * (self.options.processes - 1);
        assert!(self.is_asleep(), "they woke without a reason");
        // Leaders ask for replicas of a dead process now and then.
        let asks =
            if self.processes.iter().all(|process| process.is_up) { 0 } else { 7 * self.options.groups };
        assert!(
            self.sent - before <= pairs * 51 + asks,
            "{} messages of groups that sleep",
            self.sent - before
        );
    }

    /// The state of some groups, for a test that fails.
    pub(crate) fn describe(&mut self, groups: &[GroupId]) -> String {
        let mut text = String::new();
        for process in self.processes.iter_mut().filter(|process| process.is_up) {
            let count = (process.members.asleep(), process.replicas.len());
            text += &format!("\nprocess {}, {count:?} asleep:", process.id);
            for (group, member) in process.members.iter_mut().filter(|(group, _)| groups.contains(group)) {
                let (raft, conf) = (&member.node.raft, &member.conf);
                let matched: Vec<_> =
                    raft.prs().iter().map(|(id, progress)| (*id, progress.matched)).collect();
                let (committed, last) = (raft.raft_log.committed, raft.raft_log.last_index());
                text += &format!(
                    "\n  {group} {}: {:?} of {}, term {}",
                    raft.id, raft.state, raft.leader_id, raft.term
                );
                text += &format!(", log {committed} {last}, {matched:?}, {conf:?}");
            }
        }
        text
    }

    /// All replicas have applied everything that was acknowledged.
    pub(crate) fn compare(&mut self) {
        for _ in 0..LEADERLESS_MAX {
            let lens: Vec<_> = self.groups().map(|group| self.history.borrow()[&group].list.len()).collect();
            let is_equal = self.processes.iter_mut().all(|process| {
                process
                    .members
                    .iter_mut()
                    .all(|(group, member)| member.list.len() == lens[group.0 as usize - 1])
            });
            if is_equal {
                return;
            }
            self.step();
        }
        panic!("some replicas lag behind for ever");
    }
}
