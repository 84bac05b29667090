//! Every operation against every mishap, in a cluster of three voters.

use super::operations::DATABASE;
use super::{MACHINES, Process, World};
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::{Kinds, List, Step, check};
use crate::sim::operator::poll;
use crate::sim::sweeps::{with_seeds, without_panic};
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::wire::hello::Joiner;
use crate::{Backup, Error, Pending};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Join,
    Remove,
    Allow,
    Transfer,
    Move,
    Stop,
    Backup,
}

const OPERATIONS: [Operation; 7] = {
    use Operation::*;
    [Join, Remove, Allow, Transfer, Move, Stop, Backup]
};

#[derive(Clone, Copy, Debug)]
enum Role {
    Leader,
    Follower,
    /// The other follower, or the member that joins.
    Target,
}

#[derive(Clone, Copy, Debug)]
enum Mishap {
    /// The kill comes this long after the operation has begun.
    Killed(Role, u64),
    DiskFull(Role),
    Fails(Role, Step),
    Twice,
    WrongTarget,
    Beside(Operation),
    Dead(Role),
}

/// A message or a sync takes up to a millisecond, and a tick 100.
const KILL_DELAYS: [u64; 9] = [0, MS, 2 * MS, 3 * MS, 5 * MS, 8 * MS, 60 * MS, 160 * MS, 320 * MS];

/// The machine that is no member at first.
const SPARE: usize = MACHINES - 1;

fn mishaps() -> impl Iterator<Item = Mishap> {
    let of_role = |role| {
        let kills = KILL_DELAYS.map(|delay| Mishap::Killed(role, delay));
        let failures =
            [Step::Apply, Step::Save, Step::Sync, Step::Restore].map(|step| Mishap::Fails(role, step));
        kills.into_iter().chain(failures).chain([Mishap::DiskFull(role), Mishap::Dead(role)])
    };
    let of_roles = [Role::Leader, Role::Follower, Role::Target].into_iter().flat_map(of_role);
    of_roles.chain(OPERATIONS.map(Mishap::Beside)).chain([Mishap::Twice, Mishap::WrongTarget])
}

/// A call, with the id or the machine of its target, or the number of writes that a backup must have.
enum Begun {
    Removal(u64, Pending<()>),
    Allow(usize, Pending<()>),
    Transfer(u64, Pending<()>),
    Move(u64, String, Pending<()>),
    Backup(usize, Pending<Backup>),
}

struct Case<'a> {
    world: World<'a>,
    /// The leader, a follower and the other follower.
    voters: [usize; 3],
    caller: usize,
    calls: Vec<Begun>,
    /// The machines whose processes may end.
    hit: Vec<usize>,
}

impl Case<'_> {
    fn machine(&self, role: Role, operation: Operation) -> usize {
        match role {
            Role::Target if operation == Operation::Join => SPARE,
            role => self.voters[role as usize],
        }
    }

    fn id(&self, at: usize) -> u64 {
        self.world.machines[at].process.as_ref().map_or(0, |process| process.identity.id)
    }

    /// The wrong target is no member where the operation needs one, and otherwise the leader.
    fn begin(&mut self, operation: Operation, is_wrong: bool, target_id: u64) {
        let [leader, _, target] = self.voters;
        let caller = self.caller;
        let world = &mut self.world;
        let (member, id) = if is_wrong { (SPARE, 0) } else { (target, target_id) };
        let process = if is_wrong { leader } else { target };
        match operation {
            Operation::Join if is_wrong => {
                world.input(leader, Input::Join(Joiner::new(&world.machines[target].config, 1)))
            }
            Operation::Join if world.machines[SPARE].was_started => world.end(SPARE, End::LostDisk),
            Operation::Join => world.switch_on(SPARE),
            Operation::Remove => {
                world.cluster.removed = Some((member, world.now));
                self.hit.push(member);
                self.calls
                    .push(Begun::Removal(id, world.order_removal(caller, ConfChangeRequest::Remove, member)));
            }
            Operation::Allow => {
                let about = if is_wrong { leader } else { SPARE };
                self.calls.push(Begun::Allow(about, world.allow(caller, about)));
            }
            Operation::Transfer => self.calls.push(Begun::Transfer(id, world.transfer(caller, member))),
            Operation::Move => {
                let url = if is_wrong { world.url(leader) } else { world.fresh_url(target) };
                let call = world.order_move(caller, target, &url);
                self.calls.push(Begun::Move(target_id, url, call));
            }
            Operation::Stop => {
                self.hit.push(process);
                if let Some(process) = &mut world.machines[process].process {
                    process.mail.closed = true;
                }
                world.announce_stop(process);
            }
            Operation::Backup => {
                if is_wrong {
                    world.machines[caller].deaf_until = world.now + 8 * SECOND;
                }
                self.calls.push(Begun::Backup(world.history.seen, world.back_up(caller)));
            }
        }
    }

    fn run(mut self, operation: Operation, mishap: Mishap) -> Result<(), Broken> {
        let lives = self.world.lives();
        let term = self.world.term();
        let id = self.id(self.voters[2]);
        if let Mishap::DiskFull(role) | Mishap::Fails(role, _) | Mishap::Dead(role) = mishap {
            // The member that joins is no voter yet.
            let at = self
                .machine(role, if matches!(mishap, Mishap::Dead(_)) { Operation::Stop } else { operation });
            self.hit.extend((!matches!(mishap, Mishap::Fails(_, Step::Save))).then_some(at));
            let machine = &mut self.world.machines[at];
            match mishap {
                Mishap::Fails(_, step) => machine.app.fails = Some(step),
                Mishap::Dead(_) => self.world.switch_off(at),
                _ => machine.crowd(0, FOR_EVER),
            }
        }
        self.begin(operation, matches!(mishap, Mishap::WrongTarget), id);
        match mishap {
            Mishap::Killed(role, delay) => {
                let at = self.machine(role, operation);
                self.world.run_for(delay)?;
                self.hit.push(at);
                self.world.end(at, if delay.is_multiple_of(2 * MS) { End::PowerCut } else { End::Kill });
            }
            Mishap::Twice => {
                self.world.run_for(150 * MS)?;
                self.begin(operation, false, id);
            }
            Mishap::Beside(other) => self.begin(other, false, id),
            _ => {}
        }
        self.world.run_for(11 * SECOND)?;
        let is_spared = |at: &usize| *at != SPARE && !self.hit.contains(at);
        let ended = (0..MACHINES).filter(is_spared).find(|at| self.world.machines[*at].life != lives[*at]);
        check(ended.is_none(), || format!("machine {ended:?} has stopped"))?;
        self.repair()?;
        self.check_answers(term, matches!(mishap, Mishap::Twice | Mishap::Beside(_)))?;
        if !self.world.machines[SPARE].was_started {
            self.world.switch_on(SPARE);
        }
        self.world.run_until_all_serve()?;
        let has_arrived =
            |process: &Process| process.view().membership.members.values().all(|it| it.moving_to.is_none());
        self.world.run_until(|world| world.processes().all(|(_, process)| has_arrived(process)))
    }

    /// Also leaves time for what a refused call might still do.
    fn repair(&mut self) -> Result<(), Broken> {
        for at in 0..MACHINES {
            let machine = &mut self.world.machines[at];
            machine.app.fails = None;
            machine.crowded_until = 0;
            if machine.is_off && at != SPARE {
                self.world.switch_on(at);
            }
        }
        self.world.run_for(8 * SECOND)
    }

    /// Another call may have had the effect that a refused one has not.
    fn check_answers(&mut self, term: u64, has_other_call: bool) -> Result<(), Broken> {
        let leader = self.world.leader().ok_or("no leader")?;
        let membership = self.world.process(leader).view().membership.clone();
        for call in std::mem::take(&mut self.calls) {
            let (answer, has_effect) = match call {
                Begun::Removal(id, mut call) => (poll(&mut call), membership.removed.contains(&id)),
                Begun::Allow(at, mut call) => {
                    let url = self.world.url(at);
                    (
                        poll(&mut call),
                        membership.is_allowed(&url) || at == SPARE && membership.id_at(&url).is_some(),
                    )
                }
                Begun::Transfer(id, mut call) => {
                    let answer = poll(&mut call);
                    // It may also have won an election.
                    let has_led = self.world.history.has_led(id, term);
                    let is_elected = !self.hit.is_empty() && answer != Some(Ok(()));
                    (answer, has_led && !is_elected)
                }
                Begun::Move(id, url, mut call) => {
                    let answer = poll(&mut call);
                    let is_pending = membership.id_at(&url) == Some(id);
                    if is_pending {
                        self.world.restart_at(self.voters[2], &url);
                    }
                    // The other call may have replaced it, or removed the member.
                    let is_superseded = has_other_call && answer == Some(Ok(()));
                    (answer, is_pending || is_superseded)
                }
                Begun::Backup(seen, mut call) => {
                    if let Ok(backup) = poll(&mut call).ok_or("a backup has no answer")? {
                        self.world.check_backup(backup, seen)?;
                    }
                    continue;
                }
            };
            match answer.ok_or("a call has no answer")? {
                Ok(()) => check(has_effect, || "a call has succeeded without its effect".into())?,
                Err(Error::Refused(refusal)) => check(!has_effect || has_other_call, || {
                    format!("a call has its effect after: {refusal}")
                })?,
                Err(_) => {}
            }
        }
        check(membership.leaving().next().is_none(), || "a removal is pending".into())
    }
}

fn run(seed: u64, operation: Operation, mishap: Mishap, asks_leader: bool) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 10, &mut counts);
    let kinds = if seed % 4 < 2 { DATABASE } else { Kinds::default() };
    for machine in &mut world.machines {
        machine.app.state = List::new(kinds);
    }
    world.machines[SPARE].is_off = true;
    world.run_until(|world| world.settled_voters() == 3)?;
    world.run_for(2 * SECOND)?;
    let leader = world.leader().ok_or("no leader")?;
    let voters = [0, 1, 2].map(|offset| (leader + offset) % 3);
    let caller = voters[usize::from(!asks_leader)];
    Case { world, voters, caller, calls: Vec::new(), hit: Vec::new() }.run(operation, mishap)
}

#[test]
#[ignore = "long"]
fn each_operation_survives_each_mishap() {
    let cases = OPERATIONS.into_iter().flat_map(|operation| {
        mishaps().flat_map(move |mishap| [true, false].map(|asks_leader| (operation, mishap, asks_leader)))
    });
    let broken = with_seeds(cases).filter_map(|((operation, mishap, asks_leader), seed)| {
        let broken = without_panic(|| run(seed, operation, mishap, asks_leader)).err()?;
        Some(format!("{operation:?}, {mishap:?}, seed {seed}: {broken}"))
    });
    let broken: Vec<_> = broken.take(20).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}
