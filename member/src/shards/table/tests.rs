use std::panic::catch_unwind;

use super::*;

/// Adds a replica and recovers the shard from it. The survivor's log ends at ten times its id, in the term of its id.
fn recover_from_new_replica(row: &mut Row) -> u64 {
    let id = row.add(MemberId(row.next_id.0)).0;
    let survivor = Placed { id: ReplicaId(id), home: MemberId(id) };
    row.begin_recovery(RecoveryRecord {
        version: id,
        survivor,
        next_id: row.next_id,
        last_term: id,
        last_index: 10 * id,
        committed: 10 * id - 2,
    });
    id
}

#[test]
fn a_replica_is_compared_with_the_first_recovery_that_it_has_not_survived() {
    let mut row = Row { next_id: ReplicaId(1), ..Row::default() };
    let first = row.add(MemberId(1));
    let second = recover_from_new_replica(&mut row);
    let third = recover_from_new_replica(&mut row);
    let later = row.add(MemberId(9));
    let versions = [first, ReplicaId(second), ReplicaId(third), later]
        .map(|id| row.retiring_recovery(id).map(|it| it.version));
    assert_eq!(versions, [Some(second), Some(third), None, None]);
}

#[test]
fn a_merged_record_covers_no_more_than_each_of_its_recoveries() {
    let mut row = Row { next_id: ReplicaId(1), ..Row::default() };
    for _ in 0..3 * RECOVERIES_MAX {
        recover_from_new_replica(&mut row);
    }
    assert_eq!(row.recoveries.len(), RECOVERIES_MAX);
    for retired in &row.retired {
        let record = row.retiring_recovery(retired.id).expect("a recovery has retired it");
        assert!(record.last_term <= retired.id.0 + 1, "replica {}", retired.id);
    }
    assert!(row.retiring_recovery(row.replicas[0].id).is_none());
}

#[test]
fn a_log_is_covered_only_if_none_of_its_entries_can_be_a_lost_write() {
    let record = RecoveryRecord { last_term: 5, last_index: 50, committed: 48, ..RecoveryRecord::default() };
    for covered in [(0, 0), (4, 48), (5, 50)] {
        assert!(record.covers(covered), "{covered:?}");
    }
    for later in [(4, 49), (5, 51), (6, 10)] {
        assert!(!record.covers(later), "{later:?}");
    }
}

/// Two shards, each with the initial replicas 1, 2 and 3 at the members 10, 20 and 30.
fn first_table() -> Table {
    let mut row = Row { next_id: ReplicaId(1), ..Row::default() };
    for home in [10, 20, 30] {
        row.add(MemberId(home));
    }
    row.initial = row.replicas.clone();
    Table {
        version: 1,
        members: vec![MemberId(10), MemberId(20), MemberId(30), MemberId(40)],
        shards: vec![row; 2],
        ..Table::default()
    }
}

/// The next table, with a change in the row of shard 0. The change is checked, and passes through a write.
fn changed(table: &Table, change: impl FnOnce(&mut Row)) -> Table {
    let mut next = Table { version: table.version + 1, ..table.clone() };
    change(&mut next.shards[0]);
    next.assert_follows(table);
    assert_eq!(table.after_write(&next.clone().into_write(table)).as_ref(), Some(&next));
    next
}

/// Begins to move replica 1 to member 40.
fn begin_move(row: &mut Row) {
    row.joining =
        Some(Joining { id: row.add(MemberId(40)), replaces: Some(ReplicaId(1)), is_evacuation: false });
}

fn target_ids(table: &Table) -> Vec<u64> {
    table.target(0).expect("the table has the shard").replicas.iter().map(|replica| replica.id).collect()
}

#[test]
fn a_moved_replica_is_dropped_only_by_the_third_table() {
    let joining = changed(&Table { leaving: vec![MemberId(10)], ..first_table() }, begin_move);
    let retired = changed(&joining, |row| {
        row.joining = None;
        row.retire(|replica| replica.id == ReplicaId(1));
    });
    let mut dropped = changed(&retired, |row| row.retired.clear());
    let tables = [&joining, &retired, &dropped];
    assert_eq!(tables.map(target_ids), [vec![1, 2, 3, 4], vec![2, 3, 4], vec![2, 3, 4]]);
    assert_eq!(tables.map(|table| table.shards[0].is_moving()), [true, true, false]);
    assert_eq!(tables.map(|table| table.has_dropped(0, ReplicaId(1))), [false, false, true]);
    assert_eq!(tables.map(|table| table.count_at(MemberId(10))), [2, 2, 1]);

    assert!(!dropped.is_departing(MemberId(10)), "the member still has a replica of the other shard");
    dropped.shards[1] = dropped.shards[0].clone();
    assert!(dropped.is_departing(MemberId(10)));
}

#[test]
fn a_table_from_before_a_replica_has_not_dropped_it() {
    assert!(!first_table().has_dropped(0, ReplicaId(4)));
    assert!(!Table::default().has_dropped(0, ReplicaId(1)));
}

#[test]
fn retiring_the_joining_replica_cancels_its_move_and_does_not_free_its_id() {
    let cancelled =
        changed(&changed(&first_table(), begin_move), |row| row.retire(|replica| replica.id == ReplicaId(4)));
    assert_eq!((cancelled.shards[0].joining, target_ids(&cancelled)), (None, vec![1, 2, 3]));
    let again = changed(&changed(&cancelled, |row| row.retired.clear()), begin_move);
    assert_eq!(target_ids(&again), [1, 2, 3, 5]);
}

#[test]
fn a_recovery_takes_a_retired_survivor_back_and_retires_all_others() {
    let retired =
        changed(&changed(&first_table(), begin_move), |row| row.retire(|replica| replica.id == ReplicaId(1)));
    let survivor = Placed { id: ReplicaId(1), home: MemberId(10) };
    let recovering = changed(&retired, |row| {
        row.begin_recovery(RecoveryRecord { survivor, next_id: row.next_id, ..RecoveryRecord::default() });
    });
    assert_eq!((target_ids(&recovering), recovering.shards[0].joining), (vec![1], None));
    assert_eq!(
        [1, 2, 3, 4].map(|id| recovering.is_retired_by_recovery(0, ReplicaId(id))),
        [false, true, true, true]
    );
}

#[test]
fn an_initial_replica_begins_as_a_voter_and_a_later_one_without_members() {
    let table = changed(&first_table(), begin_move);
    let base_at = |member| table.first_base(0, &Identity { id: member, ..Identity::default() });
    let initial = base_at(20).expect("the member has a replica");
    assert_eq!((initial.identity.id, initial.identity.shard), (2, Some(0)));
    assert_eq!(Vec::from_iter(initial.checkpoint.snapshot.membership.voters()), [1, 2, 3]);
    let later = base_at(40).expect("the member has a replica");
    assert_eq!((later.identity.id, later.checkpoint), (4, Checkpoint::default()));
    assert_eq!(base_at(50), None);
}

#[test]
fn of_two_writes_for_one_version_only_the_first_takes_effect() {
    let table = first_table();
    let write = changed(&table, begin_move).into_write(&table);
    let other = changed(&table, |row| row.retire(|replica| replica.id == ReplicaId(3)));
    assert_eq!(other.after_write(&write), None);
    assert_eq!(table.after_write(b"\xff"), None);
}

#[test]
fn a_change_that_breaks_an_invariant_panics() {
    type Change = fn(&mut Row);
    let cases: [(Change, &str); 7] = [
        (|row| _ = row.add(MemberId(10)), "a member has two replicas"),
        (|row| row.retired.push(row.replicas[0]), "two replicas have the same id"),
        (
            |row| row.replicas.push(Placed { id: ReplicaId(5), home: MemberId(40) }),
            "a replica's id is not below `next_id`",
        ),
        (
            |row| row.joining = Some(Joining { id: ReplicaId(1), ..Joining::default() }),
            "the joining replica is not the last one",
        ),
        (|row| row.next_id = ReplicaId(4), "`next_id` goes back"),
        (
            |row| row.replicas.push(Placed { id: ReplicaId(4), home: MemberId(40) }),
            "a replica's id is reused",
        ),
        (|row| row.initial.clear(), "the initial voters change"),
    ];
    // Replica 4 has been dropped.
    let table = changed(&first_table(), |row| row.next_id = ReplicaId(5));
    for (change, expected) in cases {
        let panic = catch_unwind(|| changed(&table, change)).expect_err(expected);
        let message = panic.downcast_ref::<String>().expect("the panic has a message");
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_row_that_another_member_has_broken_causes_no_panic() {
    let mut table = first_table();
    table.shards[0].add(MemberId(10));
    table.shards[1].add(MemberId(10));
    changed(&table, begin_move);
}
