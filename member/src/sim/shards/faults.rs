//! What goes wrong, and what the operator does about it.

use super::network::Cut;
use super::process::Thread;
use super::world::{Event, REPLACE_AFTER, SECOND, URLS, World};
use crate::shards::table::Joining;
use crate::shards::traffic::WorkerInput;
use crate::sim::faults::End;
use crate::sim::history::{List, Step};
use crate::sim::world::MS;
use crate::sim::{Broken, SimDir};

impl World<'_> {
    pub(super) fn fault(&mut self) {
        let (machines, kinds) = (self.machines.len(), if self.is_spread() { 48 } else { 24 });
        let (at, shard) = (self.random(machines as u64) as usize, self.random(self.shards.into()) as u16);
        let (until, changes, kind) =
            (self.now + self.random(3 * SECOND), 1 + self.random(40), self.random(kinds));
        self.print(format_args!("fault {kind} at {at}, shard {shard}, until {until}"));
        let (may_shrink, machine) = (self.may_shrink(), &mut self.machines[at]);
        match kind {
            _ if machine.is_off && !(8..24).contains(&kind) => self.switch_on(at),
            _ if machine.is_off => {}
            0..2 => self.end(at, End::Kill),
            2 => self.end(at, End::PowerCut),
            3..6 => machine.dir.disk.fail_after(Some(changes)),
            6 => machine.dir.changes_until_kill.set(Some(changes)),
            // All lose their power at once, so only what is durable is left.
            7 => (0..machines).for_each(|at| self.end(at, End::PowerCut)),
            8 => self.broadcast(at, || WorkerInput::Stop),
            9 => machine.paused_until = until,
            10 => machine.deaf_until = until,
            11 => machine.mute_until = until,
            12 => (machine.deaf_until, machine.mute_until) = (until, until),
            13..15 => machine.cut_shard = (shard, until + 2 * SECOND),
            15 => _ = machine.hangs_until.insert(Thread::Journal, until),
            16 => _ = machine.hangs_until.insert(Thread::Logs, until),
            17 => _ = machine.hangs_until.insert(Thread::State(shard), until),
            18 => {
                machine.fails =
                    Some((shard, [Step::Apply, Step::Save, Step::Sync, Step::Restore][changes as usize % 4]))
            }
            19 => machine.dir.is_full.set(true),
            20 => machine.dir.fails_sync.set(true),
            21 if may_shrink => self.end(at, End::LostDisk),
            22 | 24..27 if may_shrink => {
                let caller = changes as usize % machines;
                machine.id.into_iter().for_each(|member| self.remove(caller, member));
            }
            27 => self
                .root
                .table()
                .leaving
                .clone()
                .into_iter()
                .for_each(|member| self.cancel_removal(at, member)),
            28 => self.suspend_moves(at, until - self.now),
            29..31 => {
                (machine.deaf_until, machine.mute_until) = (until + REPLACE_AFTER, until + REPLACE_AFTER)
            }
            31 => self.machines.iter().position(|it| it.is_off).into_iter().for_each(|at| self.switch_on(at)),
            32..42 => self.move_replica(shard, changes as usize, at),
            42.. => self.cut_at_random(at),
            _ => self.cut_power_twice(at),
        }
        if self.is_spread() {
            let asked = self.random(machines as u64) as usize;
            self.recover_without_reason(asked);
        }
    }

    /// Cuts this machine off from one or two others, in one direction or in both.
    fn cut_at_random(&mut self, at: usize) {
        let until = self.now + self.random(10 * SECOND);
        for _ in 0..1 + self.random(2) {
            let other = self.random(self.machines.len() as u64) as usize;
            match self.random(4) {
                _ if other == at => {}
                0 => _ = self.cuts.insert((at, other), (Cut::Drops, until)),
                1 => self.cut_pair(at, other, Cut::Refuses, until),
                _ => self.cut_pair(at, other, Cut::Drops, until),
            }
        }
    }

    pub(super) fn cut_pair(&mut self, one: usize, other: usize, cut: Cut, until: u64) {
        self.cuts.insert((one, other), (cut, until));
        self.cuts.insert((other, one), (cut, until));
    }

    /// No packet from or to this machine passes until then.
    pub(super) fn cut_off(&mut self, at: usize, until: u64) {
        self.machines[at].deaf_until = until;
        self.machines[at].mute_until = until;
    }

    /// Begins a move that the planner has no reason for, so that many more faults meet one.
    pub(super) fn move_replica(&mut self, shard: u16, rank: usize, to: usize) {
        let table = self.root.table();
        let is_free = |home: &u64| table.row(shard).is_some_and(|row| !row.is_moving() && !row.is_at(*home));
        if let Some(home) = self.machines[to].id.filter(|id| table.members.contains(id) && is_free(id)) {
            self.root.change_row(shard, |row| {
                let replaces = Some(row.replicas[rank % row.replicas.len()].id);
                row.joining = Some(Joining { id: row.add(home), replaces });
            });
        }
    }

    /// Cuts the power, and again while the next start replays the journal.
    fn cut_power_twice(&mut self, at: usize) {
        let changes = 1 + self.random(30);
        self.end(at, End::PowerCut);
        self.machines[at].dir.disk.fail_after(Some(changes));
    }

    /// True if every shard has at least three voters that have their disks, and no other change is under way.
    fn may_shrink(&self) -> bool {
        let table = self.root.table();
        let has_disk = |member: &u64| self.machines.iter().any(|machine| machine.id == Some(*member));
        let is_placed = |shard: u16| {
            self.processes().any(|(_, process)| {
                process.registry.replica(shard).view().is_some_and(|view| {
                    let row = &table.shards[usize::from(shard)];
                    view.membership.members.len() == row.replicas.len()
                        && row.replicas.len() >= 3
                        && row.retired.is_empty()
                        && row.replicas.iter().all(|it| view.membership.is_voter(it.id) && has_disk(&it.home))
                })
            })
        };
        let is_removing =
            self.removals.iter().any(|(member, _)| self.root.membership().members.contains_key(member));
        let is_current = self.root.membership().voters().eq(table.members.iter().copied());
        table.members.len() >= 3
            && is_current
            && table.members.iter().all(has_disk)
            && !is_removing
            && (0..self.shards).all(is_placed)
    }

    pub(super) fn switch_on(&mut self, at: usize) {
        self.machines[at].is_off = false;
        self.soon(100 * MS, at, Event::Start);
    }

    pub(super) fn switch_off(&mut self, at: usize) {
        self.machines[at].is_off = true;
        self.end(at, End::Kill);
    }

    pub(super) fn end(&mut self, at: usize, end: End) {
        let (seed, life, keeps_states) = (self.random(u64::MAX), self.next_number(), self.random(4) > 0);
        let machine = &mut self.machines[at];
        let end = if end == End::Kill && machine.dir.disk.has_failed() { End::PowerCut } else { end };
        let (id, has_failed) =
            (machine.process.as_ref().map(|process| process.id), machine.dir.disk.has_failed());
        let states = machine.process.take().map(|process| process.states).unwrap_or_default();
        for (kept, state) in machine.states.iter_mut().zip(states) {
            if let Some(applier) =
                state.applier.filter(|it| it.state.0.kinds.has_own_disk && keeps_states && !has_failed)
            {
                *kept = applier.state.0;
            }
            let synced = kept.synced.lock().expect("no panic").clone();
            if synced.len() > kept.writes.len() {
                kept.writes = synced;
            }
        }
        machine.dir.changes_until_kill.set(None);
        match end {
            End::Kill => {}
            End::PowerCut => {
                machine.dir.disk = machine.dir.disk.after_power_cut(seed);
                machine.dir.only_cached.take();
                self.tally.power_cuts += 1;
            }
            End::LostDisk => {
                (machine.dir, machine.id) = (SimDir::default(), None);
                machine.states.iter_mut().for_each(|state| *state = List::new(state.kinds));
                machine.state_files.clear();
                machine.deleted.fill(0);
                self.tally.lost_disks += 1;
            }
        }
        machine.calls.clear();
        machine.life = life;
        self.print(format_args!("{end:?} at {at}"));
        for other in (0..self.machines.len()).filter(|other| *other != at) {
            if let Some(id) = id.filter(|_| end == End::Kill && self.machines[other].process.is_some()) {
                // The transport dials again when it has read all that the process has sent.
                let time = self.now + self.latency + 1 + self.random(self.latency);
                self.schedule(time, other, Event::DialRefused(id));
            }
        }
        let delay = [20 * MS, 200 * MS, 2 * SECOND][self.random(3) as usize];
        self.soon(delay, at, Event::Start);
    }

    /// Ends all faults. All members must then be healthy again.
    pub(super) fn repair(&mut self) -> Result<(), Broken> {
        self.end_faults(&[]);
        self.run_until_healthy()?;
        self.await_idle_recoveries()?;
        self.check_removals()
    }

    /// Also restarts the members at which a shard has failed, and those that are switched off and not `dead`.
    pub(super) fn end_faults(&mut self, dead: &[usize]) {
        self.lost_one_in = u64::MAX;
        self.cuts.clear();
        for (at, url) in URLS.into_iter().take(self.machines.len()).enumerate() {
            let machine = &mut self.machines[at];
            (machine.paused_until, machine.deaf_until, machine.mute_until, machine.cut_shard) =
                (0, 0, 0, (0, 0));
            machine.hangs_until.clear();
            machine.dir.disk.fail_after(None);
            machine.dir.changes_until_kill.set(None);
            machine.dir.is_full.set(false);
            machine.dir.fails_sync.set(false);
            machine.dir.capacity.set(None);
            if machine.fails.take().is_some() && !machine.is_off {
                self.end(at, End::Kill);
            } else if machine.is_off && self.root.membership().id_at(url).is_some() && !dead.contains(&at) {
                self.switch_on(at);
            }
        }
    }
}
