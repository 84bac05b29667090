//! One operation at a time, with one mishap.
//!
//! Each operation is tested against seven mishaps: a kill at each step, a full disk, a failure of the application, a repeated call, a wrong
//! target, a second operation at the same time, and a dead voter. Each answer must be true, only a member that the mishap has hit may stop,
//! and all members must serve afterwards.
//!
//! The simulator covers joins, removals, `allow`, leadership transfers, URL changes, stops, backups and the operations with shards. Restores,
//! recoveries and certificate rotation are tested mainly with real files, in `member/tests/member/`. Some runs begin with protocol 1, and then
//! upgrade all members at once.

use raftring::raft_rs::Member as _;

use super::scenarios::{assert_needs, with_cluster};
use super::{FAULTS_END, MACHINES, Process, World};
use crate::group::calls::backups::Wanted;
use crate::group::calls::reads::Reader;
use crate::group::membership::conf_change_requests::ConfChangeRequest;
use crate::group::ports::Input;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::{History, Kinds, List, Step, check};
use crate::sim::operator::begin;
use crate::sim::sweeps::without;
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::wal::segments::PROBE;
use crate::wire::command::Kind;
use crate::wire::version::{FIRST_PROTOCOL, PROTOCOL_OF_PACKS};
use crate::{Backup, Error, Pending, Refusal};

pub(super) const DATABASE: Kinds =
    Kinds { has_copy: false, has_view: true, has_own_disk: true, syncs: true, shares_with_copies: false };

/// Runs a scenario with three voters, which are passed with the leader first.
fn with_three(kinds: Kinds, log_bytes: u64, scenario: impl Fn(&mut World<'_>, [usize; 3])) {
    for seed in 0..3 {
        let mut counts = Counts::default();
        let mut world = World::calm(seed, log_bytes, &mut counts);
        for machine in &mut world.machines {
            machine.app.state = List::new(kinds);
        }
        world.machines[3].is_off = true;
        world.run_until(|world| world.settled_voters() == 3).expect("a cluster");
        world.pass(FAULTS_END + 2 * SECOND);
        let leader = world.leader().expect("a leader");
        scenario(&mut world, [0, 1, 2].map(|offset| (leader + offset) % 3));
    }
}

impl World<'_> {
    fn answer<T>(&mut self, call: Pending<T>) -> Result<T, Error> {
        self.answer_of(call).expect("nothing breaks")
    }

    fn remove(&mut self, at: usize, about: usize) -> Result<(), Error> {
        self.cluster.removed = Some((about, self.now));
        let call = self.order_removal(at, ConfChangeRequest::Remove, about);
        self.answer(call)
    }

    pub(super) fn back_up(&mut self, at: usize) -> Pending<Backup> {
        let (reply, pending) = begin();
        self.input(at, Input::Read(Reader::Backup(reply, Wanted::Bytes)));
        pending
    }

    /// The URLs of the voters, as this member knows them.
    fn voters(&mut self, at: usize) -> Vec<String> {
        let membership = &self.process(at).view().membership;
        let mut urls: Vec<_> = membership.voters().map(|id| membership.url_of(id).to_owned()).collect();
        urls.sort();
        urls
    }

    #[track_caller]
    pub(super) fn assert_serves(&mut self, at: usize) {
        let first = self.next_number();
        self.pass(4 * SECOND);
        assert!(self.machines[at].app.served.iter().all(|call| *call > first), "{}", self.describe());
    }

    /// The log has room, and a snapshot has not.
    fn leave_no_room(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.crowd(machine.reserve() + (12 << 10), FOR_EVER);
    }

    fn has_snapshot_files(&self, at: usize) -> bool {
        self.machines[at]
            .dir
            .disk
            .names()
            .iter()
            .any(|name| name.ends_with(".snap.db") || name == "state.part")
    }
}

#[test]
#[ignore = "long"]
fn a_snapshot_that_does_not_fit_stops_no_member() {
    with_three(DATABASE, 2 << 10, |world, [leader, other, lagging]| {
        world.switch_off(lagging);
        world.pass(20 * SECOND);
        for at in [leader, other] {
            world.leave_no_room(at);
        }
        world.switch_on(lagging);
        world.switch_on(3);
        let lives = world.lives();
        let backup = world.back_up(other);
        let refusal = world.answer(backup).expect_err("no room").to_string();
        assert!(refusal.contains("must stay free for the log: make room"), "{refusal}");
        world.pass(20 * SECOND);
        world.assert_serves(other);
        assert!(world.lives() == lives && world.counts.snapshots < 3 + 2, "{:?}", world.counts);
        world.machines[other].crowded_until = 0;
        world.run_until_all_serve().expect("the member with room leads, and sends its snapshot");
    });
}

#[test]
#[ignore = "long"]
fn members_whose_snapshots_all_fail_serve_reads_and_name_the_cause() {
    with_three(Kinds::default(), 1 << 10, |world, [leader, ..]| {
        let lives = world.lives();
        for machine in &mut world.machines {
            machine.app.fails = Some(Step::Save);
        }
        let is_named =
            |refusal: &Refusal| matches!(refusal, Refusal::Snapshot(cause) if cause.contains("`save`"));
        for _ in 0..100 {
            world.write(leader, 2 << 10, None);
        }
        world
            .run_until(|world| world.machines[leader].app.refusals.iter().any(is_named))
            .expect("the log is full");
        let first = world.next_number();
        world.run_until(|world| world.machines[leader].app.served[1] > first).expect("a read");
        for machine in &mut world.machines {
            machine.app.fails = None;
        }
        world.run_until(|world| world.machines[leader].app.served[0] > first).expect("a write");
        assert_eq!(world.lives(), lives);
    });
}

#[test]
#[ignore = "long"]
fn backups_at_once_and_in_a_row_leave_no_file_and_delay_no_sync() {
    with_three(DATABASE, 1 << 10, |world, [_, follower, dead]| {
        world.switch_off(dead);
        world.pass(2 * SECOND);
        for _ in 0..2 {
            for backup in [world.back_up(follower), world.back_up(follower)] {
                let backup = world.answer(backup).expect("a backup");
                world.check_backup(backup, 0).expect("it is whole");
            }
        }
        world.pass(200 * MS);
        assert!(!world.has_snapshot_files(follower));
        let syncs = world.counts.syncs;
        world.pass(3 * SECOND);
        assert!(world.counts.syncs >= syncs + 6, "{} syncs", world.counts.syncs - syncs);
    });
}

#[test]
#[ignore = "long"]
fn a_removal_that_would_leave_no_majority_is_refused_for_good() {
    for (asks_leader, removes_leader) in [(true, false), (false, false), (true, true), (false, true)] {
        with_three(Kinds::default(), 1 << 20, |world, [leader, follower, dead]| {
            let pick = |is_leader| if is_leader { leader } else { follower };
            world.switch_off(dead);
            world.pass(10 * MS);
            let refused = world.remove(pick(asks_leader), pick(removes_leader));
            assert_eq!(refused, Err(Refusal::NoMajorityWithout.into()));
            assert_eq!(world.remove(pick(asks_leader), dead), Ok(()));
            assert_eq!(world.remove(pick(asks_leader), dead), Err(Refusal::NotAMember.into()));
            assert_eq!(world.remove(pick(asks_leader), 3), Err(Refusal::NotAMember.into()));
            world.assert_serves(follower);
            assert_eq!(world.voters(leader).len(), 2);
        });
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_was_paused_does_not_blame_the_others() {
    with_three(Kinds::default(), 1 << 20, |world, [_, paused, _]| {
        world.machines[paused].mute_until = world.now + SECOND;
        let call = world.back_up(paused);
        world.pass(10 * MS);
        world.machines[paused].paused_until = world.now + 6 * SECOND;
        assert_eq!(world.answer(call).err(), Some(Refusal::Changing.into()));
    });
}

#[test]
#[ignore = "long"]
fn a_removal_that_an_earlier_release_has_left_pending_is_cancelled() {
    with_three(Kinds::default(), 1 << 20, |world, [leader, follower, dead]| {
        let id = world.process(follower).identity.id;
        let leaving =
            |world: &mut World<'_>| Vec::from_iter(world.process(follower).view().membership.leaving());
        world.switch_off(dead);
        world.pass(SECOND);
        world.order(leader, Kind::Remove, follower);
        world.pass(10 * SECOND);
        assert_eq!(leaving(world), [id]);
        assert_eq!(world.remove(leader, dead), Err(Refusal::RemovalPending(world.url(follower)).into()));
        for expected in [Ok(()), Ok(()), Err(Refusal::NotAMember.into())] {
            let call = world.order_removal(
                follower,
                ConfChangeRequest::Cancel,
                if expected.is_ok() { follower } else { 3 },
            );
            assert_eq!((world.answer(call), leaving(world)), (expected, Vec::new()));
        }
        world.cluster.removed = None;
        world.switch_on(dead);
        world.pass(5 * SECOND);
        assert_eq!(world.settled_voters(), 3);
    });
}

#[test]
#[ignore = "long"]
fn removals_at_once_never_remove_the_last_voter() {
    with_three(Kinds::default(), 1 << 20, |world, members| {
        world.cluster.may_all_leave = true;
        world.cluster.may_be_alone = true;
        for at in members {
            world.machines[at].is_off = true;
        }
        let calls = members.map(|at| (at, world.order_removal(at, ConfChangeRequest::Remove, at)));
        let kept: Vec<_> = calls
            .into_iter()
            .map(|(at, call)| (at, world.answer(call)))
            .filter(|(_, it)| it.is_err())
            .collect();
        let [(last, answer)] = &kept[..] else { panic!("{kept:?}") };
        assert_eq!((answer, world.voters(*last)), (&Err(Refusal::LastVoter.into()), vec![world.url(*last)]));
    });
}

#[test]
#[ignore = "long"]
fn a_removal_is_answered_truthfully_whenever_the_leader_dies() {
    for delay in (0..16).map(|step| step * MS / 2) {
        with_cluster(1 << 20, |world, leader, follower| {
            let target = (follower + 1) % MACHINES;
            let id = world.process(target).identity.id;
            world.cluster.removed = Some((target, world.now));
            let call = world.order_removal(follower, ConfChangeRequest::Remove, target);
            world.pass(delay);
            world.end(leader, End::PowerCut);
            assert_eq!(world.answer(call), Ok(()));
            assert!(world.process(follower).view().membership.removed.contains(&id));
        });
    }
}

#[test]
#[ignore = "long"]
fn a_removed_member_learns_of_it_although_all_that_it_knows_were_replaced() {
    with_cluster(1 << 20, |world, leader, lost| {
        world.machines[lost].deaf_until = FOR_EVER;
        world.machines[lost].mute_until = FOR_EVER;
        assert_eq!(world.remove(leader, lost), Ok(()));
        for at in (0..MACHINES).filter(|at| *at != lost) {
            world.end(at, End::LostDisk);
            let votes = |process: &Process| process.view().membership.is_voter(process.identity.id);
            world
                .run_until(|world| world.machines[at].process.as_ref().is_some_and(votes))
                .expect("it joins");
            world.pass(SECOND);
        }
        world.machines[lost].deaf_until = 0;
        world.machines[lost].mute_until = 0;
        world.pass(SECOND);
        assert_eq!(world.counts.removals, 1);
    });
}

#[test]
#[ignore = "long"]
fn a_transfer_to_a_voter_that_has_just_died_is_refused_and_holds_up_no_write() {
    for (asks_leader, end) in [(true, End::Kill), (true, End::PowerCut), (false, End::Kill)] {
        with_three(Kinds::default(), 1 << 20, |world, [leader, follower, dead]| {
            world.machines[dead].is_off = true;
            world.end(dead, end);
            world.pass(10 * MS);
            let call = world.transfer(if asks_leader { leader } else { follower }, dead);
            for _ in 0..100 {
                world.pass(10 * MS);
                assert_eq!(world.process(leader).node.node().raft.lead_transferee, None);
            }
            assert_eq!(world.answer(call), Err(Refusal::CannotLead(world.url(dead)).into()));
            world.switch_on(dead);
            world.pass(5 * SECOND);
            assert_eq!(world.leader(), Some(leader));
        });
    }
}

#[test]
#[ignore = "long"]
fn a_transfer_whose_target_dies_halfway_is_given_up_within_four_ticks() {
    with_three(Kinds::default(), 1 << 20, |world, [leader, _, dying]| {
        let _call = world.transfer(leader, dying);
        let has_begun =
            |world: &mut World<'_>| world.process(leader).node.node().raft.lead_transferee.is_some();
        while !has_begun(world) {
            world.pass(1);
        }
        world.machines[dying].is_off = true;
        world.end(dying, End::PowerCut);
        world.pass(450 * MS);
        assert!(!has_begun(world) && world.leader() == Some(leader));
    });
}

#[test]
#[ignore = "long"]
fn transfers_at_once_twice_and_to_the_wrong_member_leave_a_leader() {
    with_three(Kinds::default(), 1 << 20, |world, [leader, one, other]| {
        for call in [world.transfer(leader, one), world.transfer(leader, other), world.transfer(one, other)] {
            assert_eq!(world.answer(call), Ok(()));
        }
        world.pass(SECOND);
        let leader = world.leader().expect("a leader");
        let term = world.term();
        for (to, expected) in [(leader, Ok(())), (3, Err(Refusal::NotAMember.into()))] {
            let call = world.transfer(one, to);
            assert_eq!((world.answer(call), world.term()), (expected, term));
        }
        world.assert_serves(one);
    });
}

#[test]
#[ignore = "long"]
fn a_voter_that_has_announced_its_stop_serves_and_is_not_counted_on() {
    with_three(Kinds::default(), 1 << 20, |world, [leader, draining, third]| {
        world.announce_stop(draining);
        world.announce_stop(draining);
        world.pass(400 * MS);
        assert!(world.processes().all(|(_, process)| !process.view().can_lose_voter));
        let call = world.transfer(third, draining);
        assert_eq!(world.answer(call), Err(Refusal::CannotLead(world.url(draining)).into()));
        assert_eq!(world.remove(leader, third), Err(Refusal::NoMajorityWithout.into()));
        world.assert_serves(draining);
        world.process(leader).mail.closed = true;
        world.pass(200 * MS);
        assert_eq!(world.leader(), Some(third));
    });
}

#[test]
#[ignore = "long"]
fn a_cluster_whose_followers_all_wait_for_their_disks_cannot_lose_a_voter() {
    with_three(Kinds::default(), 1 << 20, |world, [leader, one, other]| {
        for at in [one, other] {
            world.machines[at].disk_until = FOR_EVER;
        }
        // The raft thread would persist a single entry itself.
        for _ in 0..4 {
            world.write(leader, 4 << 10, None);
        }
        world.pass(SECOND);
        assert!(world.processes().all(|(_, process)| !process.view().can_lose_voter));
    });
}

#[test]
#[ignore = "long"]
fn a_voter_whose_disk_hangs_or_is_full_does_not_count_in_an_idle_cluster() {
    for is_full in [false, true] {
        with_three(Kinds::default(), 1 << 20, |world, [leader, healthy, broken]| {
            world.call_interval = FOR_EVER;
            world.pass(2 * SECOND);
            assert!(world.processes().all(|(_, process)| process.view().can_lose_voter));
            let machine = &mut world.machines[broken];
            if is_full {
                machine.dir.disk.remove(PROBE);
                machine.dir.capacity.set(Some(0));
            } else {
                machine.disk_until = FOR_EVER;
            }
            world.pass(SECOND);
            assert!(world.processes().filter(|(_, process)| !process.view().can_lose_voter).count() == 3);
            if !is_full {
                assert_eq!(world.remove(leader, healthy), Err(Refusal::NoMajorityWithout.into()));
            }
        });
    }
}

#[test]
#[ignore = "long"]
fn followers_that_cannot_reach_each_other_cannot_lose_the_leader() {
    with_three(Kinds::default(), 1 << 20, |world, [_, one, other]| {
        let id = world.process(other).identity.id;
        for unreachable in [Some(id), None] {
            world.process(one).io.0.borrow_mut().unreachable = unreachable;
            world.pass(SECOND);
            assert!(
                world.processes().all(|(_, process)| process.view().can_lose_voter == unreachable.is_none())
            );
        }
    });
}

#[test]
#[ignore = "long"]
fn leaders_stop_beside_a_dead_voter_and_all_at_once() {
    with_three(Kinds::default(), 1 << 20, |world, members @ [leader, follower, dead]| {
        world.switch_off(dead);
        world.pass(10 * MS);
        world.process(leader).mail.closed = true;
        world.run_until(|world| world.counts.stops == 1).expect("it stops");
        assert_eq!(world.process(follower).node.node().raft.state, raft::StateRole::Candidate);
        world.switch_on(dead);
        world.run_until(|world| world.settled_voters() == 3 && world.leader().is_some()).expect("a cluster");
        let lives = world.lives();
        let began = world.now;
        for at in members {
            world.process(at).mail.closed = true;
        }
        world
            .run_until(|world| members.iter().all(|at| world.machines[*at].life != lives[*at]))
            .expect("they stop");
        assert!(world.now < began + 6 * SECOND + 200 * MS);
    });
}

#[test]
#[ignore = "long"]
fn an_allow_admits_one_member_however_often_it_is_given() {
    with_three(Kinds::default(), 1 << 20, |world, [leader, follower, dead]| {
        world.switch_off(dead);
        for call in [world.allow(leader, 3), world.allow(follower, 3), world.allow(follower, 3)] {
            assert_eq!(world.answer(call), Ok(()));
        }
        let url = world.url(3);
        assert_eq!(world.process(leader).view().membership.allowed, [url]);
        assert_eq!(world.remove(follower, 3), Ok(()));
        assert_eq!(world.process(leader).view().membership.allowed, [""; 0]);
        let call = world.allow(follower, 3);
        assert_eq!(world.answer(call), Ok(()));
        world.switch_on(3);
        world.pass(5 * SECOND);
        assert_eq!(
            (world.voters(leader).len(), world.process(leader).view().membership.allowed.len()),
            (4, 0)
        );
    });
}

#[test]
#[ignore = "long"]
fn the_protocol_waits_for_a_member_that_is_down_since_the_upgrade() {
    assert_needs(Rule::AllSpeakProtocol, "has not waited", |seed| {
        let mut counts = Counts::default();
        let mut world = World::calm(seed, 1 << 10, &mut counts);
        let protocol = |world: &mut World<'_>| world.process(0).view().membership.protocol();
        for machine in &mut world.machines {
            machine.config.protocol = FIRST_PROTOCOL;
        }
        world.run_until(|world| world.settled_voters() == MACHINES)?;
        world.switch_off(3);
        world.upgrade_all();
        world.run_for(15 * SECOND)?;
        world.assert_serves(0);
        check(protocol(&mut world) == FIRST_PROTOCOL, || "the switch has not waited".into())?;
        assert_eq!(world.remove(0, 3), Ok(()));
        world.run_for(SECOND)?;
        check(protocol(&mut world) == PROTOCOL_OF_PACKS, || "the protocol stays".into())
    });
}

/// Two of three members start from old copies of their directories, and elect a leader. Then the third one returns.
fn start_from_old_copies(seed: u64) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    for machine in &mut world.machines {
        machine.app.state = List::default();
    }
    world.machines[3].is_off = true;
    world.run_until(|world| world.settled_voters() == 3)?;
    world.run_for(SECOND)?;
    let copies = [1, 2].map(|at| world.machines[at].dir.disk.after_power_cut(seed));
    world.run_for(5 * SECOND)?;
    let cluster = world.process(0).identity.cluster;
    for at in 0..3 {
        world.switch_off(at);
    }
    // Their last messages are lost.
    world.run_for(3 * SECOND)?;
    for (at, copy) in [1, 2].into_iter().zip(copies) {
        world.machines[at].dir.disk = copy;
        world.switch_on(at);
    }
    world.history = History::default().continued(cluster, 0, 0);
    world.cluster.repeater = Default::default();
    world.run_until(|world| world.leader().is_some())?;
    // Otherwise the simulator itself would find that its writes differ.
    world.machines[0].applier_until = FOR_EVER;
    world.switch_on(0);
    world.run_for(5 * SECOND)
}

#[test]
#[ignore = "long"]
fn a_member_stops_when_its_leader_lacks_an_entry_that_it_has_committed() {
    for seed in 0..3 {
        let stopped = start_from_old_copies(seed).expect_err("the third member stops");
        assert!(stopped.contains("keep this directory") && stopped.contains("(machine 0"), "{stopped}");
        assert_eq!(without(Rule::CommittedTermsAreCompared, || start_from_old_copies(seed)), Ok(()));
    }
}
