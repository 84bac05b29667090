//! The reads of a follower that is a majority with its leader, and of one that is not.

use super::scenarios::assert_needs;
use super::{MACHINES, World};
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::history::check;
use crate::sim::network::Cut;
use crate::sim::operator::begin;
use crate::sim::tcp::Tcp;
use crate::sim::world::{FOR_EVER, MS, SECOND};

const VOTERS: usize = 3;
const READ_REPLICA: usize = MACHINES - 1;

/// Runs a scenario with the leader and a follower of three voters, beside a read replica. No client calls by itself.
fn with_three_voters(
    seed: u64,
    scenario: impl FnOnce(&mut World<'_>, usize, usize) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let world = &mut World::calm(seed, 1 << 20, &mut counts);
    world.faults_end = 0;
    world.machines[READ_REPLICA].config.votes = false;
    world.run_until(|world| {
        world.settled_voters() == VOTERS && world.machines[READ_REPLICA].app.served[1] > 0
    })?;
    world.call_interval = FOR_EVER;
    world.run_for(3 * SECOND)?;
    let leader = world.leader().ok_or("no leader")?;
    scenario(world, leader, (leader + 1) % VOTERS)
}

#[test]
fn a_read_at_a_follower_takes_one_round_trip() {
    let result = with_three_voters(0, |world, _, follower| {
        let mut tcp = Box::<Tcp>::default();
        tcp.distances.as_flattened_mut().fill(10 * MS);
        world.network.tcp = Some(tcp);
        check(world.serves_read(follower, 30 * MS), || "the follower has waited for a round".into())?;
        check(!world.serves_read(READ_REPLICA, 30 * MS), || "the read replica has needed no round".into())
    });
    assert_eq!(result, Ok(()));
}

#[test]
fn a_deposed_leader_and_a_read_replica_confirm_no_read() {
    assert_needs(Rule::PairIsMajority, "a read has found", |seed| {
        with_three_voters(seed, |world, leader, follower| {
            for voter in (0..VOTERS).filter(|at| *at != leader) {
                world.network.cut_pair(voter, READ_REPLICA, Cut::Drops, FOR_EVER);
            }
            // The leader's raft thread blocks just after the others have begun an election.
            let term = world.term();
            world.input(leader, Input::TransferLeadership(world.url(follower), begin().0));
            world.run_until(|world| world.term() > term)?;
            world.machines[leader].raft_thread_until = world.now + SECOND;
            world.run_for(50 * MS)?;
            world.write(follower, 0, None);
            world.run_for(300 * MS)?;
            world.read(READ_REPLICA);
            world.run_for(SECOND)
        })
    });
}

#[test]
fn a_read_index_that_overtakes_its_entry_waits_for_no_heartbeat() {
    assert_needs(Rule::ReadIndexIsCommitted, "waits for a heartbeat", |seed| {
        with_three_voters(seed, |world, leader, follower| {
            // The append takes about 20 ms to this follower, and small messages pass it.
            let mut tcp = Box::<Tcp>::default();
            tcp.downlinks[follower].byte_nanos = 5_000;
            world.network.tcp = Some(tcp);
            for _ in 0..4 {
                world.write(leader, 4_000, None);
                world.run_for(10 * MS)?;
                check(world.serves_read(follower, 50 * MS), || "a read waits for a heartbeat".into())?;
                world.run_for(65 * MS)?;
            }
            Ok(())
        })
    });
}
