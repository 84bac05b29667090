//! The reports of members with shards.

use super::assert_fields;
use crate::wire::report::{
    AnswerHash, DifferentReplica, FailedReplica, LeaderReport, MemberReport, Orphan, ReportedShardHealth,
    Stage, StageProgress, Unheard,
};

#[test]
fn the_fields_of_a_report() {
    assert_fields!(MemberReport {
        zone: Some("a".into()) => b"\x0a\x01a",
        room: 300 => b"\x10\xac\x02",
        is_troubled: true => b"\x18\x01",
        led: vec![LeaderReport::default()] => b"\x22\0",
        orphans: vec![Orphan::default()] => b"\x2a\0",
        lingering: vec![3, 4] => b"\x32\x02\x03\x04",
        restored_from: 0xc1 => b"\x39\xc1\0\0\0\0\0\0\0",
        restored: vec![3, 4] => b"\x42\x02\x03\x04",
        is_drained: true => b"\x48\x01",
        is_monitor: true => b"\x50\x01",
        unheard: vec![Unheard::default()] => b"\x5a\0",
        empty: vec![Orphan::default()] => b"\x62\0",
        is_disk_full: true => b"\x68\x01",
        is_disk_filling: true => b"\x70\x01",
        spare_room: Some(0) => b"\x78\0",
        heard: vec![0x1d] => b"\x82\x01\x08\x1d\0\0\0\0\0\0\0",
        clock: Some(0) => b"\x88\x01\0",
        agreed_time: Some(0) => b"\x90\x01\0",
        stages: vec![StageProgress::default()] => b"\x9a\x01\0",
        summary: Some(ReportedShardHealth::default()) => b"\xa2\x01\0",
        is_disk_hung: true => b"\xa8\x01\x01",
        is_state_hung: true => b"\xb0\x01\x01",
        failed: vec![FailedReplica::default()] => b"\xc2\x01\0",
        answers: vec![AnswerHash::default()] => b"\xca\x01\0",
        different: vec![DifferentReplica::default()] => b"\xd2\x01\0",
        leader_priority: 7 => b"\xd8\x01\x07",
        copies: vec![3, 4] => b"\xe2\x01\x02\x03\x04",
        follows_verdicts: true => b"\xe8\x01\x01",
        hears_no_clock_ahead: true => b"\xf0\x01\x01",
    });
}

#[test]
fn the_fields_of_the_parts_of_a_report() {
    assert_fields!(LeaderReport {
        shard: 7 => b"\x08\x07",
        term: 7 => b"\x10\x07",
        voters: vec![1, 2] => b"\x1a\x02\x01\x02",
        ready: vec![1, 2] => b"\x22\x02\x01\x02",
        removed: vec![1, 2] => b"\x2a\x02\x01\x02",
        is_settled: true => b"\x30\x01",
        can_lose_voter: true => b"\x38\x01",
        bytes: 7 => b"\x40\x07",
        has_failed_snapshot: true => b"\x48\x01",
        is_full: true => b"\x50\x01",
        is_different: true => b"\x58\x01",
        next_stamp: Some(7) => b"\x61\x07\0\0\0\0\0\0\0",
    });
    assert_fields!(Orphan {
        shard: 7 => b"\x08\x07",
        replica: 7 => b"\x10\x07",
        last_term: 7 => b"\x18\x07",
        last_index: 7 => b"\x20\x07",
        voters: vec![1, 2] => b"\x2a\x02\x01\x02",
        committed: 7 => b"\x30\x07",
    });
    assert_fields!(FailedReplica {
        shard: 7 => b"\x08\x07",
        replica: 7 => b"\x10\x07",
        cause: "a".into() => b"\x1a\x01a",
        is_damaged: true => b"\x20\x01",
        is_arrival: true => b"\x28\x01",
    });
    assert_fields!(AnswerHash {
        shard: 7 => b"\x08\x07",
        first: 7 => b"\x10\x07",
        last: 7 => b"\x18\x07",
        hash: 7 => b"\x25\x07\0\0\0",
        replica: 7 => b"\x28\x07",
    });
    assert_fields!(DifferentReplica {
        shard: 7 => b"\x08\x07",
        index: 7 => b"\x10\x07",
    });
    assert_fields!(ReportedShardHealth {
        leaderless: vec![3, 4] => b"\x0a\x02\x03\x04",
        under_replicated: vec![3, 4] => b"\x12\x02\x03\x04",
        moves_left: 7 => b"\x18\x07",
        obstacle: 7 => b"\x20\x07",
    });
    assert_fields!(StageProgress {
        shard: 7 => b"\x08\x07",
        stage: Stage::Saving.into() => b"",
        stage: Stage::Receiving.into() => b"\x10\x01",
        stage: Stage::Restoring.into() => b"\x10\x02",
        stage: Stage::CatchingUp.into() => b"\x10\x03",
        done: 0x1d => b"\x19\x1d\0\0\0\0\0\0\0",
    });
    assert_fields!(Unheard {
        member: 0x1d => b"\x09\x1d\0\0\0\0\0\0\0",
        is_silent: true => b"\x10\x01",
        is_stopped: true => b"\x18\x01",
    });
}

#[test]
fn a_report_as_a_request() {
    let report = MemberReport { room: 9, ..Default::default() };
    let request = b"\x81\x10\x09";
    assert_eq!(*report.to_request(), request[..]);
    assert_eq!(MemberReport::of_request(request), Some(report));
}
