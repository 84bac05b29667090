//! Bugs that other multi-raft systems have had. Each case passes, and fails without its rule.

use super::World;
use super::run::Shape;
use super::threads::Thread;
use crate::Failure;
use crate::disk::Dir as _;
use crate::group::storage::resource_limits::ResourceLimits;
use crate::limits::{Limits, limits};
use crate::rules::Rule;
use crate::shards::storage::files;
use crate::sim::Broken;
use crate::sim::counts::Counts;
use crate::sim::faults::End;
use crate::sim::history::{Step, check};
use crate::sim::sweeps::{assert_is_noticed, first_seeds, without, without_panic};
use crate::sim::world::{FOR_EVER, MS, SECOND};
use crate::test_support::volume_bytes;
use crate::wal::segments;
use crate::wire::ids::MemberId;

pub(super) const SHARDS: u16 = 5;
const LOG_BYTES: u64 = 4 << 10;
const SEARCHED_SEEDS: u64 = 8;

/// Runs a case in a healthy cluster of three. An even seed has one raft thread, and an odd one three.
fn in_cluster(seed: u64, case: impl FnOnce(&mut World<'_>) -> Result<(), Broken>) -> Result<(), Broken> {
    in_shape(Shape::EVERYWHERE, seed, case)
}

pub(super) fn in_shape(
    shape: Shape,
    seed: u64,
    case: impl FnOnce(&mut World<'_>) -> Result<(), Broken>,
) -> Result<(), Broken> {
    without_panic(|| {
        Limits::SMALLEST.set();
        let mut counts = Counts::default();
        let mut world = World::calm(seed, shape, SHARDS, LOG_BYTES, &mut counts);
        world.run_until_healthy()?;
        case(&mut world)
    })
}

#[track_caller]
pub(super) fn assert_needs(rule: Rule, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    for seed in first_seeds(2) {
        assert_eq!(in_cluster(seed, &case), Ok(()));
        assert_is_noticed(rule, || without(rule, || in_cluster(seed, &case)).is_err());
    }
}

/// Like [`assert_needs`], for a case in which the missing rule does harm only with some timings.
#[track_caller]
fn assert_may_need(rule: Rule, case: impl Fn(&mut World<'_>) -> Result<(), Broken>) {
    for seed in first_seeds(2) {
        assert_eq!(in_cluster(seed, &case), Ok(()));
    }
    let notices =
        |seed| without(rule, || in_cluster(seed, &case)).is_err() && in_cluster(seed, &case).is_ok();
    assert_is_noticed(rule, || (0..SEARCHED_SEEDS).any(notices));
}

#[test]
#[ignore = "long"]
fn an_idle_shard_and_one_that_hangs_do_not_pin_the_journal() {
    assert_needs(Rule::OldRecordsAreFlushed, |world| {
        world.cluster.busy_shards = 2;
        world.machines[0].app.hangs_until.insert(Thread::State(1), FOR_EVER);
        world.run_for(20 * SECOND)?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn shards_that_hang_share_one_budget() {
    assert_needs(Rule::BudgetIsShared, |world| {
        world.machines[0].app.hangs_until.extend((0..SHARDS).map(|shard| (Thread::State(shard), FOR_EVER)));
        world.run_for(30 * SECOND)?;
        let nodes = world.member(0).workers.iter_mut().flat_map(|thread| thread.worker().nodes());
        let unapplied: u64 = nodes.map(|(_, node)| node.footprint().unapplied).sum();
        let budget = ResourceLimits::whole(LOG_BYTES, volume_bytes()).bytes.unapplied;
        check(unapplied < 2 * budget, || format!("{unapplied} bytes wait for the state machines"))?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn members_that_fill_their_disks_refuse_writes_and_still_serve_reads_and_restart() {
    assert_may_need(Rule::WriteBufferKeepsItsRoom, |world| {
        for at in 0..3 {
            world.machines[at].crowd(8 * LOG_BYTES, FOR_EVER);
            // A state that does not sync needs snapshots.
            for shard in 0..SHARDS {
                world.machines[at].app.states[usize::from(shard)].kinds.syncs = false;
                world.state(at, shard).list().ok_or("a shard does not run")?.kinds.syncs = false;
            }
        }
        let before = world.lives();
        world.run_for(40 * SECOND)?;
        check(world.lives() == before, || "a member has stopped".into())?;
        let writes = world.counts.writes;
        world.run_for(2 * SECOND)?;
        check(world.counts.writes == writes, || "the disks are not full".into())?;
        let reported = world.members().filter(|(_, it)| it.cluster_view.health.is_disk_full).count();
        check(reported >= 2, || format!("only {reported} members report a full disk"))?;

        for at in 0..3 {
            world.end(at, End::PowerCut);
        }
        let before = world.lives();
        let first = world.next_number();
        // The member whose disk was full first lacks entries.
        let readers = |world: &World<'_>, shard: usize| {
            world.machines.iter().filter(|it| it.app.served[shard][1] > first).count()
        };
        world.run_until(|world| (0..SHARDS.into()).all(|shard| readers(world, shard) >= 2))?;
        check(world.lives() == before, || "a member has not started".into())?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_returns_under_load_gets_one_snapshot_of_each_shard_and_few_at_a_time() {
    assert_needs(Rule::SnapshotsAreRationed, |world| {
        world.switch_off(0);
        world.run_for(40 * SECOND)?;
        world.network.shard_snapshot_time = 500 * MS;
        world.repair()?;
        let most = world.members().map(|(_, it)| it.most_transfers).max();
        let all = world.counts.shard_transfers;
        check(most == Some(limits().snapshot_permits), || format!("{most:?} snapshots at a time"))?;
        check(all == u64::from(SHARDS), || format!("{all} snapshots"))
    });
}

#[test]
#[ignore = "long"]
fn the_leaders_at_a_member_whose_journal_hangs_yield_before_a_write_finds_that_out() {
    assert_needs(Rule::HungJournalYields, |world| {
        world.cluster.busy_shards = 0;
        world.run_for(SECOND)?;
        world.machines[0].app.hangs_until.insert(Thread::Journal, FOR_EVER);
        world.run_for(6 * SECOND)?;
        check(world.led()[1] + world.led()[2] == SHARDS, || format!("the leaders are {:?}", world.led()))?;
        check(world.members().all(|(_, it)| !it.cluster_view.can_lose_voter), || {
            "it counts as healthy".into()
        })?;
        world.repair()
    });
}

#[test]
#[ignore = "long"]
fn the_others_serve_while_the_journal_or_the_own_logs_of_a_busy_member_hang() {
    for (seed, thread) in [(0, Thread::Journal), (1, Thread::Journal), (0, Thread::Logs), (1, Thread::Logs)] {
        let case = |world: &mut World<'_>| {
            world.machines[0].app.hangs_until.insert(thread, FOR_EVER);
            world.run_for(30 * SECOND)?;
            let nodes = world.member(0).workers.iter_mut().flat_map(|thread| thread.worker().nodes());
            let cached: u64 = nodes.map(|(_, node)| node.footprint().cached).sum();
            check(cached < 8 * LOG_BYTES, || format!("{cached} bytes are in memory"))?;
            check(world.led()[0] == 0, || "it still leads".into())?;
            world.machines[0].is_off = true;
            world.run_until_served()?;
            world.machines[0].is_off = false;
            world.repair()
        };
        assert_eq!(in_cluster(seed, case), Ok(()), "{thread:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_rolling_restart_gives_no_shard_to_a_member_that_has_just_started() {
    assert_needs(Rule::PreferredReplicaWaits, |world| {
        for at in 0..3 {
            let life = world.machines[at].life;
            world.stop(at);
            world.run_until(|world| world.machines[at].life != life)?;
            world.run_until(|world| world.is_running(at))?;
            world.run_for(8 * SECOND)?;
            check(world.led()[at] == 0, || format!("the leaders are {:?}", world.led()))?;
            world.run_until_healthy()?;
        }
        check(world.counts.unknown == 0, || "a write has an unknown outcome".into())?;
        world.run_until_leaders_are_even()?;
        world.run_for(30 * SECOND)?;
        let terms = |world: &mut World<'_>| {
            Vec::from_iter((0..SHARDS).map(|it| Some(world.member(0).registry.replica(it).view()?.term)))
        };
        let before = terms(world);
        world.run_for(60 * SECOND)?;
        check(terms(world) == before, || "the leadership does not rest".into())
    });
}

#[test]
#[ignore = "long"]
fn a_cluster_shrinks_to_one_member() {
    assert_needs(Rule::ReplicasLeaveFirst, |world| {
        for at in [2, 1] {
            world.run_for(SECOND)?;
            world.remove(0, world.machines[at].id.expect("a member"));
            world.run_until(|world| world.machines[at].is_off)?;
            world.run_until_healthy()?;
        }
        world.check_removals()
    });
}

#[test]
#[ignore = "long"]
fn a_member_is_not_removed_before_a_majority_of_each_shard_knows_that() {
    assert_needs(Rule::ChangeIsSettled, |world| {
        world.run_for(SECOND)?;
        let id = world.member(2).id;
        let shard =
            (0..SHARDS).find(|shard| world.homes_of(*shard)[0] == 0).ok_or("machine 0 leads no shard")?;
        world.remove(0, id);
        world.run_until(|world| !world.cluster.root.table().shards[0].retired.is_empty())?;
        // This follower persists the removal, but its state machine does not get to it.
        world.machines[1].app.hangs_until.insert(Thread::State(shard), world.now + 3 * SECOND);
        world.run_for(2 * SECOND)?;
        check(world.cluster.root.membership().members.contains_key(&id), || "it is removed".into())?;
        world.run_until(|world| world.machines[2].is_off)
    });
}

#[test]
#[ignore = "long"]
fn an_own_log_that_has_lost_what_the_journal_gave_up_is_refused() {
    assert_needs(Rule::OwnLogIsChecked, |world| {
        world.cluster.busy_shards = 1;
        world.run_for(20 * SECOND)?;
        let dir = world.state(0, SHARDS - 1).dir.clone();
        world.switch_off(0);
        // Damage to the last frame looks like a torn write.
        let names = segments::numbers(&dir).expect("names").into_iter().map(segments::name);
        let mut ends =
            names.filter_map(|name| Some((dir.read(&name)?.iter().rposition(|byte| *byte != 0)?, name)));
        let (end, name) = ends.next_back().ok_or("nothing was flushed")?;
        dir.disk.write_at(&dir.path(&name), end, &[0]);
        let machine = &world.machines[0];
        let opened = files::open(&machine.dir, LOG_BYTES, machine.id.map(MemberId));
        check(opened.is_ok_and(|files| files.holdings.damaged.len() == 1), || {
            "the damage is not noticed".into()
        })
    });
}

#[test]
#[ignore = "long"]
fn a_member_that_has_lost_its_journal_its_root_group_or_all_replicas_does_not_start() {
    for lost in ["journal", "shard-", "root"] {
        let case = |world: &mut World<'_>| {
            world.switch_off(0);
            let dir = &world.machines[0].dir;
            let id = world.machines[0].id.filter(|_| lost != "root");
            for name in dir.names().expect("names").iter().filter(|name| name.starts_with(lost)) {
                _ = dir.remove_child(name);
            }
            check(matches!(files::open(dir, LOG_BYTES, id.map(MemberId)), Err(Failure::Damaged(_))), || {
                "it starts".into()
            })
        };
        assert_eq!(in_cluster(0, case), Ok(()), "{lost}");
    }
}

#[test]
#[ignore = "long"]
fn a_state_machine_that_panics_at_all_members_stops_only_its_shard() {
    let case = |world: &mut World<'_>| {
        for machine in &mut world.machines[..3] {
            machine.app.fails = Some((SHARDS - 1, Step::Apply));
        }
        world.run_for(5 * SECOND)?;
        world.end(0, End::PowerCut);
        world.run_for(5 * SECOND)?;
        let first = world.next_number();
        world.run_until(|world| {
            world.machines[..3]
                .iter()
                .all(|it| it.app.served[..4].as_flattened().iter().all(|it| *it > first))
        })?;
        check(world.members().any(|(_, it)| it.cluster_view.health.failed == [SHARDS - 1]), || {
            "no member reports it".into()
        })?;
        world.repair()
    };
    assert_eq!([0, 1].map(|seed| in_cluster(seed, case)), [Ok(()), Ok(())]);
}

#[test]
#[ignore = "long"]
fn the_survivors_of_a_kill_share_its_shards_without_waiting_for_the_election_timeout() {
    for seed in first_seeds(20) {
        let case = |world: &mut World<'_>| {
            world.run_for(seed * 7 * MS)?;
            let killed_at = world.now;
            world.switch_off(0);
            let leads = |world: &World<'_>, shard| {
                world.members().any(|(_, it)| {
                    it.registry.replica(shard).view().is_some_and(|view| view.role == raft::StateRole::Leader)
                })
            };
            world.run_until(|world| (0..SHARDS).all(|shard| leads(world, shard)))?;
            check(world.now < killed_at + 700 * MS, || format!("it takes {} us", world.now - killed_at))
        };
        assert_eq!(in_cluster(seed, case), Ok(()), "seed {seed}");
    }
}
