//! What 0.4.0 has promised beyond signatures: the shard of a key, the JSON of a `Status`, and the routes for operators of shards.
//! Change these tests only by adding.

use raftring_member::{INDEX_GAP_MIN, Layout, SHARDS_MAX, Shards};
use raftring_testkit::eventually;
use raftring_testkit::released_json::{BOOL, LIST, NUMBER, TEXT, assert_has_fields};
use serde_json::json;

use super::{List, assert_all_have, config, health, retry, try_open, write_to_all};
use crate::cluster::{Site, together};
use crate::released_routes::{Operator, TOKEN};

const _: () = assert!(SHARDS_MAX >= 1_024 && INDEX_GAP_MIN >= 1 << 16);

fn open(site: &Site, at: usize, layout: Layout) -> Shards<List> {
    let mut config = config(site, at);
    config.admin_token = Some(TOKEN.to_owned());
    config.zone = Some(format!("rack-{at}"));
    try_open(site, at, config, layout).expect("a member")
}

/// An application would no longer find its keys if they went to other shards.
#[test]
fn a_key_stays_in_its_shard() {
    let site = Site::new(1);
    let member = open(&site, 0, Layout::everywhere(7));
    // These are the CRC-32 (IEEE) of the keys.
    for (key, checksum) in [("", 0), ("a", 0xe8b7_be43_u32), ("abc", 0x3524_41c2), ("123456789", 0xcbf4_3926)]
    {
        assert_eq!(u32::from(member.of(key).number()), checksum % 7, "{key:?}");
    }
}

#[cfg(feature = "serde")]
#[test]
fn a_serialized_status_keeps_its_fields() {
    use raftring_member::{LocalCluster, MoveObstacle};

    use crate::cluster::Words;

    let site = Site::new(1);
    let member = open(&site, 0, Layout::spread(2, 3));
    let url = site.url(0);
    let shards = json!({
        "count": 2, "led": NUMBER, "leaderless": LIST, "under_replicated": LIST, "failed": [], "is_disk_full": false,
        "replicas": 3, "local": LIST, "zone": "rack-0", "moving": [], "moves_left": 0, "obstacle": null, "absent": [],
        "suspended_until": null,
    });
    let released = json!({
        "url": url, "is_running": true, "leader": url, "voters": [url], "learners": [], "replicas": [], "leaving": [],
        "moving": [], "term": NUMBER, "committed": NUMBER, "applied": NUMBER, "can_lose_voter": false, "peers": [],
        "shards": shards,
    });
    assert_has_fields(&json!(member.status()), &released);

    let cluster = LocalCluster::start(2, |_| Words::default()).expect("a cluster");
    let mut peers = Vec::new();
    eventually(|| {
        peers = cluster.member(cluster.leader()).status().peers;
        !peers.is_empty()
    });
    let peer = json!({"url": TEXT, "lag": NUMBER, "is_lag_known": BOOL, "silence": {"secs": NUMBER, "nanos": NUMBER}});
    assert_has_fields(&json!(peers), &json!([peer]));

    for (obstacle, name) in [
        (MoveObstacle::Suspended, "Suspended"),
        (MoveObstacle::ManySilent, "ManySilent"),
        (MoveObstacle::Silent, "Silent"),
        (MoveObstacle::NoRoom, "NoRoom"),
        (MoveObstacle::NoSnapshot, "NoSnapshot"),
        (MoveObstacle::NoLeader, "NoLeader"),
    ] {
        assert_eq!(json!(obstacle), name);
    }
}

#[test]
fn the_status_route_describes_shards() {
    let site = Site::new(1);
    let _member = open(&site, 0, Layout::spread(2, 3));
    let operator = Operator::at(site.url(0));
    eventually(|| operator.status()["shards"]["led"] == 2);
    let spread = json!({
        "replicas": 3, "zone": "rack-0", "local": [0, 1], "moving": [], "moves_left": 0, "obstacle": null, "absent": [],
        "suspended_until": null,
    });
    let shards = json!({
        "count": 2, "leaderless": [], "under_replicated": LIST, "failed": [], "disk_full": false, "spread": spread,
    });
    assert_has_fields(&operator.status(), &json!({"access": "token", "shards": shards}));
}

#[test]
fn the_operations_of_shards_keep_their_orders_and_outcomes() {
    let site = Site::new(1);
    let member = open(&site, 0, Layout::spread(2, 3));
    write_to_all(&member, "word");
    let operator = Operator::at(site.url(0));
    let done = json!({"state": "done"});
    let suspended_until = || operator.status()["shards"]["spread"]["suspended_until"].take();
    assert_has_fields(
        &operator.call("suspend", &json!({"call": "suspend-moves", "time_ms": 3_600_000})),
        &done,
    );
    eventually(|| suspended_until().is_u64());
    assert_has_fields(&operator.call("resume", &json!({"call": "resume-moves"})), &done);
    eventually(|| suspended_until().is_null());

    for call in ["backup", "snapshot"] {
        assert_eq!(operator.post("no-shard", json!({"call": call})).0, 400);
        let outcome = operator.call(call, &json!({"call": call, "shard": 1}));
        assert_has_fields(&outcome, &json!({"state": "done", "index": NUMBER, "bytes": NUMBER}));
    }
    let outcome = operator.call("recover", &json!({"call": "recover-shard", "shard": 1}));
    assert_has_fields(&outcome, &json!({"state": "refused", "message": TEXT, "try_another": BOOL}));
    let (status, rejection) = operator.post("beyond", json!({"call": "recover-shard", "shard": 2}));
    assert_eq!(status, 400);
    assert_has_fields(&rejection, &json!({"message": TEXT}));
}

#[test]
#[ignore = "long"]
fn the_outcome_of_a_recovery_names_the_replica_and_its_last_entry() {
    let site = Site::new(5);
    let mut members = Vec::from(together::<_, 5>(|at| open(&site, at, Layout::spread(1, 3))));
    let has_replica = |member: &Shards<List>| member.of("key").local().is_some();
    write_to_all(&members[0], "word");
    eventually(|| members.iter().filter(|member| has_replica(member)).count() == 3);
    for member in &members {
        assert_all_have(member, "word");
    }
    let mut lost = Vec::new();
    for _ in 0..2 {
        let last = members.iter().rposition(has_replica).expect("a replica");
        lost.push(members.remove(last).status().url);
    }
    let survivor = members.iter().find(|member| has_replica(member)).expect("a replica").status().url;
    let operator = Operator::at(site.url(0));
    let mut outcome = json!(null);
    let mut attempts = 0;
    eventually(|| {
        attempts += 1;
        outcome = operator.call(&attempts.to_string(), &json!({"call": "recover-shard", "shard": 0}));
        operator.post(&format!("{attempts}/close"), json!({}));
        outcome["state"] != "refused"
    });
    assert_has_fields(&outcome, &json!({"state": "done", "url": survivor, "term": NUMBER, "index": NUMBER}));

    // A member that stops without a majority would wait for its last change of the table, so the repair must end first.
    for url in lost {
        retry(|| members[0].remove(&url));
    }
    eventually(|| members.iter().all(|member| has_replica(member) && health(member).moving.is_empty()));
}
