//! A node is spared the turns that would have no effect. If it missed another one, the next tick would hide that from the sweeps.
//! So these cases check that no call waits for a tick.

use super::World;
use super::cases::assert_needs;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::world::MS;

const SHARD: u16 = 0;
const CALLS: usize = 10;

/// This is enough for the slowest round trip and fsync here, and less than half a tick.
const CALL_TIME_MAX: u64 = 30 * MS;

#[derive(Clone, Copy)]
enum Call {
    Write = 0,
    Read = 1,
}

/// Makes calls at the leader, one after another. At first the disks are faster than the network, and then slower.
fn serve_promptly(world: &mut World<'_>, call: Call) -> Result<(), Broken> {
    world.pause_clients()?;
    let leader = world.homes_of(SHARD)[0];
    for (latency, sync_time) in [(5 * MS, MS), (MS, 5 * MS)] {
        world.network.latency = latency;
        world.sync_time = sync_time;
        for _ in 0..CALLS {
            let number = world.next_number();
            match call {
                Call::Write => world.write(leader, SHARD, None),
                Call::Read => world.read(leader, SHARD),
            }
            world.advance_to(world.now + CALL_TIME_MAX)?;
            let served = world.machines[leader].app.served[usize::from(SHARD)][call as usize];
            check(served >= number, || "a call waits for a tick".into())?;
        }
    }
    Ok(())
}

#[test]
fn a_write_waits_for_no_tick_whichever_fsync_is_last() {
    assert_needs(Rule::FsyncGetsItsTurn, |world| {
        serve_promptly(world, Call::Write)?;
        // With one follower left, each write needs the leader's fsync.
        world.switch_off(world.homes_of(SHARD)[1]);
        serve_promptly(world, Call::Write)
    });
}

#[test]
fn a_read_waits_for_no_tick() {
    assert_needs(Rule::ReadRoundGetsItsTurn, |world| serve_promptly(world, Call::Read));
}
