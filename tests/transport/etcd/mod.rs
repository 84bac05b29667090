//! Tests against a real etcd: it leads a cluster of two, and the other member is our transport with a
//! scripted follower. Without our acknowledgements etcd could commit nothing.
#![allow(unreachable_pub, reason = "helpers in modules of a test")]

pub(crate) mod cluster;
mod follower;
mod kv;
pub(crate) mod member;
mod metrics;
mod outages;
mod posted;
mod probing;
mod refusals;
pub(crate) mod server;
mod silence;
mod snapshot;
mod stall;
mod statistics;

use cluster::{Cluster, LEADER_TIMEOUT, key, value};
use raftring::raftpb::MessageType;
use raftring::{Dialect, Via};
use raftring_testkit::{PATIENCE, free_port};

/// Goal: we understand everything that etcd's leader sends, and it understands our responses.
///
/// Method: a thousand keys by `etcdctl put`, one process each. Each put succeeds only if our acknowledgement
/// reached etcd. Then every key and value must be in our log, in entries received by msgappv2. A linearizable
/// read succeeds only if etcd got its heartbeat's context back.
#[test]
#[ignore = "long"]
fn a_thousand_puts_replicate_over_msgappv2_and_commit_with_our_acks() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|_| ());
    let mark = cluster.application().mark();
    let took = cluster.put_all(0..1_000);
    cluster.assert_arrived(0..1_000);
    assert_eq!(cluster.etcd.get(&key(500)), Ok(value(500)));
    println!("1,000 puts took {took:?}");
    cluster.print("after them");

    let tally = cluster.application().follower().tally.clone();
    assert!(tally.entries(Via::Msgapp) >= 1_000);
    assert_eq!(tally.messages(MessageType::MsgApp, Via::Pipeline), 0, "the stream was up all the time");
    assert!(tally.messages(MessageType::MsgHeartbeat, Via::Message) > 0);
    assert!(cluster.application().accepted() >= tally.messages(MessageType::MsgApp, Via::Msgapp));
    cluster.application().assert_quiet(mark);
    assert_sees_us(&cluster);
    cluster.finish();
}

/// Asserts from etcd's metrics that we are an active peer and that no message failed since its streams came
/// up.
fn assert_sees_us(cluster: &Cluster) {
    let us = format!("\"{}\"", cluster.us.id);
    assert!((cluster.etcd.metric("etcd_network_active_peers", &us) - 1.0).abs() < 0.5);
    assert!(cluster.etcd.metric("etcd_network_peer_received_bytes_total", &us) > 0.0);
    assert!(cluster.etcd.metric("etcd_network_peer_received_failures_total", &us) < 0.5);
    assert!((cluster.etcd.metric("etcd_server_is_leader", "") - 1.0).abs() < 0.5);
}

/// A short version of the test above, in one dialect.
fn etcd_understands(dialect: Dialect) {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::start(|config| config.dialect = dialect);
    let mark = cluster.application().mark();
    cluster.put_all(0..50);
    cluster.assert_arrived(0..50);
    assert_eq!(cluster.etcd.get(&key(49)), Ok(value(49)));
    cluster.print(&format!("{dialect:?}"));
    cluster.application().assert_quiet(mark);
    assert_sees_us(&cluster);
    cluster.finish();
}

#[test]
#[ignore = "long"]
fn etcd_understands_the_dialect_of_3_4() {
    etcd_understands(Dialect::V3_4);
}

#[test]
#[ignore = "long"]
fn etcd_understands_the_dialect_of_3_6() {
    etcd_understands(Dialect::V3_6);
}

#[test]
fn etcd_understands_the_dialect_of_3_7() {
    etcd_understands(Dialect::V3_7);
}

#[test]
#[ignore = "long"]
fn etcd_understands_the_full_dialect() {
    etcd_understands(Dialect::Full);
}

/// Goal: messages that etcd posts before streams are up are processed, and streams take over.
///
/// Method: our member dials an address where nothing listens, while etcd knows our address. etcd can only
/// post (votes, appends, heartbeats), and our responses use the stream that it opened. Then our member gets
/// the right URL.
#[test]
#[ignore = "long"]
fn messages_that_etcd_posts_are_processed_until_streams_are_up() {
    if server::is_missing() {
        return;
    }
    let mut cluster = Cluster::new();
    cluster.etcd.start();
    let nowhere = cluster.url(free_port(cluster.us.listen.ip()));
    cluster.start_ours_dialling(&nowhere, |_| ());
    cluster.etcd.put_until_it_works("posted", "put", LEADER_TIMEOUT);
    cluster.put_all(0..20);
    let tally = cluster.application().follower().tally.clone();
    assert!(tally.messages(MessageType::MsgVote, Via::Pipeline) > 0);
    assert!(tally.messages(MessageType::MsgHeartbeat, Via::Pipeline) > 0);
    assert!(tally.entries(Via::Pipeline) > 20);
    assert_eq!(tally.entries(Via::Msgapp) + tally.entries(Via::Message), 0);
    cluster.print("posted");

    let url = cluster.etcd.url();
    cluster.member().transport().update_peer(cluster.etcd_id, [url]).expect("a valid URL");
    cluster.wait_for_streams(0);
    cluster.put_all(20..40);
    cluster.assert_arrived(20..40);
    cluster.print("streamed");
    cluster.finish();
}

/// Goal: large appends arrive complete in both forms of msgappv2, and an empty log is filled.
///
/// Method: put 8 MiB of keys, stop both members and delete our log. etcd must restart as well, because it
/// does not resend entries that were acknowledged. Then it sends everything, one megabyte per message.
#[test]
#[ignore = "long"]
fn a_member_with_an_empty_log_is_sent_everything_in_large_appends() {
    if server::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(|_| ());
    let large: Vec<_> = (0..80).map(|n| n * 100 + 99).collect();
    for &n in &large {
        assert_eq!(cluster.etcd.put(&key(n), &value(n), PATIENCE), Ok(()));
    }
    cluster.stop_ours();
    cluster.etcd.kill();
    cluster.forget();
    cluster.start_ours(|_| ());
    cluster.etcd.start();
    cluster.etcd.put_until_it_works("again", "yes", LEADER_TIMEOUT);
    cluster.assert_arrived(large);
    cluster.print("all at once");
    let largest = cluster.application().follower().tally.largest;
    assert!(largest > 512 << 10, "the largest append held {largest} bytes");
    cluster.finish();
}
