//! Builds the world of a seed, and runs it.

use std::time::Duration;

use super::{App, WithShards, World};
use crate::Config;
use crate::limits::Limits;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::history::{History, Kinds, List};
use crate::sim::world::{Event, MS, SECOND, draws, pick};

pub(super) const URLS: [&str; 7] =
    ["http://a:1", "http://b:1", "http://c:1", "http://d:1", "http://e:1", "http://f:1", "http://g:1"];

/// A silent member is replaced after this time.
pub(super) const REPLACE_AFTER: u64 = 6 * SECOND;

/// The first fault strikes within this time, so some faults meet the bootstrap, which takes about three seconds.
const FIRST_FAULT: u64 = 5 * SECOND;
const FAULTS_END: u64 = 15 * SECOND;

/// A slow link still has room for the writes of all shards, apart from bursts and snapshots.
const SLOW_BYTE_TIME: u64 = 40;

/// The machines of a cluster, and its layout.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) machines: usize,
    /// The number of initial members. The other machines are spare, and switched off.
    pub(super) initial: usize,
    pub(super) replicas: u8,
    /// The machines are dealt to the zones in turn. With 0 they name none.
    pub(super) zones: usize,
}

impl Shape {
    pub(super) const EVERYWHERE: Self = Self { machines: 4, initial: 3, replicas: 0, zones: 0 };
    pub(super) const SPREAD: Self = Self { machines: 6, initial: 5, replicas: 3, zones: 0 };

    pub(super) const fn is_spread(self) -> bool {
        self.replicas > 0
    }

    pub(super) fn zone_of(self, at: usize) -> Option<String> {
        at.checked_rem(self.zones).map(|zone| zone.to_string())
    }
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, counts: &'a mut Counts) -> Self {
        let mut draw = draws(seed);
        let shards = 1 + draw(5) as u16;
        let limits = if draw(8) == 0 { Limits::pick(&mut draw) } else { Limits::SMALLEST };
        limits.set();
        let machines = 5 + draw(3) as usize;
        let spread = Shape {
            machines,
            initial: 3 + draw(machines as u64 - 3) as usize,
            zones: 3 * draw(2) as usize,
            replicas: if draw(6) == 0 { 5 } else { 3 },
        };
        let shape = if seed % 4 < 2 { Shape::EVERYWHERE } else { spread };
        let mut world = Self::calm(seed, shape, shards, pick(seed, 4, [1_024, 2_048, 16_384]), counts);
        world.pick_conditions(shape.initial);
        world.pick_priorities();
        world.faults_end = FAULTS_END;
        world.rolls_out = pick(seed, 13, [0, 0, 1]) > 0;
        world.cluster.submits = pick(seed, 14, [0, 1, 1]) > 0;
        world.network.slow_byte_time = SLOW_BYTE_TIME;
        world.network.shard_snapshot_time = pick(seed, 5, [MS, 50 * MS, 400 * MS]);
        world.call_interval = pick(seed, 6, [100 * MS, 200 * MS, 400 * MS]);
        if draw(3) == 0 {
            world.cluster.busy_shards = 1 + draw(shards.into()) as u16;
        }
        world
    }

    /// A world in which nothing goes wrong by itself. The limits must be set.
    pub(super) fn calm(seed: u64, shape: Shape, shards: u16, log_bytes: u64, counts: &'a mut Counts) -> Self {
        let cluster = WithShards {
            shard_count: shards,
            shape,
            workers: if seed.is_multiple_of(2) { 1 } else { shards.min(3).into() },
            busy_shards: shards,
            root: Default::default(),
            histories: (0..shards).map(|_| History::default()).collect(),
            early_answers: Vec::new(),
            failures: Vec::new(),
            transfers: Vec::new(),
            repeater: Default::default(),
            removals: Vec::new(),
            losses: Default::default(),
            verdicts: Default::default(),
            flawed_answers: Default::default(),
            submits: false,
            damaged: Vec::new(),
            has_rebuild: false,
        };
        let mut world = Self::empty(seed, cluster, counts);
        world.call_interval = 100 * MS;
        for (at, url) in URLS.into_iter().take(shape.machines).enumerate() {
            let config = Config {
                shards,
                replicas: shape.replicas,
                zone: shape.zone_of(at),
                replace_after: Duration::from_micros(REPLACE_AFTER),
                log_bytes,
                ..Config::new("sim", url, &URLS[..shape.initial])
            };
            let app = App {
                states: (0..shards).map(|_| List::new(Kinds::pick(|end| world.random(end)))).collect(),
                state_replicas: vec![0; shards.into()],
                deleted: vec![0; shards.into()],
                served: vec![[0; 2]; shards.into()],
                ..App::default()
            };
            world.add_machine(config, app, 300 * MS);
            world.machines[at].is_off = at >= shape.initial;
        }
        world
    }

    pub(super) fn run(mut self) -> Result<(), Broken> {
        self.soon(FIRST_FAULT, 0, Event::Fault);
        self.cluster.losses.recovers_at_each_start = self.is_spread();
        self.run_for(FAULTS_END)?;
        self.cluster.losses.recovers_at_each_start = false;
        self.end_faults(&[]);
        self.rebuild_damaged()?;
        self.undo_long_suspension()?;
        self.repair()?;
        if self.random(3) == 0 {
            return self.survive_random_impairment();
        }
        match self.random(6) {
            0 if self.has_priorities() => self.run_until_leaders_are_preferred(),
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
        self.cluster.shape.is_spread()
    }
}
