//! What goes wrong with machines, links and disks. Faults never destroy a majority, so the cluster must recover when they end.

use raftring::MemberId;

use super::SimDir;
use super::cluster::Cluster;
use super::network::{Cut, Degradation};
use super::world::{Event, MS, SECOND, World};

/// The time of an fsync on a disk that is slow for good.
pub(super) const SLOW_SYNC: u64 = 400 * MS;

const HOUR: i64 = 3_600_000_000;
const YEAR: i64 = 8_760 * HOUR;

/// `Own` stands for what only one kind of member has. A fault with a duration lasts until [`Strike::until`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault<Own> {
    Kill,
    /// The process is killed in the middle of its work on the disk.
    KillSoon,
    PowerCut,
    /// The power fails in the middle of the work on the disk.
    PowerCutSoon,
    /// The power fails again while the next start repairs the files.
    PowerCutTwice,
    /// All machines lose their power at once, so only what is durable is left.
    PowerCutOfAll,
    FailedWrite,
    FailedSync,
    /// Other data fills the volume.
    Crowded,
    /// The volumes of a cluster are alike, and so fill up together.
    AllCrowded,
    CutOff,
    Deaf,
    Mute,
    /// The machine loses its links to one or two others, in one direction or in both.
    CutLinks,
    /// The link to another machine becomes slow or lossy, in one direction.
    DegradedLink,
    NoLink,
    /// A firewall refuses a dial to the leader of the own group, which runs.
    RefusedDial,
    Pause,
    HungApplier,
    HungDisk,
    SlowDisk,
    ClockJump,
    /// The operator makes this machine the leader of the own group.
    Transfer,
    Own(Own),
}

/// The random parts of a fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct Strike {
    pub(super) at: usize,
    pub(super) until: u64,
    /// A small number, such as the changes of the disk before it fails.
    pub(super) count: u64,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum End {
    Kill,
    PowerCut,
    LostDisk,
}

/// The end of one process, with its random parts.
#[derive(Clone, Copy)]
pub(super) struct Ending {
    pub(super) end: End,
    /// A state machine with its own files keeps the writes that it has not synced.
    pub(super) keeps_unsynced: bool,
}

impl<C: Cluster> World<'_, C> {
    pub(super) fn inject_random_fault(&mut self) {
        let leader = self.leader().filter(|_| self.random(3) == 0);
        let at = leader.unwrap_or_else(|| self.random_machine());
        let fault = self.draw_fault();
        let strike = Strike { at, until: self.now + self.random(3 * SECOND), count: 1 + self.random(30) };
        if C::admit_fault(self, strike) {
            self.print(format_args!("{fault:?}, {strike:?}"));
            self.inject(fault, strike);
        }
    }

    pub(super) fn draw_fault(&mut self) -> Fault<C::Fault> {
        let faults = self.cluster.faults();
        let mut lot = self.random(faults.iter().map(|(weight, _)| weight).sum());
        for &(weight, fault) in faults {
            match lot.checked_sub(weight) {
                Some(rest) => lot = rest,
                None => return fault,
            }
        }
        unreachable!("the lot is below the sum of the weights")
    }

    pub(super) fn inject(&mut self, fault: Fault<C::Fault>, strike: Strike) {
        let Strike { at, until, count } = strike;
        let machine = &mut self.machines[at];
        match fault {
            Fault::Kill => self.end(at, End::Kill),
            Fault::KillSoon => machine.dir.changes_until_kill.set(Some(count)),
            Fault::PowerCut => self.end(at, End::PowerCut),
            Fault::PowerCutSoon => machine.dir.disk.fail_after(Some(count)),
            Fault::PowerCutTwice => {
                self.end(at, End::PowerCut);
                self.machines[at].dir.disk.fail_after(Some(count));
            }
            Fault::PowerCutOfAll => {
                for at in 0..self.machines.len() {
                    self.end(at, End::PowerCut);
                }
            }
            Fault::FailedWrite => machine.dir.is_full.set(true),
            Fault::FailedSync => machine.dir.fails_sync.set(true),
            Fault::Crowded => self.crowd(at, until),
            Fault::AllCrowded => {
                for at in 0..self.machines.len() {
                    self.crowd(at, until);
                }
            }
            Fault::CutOff => machine.cut_off(until),
            Fault::Deaf => machine.deaf_until = until,
            Fault::Mute => machine.mute_until = until,
            Fault::CutLinks => self.cut_links(at),
            Fault::DegradedLink => self.degrade_link(at),
            Fault::NoLink => machine.no_link_until = until,
            Fault::RefusedDial => self.refuse_dial(at),
            Fault::Pause => machine.paused_until = until,
            Fault::HungApplier => machine.applier_until = until,
            Fault::HungDisk => machine.disk_until = until,
            Fault::SlowDisk => machine.slow_syncs = (count * 20 * MS, until + 5 * SECOND),
            Fault::ClockJump => self.jump_clock(),
            Fault::Transfer => {
                let operator = self.random_machine();
                drop(self.transfer(operator, at));
            }
            Fault::Own(fault) => C::inject(self, fault, strike),
        }
    }

    /// Other data fills the volume, up to the reserve and room for a small snapshot.
    pub(super) fn crowd(&mut self, at: usize, until: u64) {
        let free_bytes = self.machines[at].reserve() + self.random(4 << 10);
        self.machines[at].crowd(free_bytes, until);
    }

    fn cut_links(&mut self, at: usize) {
        let until = self.now + self.random(10 * SECOND);
        for _ in 0..1 + self.random(2) {
            let other = self.random_machine();
            match self.random(4) {
                _ if other == at => {}
                0 => _ = self.network.cuts.insert((at, other), (Cut::Drops, until)),
                1 => self.network.cut_pair(at, other, Cut::Refuses, until),
                _ => self.network.cut_pair(at, other, Cut::Drops, until),
            }
        }
    }

    fn degrade_link(&mut self, at: usize) {
        let until = self.now + self.random(10 * SECOND);
        let other = self.random_machine();
        let degradation = match self.random(2) {
            0 => Degradation::Slow(self.network.slow_byte_time),
            _ => Degradation::Lossy(2 + self.random(8)),
        };
        self.network.degraded.insert((at, other), (degradation, until));
    }

    fn jump_clock(&mut self) {
        let jump = [YEAR, HOUR, 0, -HOUR][self.random(4) as usize];
        self.counts.clock_jumps += 1;
        for (at, machine) in self.machines.iter_mut().enumerate() {
            if self.bad_clock.is_none_or(|bad| bad == at) {
                machine.clock_jump = jump;
            }
        }
    }

    fn refuse_dial(&mut self, at: usize) {
        if let Some(leader) = self.leader() {
            let id = MemberId(self.process(leader).identity.id);
            self.soon(MS, at, Event::DialRefused(id));
        }
    }

    /// Ends a process, and starts another one later, unless the machine is switched off.
    pub(super) fn end(&mut self, at: usize, end: End) {
        if self.rolls_out && self.machines[at].config.app_version == 0 {
            self.machines[at].config.app_version = 1;
            self.counts.new_programs += 1;
        }
        let seed = self.random(u64::MAX);
        let life = self.next_number();
        let keeps_unsynced = self.random(4) > 0;
        let machine = &mut self.machines[at];
        if !machine.was_started {
            return;
        }
        let end = if end == End::Kill && machine.dir.disk.has_failed() { End::PowerCut } else { end };
        let process = machine.process.take();
        let id = process.as_ref().map(|process| MemberId(process.identity.id));
        C::end(self, at, process, Ending { end, keeps_unsynced });

        let machine = &mut self.machines[at];
        match end {
            End::Kill => {}
            End::PowerCut => {
                machine.dir.disk = machine.dir.disk.after_power_cut(seed);
                machine.dir.only_cached.take();
                self.counts.power_cuts += 1;
            }
            End::LostDisk => {
                machine.dir = SimDir::default();
                machine.id = None;
                self.counts.lost_disks += 1;
            }
        }
        machine.dir.has_failed_log.set(false);
        machine.dir.changes_until_kill.set(None);
        machine.life = life;
        machine.is_up = false;
        machine.discovery = None;
        machine.admission = None;
        machine.due.clear();
        machine.requests.clear();
        self.print(format_args!("{end:?} at {at}"));
        if let Some(id) = id.filter(|_| end == End::Kill) {
            self.close_port(at, id);
        }
        let delay = [20 * MS, 200 * MS, 2 * SECOND][self.random(3) as usize];
        self.soon(delay, at, Event::Start);
    }

    /// The other transports read what the process has sent, dial again, and are refused.
    fn close_port(&mut self, at: usize, id: MemberId) {
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            if self.passes(at, other) {
                let time =
                    self.now.max(self.network.drained_at(at, other)) + 1 + self.random(self.network.latency);
                self.schedule(time, other, Event::DialRefused(id));
            }
        }
    }
}
