//! Read rounds at a leader whose raft thread is blocked, or that is deposed without knowing it.

use std::panic::catch_unwind;

use super::scenarios::with_cluster;
use super::{FAULTS_END, MACHINES, ReadAtOnce, World};
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::operator::begin;
use crate::sim::sweeps::without;
use crate::sim::world::{Event, MS, SECOND};

impl World<'_> {
    /// Returns true if a read that begins now is answered within `time`.
    pub(super) fn serves_read(&mut self, at: usize, time: u64) -> bool {
        let before = self.next_number();
        self.soon(1, at, Event::Own(ReadAtOnce));
        self.pass(time);
        self.machines[at].app.served[1] > before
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
        for machine in &mut world.machines {
            machine.raft_thread_until = until;
        }
        world.pass(50 * MS);
        assert!(world.serves_read(leader, 20 * MS));
    });
}

#[test]
fn a_sole_voter_serves_reads_while_its_raft_thread_is_blocked() {
    with_cluster(1 << 20, |world, leader, _| {
        world.cluster.may_all_leave = true;
        world.cluster.may_be_alone = true;
        for other in (0..MACHINES).filter(|at| *at != leader) {
            world.machines[other].is_off = true;
            drop(world.order_removal(leader, ConfChangeRequest::Remove, other));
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
    let scenario = || {
        with_cluster(1 << 20, |world, leader, follower| {
            world.pass(FAULTS_END);
            // Its raft thread blocks just after the others have begun an election.
            let url = world.machines[follower].config.url.clone();
            let term = world.term();
            world.input(leader, Input::TransferLeadership(url, begin().0));
            world.run_until(|world| world.term() > term).expect("an election");
            world.machines[leader].raft_thread_until = world.now + SECOND;
            world.pass(50 * MS);
            world.write(follower, 0, None);
            world.pass(50 * MS);
            assert!(world.serves_read(leader, 2 * SECOND), "the new leader confirms it");
        });
    };
    scenario();
    let broken = without(Rule::RoundNeedsSameTerm, || catch_unwind(scenario)).expect_err("a stale read");
    assert!(broken.downcast_ref::<String>().is_some_and(|text| text.contains("a read has found")));
}

#[test]
fn a_leader_that_stops_first_finishes_its_reads() {
    with_cluster(1 << 20, |world, leader, _| {
        let life = world.machines[leader].life;
        let before = world.counts.reads;
        // The heartbeats of their round are lost.
        world.machines[leader].mute_until = world.now + 10 * MS;
        for _ in 0..20 {
            world.read(leader);
        }
        world.process(leader).mail.closed = true;
        world.run_until(|world| world.machines[leader].life != life).expect("it stops");
        assert!(world.counts.reads >= before + 20 && world.counts.stops == 1, "{:?}", world.counts);
    });
}

#[test]
fn a_backup_that_arrives_during_a_round_does_not_wait_for_a_tick() {
    with_cluster(1 << 20, |world, leader, _| {
        // No other call may wake the raft thread.
        world.call_interval = 1_000 * SECOND;
        world.pass(FAULTS_END + 2 * SECOND);
        let tick = world.process(leader).node.next_tick();
        let is_after_tick =
            |world: &World<'_>| world.machines[leader].process.iter().any(|it| it.node.next_tick() > tick);
        world.run_until(is_after_tick).expect("nothing breaks");
        // The responses to the tick's heartbeats arrive first, and those of the round after the backup.
        world.pass(5 * MS);
        world.network.latency = 5 * MS;
        world.read(leader);
        world.input(leader, Input::Read(Reader::Backup(begin().0, Wanted::Bytes)));
        world.pass(MS);
        assert!(world.serves_read(leader, 30 * MS));
    });
}
