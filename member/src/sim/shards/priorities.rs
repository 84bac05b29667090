//! Members with different leader priorities.

use std::mem;

use super::World;
use super::cases::{SHARDS, in_shape};
use super::impairments::Impairment;
use super::run::Shape;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;
use crate::sim::operator::POLL;
use crate::sim::sweeps::{assert_is_noticed, without};
use crate::sim::world::SECOND;
use crate::wire::ids::MemberId;

/// Each of three zones has a replica of every shard.
const THREE_ZONES: Shape = Shape { machines: 6, initial: 6, replicas: 3, zones: 3 };

impl World<'_> {
    /// Runs until the root group is led by a member of the highest priority, and each shard by the first replica in its row, which
    /// must have the highest priority there.
    pub(super) fn run_until_leaders_are_preferred(&mut self) -> Result<(), Broken> {
        let busy = mem::take(&mut self.cluster.busy_shards);
        self.poll_until(|world| {
            let rows = Vec::from_iter((0..world.cluster.shard_count).map(|shard| world.homes_of(shard)));
            let is_sorted =
                |homes: &Vec<usize>| homes.iter().all(|at| world.priority(*at) <= world.priority(homes[0]));
            let share = |at| rows.iter().filter(|homes| homes[0] == at).count();
            let highest = world.members().map(|(at, _)| world.priority(at)).max();
            rows.iter().all(is_sorted)
                && world.members().all(|(at, _)| usize::from(world.led()[at]) == share(at))
                && world.leader().map(|at| world.priority(at)) == highest
        })?;
        self.cluster.busy_shards = busy;
        Ok(())
    }

    /// Restarts these machines with priority 1, one after the other, and waits until they lead. The shards are idle from then on.
    fn prefer(&mut self, machines: &[usize]) -> Result<(), Broken> {
        self.cluster.busy_shards = 0;
        for &at in machines {
            self.machines[at].config.leader_priority = 1;
            self.end(at, End::Kill);
            self.run_until_healthy()?;
        }
        self.run_until_leaders_are_preferred()
    }

    fn check_leads_all(&self, at: usize) -> Result<(), Broken> {
        check(self.led()[at] == SHARDS && self.leader() == Some(at), || {
            format!("the leaders are {:?}, and {:?} in the root group", self.led(), self.leader())
        })
    }
}

#[track_caller]
fn assert_needs(rule: Rule, shape: Shape, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    assert_eq!(in_shape(shape, 0, &case), Ok(()));
    assert_is_noticed(rule, || without(rule, || in_shape(shape, 0, &case)).is_err());
}

#[test]
#[ignore = "long"]
fn the_members_of_the_preferred_zone_share_the_leaders() {
    assert_needs(Rule::LeadershipFollowsPriority, THREE_ZONES, |world| {
        world.prefer(&[1, 4])?;
        let led = world.led();
        check(led[1] + led[4] == SHARDS && led[1].abs_diff(led[4]) == 1, || {
            format!("the leaders are {led:?}")
        })
    });
}

#[test]
#[ignore = "long"]
fn the_other_preferred_member_takes_all_leaders_after_a_stop_and_a_kill() {
    assert_needs(Rule::SuccessorFollowsPriority, Shape::EVERYWHERE, |world| {
        world.prefer(&[1, 2])?;
        world.stop(1);
        world.run_for(3 * SECOND)?;
        world.check_leads_all(2)?;
        world.run_until_leaders_are_preferred()?;
        world.run_for(SECOND)?;
        world.switch_off(2);
        world.run_for(3 * SECOND)?;
        world.check_leads_all(1)
    });
}

#[test]
#[ignore = "long"]
fn a_slow_member_yields_to_the_other_preferred_member_for_good() {
    let case = |world: &mut World<'_>| {
        world.prefer(&[1, 2])?;
        world.endure(Impairment::SlowDisk(1))?;
        world.run_for(15 * SECOND)?;
        for _ in 0..30 {
            world.run_for(SECOND)?;
            world.check_leads_all(2)?;
        }
        Ok(())
    };
    assert_eq!(in_shape(Shape::EVERYWHERE, 0, case), Ok(()));
}

#[test]
#[ignore = "long"]
fn the_leadership_of_the_root_group_does_not_return_to_a_member_that_is_leaving() {
    assert_needs(Rule::LeavingMemberLosesPriority, Shape::SPREAD, |world| {
        world.prefer(&[1])?;
        // The snapshots are slow, so the member stays for a while.
        world.network.shard_snapshot_time = 100 * SECOND;
        let id = world.member(1).id;
        world.remove(0, id);
        world.run_for(SECOND)?;
        let transfer = world.transfer(0, 0);
        world.answer_of(transfer)?.map_err(|error| error.to_string())?;
        for _ in 0..25 * SECOND / POLL {
            world.run_for(POLL)?;
            check(world.leader() != Some(1), || "the leadership returns".into())?;
        }
        check(world.cluster.root.table().leaving == [MemberId(id)], || "the member has left already".into())
    });
}
