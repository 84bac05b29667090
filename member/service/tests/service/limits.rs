//! Many watches, short leases, and clients that do not read.

use std::fs;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use raftring_testkit::wait_for;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cluster::Cluster;

/// Fills a member with watches, and makes other requests beside them.
fn check_watches(limits: &'static str, watches_max: usize) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("it is allowed");
    let mut cluster = Cluster::of_one();
    cluster.limits = limits;
    cluster.start(&[0]);
    assert_eq!(cluster.gauge(0, "kv_watches_max"), watches_max);
    let host = &cluster.host;
    let lease = &host.call(0, "POST /leases?ttl_seconds=3600", "").ok()["lease"];
    let watch = |_| {
        let mut socket = host.connect(0).expect("a connection");
        let request = b"GET /watch?prefix=a&after=0 HTTP/1.1\r\nhost: kv\r\nconnection: close\r\n\r\n";
        socket.write_all(request).expect("room");
        socket
    };
    // On a slow machine the first watches time out before the last one begins.
    let sockets = wait_for("a refusal", || {
        wait_for("no watches", || (cluster.gauge(0, "kv_watches") == 0).then_some(()));
        let sockets: Vec<_> = (0..watches_max).map(watch).collect();
        let began = wait_for("the watches", || {
            let is_answered =
                sockets[0].set_nonblocking(true).and_then(|()| sockets[0].peek(&mut [0])).is_ok();
            let is_full = cluster.gauge(0, "kv_watches") == watches_max;
            (is_full || is_answered).then_some(is_full)
        });
        sockets[0].set_nonblocking(false).expect("it is open");
        (began && host.call(0, "GET /watch?after=0", "").status == 503).then_some(sockets)
    });
    host.call(0, "PUT /kv/other", "").ok();
    host.call(0, &format!("PUT /leases/{lease}"), "").ok();
    host.admin(0, "GET /readyz").ok();
    host.call(0, "PUT /kv/a", "").ok();
    for mut socket in sockets {
        let mut text = String::new();
        socket.read_to_string(&mut text).expect("a response");
        // A watch that has timed out must not have skipped the change.
        let is_right = text.contains(r#""key":"a""#) == text.contains(r#""revision":2"#);
        assert!(text.starts_with("HTTP/1.1 200") && is_right && !text.contains("other"), "{text}");
    }
    cluster.stop(0);
    assert!(cluster.log(0).contains(&format!("{watches_max} watches already")));
    assert_eq!(cluster.log(0).contains("raise the hard limit"), watches_max < 6_144);
}

#[test]
fn with_few_descriptors_further_watches_are_refused_and_other_requests_served() {
    check_watches("ulimit -n 1024", 384);
}

#[test]
#[ignore = "long"]
fn a_low_soft_limit_is_raised_for_thousands_of_watches() {
    check_watches("ulimit -n 9216; ulimit -Sn 1024", 6_144);
}

#[test]
fn a_watch_behind_the_limit_of_the_history_gets_410() {
    let mut cluster = Cluster::of_one();
    cluster.environment.push(("KV_HISTORY_BYTES", "1048576".to_owned()));
    cluster.start(&[0]);
    (0..20).for_each(|_| _ = cluster.host.call(0, "PUT /kv/large", &"x".repeat(60_000)).ok());
    assert_eq!(cluster.host.call(0, "GET /watch?after=2", "").status, 410);
    assert_eq!(cluster.host.watch(0, 3, 17)[0]["revision"], 4);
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
    let descriptors = format!("/proc/{}/fd", cluster.process(0).id());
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
