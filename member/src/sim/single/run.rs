//! Builds the world of a seed, and runs it.

use super::{App, FAULTS_END, MACHINES, Process, Single, World};
use crate::Config;
use crate::group::ports::Input;
use crate::limits::{Limits, PROTOCOL};
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::history::{Kinds, List, check};
use crate::sim::network::Network;
use crate::sim::world::{Event, MS, SECOND, draws, pick};
use crate::wire::hello::Joiner;
use crate::wire::version::FIRST_PROTOCOL;

/// Three initial members, and one that joins. That member has the lowest URL, and knows only two others.
const URLS: [&str; MACHINES] = ["http://b:1", "http://c:1", "http://d:1", "http://a:1"];

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, counts: &'a mut Counts) -> Self {
        // Most runs have the smallest limits, because only those are reached often.
        let mut draw = draws(seed);
        match draw(16) {
            0 => Limits::PRODUCTION.set(),
            1..4 => Limits::pick(draw).set(),
            _ => Limits::SMALLEST.set(),
        }
        let releases = pick(seed, 11, [0, 1, 2]);
        let cluster =
            Single { takes_backups: pick(seed, 12, [0, 0, 1]) > 0, may_move_back: true, ..Single::default() };
        let mut world = Self::empty(seed, cluster, counts);
        world.pick_conditions(MACHINES);
        world.faults_end = FAULTS_END;
        world.rolls_out = releases == 2 && pick(seed, 13, [0, 1, 1]) > 0;
        world.restore_time = pick(seed, 10, [0, 0, 1_500 * MS]);
        world.call_interval = pick(seed, 4, [200 * MS, 300 * MS, 600 * MS]);
        for (at, url) in URLS.into_iter().enumerate() {
            let is_initial = at < 3;
            let mut config = Config::new("sim", url, &URLS[..if is_initial { 3 } else { 2 }]);
            // Over a slow link a snapshot must take less time than the writes between two snapshots.
            config.log_bytes = if world.network.slow_link.is_some() {
                128 << 10
            } else {
                pick(seed, 5, [1_024, 2_048, 16_384])
            };
            config.require_allow = pick(seed, 6, [0, 0, 1]) > 0;
            // Some clusters write the logs of protocol 1 until their upgrade. That protocol has no read replicas.
            match releases {
                1 => config.protocol = FIRST_PROTOCOL,
                2 => config.votes = is_initial,
                _ => {}
            }
            let state = List::new(Kinds::pick(|end| world.random(end)));
            let start_time =
                if is_initial { 300 * MS } else { pick(seed, 7, [300 * MS, FAULTS_END / 2, FAULTS_END]) };
            world.add_machine(config, App { state, ..App::default() }, start_time);
        }
        world.pick_priorities();
        world
    }

    /// A world in which no fault strikes by itself. Until `FAULTS_END` it still repeats packets, and requests lose their links.
    pub(super) fn calm(seed: u64, log_bytes: u64, counts: &'a mut Counts) -> Self {
        let mut world = Self::new(seed, counts);
        Limits::SMALLEST.set();
        for machine in &mut world.machines {
            machine.config.log_bytes = log_bytes;
            machine.config.protocol = PROTOCOL;
            machine.config.votes = true;
            machine.config.leader_priority = 0;
        }
        world.cluster = Single::default();
        world.rolls_out = false;
        world.network = Network::default();
        world.sync_time = MS;
        world.restore_time = 0;
        world.call_interval = 200 * MS;
        world
    }

    pub(super) fn run(mut self) -> Result<(), Broken> {
        self.soon(3 * SECOND, 0, Event::Fault);
        self.run_for(FAULTS_END)?;
        for machine in &mut self.machines {
            machine.disarm();
        }
        // The faults that have a duration run out.
        self.run_for(3 * SECOND)?;
        self.network.lost_one_in = u64::MAX;
        self.network.degraded.clear();
        self.check_liveness()?;
        let time = self.history.last_time();
        self.repair();
        self.run_until_all_serve()?;
        self.run_for(500 * MS)?;
        // A process with the settings of a member that runs asks to join. No member may end.
        for at in 0..MACHINES {
            self.input(at, Input::Join(Joiner::new(&self.machines[self.seed as usize % MACHINES].config, 1)));
        }
        self.run_for(500 * MS)?;
        check(self.history.last_time() > time, || "the time of the writes stands still".into())?;
        self.check_snapshots_go()?;
        if self.has_priorities() {
            self.run_until(Self::is_leader_preferred)?;
        }
        if self.cluster.backup.is_some() {
            self.restore_cluster()
        } else if self.random(3) == 0 {
            self.recover_cluster()
        } else {
            Ok(())
        }
    }

    /// Runs until all machines are members, and have applied a new write.
    pub(super) fn run_until_all_serve(&mut self) -> Result<(), Broken> {
        let first_write = self.next_number();
        let known = self.history.writes.len();
        let has_all =
            |process: &Process| process.applier.as_ref().is_some_and(|it| it.state.writes.len() > known);
        self.run_until(|world| {
            let all_have_all =
                || world.processes().filter(|(_, process)| has_all(process)).count() == MACHINES;
            world.cluster.last_acknowledged > first_write && all_have_all() && world.settled_voters() > 0
        })
    }
}
