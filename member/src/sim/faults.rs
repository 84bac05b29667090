//! What goes wrong. Faults never destroy a majority, so the cluster must recover when they end.

use raft::StateRole;
use raftring::MemberId;

use super::SimDir;
use super::clients::begin;
use super::history::List;
use super::world::{Event, MACHINES, MS, World};
use crate::group::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::limits::PROTOCOL;
use crate::wire::command::Kind;
use crate::wire::hello::Identity;
use crate::wire::version::FIRST_PROTOCOL;

const HOUR: i64 = 3_600_000_000;
const YEAR: i64 = 8_760 * HOUR;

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
            (self.random(40), self.now + self.random(3_000 * MS), 1 + self.random(30));
        if self.is_broken(at) {
            return;
        }
        let may_leave = self.lasting.is_none();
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
            15 | 16 if may_leave && self.settled_voters() >= 3 => self.end(at, End::LostDisk),
            17 if may_leave
                && self.removed.is_none()
                && self.settled_voters() >= 3 + usize::from(self.machines[at].config.votes) =>
            {
                self.removed = Some((at, self.now));
                let operator = self.random(MACHINES as u64) as usize;
                // An earlier release only marks the member.
                if changes < 10 {
                    self.order(operator, Kind::Remove, at);
                } else {
                    drop(self.order_removal(operator, ConfChangeRequest::Remove, at));
                }
            }
            18 => self.machines[at].no_link_until = until,
            19 | 20 => self.jump_clock(),
            21 | 22 => self.break_for_good(),
            23 if self.slow_link.is_some() => self.write_large(at),
            24 => self.refuse_dial(at),
            25 => self.damage_block(at, may_leave && self.settled_voters() >= 3),
            26 | 27 => self.downgrade(at),
            28..=30 => {
                (0..MACHINES).filter(|other| *other != at || changes < 10).for_each(|at| self.upgrade(at))
            }
            31 => self.cut_segment(at, may_leave && self.settled_voters() >= 3),
            32 | 33 => self.crowd(at, until),
            // The volumes of a cluster are alike, and so fill up together.
            34 => (0..MACHINES).for_each(|at| self.crowd(at, until)),
            35..=37 => self.begin_move(at),
            _ => self.transfer_leadership(at),
        }
    }

    /// The faults that have a duration still run out.
    pub(super) fn stop_faults(&mut self) {
        for machine in &mut self.machines {
            machine.dir.disk.fail_after(None);
            machine.dir.is_full.set(false);
            machine.dir.fails_sync.set(false);
            machine.clock_jump = 0;
        }
    }

    /// Other data fills the volume, up to the reserve and room for a small snapshot.
    pub(super) fn crowd(&mut self, at: usize, until: u64) {
        let room = self.random(4 << 10);
        let machine = &mut self.machines[at];
        machine.dir.capacity.set(Some(machine.dir.used_bytes() + machine.reserve() + room));
        machine.crowded_until = machine.crowded_until.max(until);
    }

    /// Restarts a member of the first release as one of this release.
    pub(super) fn upgrade(&mut self, at: usize) {
        if self.machines[at].config.protocol < PROTOCOL && !self.is_broken(at) {
            self.end(at, End::Kill);
            self.machines[at].config.protocol = PROTOCOL;
            self.counts.upgrades += 1;
        }
    }

    fn jump_clock(&mut self) {
        let jump = [YEAR, HOUR, 0, -HOUR][self.random(4) as usize];
        for at in (0..MACHINES).filter(|at| self.bad_clock.is_none_or(|bad| bad == *at)) {
            self.machines[at].clock_jump = jump;
        }
    }

    /// A firewall refuses a dial to the leader, which runs.
    fn refuse_dial(&mut self, at: usize) {
        if let Some(leader) = self.leader() {
            let id = MemberId(self.process(leader).identity.id);
            self.soon(MS, at, Event::DialRefused(id));
        }
    }

    pub(super) fn leader(&self) -> Option<usize> {
        self.processes().find(|(_, process)| process.view().role == StateRole::Leader).map(|(at, _)| at)
    }

    fn transfer_leadership(&mut self, to: usize) {
        let operator = self.random(MACHINES as u64) as usize;
        self.input(operator, Input::Transfer(self.machines[to].config.url.clone(), begin().0));
    }

    /// How many voters run, if all members that run know that they have joined and that there is no other member; otherwise 0.
    pub(super) fn settled_voters(&self) -> usize {
        let count = self.processes().count();
        let agree = self.processes().all(|(_, process)| {
            let membership = &process.view().membership;
            let has_joined = |Identity { id, url, .. }: &Identity| {
                membership.has_joined(*id) && membership.id_at(url) == Some(*id)
            };
            let have_joined = self.processes().all(|(_, other)| has_joined(&other.identity));
            have_joined
                && membership.members.len() == count
                && membership.members.values().all(|member| !member.is_leaving)
        });
        if agree { self.processes().filter(|(at, _)| self.machines[*at].config.votes).count() } else { 0 }
    }

    /// Ends a process, and starts it again later.
    pub(super) fn end(&mut self, at: usize, end: End) {
        let (seed, life, keeps_state) = (self.random(u64::MAX), self.next_number(), self.random(4) > 0);
        let machine = &mut self.machines[at];
        if !machine.was_started {
            return;
        }
        let end = if end == End::Kill && machine.dir.disk.has_failed() { End::PowerCut } else { end };
        let id = machine.process.as_ref().map(|process| MemberId(process.identity.id));
        let state = machine.process.take().and_then(|process| process.applier).map(|applier| applier.state);
        if let Some(state) = state.filter(|state| state.kinds.has_own_disk && keeps_state) {
            machine.state = state;
        }
        let synced = machine.state.synced.lock().expect("no panic").clone();
        if synced.len() > machine.state.writes.len() {
            machine.state.writes = synced;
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
                machine.state = List::new(machine.state.kinds);
                self.counts.lost_disks += 1;
                // The operator may roll the member back, or try to.
                if seed.is_multiple_of(3) && self.may_roll_back {
                    machine.config.protocol = FIRST_PROTOCOL;
                }
            }
        }
        machine.dir.has_failed_log.set(false);
        machine.calls.clear();
        machine.request = None;
        machine.life = life;
        machine.discovery = None;
        machine.admission = None;
        machine.due = [false; 4];
        self.print(format_args!("{end:?} at {at}"));
        for other in (0..MACHINES).filter(|other| *other != at) {
            if let Some(id) = id.filter(|_| end == End::Kill && self.passes(at, other)) {
                self.soon(self.latency, other, Event::DialRefused(id));
            }
        }
        let delay = [20 * MS, 200 * MS, 2_000 * MS][self.random(3) as usize];
        self.soon(delay, at, Event::Start);
    }
}
