//! What a client of one member sees, and its operator.

use std::time::Duration;

use raftring_testkit::{wait_for, wait_until};
use serde_json::Value;

use crate::cluster::{Cluster, PATIENT};
use crate::door::Failed;
use crate::member::Kind::Raftring;
use crate::tell::tell;

/// Keys as clients have them: any bytes, and slashes wherever they like.
const KEYS: [&str; 5] = ["plain", "/registry/pods/default/a", "a//b/", "with%20space%3F", "%00%FF%2F"];

/// Goal: `/kv`, `/status` and `/metrics` are what the README says.
#[test]
fn clients_are_served_by_any_member_and_operators_see_how_it_is() {
    let mut cluster = Cluster::start(&[Raftring; 3], &PATIENT);
    cluster.under_one_leader(check_requests);
    cluster.under_one_leader(check_status_and_metrics);
}

fn check_requests(cluster: &Cluster, leader: usize) {
    for (n, key) in KEYS.into_iter().enumerate() {
        let revision = cluster[n % 3].door().put(key, key).expect("written");
        let found = cluster[(n + 1) % 3].door().get(key).expect("read").expect("there");
        assert_eq!((found.value.as_str(), found.revision), (key, revision));
    }
    // The same key, written in another way.
    let door = cluster[leader].door();
    assert!(door.get("%70lain").expect("read").is_some());
    assert_eq!((door.delete("plain"), door.delete("plain")), (Ok(1), Ok(0)));
    assert_eq!(door.get("plain"), Ok(None));
    assert!(door.page("/kv/").is_err() && door.page("/elsewhere").is_err());
    // One byte too many: a client that is refused while it still writes may lose the response.
    assert_refused(door.put("large", &"x".repeat((3 << 19) + 1)), "413");
    assert_refused(door.post("/leader/nobody"), "hexadecimal");
    assert_refused(door.post("/leader/abc"), "Nothing was done: there is no voting member of that id");
    let follower = cluster[(leader + 1) % 3].door();
    assert_refused(follower.post("/leader/abc"), "Nothing was done: this member does not lead");
}

fn check_status_and_metrics(cluster: &Cluster, leader: usize) {
    for member in 0..3 {
        let status = wait_for("peers with round trips", || peers_known(cluster, member));
        assert_eq!(status["role"] == "leader", member == leader, "{status}");
        let peers = status["peers"].as_array().expect("a list");
        assert!(peers.iter().all(|peer| peer["match"].is_u64() == (member == leader)), "{status}");
        let metrics = cluster[member].door().page("/metrics").expect("metrics");
        let leads = format!("raft_server_is_leader {}", u64::from(member == leader));
        let id = status["id"].as_str().expect("an id");
        let active = format!("etcd_network_active_peers{{Local=\"{id}\"");
        assert!(metrics.lines().any(|line| line == leads), "{metrics}");
        let leads = format!("raftring_member_is_leader{{Local=\"{id}\"}} {}", u64::from(member == leader));
        assert!(metrics.lines().any(|line| line == leads), "{metrics}");
        assert_eq!(metrics.lines().filter(|line| line.starts_with(&active)).count(), 2, "{metrics}");
        tell(format!("{} sees {}", cluster[member].name, status["peers"]));
    }
}

/// Goal: the log names each member that is never reached once, with the cause, and an address that no other machine
/// reaches.
#[test]
#[ignore = "long"]
fn a_log_has_one_line_for_each_peer_and_cause() {
    let mut cluster = Cluster::new(&[Raftring; 3], &[]);
    cluster[0].url = Some(format!("http://0.0.0.0:{}", cluster[0].peer.port()));
    cluster.introduce();
    cluster[0].start();
    let lines = |part: &str| cluster[0].log().lines().filter(|line| line.contains(part)).count();
    wait_until("a line for each peer", || lines("was never reached: ") == 2);
    // A stream is dialled every 100 ms.
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!((lines("was never reached: "), lines("0.0.0.0")), (2, 1), "{}", cluster[0].log());
}

/// The status of a member, once it knows how far its peers are and since when they are active.
fn peers_known(cluster: &Cluster, member: usize) -> Option<Value> {
    let text = cluster[member].door().page("/status").ok()?;
    let status: Value = serde_json::from_str(&text).expect("JSON");
    let is_known = |peer: &Value| {
        let [round_trip, since] = ["round_trip_ms", "active_since_s"].map(|name| peer[name].as_f64());
        round_trip.is_some_and(|ms| ms > 0.0) && since.is_some_and(|s| s > 0.0)
    };
    let peers = status["peers"].as_array().expect("a list");
    (peers.len() == 2 && peers.iter().all(is_known)).then_some(status)
}

fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Failed>, why: &str) {
    let Failed(said) = outcome.expect_err("it makes no sense");
    assert!(said.contains(why), "{said}");
}
