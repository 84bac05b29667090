//! Read rounds at a leader whose raft thread is blocked, or that is deposed without knowing it.

use std::cell::Cell;

use super::clients::begin;
use super::scenarios::{SECOND, with_cluster};
use super::without;
use super::world::{Event, FAULTS_END, MACHINES, MS, World};
use crate::group::orders::Order;
use crate::group::ports::Input;
use crate::rules::Rule;

impl World<'_> {
    /// Returns true if a read that begins now is answered within `time`.
    fn serves_read(&mut self, at: usize, time: u64) -> bool {
        let before = self.next_number();
        self.soon(1, at, Event::Read);
        self.pass(time);
        self.machines[at].served[1] > before
    }
}

#[test]
fn a_leader_serves_reads_while_all_raft_threads_are_blocked() {
    with_cluster(1 << 20, |world, leader, _| {
        // A read must wait for committed entries that the leader has not persisted.
        let is_persisted =
            |world: &World<'_>| world.processes().all(|(_, it)| it.io.0.borrow().waiting.is_none());
        world.run_until(is_persisted).expect("nothing breaks");
        let until = world.now + 600 * MS;
        world.machines.iter_mut().for_each(|machine| machine.raft_thread_until = until);
        world.pass(50 * MS);
        assert!(world.serves_read(leader, 20 * MS));
    });
}

#[test]
fn a_sole_voter_serves_reads_while_its_raft_thread_is_blocked() {
    with_cluster(1 << 20, |world, leader, _| {
        world.may_all_leave = true;
        world.may_be_alone = true;
        for other in (0..MACHINES).filter(|at| *at != leader) {
            world.machines[other].is_off = true;
            drop(world.order_removal(leader, Order::Remove, other));
            world.pass(3 * SECOND);
        }
        assert_eq!(world.process(leader).view().membership.voters().count(), 1);
        world.machines[leader].raft_thread_until = world.now + 600 * MS;
        world.pass(50 * MS);
        assert!(world.serves_read(leader, 5 * MS));
    });
}

#[test]
fn a_deposed_leader_that_has_not_noticed_serves_no_stale_read() {
    let is_stale = || {
        let is_stale = Cell::new(false);
        with_cluster(1 << 20, |world, leader, follower| {
            world.pass(FAULTS_END);
            // Its raft thread blocks just after the others have begun an election.
            let url = world.machines[follower].config.url.clone();
            world.input(leader, Input::Transfer(url, begin().0));
            let term = world.term();
            world.run_until(|world| world.term() > term).expect("an election");
            world.machines[leader].raft_thread_until = world.now + SECOND;
            world.pass(50 * MS);
            world.write(follower, 0, None);
            let result = world.run_for(50 * MS).and_then(|()| {
                world.soon(1, leader, Event::Read);
                world.run_for(2 * SECOND)
            });
            if let Err(broken) = result {
                assert!(broken.starts_with("a read has found"), "{broken}");
                is_stale.set(true);
            }
        });
        is_stale.get()
    };
    assert!(!is_stale() && without(Rule::RoundNeedsSameTerm, is_stale));
}

#[test]
fn a_leader_that_stops_first_finishes_its_reads() {
    with_cluster(1 << 20, |world, leader, _| {
        let (life, before) = (world.machines[leader].life, world.counts.reads);
        // The heartbeats of their round are lost.
        world.machines[leader].mute_until = world.now + 10 * MS;
        (0..20).for_each(|_| world.read(leader));
        world.process(leader).mail.closed = true;
        world.run_until(|world| world.machines[leader].life != life).expect("it stops");
        assert!(world.counts.reads >= before + 20 && world.counts.stops == 1, "{:?}", world.counts);
    });
}
