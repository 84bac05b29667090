//! Probes in both directions, and the other paths that etcd requests from members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftring::routes::{Answer, Reply, Request};
use raftring::{Event, RoundTripper};
use raftring_testkit::wait_until;

use super::cluster::Cluster;
use super::server;

/// Our member's minor version; etcd decides on the lowest.
const OUR_MINOR: u32 = 5;

/// A probe that takes over a second looks like a wrong clock. It raises the smoothed round trip above this.
const STALLED: Duration = Duration::from_millis(50);

fn serve(request: Request, reply: Reply) {
    reply.answer(match request.path.as_str() {
        "/version" => Answer::version(&request, &format!("3.{OUR_MINOR}.0"), "not_decided"),
        _ => Answer::not_found(),
    });
}

/// Goal: probes of both members succeed, and the cluster decides on a version, which requires a response from
/// every member.
///
/// Method: the application serves `/version`; then etcd's metrics, log and `/version` are checked.
#[test]
#[ignore = "long"]
fn probes_succeed_in_both_directions_and_the_cluster_version_is_decided() {
    if server::is_missing() {
        return;
    }
    // No round trip takes longer than the test so far. Both members have one clock, so only a round trip makes it seem to differ.
    let began = Instant::now();
    let cluster = Cluster::start(|config| config.routes = Some(Arc::new(serve)));
    let us = format!("\"{}\"", cluster.us.id);
    let looks = "etcd_network_peer_round_trip_time_seconds_count";
    wait_until("etcd's probers have looked at us", || cluster.etcd.metric(looks, &us) > 1.5);
    let round_trips = || cluster.etcd.metric("etcd_network_peer_round_trip_time_seconds_sum", &us);
    let sum = round_trips();
    assert!(
        sum > 0.0 && sum < cluster.etcd.metric(looks, &us) * began.elapsed().as_secs_f64(),
        "{sum} s in all"
    );

    let transport = cluster.member().transport();
    for prober in RoundTripper::ALL {
        let found = || transport.probe(cluster.etcd_id, prober).expect("a peer");
        wait_until("our probers have asked etcd", || found().total >= 2);
        let found = found();
        println!("{prober}: {found:?}");
        assert_eq!((found.healthy, found.lost), (Some(true), 0), "{:?}", found.last_error);
        assert!(found.round_trip > Duration::ZERO && found.round_trip < began.elapsed());
        assert!(Duration::from_nanos(found.clock_difference_ns.unsigned_abs()) < began.elapsed());
    }
    let observed = format!("etcd_network_peer_round_trip_time_seconds_count{{To=\"{}\"}} 2", cluster.etcd_id);
    wait_until("our monitors have looked", || transport.metrics_text().contains(&observed));
    let warnings = cluster.application().count(0, |event| matches!(event, Event::ProbeWarning { .. }));
    let has_stalled = |prober| transport.probe(cluster.etcd_id, prober).expect("a peer").round_trip > STALLED;
    assert!(warnings == 0 || RoundTripper::ALL.into_iter().any(has_stalled));

    let (mut version, decided) = (String::new(), |version: &str| {
        let minor = number_behind(version, "\"etcdserver\":\"3.").expect("its release").min(OUR_MINOR);
        version.contains(&format!("\"etcdcluster\":\"3.{minor}.0\""))
    });
    wait_until("the cluster's version is decided", || {
        version = cluster.etcd.http_get("/version").expect("etcd reports its version");
        decided(&version)
    });
    println!("{}", version.lines().last().unwrap_or_default());
    let log = cluster.etcd.log();
    assert!(!log.contains("prober detected unhealthy"), "etcd found us unhealthy");
    assert!(
        !log.contains("prober found high clock drift") || round_trips() > STALLED.as_secs_f64(),
        "etcd found our clock wrong"
    );
    cluster.finish();
}

fn number_behind(text: &str, mark: &str) -> Option<u32> {
    let (_, behind) = text.split_once(mark)?;
    behind.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Goal: our probers detect and report a member that is down.
#[test]
fn probes_report_a_killed_etcd_and_its_recovery() {
    if server::is_missing() {
        return;
    }
    let quick = Duration::from_millis(300);
    let cluster = Cluster::start(|config| config.probe_interval = Some(quick));
    let both_find = |mark: usize, wanted: bool| {
        RoundTripper::ALL.into_iter().all(|by| {
            let found = |event: &Event| matches!(event, Event::ProbeHealth { prober, healthy, .. } if (*prober, *healthy) == (by, wanted));
            cluster.application().count(mark, found) > 0
        })
    };
    wait_until("both probers find it healthy", || both_find(0, true));
    cluster.etcd.kill();
    // On a slow machine a probe may have timed out before the kill, which then changes nothing and brings no event.
    let is_down =
        |by| cluster.member().transport().probe(cluster.etcd_id, by).expect("a peer").healthy == Some(false);
    wait_until("both probers find it down", || {
        RoundTripper::ALL.into_iter().all(is_down) && both_find(0, false)
    });
    let error = || {
        let transport = cluster.member().transport();
        transport.probe(cluster.etcd_id, RoundTripper::Snapshot).expect("a peer").last_error
    };
    // The first one may have been cut instead.
    wait_until("the reason is reported", || error().is_some_and(|error| error.contains("refused")));
    let mark = cluster.application().mark();
    cluster.etcd.start();
    wait_until("both probers find it healthy again", || both_find(mark, true));
    cluster.finish();
}
