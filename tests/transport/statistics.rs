//! Statistics in etcd's JSON format, after exchanges over real sockets.

use std::sync::Arc;

use crate::common::client::{Request, exchange};
use crate::common::{Pair, app, peer_stats};
use bytes::Bytes;
use raftring::internals::MINIMUM_START;
use raftring::raftpb::{Message, MessageType};
use raftring::{Dialect, MemberId, RaftState, Responder, Response, StreamKind};
use raftring_testkit::{PATIENCE, wait_until};
use serde_json::Value;

fn parse(json: &str) -> Value {
    serde_json::from_str(json).expect("JSON")
}

fn exchange_appends(pair: &Pair, count: u64) {
    pair.one.transport().send((1..=count).map(|index| app(index, 3)));
    for _ in 0..count {
        pair.two.application.next(PATIENCE).expect("it comes");
    }
}

#[test]
fn every_append_is_a_success_of_its_follower_and_nothing_else_is() {
    let pair = Pair::start();
    let one = pair.one.transport();
    let before = &one.leader_stats().followers;
    assert_eq!((before.len(), before[0].0, before[0].1.success_count()), (1, MemberId(2), 0));
    assert_eq!(before[0].1.minimum(), MINIMUM_START);
    exchange_appends(&pair, 300);
    let heartbeat =
        Message { r#type: Some(MessageType::MsgHeartbeat as i32), entries: Vec::new(), ..app(1, 3) };
    one.send([heartbeat]);
    pair.two.application.next(PATIENCE).expect("the heartbeat");

    wait_until("each is counted", || one.leader_stats().followers[0].1.success_count() == 300);
    let stats = one.leader_stats();
    let follower = &stats.followers[0].1;
    assert_eq!((stats.leader, follower.fail_count()), (MemberId(1), 0));
    assert!(follower.minimum() > 0.0 && follower.minimum() <= follower.average());
    assert!(follower.average() <= follower.maximum() && follower.maximum() < 60_000.0);
    assert!(follower.current() >= follower.minimum() && follower.current() <= follower.maximum());
    assert!(follower.standard_deviation() <= follower.maximum());
    let reported = parse(&stats.to_json());
    assert_eq!(reported["leader"], "1");
    assert_eq!(reported["followers"]["2"]["counts"]["success"], 300);
    assert_eq!(reported["followers"]["2"]["latency"]["maximum"].as_f64(), Some(follower.maximum()));
}

/// Two members that have links, and that replicate to each other.
fn linked() -> Pair {
    let answer = |_: MemberId, body: Bytes, responder: Responder| responder.respond(body);
    let pair = Pair::start_with(|config| config.requests = Some(Arc::new(answer)));
    for (member, peer) in [(&pair.one, 2), (&pair.two, 1)] {
        wait_until("links are up", || peer_stats(member.transport(), peer).msgapp.is_link);
    }
    pair
}

#[test]
fn answers_and_requests_on_a_link_are_no_appends() {
    const ANSWER_BYTES: usize = 1_000;
    let pair = linked();
    let (one, two) = (pair.one.transport(), pair.two.transport());
    let answer = Message {
        r#type: Some(MessageType::MsgAppResp as i32),
        entries: Vec::new(),
        context: Some(vec![7; ANSWER_BYTES].into()),
        ..app(1, 3)
    };
    let mut index = 0;
    wait_until("there is a rate", || {
        let request = one.request(2, StreamKind::Msgapp, vec![7; ANSWER_BYTES], PATIENCE);
        index += 1;
        one.send([app(index, 3), answer.clone()]);
        (0..2).for_each(|_| _ = pair.two.application.next(PATIENCE).expect("it comes"));
        request.and_then(Response::wait).expect("it is answered");
        two.server_stats().received.per_second > 0.0
    });
    wait_until("each append is counted", || one.leader_stats().followers[0].1.success_count() >= index);
    assert_eq!(one.leader_stats().followers[0].1.success_count(), index);
    wait_until("received ones, too", || two.server_stats().received.count >= index);
    let received = two.server_stats().received;
    assert_eq!(received.count, index);
    assert!(received.bytes_per_second < received.per_second * ANSWER_BYTES as f64, "{received:?}");
}

#[test]
fn the_bytes_of_requests_count_as_received_from_their_sender() {
    const REQUEST_BYTES: usize = 100_000;
    let pair = linked();
    let response = pair.one.transport().request(2, StreamKind::Message, vec![7; REQUEST_BYTES], PATIENCE);
    assert_eq!(response.and_then(Response::wait).map(|body| body.len()), Ok(REQUEST_BYTES));
    for (member, line) in [
        (&pair.one, "etcd_network_peer_received_bytes_total{From=\"2\"} "),
        (&pair.two, "etcd_network_peer_received_bytes_total{From=\"1\"} "),
    ] {
        wait_until(line, || {
            let text = member.transport().metrics_text();
            let bytes = text.lines().find_map(|found| found.strip_prefix(line));
            bytes.is_some_and(|bytes| bytes.parse::<usize>().expect("a number") >= REQUEST_BYTES)
        });
    }
}

#[test]
fn follower_statistics_survive_a_move_and_are_deleted_with_the_peer() {
    let pair = Pair::start();
    let one = pair.one.transport();
    exchange_appends(&pair, 10);
    wait_until("each is counted", || one.leader_stats().followers[0].1.success_count() == 10);
    let core = one.core_of(2).expect("a peer");
    let other = (core + 1) % pair.cores.count();
    assert!(one.move_peer(2, other).expect("there is such a core").wait(PATIENCE));
    assert_eq!(one.leader_stats().followers[0].1.success_count(), 10);
    assert!(one.remove_peer(2).wait(PATIENCE));
    assert_eq!(one.leader_stats().followers, []);
    one.add_peer(2, [pair.two.url()]).expect("a valid peer");
    assert_eq!(one.leader_stats().followers[0].1.success_count(), 0, "the statistics start again");
    assert!(one.metrics_text().contains("etcd_network_peer_sent_bytes_total{To=\"2\"}"), "counters do not");
}

#[test]
fn server_statistics_count_appends_of_every_transport_and_name_the_leader() {
    let pair = Pair::start_with(|config| config.name = "infra1".to_owned());
    let (one, two) = (pair.one.transport(), pair.two.transport());
    assert_eq!(parse(&one.server_stats().to_json())["state"], "StateFollower");
    assert_eq!(parse(&one.server_stats().to_json())["leaderInfo"]["leader"], "");
    exchange_appends(&pair, 50);
    let post = Request::post().header("Connection", "close");
    let body = prost::Message::encode_to_vec(&Message { from: Some(1), ..app(51, 3) });
    exchange(two.local_addr().expect("it listens"), &post.body(&body));
    pair.two.application.next(PATIENCE).expect("what was posted");
    one.tell_leadership(RaftState::Leader, Some(MemberId(1)));
    two.tell_leadership(RaftState::Follower, Some(MemberId(1)));

    wait_until("all are counted", || {
        (one.server_stats().sent.count, two.server_stats().received.count) >= (50, 51)
    });
    let (leader, follower) = (one.server_stats(), two.server_stats());
    assert_eq!((leader.sent.count, leader.received.count), (50, 0));
    assert_eq!((follower.sent.count, follower.received.count), (0, 51));
    let reported = parse(&leader.to_json());
    let expected = [
        ("name", Value::from("infra1")),
        ("id", Value::from("1")),
        ("state", Value::from("StateLeader")),
        ("sendAppendRequestCnt", Value::from(50)),
        ("recvAppendRequestCnt", Value::from(0)),
    ];
    for (name, value) in expected {
        assert_eq!(reported[name], value, "{name}");
    }
    assert_eq!(reported["leaderInfo"]["leader"], "1");
    for time in [&reported["startTime"], &reported["leaderInfo"]["startTime"]] {
        assert!(time.as_str().is_some_and(|time| time.ends_with('Z')), "{time}");
    }
    assert!(reported["leaderInfo"]["uptime"].as_str().is_some_and(|uptime| uptime.ends_with('s')));
    assert_eq!(parse(&follower.to_json())["state"], "StateFollower");
}

/// A rate needs two points in time, so the application sends several batches.
#[test]
fn send_rates_are_reported_only_while_appends_are_sent() {
    let pair = Pair::start_with(|config| config.dialect = Dialect::V3_6);
    let one = pair.one.transport();
    let mut index = 0;
    wait_until("there is a rate", || {
        index += 1;
        one.send([app(index, 3)]);
        let stats = one.server_stats();
        stats.sent.per_second > 0.0 && stats.sent.bytes_per_second > stats.sent.per_second
    });
    wait_until("the rate drops to 0", || one.server_stats().sent.per_second == 0.0);
    assert!(!one.server_stats().to_json().contains("sendPkgRate"), "0 is left out");
}
