//! One member loses its disk again and again, in a cluster of three that has every shard everywhere.
//!
//! A shard may promote the member's new replica before it has removed the lost one. It then has four voters, and the next loss would
//! take two of them. The manual tells an operator to wait for `can_lose_voter`.

use super::World;
use super::cases::{SHARDS, in_shape};
use super::run::Shape;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::sim::history::check;

const VICTIM: usize = 2;
const LOSSES: usize = 3;
const SEEDS: u64 = 8;

/// True if a shard has more voters than the cluster has members.
fn has_lost_voter(world: &World<'_>) -> bool {
    let has_extra_voter = |at, shard| {
        let view = world.router(at).registry().replica(shard).view().cloned();
        view.is_some_and(|view| view.membership.voters().count() > Shape::EVERYWHERE.initial)
    };
    world.members().any(|(at, _)| (0..SHARDS).any(|shard| has_extra_voter(at, shard)))
}

/// Returns when the start of the empty member has returned.
fn rejoin(world: &mut World<'_>) -> Result<(), Broken> {
    world.end(VICTIM, End::LostDisk);
    world.run_until(|world| world.machines[VICTIM].app.member().is_some_and(|it| it.start_wait.is_none()))
}

#[test]
#[ignore = "long"]
fn a_member_can_lose_its_disk_again_once_any_member_says_that_a_voter_can_be_lost() {
    let mut early_promotions = 0;
    for seed in 0..SEEDS {
        let result = in_shape(Shape::EVERYWHERE, seed, |world| {
            for _ in 0..LOSSES {
                rejoin(world)?;
                early_promotions += usize::from(has_lost_voter(world));
                world.run_until(|world| world.members().any(|(_, it)| it.cluster_health.can_lose_voter))?;
                check(!has_lost_voter(world), || format!("a lost replica votes: {}", world.describe()))?;
            }
            world.run_until_healthy()
        });
        assert_eq!(result, Ok(()), "seed {seed}");
    }
    assert!(early_promotions > 0, "no shard has promoted a replica before it has removed the lost one");
}
