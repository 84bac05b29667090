//! A member whose state a check has found to differ.

use std::io::Read as _;

use super::scenarios::{assert_needs, with_cluster};
use super::{MACHINES, World};
use crate::apply::work::{Caller, answering};
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::health::readiness::Unready;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::operator::begin;
use crate::sim::world::SECOND;
use crate::wire::command::{Command, Kind};
use crate::{Backup, Error, Pending, Problem, Refusal};

fn judge(world: &mut World<'_>, at: usize, difference: Option<u64>) -> Result<(), Broken> {
    let (reply, call) = begin();
    world.input(at, Input::SetDifference(difference, reply));
    world.answer_of(call)?.map_err(|error| error.to_string())
}

/// All members differ, and lose their power as soon as they have answered. One of them returns with an empty disk.
fn rejoin_among_different_members(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    for at in 0..MACHINES {
        judge(&mut world, at, Some(1))?;
    }
    for at in 0..MACHINES {
        world.end(at, if at == 0 { End::LostDisk } else { End::PowerCut });
    }
    world.run_for(15 * SECOND)?;
    check(world.settled_voters() < MACHINES, || "a state that differs is copied".into())?;
    let leader = world.leader().ok_or("no leader")?;
    let problems = world.process(leader).view().problems.clone();
    check(problems.contains(&Problem::NoReplicaToCopy { shard: None }), || format!("{problems:?}"))?;

    // The member that is found equal takes the leadership.
    judge(&mut world, 1, None)?;
    world.run_until(|world| world.settled_voters() == MACHINES)
}

#[test]
fn a_state_that_differs_is_not_copied_after_a_restart() {
    for rule in [Rule::DifferenceIsDurable, Rule::DifferentReplicaIsNoSource] {
        assert_needs(rule, "is copied", rejoin_among_different_members);
    }
}

/// Method: the verdict arrives during a transfer, so the member begins to lead before it has heard from the others.
#[test]
fn a_new_leader_that_differs_does_not_take_the_others_for_dead() {
    with_cluster(1 << 20, |world, leader, follower| {
        let term = world.term();
        let _transfer = world.transfer(leader, follower);
        world.run_until(|world| world.term() > term).expect("an election");
        world.input(follower, Input::SetDifference(Some(1), begin().0));
        world.run_until(|world| world.leader() == Some(follower)).expect("it wins");
        let has_yielded = |world: &World<'_>| {
            for (_, process) in world.processes() {
                let problems = process.view().problems.clone();
                assert!(!problems.contains(&Problem::NoReplicaToCopy { shard: None }), "{problems:?}");
            }
            world.leader().is_some_and(|leader| leader != follower)
        };
        world.run_until(has_yielded).expect("another member leads");
    });
}

/// The verdict on the leader arrives just after a new member has got its snapshot, so no check has compared that member.
fn copy_a_leader_that_differs(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    world.run_for(2 * SECOND)?;
    let leader = world.leader().ok_or("no leader")?;
    let copy = (leader + 1) % MACHINES;
    world.end(copy, End::LostDisk);
    world.run_for(SECOND)?;
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    let source = world.leader().ok_or("no leader")?;
    judge(&mut world, source, Some(1))?;
    world.run_for(2 * SECOND)?;
    let mut differs = |at| world.process(at).view().progress.checks.difference().is_some();
    let different = Vec::from_iter((0..MACHINES).filter(|at| *at != source && differs(*at)));
    check(different.contains(&copy), || "the copy is trusted".into())?;
    check(different.len() < MACHINES - 1, || "an initial member counts as a copy".into())
}

#[test]
fn a_copy_differs_once_its_source_does_and_an_initial_member_is_no_copy() {
    assert_needs(Rule::DoubtTravelsWithState, "is trusted", copy_a_leader_that_differs);
}

/// A write, a linearizable read, a stale read and a backup.
struct Calls(Pending<usize>, [Pending<()>; 2], Pending<Backup>);

impl Calls {
    fn begin(world: &mut World<'_>, at: usize) -> Self {
        let command = Command::new(Kind::Write, world.next_number().to_le_bytes().to_vec());
        let (reply, write) = begin();
        world.input(at, Input::Command(command, None, Caller::Write(reply)));
        let (reply, read) = begin();
        world.input(at, Input::Read(Reader::State(answering(reply, |_| ()))));
        let (reply, stale_read) = begin();
        world.input(at, Input::StaleRead(answering(reply, |_| ())));
        let (reply, backup) = begin();
        world.input(at, Input::Read(Reader::Backup(reply, Wanted::Bytes)));
        Self(write, [read, stale_read], backup)
    }

    fn expect(
        self,
        world: &mut World<'_>,
        of_write: Option<Error>,
        of_others: Option<Error>,
    ) -> Result<(), Broken> {
        let Self(write, reads, backup) = self;
        let mut errors = vec![world.answer_of(write)?.err(), world.answer_of(backup)?.err()];
        for read in reads {
            errors.push(world.answer_of(read)?.err());
        }
        check(errors[0] == of_write && errors[1..].iter().all(|it| *it == of_others), || {
            format!("{errors:?}")
        })
    }
}

/// The verdict arrives while calls wait for the state machine, and while a backup is being read.
fn call_a_member_that_differs(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    world.run_for(2 * SECOND)?;
    let at = (world.leader().ok_or("no leader")? + seed as usize % 2) % MACHINES;
    let Calls(.., backup) = Calls::begin(&mut world, at);
    let mut backup = world.answer_of(backup)?.map_err(|error| error.to_string())?;

    world.machines[at].applier_until = world.now + SECOND;
    let waiting = Calls::begin(&mut world, at);
    world.run_for(SECOND / 2)?;
    judge(&mut world, at, Some(1))?;
    let refused = Some(Error::from(Refusal::DifferentReplica));
    waiting.expect(&mut world, Some(Error::AnswerWithheld), refused.clone())?;
    check(backup.read_to_end(&mut Vec::new()).is_err(), || "the backup goes on".into())?;
    Calls::begin(&mut world, at).expect(&mut world, refused.clone(), refused)?;
    check(world.process(at).view().unready() == Some(Unready::Different), || "it is ready".into())?;

    judge(&mut world, at, None)?;
    Calls::begin(&mut world, at).expect(&mut world, None, None)
}

#[test]
fn a_member_that_differs_gives_no_answer_until_a_check_finds_it_equal() {
    assert_needs(Rule::DifferentReplicaGivesNoAnswer, "that differs answers", call_a_member_that_differs);
}
