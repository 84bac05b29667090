//! The machines, and the order of events.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use std::{env, fmt, io};

use bytes::Bytes;
use raftring::{MemberId, SnapshotStatus};

use super::clients::{Call, Repeater};
use super::edits::Removal;
use super::losses::Losses;
use super::network::{Cut, Packet, Request};
use super::process::{Process, Thread};
use super::root::RootModel;
use crate::apply::applier::StateView;
use crate::group::ports::Input;
use crate::group::time::Now;
use crate::group::writes::Forwarded;
use crate::limits::Limits;
use crate::shards::health::ClusterHealth;
use crate::shards::table::{Placed, Row, Table};
use crate::shards::traffic::ShardEvent;
use crate::sim::faults::End;
use crate::sim::history::{History, Kinds, List, Step, check};
use crate::sim::world::{EPOCH, FAULTS_END, MS, mix};
use crate::sim::{Broken, SimDir};
use crate::{Config, Failure};

pub(super) const SECOND: u64 = 1_000 * MS;

/// No wait for a cluster that is left alone takes longer.
const PATIENCE: u64 = 150 * SECOND;

pub(super) const URLS: [&str; 7] =
    ["http://a:1", "http://b:1", "http://c:1", "http://d:1", "http://e:1", "http://f:1", "http://g:1"];

/// A silent member is replaced after this time.
pub(super) const REPLACE_AFTER: u64 = 6 * SECOND;

/// The machines of a cluster, and its layout.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) machines: usize,
    /// The others are spare, and switched off.
    pub(super) initial: usize,
    pub(super) replicas: u8,
    /// The machines are in them by turns. With 0 they name none.
    pub(super) zones: usize,
}

impl Shape {
    pub(super) const EVERYWHERE: Self = Self { machines: 4, initial: 3, replicas: 0, zones: 0 };
    pub(super) const SPREAD: Self = Self { machines: 6, initial: 5, replicas: 3, zones: 0 };
}

/// What all seeds have done.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Tally {
    pub(super) writes: u64,
    pub(super) reads: u64,
    pub(super) repetitions: u64,
    pub(super) unknown: u64,
    pub(super) failed_calls: u64,
    pub(super) power_cuts: u64,
    pub(super) stops: u64,
    pub(super) lost_disks: u64,
    pub(super) removals: u64,
    pub(super) failed_shards: u64,
    pub(super) transfers: u64,
    pub(super) fetches: u64,
    pub(super) advice: u64,
    pub(super) restores: u64,
    pub(super) restores_in_parts: u64,
    pub(super) relayed: u64,
    pub(super) deleted_replicas: u64,
    pub(super) recoveries: u64,
    pub(super) refused_recoveries: u64,
    pub(super) set_aside: u64,
}

pub(super) enum Event {
    // Of a machine:
    Call,
    Fault,
    Arrival(u64, Packet),
    // Of one process:
    Start,
    Tick,
    Run(Thread),
    SaveView(u16, Box<StateView>),
    RequestEnds(Request, Result<Bytes, Forwarded>),
    DialRefused(u64),
    SnapshotSent(u16, MemberId, SnapshotStatus),
}

pub(super) struct Machine {
    pub(super) config: Config,
    pub(super) dir: SimDir,
    /// The id in its root group's log, if it has one.
    pub(super) id: Option<u64>,
    /// What the next start gets for each shard, and the replica whose directory has that.
    pub(super) states: Vec<List>,
    pub(super) state_replicas: Vec<u64>,
    /// The files of each state machine that it has opened, by shard and replica.
    pub(super) state_files: BTreeMap<(u16, u64), List>,
    /// For each shard, the last replica that it has deleted.
    pub(super) deleted: Vec<u64>,
    pub(super) process: Option<Process>,
    /// Changes when a process ends.
    pub(super) life: u64,
    pub(super) is_off: bool,
    pub(super) calls: Vec<(u16, Call)>,
    /// For each shard, the numbers of its last write and its last read that have succeeded.
    pub(super) served: Vec<[u64; 2]>,
    pub(super) fails: Option<(u16, Step)>,
    pub(super) hangs_until: BTreeMap<Thread, u64>,
    pub(super) paused_until: u64,
    pub(super) deaf_until: u64,
    pub(super) mute_until: u64,
    /// No message of this shard passes until then.
    pub(super) cut_shard: (u16, u64),
}

/// A machine, the life of its process, and what happens to it.
type Scheduled = (usize, u64, Event);

type Response = (Request, Result<Bytes, Forwarded>);

pub(super) struct World<'a> {
    pub(super) seed: u64,
    random: u64,
    number: u64,
    pub(super) now: u64,
    events: BTreeMap<(u64, u64), Box<Scheduled>>,
    pub(super) shards: u16,
    pub(super) shape: Shape,
    pub(super) raft_threads: usize,
    pub(super) machines: Vec<Machine>,
    pub(super) root: RootModel,
    pub(super) responses: (Sender<Response>, Receiver<Response>),
    /// When the last request between two machines arrives. A link keeps them in order.
    pub(super) last_requests: [[u64; URLS.len()]; URLS.len()],
    /// What happens to the packets from one machine to another, and until when.
    pub(super) cuts: BTreeMap<(usize, usize), (Cut, u64)>,
    pub(super) lost_one_in: u64,
    pub(super) latency: u64,
    pub(super) sync_time: u64,
    pub(super) snapshot_time: u64,
    pub(super) call_interval: u64,
    /// Only so many shards get calls.
    pub(super) busy_shards: u16,
    is_printed: bool,

    pub(super) histories: Vec<History>,
    /// Answered writes that no history has yet: the shard, the id, and the position unless it was applied before.
    pub(super) early_answers: Vec<(u16, u64, Option<usize>)>,
    pub(super) repeater: Repeater,
    pub(super) removals: Vec<Removal>,
    pub(super) losses: Losses,
    pub(super) tally: &'a mut Tally,
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, tally: &'a mut Tally) -> Self {
        let pick = |what: u64, from: [u64; 3]| from[(mix(mix(seed + 1) + what) % 3) as usize];
        let mut drawn = mix(seed + 4);
        let mut draw = |end| {
            drawn = mix(drawn + 1);
            drawn % end
        };
        let shards = 1 + draw(5) as u16;
        if draw(8) == 0 { Limits::pick(&mut draw) } else { Limits::SMALLEST }.set();
        let machines = 5 + draw(3) as usize;
        let (initial, zones) = (3 + draw(machines as u64 - 3) as usize, 3 * draw(2) as usize);
        let spread = Shape { machines, initial, replicas: if draw(6) == 0 { 5 } else { 3 }, zones };
        let shape = if seed % 4 < 2 { Shape::EVERYWHERE } else { spread };
        let mut world = Self::calm(seed, shape, shards, pick(1, [1_024, 2_048, 16_384]), tally);
        world.busy_shards = if draw(3) == 0 { 1 + draw(shards.into()) as u16 } else { shards };
        world.lost_one_in = pick(2, [20, 200, u64::MAX]);
        world.latency = pick(3, [MS, 5 * MS, 30 * MS]);
        world.sync_time = pick(4, [MS, 5 * MS, 30 * MS]);
        world.snapshot_time = pick(5, [MS, 50 * MS, 400 * MS]);
        world.call_interval = pick(6, [100 * MS, 200 * MS, 400 * MS]);
        world
    }

    /// A world in which nothing goes wrong by itself. The limits must be set.
    pub(super) fn calm(seed: u64, shape: Shape, shards: u16, log_bytes: u64, tally: &'a mut Tally) -> Self {
        let mut world = Self {
            seed,
            random: mix(seed),
            number: 0,
            now: 0,
            events: BTreeMap::new(),
            shards,
            shape,
            raft_threads: if seed.is_multiple_of(2) { 1 } else { shards.min(3).into() },
            machines: Vec::new(),
            root: RootModel::new(1, shape.initial),
            responses: channel(),
            last_requests: Default::default(),
            cuts: BTreeMap::new(),
            lost_one_in: u64::MAX,
            latency: MS,
            sync_time: MS,
            snapshot_time: MS,
            call_interval: 100 * MS,
            busy_shards: shards,
            is_printed: env::var_os("RAFTRING_SIM_PRINT").is_some(),
            histories: (0..shards).map(|_| History::default()).collect(),
            early_answers: Vec::new(),
            repeater: Repeater::default(),
            removals: Vec::new(),
            losses: Losses::default(),
            tally,
        };
        for (at, url) in URLS.into_iter().take(shape.machines).enumerate() {
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            let config = Config {
                shards,
                replicas: shape.replicas,
                zone: at.checked_rem(shape.zones).map(|zone| zone.to_string()),
                replace_after: Duration::from_micros(REPLACE_AFTER),
                log_bytes,
                logger,
                ..Config::new("sim", url, &URLS[..shape.initial])
            };
            let states = (0..shards).map(|_| List::new(Kinds::pick(|end| world.random(end)))).collect();
            let life = world.next_number();
            world.machines.push(Machine {
                config: config.checked().expect("valid settings"),
                dir: SimDir::default(),
                id: None,
                states,
                state_replicas: vec![0; shards.into()],
                state_files: BTreeMap::new(),
                deleted: vec![0; shards.into()],
                process: None,
                life,
                is_off: at >= shape.initial,
                calls: Vec::new(),
                served: vec![[0; 2]; shards.into()],
                fails: None,
                hangs_until: BTreeMap::new(),
                paused_until: 0,
                deaf_until: 0,
                mute_until: 0,
                cut_shard: (0, 0),
            });
            world.soon(300 * MS, at, Event::Start);
            world.soon(MS, at, Event::Call);
        }
        world
    }

    pub(super) fn run(mut self) -> Result<(), Broken> {
        self.soon(2 * SECOND, 0, Event::Fault);
        self.losses.recovers_at_each_start = self.is_spread();
        self.run_for(FAULTS_END)?;
        self.losses.recovers_at_each_start = false;
        self.repair()?;
        match self.random(6) {
            0 => self.run_until_leaders_are_even(),
            1 => self.restore_cluster(),
            2 if self.is_spread() => self.replace_member(),
            3 if self.is_spread() && self.can_lose_majority() => self.lose_and_recover(),
            4 if self.is_spread() && self.can_lose_majority() => self.lose_writes_at_random(),
            3.. if self.is_spread() => self.partition_and_try_recoveries(),
            _ => Ok(()),
        }
    }

    pub(super) const fn is_spread(&self) -> bool {
        self.shape.replicas > 0
    }

    pub(super) fn run_for(&mut self, time: u64) -> Result<(), Broken> {
        let end = self.now + time;
        self.run_until(|world| world.now >= end)
    }

    pub(super) fn run_until(&mut self, is_over: impl Fn(&Self) -> bool) -> Result<(), Broken> {
        let end = self.now + PATIENCE;
        while !is_over(self) {
            let ((now, _), event) = self.events.pop_first().expect("clients never end");
            let (at, life, event) = *event;
            self.now = now;
            check(now < end, || format!("the cluster does not recover: {}", self.describe()))?;
            if matches!(event, Event::Call | Event::Fault | Event::Arrival(..))
                || life == self.machines[at].life
            {
                let result = self.handle(at, event);
                self.follow_up(at, result).map_err(|broken| format!("{broken} (machine {at}, {now} us)"))?;
            }
        }
        Ok(())
    }

    /// The outer error is that of the simulation, the inner one that of a member.
    fn handle(&mut self, at: usize, event: Event) -> Result<Result<(), Failure>, Broken> {
        match event {
            Event::Call => {
                self.call(at);
                self.soon(self.call_interval, at, Event::Call);
            }
            Event::Fault if self.now < FAULTS_END => {
                self.fault();
                self.soon(800 * MS, 0, Event::Fault);
            }
            Event::Fault => {}
            Event::Arrival(to, packet) => return Ok(self.arrive(at, to, packet)),
            Event::Start if self.machines[at].is_off || self.machines[at].process.is_some() => {}
            Event::Start => return Ok(self.start(at)),
            Event::Tick => {
                self.schedule(self.now + 100 * MS, at, Event::Tick);
                return self.tick(at);
            }
            Event::Run(thread) => return self.run_thread(at, thread),
            Event::SaveView(shard, view) => {
                let report = view.save(&self.process(at).dir_of(shard));
                self.process(at).states[usize::from(shard)].views -= 1;
                self.wake(at, Thread::State(shard));
                self.input(at, shard, Input::Applier(report));
            }
            Event::RequestEnds(request, outcome) => self.complete(at, request, outcome),
            Event::DialRefused(member) => self.note_refused(at, member),
            Event::SnapshotSent(shard, to, status) => {
                self.process(at).transfers -= 1;
                self.deliver(at, shard, ShardEvent::SnapshotSent(to, status));
            }
        }
        Ok(Ok(()))
    }

    /// Ends a process that has failed, and checks the answers of one that has not.
    fn follow_up(&mut self, at: usize, result: Result<Result<(), Failure>, Broken>) -> Result<(), Broken> {
        let dir = &self.machines[at].dir;
        if dir.disk.has_failed() || dir.changes_until_kill.get() == Some(0) {
            self.end(at, End::Kill);
            return Ok(());
        }
        match result? {
            Err(Failure::Disk(error)) if error.kind() == io::ErrorKind::StorageFull => {
                self.end(at, End::Kill)
            }
            Err(failure) if failure.to_string().contains(List::FAILURE) => self.end(at, End::Kill),
            Err(failure) => return Err(failure.to_string()),
            Ok(()) => {}
        }
        self.send_responses();
        self.check_answers(at)?;
        if self.machines[at].process.as_ref().is_some_and(Process::has_stopped) {
            let has_calls = !self.machines[at].calls.is_empty();
            self.tally.stops += 1;
            self.end(at, End::Kill);
            return check(!has_calls, || "a member stops without answering its calls".into());
        }
        Ok(())
    }

    pub(super) const fn clocks(&self) -> Now {
        Now { elapsed: Duration::from_micros(self.now), wall: EPOCH + self.now }
    }

    pub(super) fn soon(&mut self, within: u64, at: usize, event: Event) {
        let time = self.now + 1 + self.random(within);
        self.schedule(time, at, event);
    }

    pub(super) fn schedule(&mut self, time: u64, at: usize, event: Event) {
        let number = self.next_number();
        self.events.insert((time, number), Box::new((at, self.machines[at].life, event)));
    }

    pub(super) const fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    pub(super) const fn random(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random) % end
    }

    pub(super) fn process(&mut self, at: usize) -> &mut Process {
        self.machines[at].process.as_mut().expect("its events end with it")
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = (usize, &Process)> + Clone {
        self.machines.iter().enumerate().filter_map(|(at, machine)| Some((at, machine.process.as_ref()?)))
    }

    pub(super) fn print(&self, what: fmt::Arguments<'_>) {
        if self.is_printed {
            println!("{} us: {what}\n    {}", self.now, self.describe());
        }
    }

    pub(super) fn describe(&self) -> String {
        let shard = |process: &Process, shard| match &*process.registry.replica(shard) {
            info if info.has_failed() => "failed".to_owned(),
            info => info.view().map_or_else(String::new, |view| {
                let members = &view.membership.members;
                let members = String::from_iter(
                    members.iter().map(|(id, it)| format!(" {id}{}", if it.is_voter { "" } else { "?" })),
                );
                format!("{:?} in term {} at {} of{members}", view.role, view.term, view.committed)
            }),
        };
        let describe = |(at, process): (usize, &Process)| {
            let (id, ClusterHealth { health, can_lose_voter, .. }) = (process.id, &process.cluster_health);
            let lists = [&health.leaderless, &health.under_replicated, &health.moving];
            let shards = Vec::from_iter((0..self.shards).map(|it| shard(process, it)));
            let (left, obstacle) = (health.moves_left, health.obstacle);
            format!("\n    {at} ({id}): {shards:?}, {can_lose_voter}, {lists:?}, {left} moves, {obstacle:?}")
        };
        let list = |replicas: &[Placed]| {
            String::from_iter(replicas.iter().map(|it| format!("{}@{} ", it.id, it.home)))
        };
        let row = |row: &Row| format!("{}- {}{:?}", list(&row.replicas), list(&row.retired), row.joining);
        let Table { members, leaving, absent, shards, .. } = self.root.table();
        format!(
            "{members:?} without {leaving:?} and {absent:?}: {:?}{}",
            Vec::from_iter(shards.iter().map(row)),
            String::from_iter(self.processes().map(describe))
        )
    }
}
