//! One member, link, disk, clock or replica is impaired for good. The cluster must do as well as if that member were dead.
//!
//! 1. The other members serve all shards, and the replicas of a healthy member can still be moved.
//! 2. The health names what is impaired and nothing else, and no shard counts as leaderless.
//! 3. The cluster is healthy again after an operator has carried out the cures that the health names.

use std::collections::BTreeSet;
use std::time::Duration;

use super::World;
use super::process::Member;
use super::threads::Thread;
use crate::error::lock;
use crate::limits::limits;
use crate::shards::root_group::RootGroup as _;
use crate::sim::Broken;
use crate::sim::faults::{End, SLOW_SYNC};
use crate::sim::history::{Step, check};
use crate::sim::network::{Cut, Degradation};
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::test_support::volume_bytes;
use crate::{Cure, Problem};

pub(super) const EIGHT_HOURS: i64 = 8 * 3_600 * SECOND as i64;

/// No member is named as slow for a wait of this length.
const HEALTHY_WAIT_MAX: Duration = Duration::from_millis(40);

/// After this time the last faults have run out, and their waits have left the members' windows.
const MEMORY: u64 = 35 * SECOND;

/// Each `usize` is a machine. A link goes from the first one to the second one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Impairment {
    BrokenLink(usize, usize),
    OneWayLink(usize, usize),
    DegradedLink(usize, usize, Degradation),
    /// No other member can dial this one.
    Undialable(usize),
    /// All links of this member lose large packets.
    BlackHole(usize),
    SlowDisk(usize),
    FullDisk(usize),
    HungJournal(usize),
    WrongClock(usize, i64),
    FailedReplica(usize, u16),
    /// The replica of this shard gives other answers.
    DifferentReplica(usize, u16),
    /// All state machines of this member hang.
    HungStates(usize),
}

impl Impairment {
    /// The machine that may fail the calls of its own clients.
    pub(super) const fn excused(self) -> Option<usize> {
        match self {
            Self::BlackHole(at)
            | Self::SlowDisk(at)
            | Self::FullDisk(at)
            | Self::HungJournal(at)
            | Self::FailedReplica(at, _)
            | Self::HungStates(at) => Some(at),
            _ => None,
        }
    }

    /// True if these problems, which follow from this impairment, say enough about it.
    fn is_named_by(self, problems: &BTreeSet<Problem>) -> bool {
        match self {
            // The health may be silent about one slow link, and a machine may have no replica that could fail.
            Self::DegradedLink(..) | Self::FailedReplica(..) => true,
            // States that hang one after the other may first count as slow.
            Self::HungStates(_) => matches!(Vec::from_iter(problems)[..], [Problem::HungStateMachine(_)]),
            _ => !problems.is_empty(),
        }
    }

    /// The machines that must give up all their leaderships.
    fn followers(self) -> Vec<usize> {
        match self {
            Self::BrokenLink(one, other) | Self::OneWayLink(one, other) => vec![one, other],
            Self::Undialable(at) | Self::BlackHole(at) | Self::SlowDisk(at) | Self::HungJournal(at) => {
                vec![at]
            }
            _ => Vec::new(),
        }
    }
}

impl World<'_> {
    pub(super) fn survive_random_impairment(&mut self) -> Result<(), Broken> {
        // A probe of a disk takes up to four times this. Above 100 ms the health would rightly name a member without an impairment.
        self.sync_time = self.sync_time.min(20 * MS);
        self.advance_to(self.faults_end + 7 * SECOND)?;
        // A member that had a fault is rightly named as long as it remembers its waits, even if no other member has named it yet.
        let remembers_fault =
            |member: &Member| lock(member.registry.meter()).response().usual.longest() > HEALTHY_WAIT_MAX;
        self.poll_until(|world| {
            let is_forgotten = world.now >= world.faults_end + MEMORY
                || !world.members().any(|(_, member)| remembers_fault(member));
            is_forgotten && world.problems().is_empty()
        })?;
        let mut running = Vec::from_iter(self.members().map(|(at, _)| at));
        if running.len() < 3 {
            return Ok(());
        }
        let mut draw = |world: &mut Self| running.remove(world.random(running.len() as u64) as usize);
        let one = draw(self);
        let other = draw(self);
        let healthy = draw(self);
        let has_replicas = self.member(one).cluster_view.health.local.contains(&0);
        let impairment = match self.random(12) {
            0 | 1 => Impairment::BrokenLink(one, other),
            2 => Impairment::OneWayLink(one, other),
            3 => Impairment::DegradedLink(one, other, Degradation::Slow(self.network.slow_byte_time)),
            4 => Impairment::DegradedLink(one, other, Degradation::Lossy(10)),
            5 => Impairment::SlowDisk(one),
            6 => Impairment::FullDisk(one),
            7 => Impairment::HungJournal(one),
            8 => Impairment::WrongClock(one, [EIGHT_HOURS, -EIGHT_HOURS][self.random(2) as usize]),
            9 => Impairment::Undialable(one),
            10 if has_replicas => Impairment::HungStates(one),
            _ if self.homes_of(0).len() >= 3 && self.random(2) == 0 => {
                Impairment::DifferentReplica(self.homes_of(0)[0], 0)
            }
            _ => Impairment::FailedReplica(one, self.random(self.cluster.shard_count.into()) as u16),
        };
        if let Impairment::BrokenLink(one, other) | Impairment::OneWayLink(one, other) = impairment {
            self.forget_stalls_of_links([one, other])?;
        }
        let drained = (self.random(2) == 0).then_some(healthy);
        self.survive(impairment, drained).map_err(|broken| format!("{impairment:?}: {broken}"))
    }

    /// A cut begins as a stall of its link. Together with its earlier stalls, an end of it would rightly be named as slow.
    fn forget_stalls_of_links(&mut self, ends: [usize; 2]) -> Result<(), Broken> {
        let has_stalled = |member: &Member| {
            let parts = lock(member.registry.meter()).parts();
            parts.into_iter().any(|(name, wait)| name == "network" && wait > HEALTHY_WAIT_MAX)
        };
        self.poll_until(|world| {
            world.now >= world.faults_end + MEMORY
                || !world.members().any(|(at, member)| ends.contains(&at) && has_stalled(member))
        })
    }

    /// `drained` is a healthy machine that is removed meanwhile, if the cluster could spare it together with the impaired one.
    pub(super) fn survive(&mut self, impairment: Impairment, drained: Option<usize>) -> Result<(), Broken> {
        self.endure(impairment)?;
        let can_spare =
            self.is_spread() && self.members().count() >= usize::from(self.cluster.shape.replicas) + 2;
        // A zone keeps its share of the replicas while its members run, even if none of them can take one.
        let may_block_zone = self.cluster.shape.zones > 0
            && matches!(impairment, Impairment::FullDisk(_) | Impairment::FailedReplica(..));
        let may_stall_move = matches!(impairment, Impairment::Undialable(_) | Impairment::BlackHole(_));
        // A shard that gets all writes outgrows the simulated disks while its move is stalled.
        let may_outgrow_disks = self.cluster.shard_count == 1 && may_stall_move;
        if let Some(at) = drained.filter(|_| can_spare && !may_block_zone && !may_outgrow_disks) {
            if may_stall_move {
                self.enlarge_volumes();
            }
            let caller = self
                .members()
                .map(|(at, _)| at)
                .find(|other| *other != at && Some(*other) != impairment.excused());
            self.remove_until_gone(caller.ok_or("no healthy member")?, at)?;
            self.run_until(|world| world.machines[at].is_off)?;
            self.run_until_others_serve(impairment.excused())?;
        }
        self.carry_out_cures(impairment)?;
        self.enlarge_volumes();
        self.run_until_healthy()
    }

    /// The states only grow. Late in a run they may be too large to move again, and the health then rightly asks for room.
    pub(super) fn enlarge_volumes(&mut self) {
        for machine in &mut self.machines {
            machine.crowd(4 * volume_bytes(), FOR_EVER);
        }
    }

    /// Returns when the health names the impairment, the leaders have left, and the other members serve. The result is the time that
    /// the first two have taken.
    pub(super) fn endure(&mut self, impairment: Impairment) -> Result<u64, Broken> {
        if let Impairment::DifferentReplica(_, shard) = impairment {
            self.await_confirmed_copies(shard)?;
        }
        let began = self.now;
        self.print(format_args!("{impairment:?} for good"));
        self.counts.impairments += 1;
        self.impair(impairment);
        let is_cause = |world: &Self, problem| world.follows_from(impairment, problem);
        let blames_healthy = |world: &Self| !world.problems().into_iter().all(|it| is_cause(world, it));
        let is_named = |world: &Self| impairment.is_named_by(&world.problems());
        self.poll_until(|world| is_named(world) || blames_healthy(world))?;

        let followers = impairment.followers();
        let is_settled = |world: &Self| {
            let mut others = world.members().filter(|(at, _)| Some(*at) != impairment.excused());
            followers.iter().all(|at| world.led()[*at] == 0)
                && others.all(|(_, member)| member.cluster_view.health.leaderless.is_empty())
        };
        self.poll_until(|world| is_settled(world) || blames_healthy(world))?;
        let took = self.now - began;
        let check_blame = |world: &Self| {
            check(!blames_healthy(world), || format!("the health names {:?}", world.problems()))
        };
        check_blame(self)?;
        self.run_until_others_serve(impairment.excused())?;
        check_blame(self)?;
        Ok(took)
    }

    /// A new copy adds no weight to its source, so the health would rightly name all replicas. `repairs` covers that.
    fn await_confirmed_copies(&mut self, shard: u16) -> Result<(), Broken> {
        let is_copy = |member: &Member| {
            member
                .registry
                .replica(shard)
                .running()
                .is_some_and(|(_, view)| view.progress.checks.marks().is_copy)
        };
        self.poll_until(|world| !world.members().any(|(_, member)| is_copy(member)))
    }

    fn impair(&mut self, impairment: Impairment) {
        match impairment {
            Impairment::BrokenLink(one, other) => self.network.cut_pair(one, other, Cut::Drops, FOR_EVER),
            Impairment::OneWayLink(from, to) => {
                _ = self.network.cuts.insert((from, to), (Cut::Drops, FOR_EVER))
            }
            Impairment::DegradedLink(from, to, how) => {
                _ = self.network.degraded.insert((from, to), (how, FOR_EVER))
            }
            Impairment::Undialable(at) => self.machines[at].refuses_dials = true,
            Impairment::BlackHole(at) => self.network.black_hole = Some(at),
            Impairment::HungStates(at) => {
                let threads = (0..self.cluster.shard_count).map(|shard| (Thread::State(shard), FOR_EVER));
                self.machines[at].app.hangs_until.extend(threads);
            }
            Impairment::SlowDisk(at) => self.machines[at].slow_syncs = (SLOW_SYNC, FOR_EVER),
            Impairment::FullDisk(at) => {
                // This leaves the disk exhausted, with some room for the log of the root group.
                let machine = &mut self.machines[at];
                machine.crowd(
                    machine.dir.reserved.get() + limits().growth_bytes + machine.reserve() / 4,
                    FOR_EVER,
                );
            }
            Impairment::HungJournal(at) => {
                _ = self.machines[at].app.hangs_until.insert(Thread::Journal, FOR_EVER)
            }
            Impairment::WrongClock(at, jump) => self.machines[at].clock_jump = jump,
            Impairment::FailedReplica(at, shard) => self.machines[at].app.fails = Some((shard, Step::Apply)),
            Impairment::DifferentReplica(at, shard) => self.machines[at].app.differs = Some(shard),
        }
    }

    /// True if the health may name this problem.
    fn follows_from(&self, impairment: Impairment, problem: Problem) -> bool {
        match (impairment, problem) {
            (
                Impairment::BrokenLink(one, other)
                | Impairment::OneWayLink(one, other)
                | Impairment::DegradedLink(one, other, _),
                Problem::BrokenLink(first, second),
            ) => [first, second] == [self.url(one.min(other)), self.url(one.max(other))],
            (Impairment::Undialable(at) | Impairment::BlackHole(at), Problem::BrokenLink(first, second)) => {
                [first, second].contains(&self.url(at))
            }
            (Impairment::SlowDisk(at) | Impairment::BlackHole(at), Problem::SlowMember(url))
            | (Impairment::HungJournal(at), Problem::HungDisk(url) | Problem::SlowMember(url))
            | (Impairment::FullDisk(at), Problem::FullDisk(url) | Problem::FillingDisk(url))
            | (Impairment::WrongClock(at, _), Problem::WrongClock(url))
            | (Impairment::HungStates(at), Problem::HungStateMachine(url) | Problem::SlowMember(url)) => {
                url == self.url(at)
            }
            (
                Impairment::FailedReplica(at, of),
                Problem::FailedReplica { shard, url, .. } | Problem::FailedMove { shard, url, .. },
            ) => (of, self.url(at)) == (shard, url),
            // A follower that lags may get a snapshot before the difference is found.
            (
                Impairment::DifferentReplica(at, of),
                Problem::DifferentReplica { shard: Some(shard), url, .. },
            ) => {
                of == shard
                    && self
                        .machine_at(&url)
                        .is_some_and(|named| named == at || self.has_copy_of(named, at, shard))
            }
            // Of two replicas, one is half.
            (Impairment::FailedReplica(_, of), Problem::FailedShard { shard, .. }) => {
                of == shard && self.homes_of(shard).len() < 3
            }
            _ => false,
        }
    }

    /// True if the replica at the machine `at` has got its state from the one at `source`.
    fn has_copy_of(&self, at: usize, source: usize, shard: u16) -> bool {
        let replica = |at: usize| {
            let info = self.machines[at].app.member()?.registry.replica(shard);
            info.running().map(|(id, view)| (id, view.progress.checks.marks()))
        };
        replica(at).zip(replica(source)).is_some_and(|((_, marks), (id, _))| marks.source == Some(id.0))
    }

    /// What any member reports. The problems of zones are left out, because they follow from the shape of the cluster.
    pub(super) fn problems(&self) -> BTreeSet<Problem> {
        let mut problems = self.problems_with_zones();
        problems.retain(|problem| {
            !matches!(problem, Problem::ZoneHoldsShards(_) | Problem::ZoneHoldsRootGroup(_))
        });
        problems
    }

    pub(super) fn problems_with_zones(&self) -> BTreeSet<Problem> {
        let processes = self.machines.iter().filter_map(|machine| machine.app.process.as_ref());
        processes.flat_map(|process| process.root.view().problems).collect()
    }

    /// The operator knows only what the health says, and carries out the first cure of each problem.
    fn carry_out_cures(&mut self, impairment: Impairment) -> Result<(), Broken> {
        for machine in &mut self.machines {
            machine.app.differs = None;
        }
        // Until the reports show the delay too, only the root group's leader names a slow member, and not at every tick.
        if matches!(impairment, Impairment::SlowDisk(_)) {
            self.poll_until(|world| !world.problems().is_empty())?;
        }
        for problem in self.problems() {
            self.cure(&problem)?;
        }
        let failed = self.members().filter(|(_, member)| !member.cluster_view.health.failed.is_empty());
        for at in Vec::from_iter(failed.map(|(at, _)| at)) {
            self.machines[at].app.fails = None;
            self.end(at, End::Kill);
        }
        // These impairments may have no problem left to name, but could bring one back at any time.
        match impairment {
            Impairment::DegradedLink(..) => self.network.degraded.clear(),
            Impairment::FullDisk(at) => self.machines[at].dir.capacity.set(None),
            Impairment::FailedReplica(at, _) if self.machines[at].app.fails.take().is_some() => {
                self.end(at, End::Kill)
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn cure(&mut self, problem: &Problem) -> Result<(), Broken> {
        self.print(format_args!("the operator cures: {problem}"));
        let machine_at = |world: &Self, url: &str| world.machine_at(url).ok_or("the health names no machine");
        match (problem, &problem.cure()[0]) {
            (Problem::BrokenLink(one, other), Cure::RepairNetwork) => {
                let ends = [machine_at(self, one)?, machine_at(self, other)?];
                self.network.cut_pair(ends[0], ends[1], Cut::Drops, 0);
                self.network.black_hole.take_if(|at| ends.contains(at));
                for at in ends {
                    self.machines[at].refuses_dials = false;
                }
            }
            (_, Cure::RestartMember { url }) => {
                let at = machine_at(self, url)?;
                self.machines[at].app.hangs_until.clear();
                self.end(at, End::Kill);
            }
            (Problem::SlowMember(url) | Problem::HungDisk(url), Cure::RepairDisk) => {
                let at = machine_at(self, url)?;
                self.machines[at].slow_syncs = (0, 0);
                self.machines[at].app.hangs_until.remove(&Thread::Journal);
            }
            (_, Cure::MakeRoom { url: Some(url) }) => {
                self.machines[machine_at(self, url)?].dir.capacity.set(None)
            }
            (Problem::WrongClock(url), Cure::SetClock) => {
                let at = machine_at(self, url)?;
                self.machines[at].clock_jump = 0;
            }
            (Problem::FailedReplica { shard, url, .. }, Cure::RebuildReplica { .. })
            | (Problem::DifferentReplica { shard: Some(shard), url, .. }, Cure::FixProgram) => {
                let at = machine_at(self, url)?;
                // With fewer than three replicas the others are no majority, and only a restart is left.
                match self.replica_directory(at, *shard).filter(|_| self.homes_of(*shard).len() >= 3) {
                    Some((_, id)) => self.rebuild_until_dropped(at, *shard, id)?,
                    None => self.end(at, End::Kill),
                }
            }
            (Problem::FailedMove { url, .. }, Cure::FixRestore) => {
                let at = machine_at(self, url)?;
                self.machines[at].app.fails = None;
                self.end(at, End::Kill);
            }
            // The caller restarts the members with failed replicas.
            (Problem::FailedShard { .. }, Cure::FixProgram) => {}
            (Problem::MissingZone(url), Cure::CorrectSetting { setting }) if setting == "zone" => {
                let at = machine_at(self, url)?;
                self.restart_in_zone(at, self.cluster.shape.zone_of(at));
            }
            (problem, cure) => return Err(format!("the operator cannot {cure} against: {problem}")),
        }
        Ok(())
    }

    pub(super) fn restart_in_zone(&mut self, at: usize, zone: Option<String>) {
        self.machines[at].config.zone = zone;
        self.end(at, End::Kill);
    }
}
