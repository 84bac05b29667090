//! What goes wrong. Faults never destroy a majority, so the cluster must recover when they end.

use raft::StateRole;
use raftring::raft_rs::Member as _;

use super::SimDir;
use super::world::{Event, MACHINES, MS, World};
use crate::command::Kind;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum End {
    Kill,
    PowerCut,
    LostDisk,
}

impl World<'_> {
    pub(super) fn fault(&mut self) {
        let leader = self.leader().filter(|_| self.random(3) == 0);
        let at = leader.unwrap_or_else(|| self.random(MACHINES as u64) as usize);
        let (kind, until, changes) =
            (self.random(20), self.now + self.random(3_000 * MS), 1 + self.random(30));
        self.print(format_args!("fault {kind} at {at} until {until}"));
        let machine = &mut self.machines[at];
        match kind {
            0 => self.end(at, End::Kill),
            1 => self.end(at, End::PowerCut),
            2 => (0..MACHINES).for_each(|at| self.end(at, End::PowerCut)),
            3..=5 => machine.dir.disk.fail_after(Some(changes)),
            6 => machine.dir.is_full.set(true),
            7 => (machine.deaf_until, machine.mute_until) = (until, until),
            8 => machine.deaf_until = until,
            9 => machine.mute_until = until,
            10 => machine.paused_until = until,
            11 => machine.applier_until = until,
            12 => machine.disk_until = until,
            13 => {
                machine.process.iter_mut().for_each(|process| process.mail.closed = true);
                self.wake(at, Event::Turn, 0);
            }
            14 => machine.dir.fails_sync.set(true),
            15 | 16 if self.settled_voters() >= 3 => self.end(at, End::LostDisk),
            17 if self.removed.is_none() && self.settled_voters() == MACHINES => {
                self.removed = Some(at);
                let operator = self.random(MACHINES as u64) as usize;
                self.order(operator, Kind::Remove, at);
            }
            _ => self.transfer_leadership(at),
        }
    }

    fn leader(&self) -> Option<usize> {
        self.processes().find(|(_, process)| process.view().role == StateRole::Leader).map(|(at, _)| at)
    }

    fn transfer_leadership(&mut self, to: usize) {
        let id = self.machines[to].process.as_ref().map(|process| process.identity.id);
        let Some((leader, id)) = self.leader().zip(id) else { return };
        self.machines[leader].process.iter_mut().for_each(|process| process.node.node().transfer_leader(id));
        self.wake(leader, Event::Turn, 0);
    }

    /// How many members run, if all of them know that these are the voters and that there is no other member; otherwise 0.
    pub(super) fn settled_voters(&self) -> usize {
        let count = self.processes().count();
        let agree = self.processes().all(|(_, process)| {
            let membership = &process.view().membership;
            let are_voters = self.processes().all(|(_, other)| membership.is_voter(other.identity.id));
            are_voters
                && membership.members.len() == count
                && membership.members.values().all(|member| !member.is_leaving)
        });
        if agree { count } else { 0 }
    }

    /// Ends a process, and starts it again later.
    pub(super) fn end(&mut self, at: usize, end: End) {
        let (seed, life, keeps_state) = (self.random(u64::MAX), self.next_number(), self.random(4) > 0);
        let machine = &mut self.machines[at];
        if !machine.was_started {
            return;
        }
        let end = if end == End::Kill && machine.dir.disk.has_failed() { End::PowerCut } else { end };
        let state = machine.process.take().and_then(|process| process.applier).map(|applier| applier.state);
        if let Some(state) = state.filter(|state| state.has_own_disk && keeps_state) {
            machine.state = state;
        }
        match end {
            End::Kill => {}
            End::PowerCut => {
                machine.dir.disk = machine.dir.disk.after_power_cut(seed);
                machine.dir.only_cached.take();
                self.counts.power_cuts += 1;
            }
            End::LostDisk => {
                machine.dir = SimDir::default();
                machine.state.writes.clear();
                self.counts.lost_disks += 1;
            }
        }
        machine.calls.clear();
        machine.life = life;
        machine.is_new = false;
        machine.due = [false; 3];
        self.print(format_args!("{end:?} at {at}"));
        let delay = [20 * MS, 200 * MS, 2_000 * MS][self.random(3) as usize];
        self.soon(delay, at, Event::Start);
    }
}
