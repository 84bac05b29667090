//! One trouble at a time in a cluster that is otherwise well: what callers are told, and how often the leader changes.

use raftring::MemberId;
use raftring::raft_rs::Member as _;

use super::liveness::SLOW_APPLY;
use super::{FAULTS_END, MACHINES, World};
use crate::group::ports::Input;
use crate::limits::Limits;
use crate::rules::Rule;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::{End, SLOW_SYNC};
use crate::sim::history::check;
use crate::sim::operator::begin;
use crate::sim::sweeps::without;
use crate::sim::world::{Event, FOR_EVER, MS, SECOND};
use crate::test_support::volume_bytes;
use crate::{Error, Problem, Refusal};

/// All runs pass with the rule, and one fails in this way without it.
#[track_caller]
pub(super) fn assert_needs(rule: Rule, expected: &str, scenario: impl Fn(u64) -> Result<(), Broken>) {
    for seed in 0..4 {
        assert_eq!(scenario(seed), Ok(()), "seed {seed}");
    }
    let broken = (0..4).find_map(|seed| without(rule, || scenario(seed)).err());
    assert!(broken.as_ref().is_some_and(|broken| broken.contains(expected)), "{rule:?}: {broken:?}");
}

/// Runs a scenario with the leader and a follower, for some seeds.
pub(super) fn with_cluster(log_bytes: u64, scenario: impl Fn(&mut World<'_>, usize, usize)) {
    for seed in 0..3 {
        let mut counts = Counts::default();
        let mut world = World::calm(seed, log_bytes, &mut counts);
        world.run_until(|world| world.settled_voters() == MACHINES).expect("a cluster");
        world.pass(SECOND);
        for machine in &mut world.machines {
            machine.app.refusals.clear();
        }
        let leader = world.leader().expect("a leader");
        scenario(&mut world, leader, (leader + 1) % MACHINES);
    }
}

impl World<'_> {
    pub(super) fn pass(&mut self, time: u64) {
        self.run_for(time).expect("nothing breaks");
    }

    pub(super) fn term(&self) -> u64 {
        self.processes().map(|(_, process)| process.view().term).max().expect("a process")
    }

    /// Lets calls time out, and returns their causes.
    pub(super) fn refusals(&mut self, at: usize) -> Vec<Refusal> {
        self.pass(8 * SECOND);
        self.machines[at].app.refusals.clear();
        self.pass(4 * SECOND);
        self.machines[at].app.refusals.dedup();
        self.machines[at].app.refusals.clone()
    }
}

#[test]
#[ignore = "long"]
fn a_leader_whose_process_dies_is_replaced_within_a_few_ticks() {
    with_cluster(1 << 20, |world, leader, _| {
        // Until then the network repeats old heartbeats, which bring a dead leader back.
        world.pass(FAULTS_END + 2 * SECOND);
        let term = world.term();
        world.machines[leader].is_off = true;
        world.end(leader, End::Kill);
        world.pass(400 * MS);
        assert!(world.leader().is_some() && world.term() == term + 1);
    });
}

#[test]
#[ignore = "long"]
fn refused_dials_of_one_follower_do_not_depose_the_leader() {
    with_cluster(1 << 20, |world, leader, _| {
        let term = world.term();
        let id = world.process(leader).identity.id;
        for follower in (0..40).map(|round| round % MACHINES).filter(|at| *at != leader) {
            world.schedule(world.now, follower, Event::DialRefused(MemberId(id)));
            world.pass(250 * MS);
        }
        assert_eq!((world.leader(), world.term()), (Some(leader), term));
    });
}

#[test]
#[ignore = "long"]
fn a_leader_with_slow_fsyncs_yields_once_and_is_named() {
    with_cluster(1 << 20, |world, slow, _| {
        let term = world.term();
        world.machines[slow].slow_syncs = (SLOW_SYNC, FOR_EVER);
        world.pass(10 * SECOND);
        let leader = world.leader().expect("a leader");
        assert_ne!(leader, slow);
        world.pass(60 * SECOND);
        assert_eq!(world.term(), term + 1);
        let expected = [Problem::SlowMember(world.url(slow))];
        assert_eq!(world.process(leader).view().problems, expected);
        world.machines[slow].heal();
        // The percentiles remember a wait for 30 s.
        world.pass(35 * SECOND);
        assert_eq!(world.process(leader).view().problems, []);
    });
}

#[test]
#[ignore = "long"]
fn a_leader_whose_state_machine_hangs_is_replaced_before_a_write_fails() {
    with_cluster(1 << 10, |world, leader, follower| {
        let term = world.term();
        world.machines[leader].applier_until = FOR_EVER;
        world.pass(10 * SECOND);
        assert_eq!((world.term(), &world.machines[follower].app.refusals[..]), (term + 1, &[][..]));
        assert_eq!(world.refusals(leader), [Refusal::Behind]);
    });
}

#[test]
#[ignore = "long"]
fn a_leader_whose_snapshot_hangs_lets_another_one_send_it() {
    with_cluster(1 << 20, |world, leader, follower| {
        world.machines[leader].copy_until = FOR_EVER;
        if let Some(applier) = &mut world.process(leader).applier {
            applier.state.kinds.has_view = true;
        }
        world.end(follower, End::LostDisk);
        world.pass(20 * SECOND);
        assert!(world.settled_voters() == MACHINES && world.leader() != Some(leader));
    });
}

#[test]
#[ignore = "long"]
fn a_leader_that_cannot_read_or_truncate_its_log_lets_another_one_serve_a_follower() {
    with_cluster(1 << 10, |world, leader, follower| {
        world.machines[leader].jobs_until = FOR_EVER;
        world.machines[follower].deaf_until = world.now + 3 * SECOND;
        world.pass(20 * SECOND);
        let first = world.next_number();
        world.pass(3 * SECOND);
        assert!(world.leader() != Some(leader) && world.machines[follower].app.served[1] > first);
    });
}

#[test]
#[ignore = "long"]
fn members_that_are_all_slow_keep_their_leader_most_of_the_time() {
    with_cluster(1 << 10, |world, _, _| {
        let term = world.term();
        for (at, machine) in world.machines[..MACHINES].iter_mut().enumerate() {
            machine.apply_time = SLOW_APPLY + at as u64 * 10 * MS;
        }
        world.pass(60 * SECOND);
        assert!(world.term() <= term + MACHINES as u64, "{} elections", world.term() - term);
    });
}

#[test]
#[ignore = "long"]
fn failed_transfers_of_a_snapshot_back_off() {
    with_cluster(1 << 10, |world, _, follower| {
        // It gets a snapshot, and refuses further ones while it restores that.
        world.machines[follower].applier_until = FOR_EVER;
        world.end(follower, End::LostDisk);
        let failing = world.counts.transfers + 6;
        world.run_until(|world| world.counts.transfers >= failing).expect("it needs another snapshot");
        let before = world.counts.transfers;
        world.pass(20 * SECOND);
        assert!((1..8).contains(&(world.counts.transfers - before)), "{}", world.counts.transfers - before);
    });
}

#[test]
#[ignore = "long"]
fn one_snapshot_is_enough_for_a_member_whose_restore_takes_many_checkpoints() {
    with_cluster(1 << 10, |world, _, follower| {
        // Until then the network may deliver a snapshot twice.
        world.pass(FAULTS_END);
        let Counts { snapshots, fetches, .. } = *world.counts;
        world.restore_time = 4 * SECOND;
        world.end(follower, End::LostDisk);
        world.pass(SECOND);
        world.run_until(|world| world.settled_voters() == MACHINES).expect("it joins");
        assert!(
            world.counts.snapshots == snapshots + 1 && world.counts.fetches > fetches,
            "after {snapshots} snapshots: {:?}",
            world.counts
        );
    });
}

/// Runs a scenario with the leader and a follower, once the network delivers nothing twice.
fn with_short_logs(
    seed: u64,
    scenario: impl Fn(&mut World<'_>, usize, usize) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 10, &mut counts);
    world.run_until(|world| world.settled_voters() == MACHINES)?;
    world.run_for(FAULTS_END)?;
    let leader = world.leader().ok_or("no leader")?;
    scenario(&mut world, leader, (leader + 1) % MACHINES)
}

#[test]
#[ignore = "long"]
fn a_follower_catches_up_behind_a_slow_disk_whose_member_keeps_leading() {
    let scenario = |world: &mut World<'_>, leader: usize, follower: usize| {
        // One chunk is less than the clients write during a read, and eight are more.
        Limits { chunk_bytes: 2 << 10, ..Limits::SMALLEST }.set();
        world.machines[leader].slow_syncs = (SLOW_SYNC, FOR_EVER);
        world.machines[follower].deaf_until = world.now + 3 * SECOND;
        world.run_for(20 * SECOND)?;
        let first_call = world.next_number();
        world.run_for(3 * SECOND)?;
        check(world.machines[follower].app.served.iter().all(|call| *call > first_call), || {
            "it does not serve".into()
        })
    };
    assert_needs(Rule::SlowReadsGrow, "does not serve", |seed| {
        without(Rule::ImpairedLeaderYields, || with_short_logs(seed, scenario))
    });
}

#[test]
#[ignore = "long"]
fn a_late_leader_yields_only_after_the_entries_that_follow_its_snapshot() {
    assert_needs(Rule::CatchUpEndsBeforeYield, "2 snapshots", |seed| {
        with_short_logs(seed, |world, leader, follower| {
            let before = world.counts.snapshots;
            world.restore_time = 6 * SECOND;
            world.end(follower, End::LostDisk);
            world.run_until(|world| world.counts.snapshots > before)?;
            world.machines[leader].slow_syncs = (100 * MS, FOR_EVER);
            world.run_until(|world| world.settled_voters() == MACHINES && world.leader() != Some(leader))?;
            let snapshots = world.counts.snapshots - before;
            check(snapshots == 1, || format!("{snapshots} snapshots"))
        })
    });
}

#[test]
#[ignore = "long"]
fn a_leader_keeps_a_limited_log_for_a_member_that_hangs() {
    with_cluster(1 << 10, |world, leader, follower| {
        world.machines[follower].applier_until = FOR_EVER;
        let kept = (0..90).map(|_| {
            world.pass(SECOND);
            world.process(leader).view().log_bytes
        });
        let kept = kept.max().expect("a size");
        assert!((volume_bytes() / 8..volume_bytes() / 2).contains(&kept), "{kept}");
    });
}

#[test]
#[ignore = "long"]
fn a_refusal_names_its_cause() {
    with_cluster(1 << 20, |world, _, follower| {
        world.machines[follower].no_link_until = FOR_EVER;
        assert_eq!(world.refusals(follower), [Refusal::NoLink]);
    });
    with_cluster(1 << 20, |world, leader, follower| {
        // Until then a request may lose its link.
        world.pass(FAULTS_END);
        world.network.slow_link = Some(follower);
        world.network.busy_until[follower][leader] = FOR_EVER;
        // The leader would move away from that link, and the calls would then succeed.
        assert_eq!(without(Rule::ImpairedLeaderYields, || world.refusals(follower)), [Refusal::SlowLink]);
    });
    with_cluster(1 << 20, |world, leader, follower| {
        world.network.slow_link = Some(follower);
        world.network.busy_until[leader][follower] = FOR_EVER;
        let refusals = without(Rule::ImpairedLeaderYields, || world.refusals(follower));
        assert!(
            refusals.contains(&Refusal::CatchingUp) && !refusals.contains(&Refusal::NoLeader),
            "{refusals:?}"
        );
    });
    with_cluster(1 << 20, |world, _, follower| {
        world.machines[follower].deaf_until = FOR_EVER;
        assert_eq!(world.refusals(follower), [Refusal::NoLeader]);
    });
    with_cluster(1 << 10, |world, leader, follower| {
        // Only the follower has room, and it is not known to keep up.
        world.machines[follower].config.log_bytes = 1 << 20;
        world.end(follower, End::Kill);
        world.pass(FAULTS_END);
        for machine in &mut world.machines[..MACHINES] {
            machine.applier_until = FOR_EVER;
        }
        let refusals = [leader, follower].map(|at| world.refusals(at));
        assert_eq!(
            (world.leader(), refusals),
            (Some(leader), [vec![Refusal::Behind], vec![Refusal::LeaderBehind]])
        );
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_stops_first_completes_its_writes() {
    for stops_leader in [false, true] {
        with_cluster(1 << 20, |world, leader, follower| {
            let at = if stops_leader { leader } else { follower };
            let term = world.term();
            let life = world.machines[at].life;
            let before = world.counts.writes;
            for _ in 0..20 {
                world.write(at, 0, None);
            }
            world.process(at).mail.closed = true;
            world.run_until(|world| world.machines[at].life != life).expect("it stops");
            assert!(world.counts.writes >= before + 20 && world.counts.stops == 1, "{:?}", world.counts);
            world.pass(50 * MS);
            assert!(world.leader().is_some() && world.term() == term + u64::from(stops_leader));
        });
    }
}

#[test]
#[ignore = "long"]
fn all_members_know_whether_the_cluster_can_lose_a_voter() {
    let breaks: [fn(&mut World<'_>, usize); 3] = [
        |world, at| world.machines[at].mute_until = world.now + 3 * SECOND,
        |world, at| world.machines[at].deaf_until = world.now + 3 * SECOND,
        |world, at| world.machines[at].applier_until = world.now + 3 * SECOND,
    ];
    with_cluster(1 << 20, |world, leader, follower| {
        let agreeing =
            |world: &World<'_>| world.processes().filter(|(_, it)| it.view().can_lose_voter).count();
        // Until then the network repeats old heartbeats.
        world.pass(FAULTS_END + 2 * SECOND);
        for break_member in breaks {
            assert_eq!(agreeing(world), MACHINES);
            break_member(world, follower);
            world.pass(2 * SECOND);
            let url = world.machines[follower].config.url.clone();
            let peers = world.process(leader).view().peers.clone();
            let lagging: Vec<_> =
                peers.into_iter().filter(|peer| peer.lag > 5).map(|peer| peer.url).collect();
            assert_eq!((agreeing(world), lagging), (0, vec![url]));
            world.pass(3 * SECOND);
        }
    });
}

#[test]
#[ignore = "long"]
fn a_transfer_to_a_silent_voter_holds_up_no_write() {
    with_cluster(1 << 20, |world, leader, follower| {
        let url = world.machines[follower].config.url.clone();
        let third = (follower + 1) % MACHINES;
        world.machines[follower].deaf_until = world.now + 4 * SECOND;
        world.pass(1_500 * MS);
        world.input(third, Input::TransferLeadership(url, begin().0));
        for _ in 0..20 {
            world.pass(100 * MS);
            assert_eq!(world.process(leader).node.node().raft.lead_transferee, None);
        }
        world.pass(2 * SECOND);
        assert_eq!(world.leader(), Some(follower));
    });
}

#[test]
#[ignore = "long"]
fn writes_at_a_follower_that_returns_and_needs_a_snapshot_have_a_known_outcome() {
    for restarts in [true, false] {
        with_cluster(1 << 10, |world, _, follower| {
            let machine = &mut world.machines[follower];
            let back = world.now + 15 * SECOND;
            machine.deaf_until = back;
            machine.mute_until = back;
            world.pass(14 * SECOND);
            if restarts {
                world.end(follower, End::Kill);
            }
            let Counts { unknown, snapshots, .. } = *world.counts;
            world.pass(8 * SECOND);
            assert!(
                world.counts.snapshots > snapshots && world.counts.unknown == unknown,
                "{:?}",
                world.counts
            );
        });
    }
}

/// cockroachdb/cockroach#104262.
#[test]
fn a_member_whose_state_machine_hangs_says_so_and_refuses_its_backup() {
    with_cluster(1 << 20, |world, _, follower| {
        world.machines[follower].applier_until = FOR_EVER;
        world.pass(SECOND);
        let backup = world.back_up(follower);
        world.pass(10 * SECOND);
        let hung = Problem::HungStateMachine(world.machines[follower].config.url.clone());
        assert_eq!(world.process(follower).view().problems, [hung]);
        assert!(matches!(world.answer_of(backup), Ok(Err(Error::Refused(Refusal::Behind)))));
    });
}
