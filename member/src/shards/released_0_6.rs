//! What 0.6.0 (4b5b3497) stores beyond 0.5.0, as it writes it, and its names for the stages of a replica move. Change these tests
//! only by adding.
#![allow(clippy::needless_update, reason = "later releases may add fields")]

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use super::health::member_reports::MemberReports;
use super::health::move_bytes;
use super::root_state::Root;
use super::table::stored::{Difference, Joining, Placed, Row};
use crate::error::lock;
use crate::group::history::SharedHistory;
use crate::wal::record::{HardState, StateMarks};
use crate::wire::history::{Event, EventKind};
use crate::wire::ids::MemberId;
use crate::wire::released_0_4::assert_fields;
use crate::wire::report::{LeaderReport, MemberReport, Stage, StageProgress};
use crate::{Config, Entry, StateMachine};

#[test]
fn the_fields_that_the_table_has_gained() {
    assert_fields!(Row {
        different: vec![Difference::default()] => b"\x4a\0",
        judged_at: 7 => b"\x50\x07",
    });
    assert_fields!(Difference {
        replica: 7 => b"\x08\x07",
        index: 7 => b"\x10\x07",
    });
    assert_fields!(Joining {
        is_evacuation: true => b"\x18\x01",
    });
}

#[test]
fn the_marks_of_a_replica_in_its_log() {
    assert_fields!(HardState {
        marks: Some(StateMarks::default()) => b"\x2a\0",
    });
    assert_fields!(StateMarks {
        revision: 7 => b"\x08\x07",
        difference: Some(0) => b"\x10\0",
        judged_at: 7 => b"\x18\x07",
        is_copy: true => b"\x20\x01",
    });
}

#[test]
fn the_history_is_written_beside_the_table_and_follows_it_in_a_snapshot() {
    const TABLE: &[u8] = b"\x08\x01";
    const CALL: &[u8] = b"\x10\x07\x18\x01\x25\x1d\0\0\0\x2a\x01a";
    const CONDITION: &[u8] = b"\x0a\x07\x18\x03\x25\x1e\0\0\0";
    let changes = [b"\xa2\x06\x0e\x0a\x0c", CALL, b"\xa2\x06\x0b\x12\x09", CONDITION].concat();
    let snapshot = [TABLE, b"\xaa\x06\x0e\x08\x01", CALL, b"\xb2\x06\x09", CONDITION].concat();
    let new_root = |history| Root::new(Default::default(), drop).with_history(history);
    let saved = |root: &Root| {
        let mut bytes = Vec::new();
        root.save(&mut bytes).expect("a snapshot");
        bytes
    };

    let mut root = new_root(SharedHistory::default());
    root.apply(Entry::new(TABLE, 1, UNIX_EPOCH));
    root.apply(Entry::new(&changes, 2, UNIX_EPOCH));
    assert_eq!(saved(&root), snapshot);

    let history = SharedHistory::default();
    let restored = new_root(Arc::clone(&history)).restore(&mut &snapshot[..]).expect("a valid snapshot");
    assert_eq!(saved(&restored), snapshot);
    assert_eq!(
        lock(&history).after(0, 2),
        [Event { number: 1, ..Event::new(EventKind::Call, 0x1d, "a", 7) }]
    );
}

/// The JSON of `GET /status?detail` and of `raftring-ctl shards` has these names.
#[test]
fn the_names_of_the_stages_of_a_replica_move() {
    let config = Config { shards: 1, ..Config::new("shop", "http://a:1", ["http://a:1"]) };
    let name_of = |row: &Row, stage: Option<Stage>| {
        let progress = stage.map(|stage| StageProgress { stage: stage.into(), ..Default::default() });
        let report = MemberReport {
            led: vec![LeaderReport::default()],
            stages: Vec::from_iter(progress),
            ..Default::default()
        };
        let last = [(MemberId(0x1d), (Duration::ZERO, Arc::new(report)))].into();
        let reports = MemberReports::new(&config, &last, Duration::ZERO);
        move_bytes::of_shard(0, &row.clone().into(), &reports).expect("a replica move").stage
    };
    let replicas = vec![Placed { id: 1, home: 0x1d }];
    let joining = Row { replicas: replicas.clone(), joining: Some(Joining::default()), ..Default::default() };
    for (stage, name) in [
        (None, "waiting"),
        (Some(Stage::Saving), "saving"),
        (Some(Stage::Receiving), "sending"),
        (Some(Stage::Restoring), "restoring"),
        (Some(Stage::CatchingUp), "catching up"),
    ] {
        assert_eq!(name_of(&joining, stage), name);
    }
    assert_eq!(name_of(&Row { retired: replicas, ..Default::default() }, None), "removing");
}
