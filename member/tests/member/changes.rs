//! Waiting for another leader or other members.

use std::time::Duration;

use raftring_member::{Failure, Member, Refusal, Status};
use raftring_testkit::PATIENCE;

use crate::cluster::{Site, Words, leader, together};

/// Follows the changes after `seen`, without `status`, until one has the property.
#[track_caller]
fn follow(member: &Member<Words>, mut seen: Status, holds: impl Fn(&Status) -> bool) -> Status {
    while !holds(&seen) {
        seen = member.changed(&seen).wait_timeout(PATIENCE).expect("a change").expect("it runs");
    }
    seen
}

#[test]
fn every_member_learns_of_a_leader_a_replica_and_a_removal() {
    let site = Site::new(3);
    let members = together::<_, 3>(|at| site.open(at));
    let next = site.url((leader(&members) + 1) % 3);
    let seen = members.each_ref().map(Member::status);
    members[0].transfer_leadership(&next).wait().expect("a transfer");
    for (member, seen) in members.iter().zip(seen) {
        follow(member, seen, |status| status.leader.as_ref() == Some(&next));
    }

    let (seen, mut config) = (members[0].status(), site.config(3));
    let begun_before = members[0].changed(&seen);
    config.votes = false;
    let replica = site.try_open(3, config).expect("a replica");
    assert!(begun_before.wait_timeout(PATIENCE).is_ok_and(|status| status.is_ok()));
    follow(&members[0], seen, |status| status.replicas == [site.url(3)]);

    let seen = replica.status();
    members[0].remove(&site.url(2)).wait().expect("a removal");
    follow(&replica, seen, |status| status.voters == site.urls(0..2));
}

#[test]
fn a_follower_without_a_majority_learns_that_it_has_no_leader() {
    let site = Site::new(2);
    let [one, two] = together(|at| site.open(at));
    let seen = follow(&two, two.status(), |status| status.leader.is_some());
    drop(one);
    follow(&two, seen, |status| status.leader.is_none());
}

#[test]
fn writes_end_no_wait_but_a_stop_and_a_failure_do() {
    for fails in [false, true] {
        let site = Site::new(1);
        let member = site.open(0);
        member.write("first").wait().expect("a write");
        let seen = member.status();
        let wait = member.changed(&seen);
        (0..20).for_each(|_| _ = member.write("word").wait().expect("a write"));
        let wait = wait.wait_timeout(Duration::from_millis(300)).expect_err("no change");
        let end = if fails { (member.write("panic"), member.ended()).1 } else { member.stop() };
        assert_eq!(matches!(end.wait(), Err(Failure::Panicked(_))), fails);
        for wait in [wait, member.changed(&seen), member.changed(&member.status())] {
            assert_eq!(wait.wait(), Err(Refusal::Ended.into()));
        }
    }
}

/// Scripts read these names. Change them only by adding.
#[cfg(feature = "serde")]
#[test]
fn a_status_is_serialized_with_the_names_of_its_fields() {
    let site = Site::new(2);
    let members = together::<_, 2>(|at| site.open(at));
    let mut status = members[0].status();
    raftring_testkit::eventually(|| {
        status = members[leader(&members)].status();
        !status.peers.is_empty()
    });
    (status.peers[0].lag, status.peers[0].silence) = (7, Duration::from_millis(1_200));
    status.peers[0].is_lag_known = true;
    let peer = serde_json::json!({
        "url": status.peers[0].url, "lag": 7, "is_lag_known": true,
        "silence": { "secs": 1, "nanos": 200_000_000 },
    });
    let expected = serde_json::json!({
        "url": status.url, "is_running": true, "leader": status.url, "voters": site.urls(0..2), "learners": [],
        "replicas": [], "leaving": [], "moving": [], "term": status.term, "committed": status.committed,
        "applied": status.applied, "can_lose_voter": false, "peers": [peer],
    });
    let serialized = serde_json::to_value(&status).expect("JSON");
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(serialized.get(name), Some(value), "{name}");
    }
}
