//! A healthy majority serves, whatever is wrong with the rest.
//!
//! While the faults go on, one voter breaks for good, and a member that joins may fail to restore its snapshot. When the
//! other faults end, the snapshot files of the healthy voters may be damaged. Each healthy voter must then complete a write
//! and a read within `BOUND`. After that the rest is repaired, too.

use raftring::raft_rs::Member as _;

use super::{END, MACHINES, World};
use crate::sim::Broken;
use crate::sim::faults::{End, SLOW_SYNC};
use crate::sim::history::{Step, check};
use crate::sim::world::{FOR_EVER, MS};
use crate::snapshot::snapshot_file;

const BOUND: u64 = 30_000 * MS;

/// The time of one write in a slow state machine.
pub(super) const SLOW_APPLY: u64 = 200 * MS;

/// The machines that stay broken, and the voters that must serve.
pub(super) struct Lasting {
    broken: usize,
    healthy: Vec<usize>,
    has_damaged_snapshots: bool,
    is_repaired: bool,
}

impl World<'_> {
    /// Does nothing while the membership changes.
    pub(super) fn break_for_good(&mut self) {
        // A removal takes effect within its timeout, or the operator has given up.
        let is_removing = self.cluster.removed.is_some_and(|(_, since)| self.now < since + 6_000 * MS);
        if self.cluster.lasting.is_some() || self.settled_voters() < 3 || is_removing {
            return;
        }
        let mut healthy: Vec<_> = self.processes().map(|(at, _)| at).collect();
        for at in (0..MACHINES).filter(|at| !healthy.contains(at)) {
            self.machines[at].app.fails = (self.random(2) == 0).then_some(Step::Restore);
        }
        let leader = self.leader().filter(|_| self.random(2) == 0);
        let broken = leader.unwrap_or_else(|| healthy[self.random(healthy.len() as u64) as usize]);
        healthy.retain(|at| *at != broken);
        let kind = self.random(18);
        self.print(format_args!("lasting fault {kind} at {broken}"));
        self.cluster.lasting =
            Some(Lasting { broken, healthy, has_damaged_snapshots: false, is_repaired: false });
        let machine = &mut self.machines[broken];
        match kind {
            0..=2 => {
                machine.is_off = true;
                self.end(broken, if kind == 0 { End::PowerCut } else { End::Kill });
            }
            3 => machine.deaf_until = FOR_EVER,
            4 => machine.mute_until = FOR_EVER,
            5 | 6 => machine.applier_until = FOR_EVER,
            7 => machine.apply_time = SLOW_APPLY,
            8 => machine.copy_until = FOR_EVER,
            9 => machine.app.fails = Some(Step::Apply),
            10 => machine.app.fails = Some(Step::Save),
            11 => machine.app.fails = Some(Step::Sync),
            12 => self.crowd(broken, FOR_EVER),
            13 => machine.paused_until = FOR_EVER,
            14 => machine.disk_until = FOR_EVER,
            15 => self.announce_stop(broken),
            16 => machine.slow_syncs = (SLOW_SYNC, FOR_EVER),
            _ => machine.app.fails = Some(Step::Restore),
        }
    }

    /// Other faults at this machine would undo the lasting one.
    pub(super) fn is_broken(&self, at: usize) -> bool {
        self.cluster.lasting.as_ref().is_some_and(|lasting| lasting.broken == at && !lasting.is_repaired)
    }

    pub(super) fn has_damaged_snapshots(&self) -> bool {
        self.cluster.lasting.as_ref().is_some_and(|lasting| lasting.has_damaged_snapshots)
    }

    /// Call it after the other faults have ended.
    pub(super) fn check_liveness(&mut self) -> Result<(), Broken> {
        while self.cluster.lasting.is_none() {
            check(self.now < END, || format!("the membership does not settle: {}", self.describe()))?;
            self.remove_abandoned_member();
            // A member that needs a snapshot may be needed for the majority.
            let lags = self.random(MACHINES as u64) as usize;
            let time = if self.settled_voters() >= 3 { 3_000 * MS } else { 100 * MS };
            self.machines[lags].deaf_until = self.now + time - 100 * MS;
            self.run_for(time - 50 * MS)?;
            self.break_for_good();
        }
        let healthy =
            self.cluster.lasting.as_ref().map(|lasting| lasting.healthy.clone()).unwrap_or_default();
        if self.random(2) == 0 {
            for at in &healthy {
                self.damage_snapshot(*at);
            }
            if let Some(lasting) = &mut self.cluster.lasting {
                lasting.has_damaged_snapshots = true;
            }
        }
        if let Some(at) = self.network.slow_link {
            self.write_large(at);
        }
        let first_call = self.next_number();
        let end = self.now + BOUND;
        let serves =
            |world: &Self, at: usize| world.machines[at].app.served.iter().all(|call| *call > first_call);
        self.run_until(|world| world.now >= end || healthy.iter().all(|at| serves(world, *at)))?;
        for &at in &healthy {
            check(serves(self, at), || {
                format!("machine {at} is healthy, and does not serve: {}", self.describe())
            })?;
        }
        self.remove_wrong_member(&healthy)
    }

    /// A member does not start with a damaged file, and does not survive one that it still has to restore.
    pub(super) fn damage_snapshot(&mut self, at: usize) {
        let is_deleted = self.random(2) == 0;
        let machine = &mut self.machines[at];
        let Some(process) = &mut machine.process else { return };
        let name = snapshot_file::name(process.node.node().store().snapshot_index());
        let is_at_rest = !process.view().is_restoring && !process.is_stopping;
        let Some(bytes) = machine.dir.disk.read(&name).filter(|_| is_at_rest) else { return };
        self.counts.damaged_files += 1;
        if is_deleted {
            machine.dir.disk.remove(&name);
        } else {
            machine.dir.disk.write_at(&name, bytes.len() / 2, &[!bytes[bytes.len() / 2]]);
        }
    }

    /// The operator restarts the broken member.
    pub(super) fn repair(&mut self) {
        let Some(lasting) = &mut self.cluster.lasting else { return };
        lasting.is_repaired = true;
        let broken = lasting.broken;
        for machine in &mut self.machines {
            machine.app.fails = None;
        }
        let machine = &mut self.machines[broken];
        machine.is_off = false;
        machine.heal();
        self.end(broken, End::Kill);
    }
}
