//! One member loses its disk again and again, each time while its shards are still being repaired.

use super::World;
use super::cases::SHARDS;
use super::moves::assert_needs;
use super::run::Shape;
use crate::rules::Rule;
use crate::sim::faults::End;

const VICTIM: usize = 2;
const LOSSES: usize = 3;

/// True if a new replica of the victim votes in a shard.
fn has_new_voter(world: &World<'_>) -> bool {
    let member = world.machines[VICTIM].app.member();
    member.is_some_and(|member| (0..SHARDS).any(|shard| member.registry.replica(shard).votes()))
}

#[test]
#[ignore = "long"]
fn a_member_can_lose_its_disk_again_at_any_time() {
    for shape in [Shape::EVERYWHERE, Shape { initial: 3, ..Shape::SPREAD }] {
        assert_needs(&[Rule::LostVoterLeavesFirst], shape, |world| {
            for _ in 0..LOSSES {
                world.end(VICTIM, End::LostDisk);
                world.run_until(has_new_voter)?;
            }
            world.end(VICTIM, End::LostDisk);
            world.run_until_healthy()
        });
    }
}
