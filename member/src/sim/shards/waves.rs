//! Calls gather at a busy worker, but neither behind a slow link nor behind a shard that hangs.

use super::World;
use super::cases::{SHARDS, assert_needs};
use super::threads::Thread;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::world::{FOR_EVER, MS, SECOND};

const CALLER: usize = 0;

/// Writes to the shards that have one worker with the first shard, for a second. Returns true if any call has waited for a wave.
fn holds_calls(world: &mut World<'_>) -> Result<bool, Broken> {
    world.cluster.busy_shards = 0;
    let before = world.counts.turns_with_held_calls;
    for _ in 0..20 {
        for shard in (0..SHARDS).step_by(world.cluster.workers) {
            world.write(CALLER, shard, None);
            world.advance_to(world.now + MS)?;
        }
        world.advance_to(world.now + SECOND / 20)?;
    }
    Ok(world.counts.turns_with_held_calls > before)
}

#[test]
fn an_idle_worker_behind_a_slow_link_holds_no_call() {
    assert_needs(Rule::IdleWorkerHoldsNoCall, |world| {
        world.network.latency = 40 * MS;
        check(!holds_calls(world)?, || "a call waits at an idle worker".into())
    });
}

#[test]
fn a_busy_worker_holds_calls_until_one_of_its_shards_hangs() {
    assert_needs(Rule::HungShardEndsWaves, |world| {
        world.cluster.turn_time = MS;
        check(holds_calls(world)?, || "no call waits at a busy worker".into())?;
        world.machines[CALLER].app.hangs_until.insert(Thread::State(0), FOR_EVER);
        holds_calls(world)?;
        check(!holds_calls(world)?, || "a call waits behind a shard that hangs".into())
    });
}
