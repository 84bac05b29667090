//! Many watches, short leases, and clients that do not read.

use std::fs;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, wait_for};

#[test]
fn watches_beyond_their_limit_are_refused_and_leave_room_for_writes() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    let watch = |_| {
        let mut socket = cluster.host.connect(0).expect("a connection");
        socket.write_all(b"GET /watch?prefix=a&after=0 HTTP/1.1\r\nhost: kv\r\n\r\n").expect("room");
        socket
    };
    // On a slow machine the first watches time out before the last one begins.
    let sockets = wait_for("a refusal", || {
        let sockets: Vec<_> = (0..520).map(watch).collect();
        cluster.host.call(0, "PUT /kv/other", "").ok();
        cluster.log(0).contains("384 watches already").then_some(sockets)
    });
    cluster.host.call(0, "PUT /kv/a", "").ok();
    let statuses = sockets.into_iter().map(|mut socket| {
        let mut line = [0; 12];
        socket.read_exact(&mut line).expect("a response");
        String::from_utf8_lossy(&line[9..]).into_owned()
    });
    let statuses: Vec<_> = statuses.collect();
    assert!(statuses.iter().all(|status| status == "200" || status == "503"), "{statuses:?}");
    assert!(statuses.iter().any(|status| status == "200"));
    assert_eq!(cluster.host.watch(0, 0, 1)[0]["key"], "other");
}

#[test]
fn a_lease_lasts_at_least_two_election_timeouts() {
    let mut cluster = Cluster::of_one();
    cluster.environment.push(("KV_ELECTION_TIMEOUT_MS", "2000".to_owned()));
    cluster.start(&[0]);
    let granted = Instant::now();
    let lease = &cluster.host.call(0, "POST /leases?ttl_seconds=1", "").ok()["lease"];
    // It is refused once the lease has expired.
    let put = || cluster.host.call(0, &format!("PUT /kv/lock?lease={lease}"), "").status;
    wait_for("the expiry", || (put() == 404).then_some(()));
    assert!(granted.elapsed() > Duration::from_millis(3_900));
}

#[test]
#[ignore = "long"]
fn a_client_that_reads_no_response_loses_its_connection() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    cluster.host.call(0, "PUT /kv/large", &"x".repeat(60_000)).ok();
    let descriptors = format!("/proc/{}/fd", cluster.process(0).0.id());
    let sockets = || {
        let targets =
            fs::read_dir(&descriptors).expect("it runs").filter_map(|it| fs::read_link(it.ok()?.path()).ok());
        targets.filter(|target| target.to_string_lossy().starts_with("socket:")).collect::<Vec<_>>()
    };
    let (before, mut socket) = (sockets(), cluster.host.connect(0).expect("a connection"));
    // Far more than the buffers of both sockets hold.
    socket.write_all(&b"GET /kv/large HTTP/1.1\r\nhost: kv\r\n\r\n".repeat(1_000)).expect("room");
    let accepted = wait_for("the connection", || sockets().into_iter().find(|it| !before.contains(it)));
    wait_for("its close", || (!sockets().contains(&accepted)).then_some(()));
}
