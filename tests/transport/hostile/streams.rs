//! Peers that open a stream and then misbehave.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use raftring::raftpb::Message;
use raftring::{Direction, Event};
use raftring_testkit::{PATIENCE, wait_until, wait_within};

use super::server::Attacked;
use crate::common::client::{
    Request, SOON, connect, exchange, is_open, read_head, read_to_end, time_to_close,
};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{NEVER, app};

const PATH: &str = "/raft/stream/msgapp/2";

/// Opens an outgoing stream of member 1 as member 2.
fn dial(attacked: &Attacked, path: &str) -> TcpStream {
    let mut stream = connect(attacked.address());
    stream.write_all(Request::stream(path).text().as_bytes()).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 200 OK"));
    stream
}

fn is_up(event: &Event) -> bool {
    matches!(event, Event::StreamUp { peer, direction: Direction::Writer, .. } if peer.0 == 2)
}

fn writers_down(attacked: &Attacked) -> usize {
    let events = attacked.one.application.events.lock().expect("no panic");
    events.iter().filter(|event| matches!(event, Event::WriterDown { peer, .. } if peer.0 == 2)).count()
}

#[test]
fn stop_does_not_wait_for_a_client_that_never_closes() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let mut streams = [PATH, "/raft/stream/message/2"].map(|path| dial(&attacked, path));
    wait_until("it is up", || attacked.one.application.saw(is_up));
    assert!(attacked.one.transport().stop().wait(SOON), "it stops");
    for stream in &mut streams {
        // The chunked body ends as etcd ends it.
        assert!(read_to_end(stream).ends_with(b"0\r\n\r\n"));
    }
}

#[test]
fn a_closed_connection_is_noticed_without_a_write() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    drop(dial(&attacked, PATH));
    wait_until("it is down", || writers_down(&attacked) == 1);
    attacked.assert_recovers();
}

#[test]
fn a_client_that_sends_data_on_a_stream_is_disconnected() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let mut stream = dial(&attacked, PATH);
    stream.write_all(b"POST /raft HTTP/1.1\r\n").expect("sent");
    assert!(time_to_close(&mut stream) < PATIENCE);
    wait_until("it is down", || writers_down(&attacked) == 1);
    attacked.assert_recovers();
}

#[test]
fn data_after_a_stream_request_closes_the_connection() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let mut stream = connect(attacked.address());
    stream.write_all((Request::stream(PATH).text() + "more").as_bytes()).expect("sent");
    assert!(time_to_close(&mut stream) < SOON);
    attacked.assert_recovers();
}

/// Sends 125 MiB to the attacker, and returns how many messages were refused.
fn flood(attacked: &Attacked, after_each: impl Fn()) -> usize {
    let payload: bytes::Bytes = vec![7; 64 << 10].into();
    let mut refused = 0;
    for index in 1..=2_000 {
        let mut message = app(index, 1);
        message.entries[0].data = Some(payload.clone());
        refused += attacked.one.transport().send([message]).dropped;
        after_each();
    }
    refused
}

#[test]
fn a_client_that_does_not_read_uses_no_more_memory_than_its_send_queue() {
    let attacked = Attacked::start_with(|config| {
        config.write_timeout = NEVER;
        config.lane_bytes_max = 4 << 20;
    });
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let stream = dial(&attacked, PATH);
    wait_until("it is up", || attacked.one.application.saw(is_up));
    let before = attacked.blocks();
    let refused = flood(&attacked, || assert!(attacked.one.transport().queued(2).1 <= 4 << 20));
    assert!(refused > 0, "the queue is bounded");
    assert!(attacked.blocks() < before + (4 << 20), "{} over {before}", attacked.blocks());
    attacked.assert_undisturbed();
    drop(stream);
    attacked.assert_recovers();
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let attacked = Attacked::start_with(|config| config.write_timeout = Duration::from_millis(500));
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let stream = dial(&attacked, PATH);
    wait_until("it is up", || attacked.one.application.saw(is_up));
    flood(&attacked, || ());
    attacked.assert_undisturbed();
    wait_until("the stream is closed", || writers_down(&attacked) == 1);
    wait_until("raft is notified", || {
        attacked.one.application.unreachable.lock().expect("no panic").contains(&2.into())
    });
    drop(stream);
    attacked.assert_recovers();
}

#[test]
fn stop_waits_no_longer_than_the_write_timeout_for_a_client_that_does_not_read() {
    let attacked = Attacked::start_with(|config| config.write_timeout = Duration::from_millis(500));
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let _stream = dial(&attacked, PATH);
    wait_until("it is up", || attacked.one.application.saw(is_up));
    for index in 1..=200 {
        let mut message = app(index, 1);
        message.entries[0].data = Some(vec![7; 64 << 10].into());
        attacked.one.transport().send([message]);
    }
    assert!(attacked.one.transport().stop().wait(SOON), "it stops");
}

#[test]
fn only_the_newest_of_rapidly_replaced_streams_stays_open() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let asks = Request::stream(PATH).text();
    let ask = || {
        let mut stream = connect(attacked.address());
        stream.write_all(asks.as_bytes()).expect("sent");
        // Waits for a response on another connection, so that a slow core reads the requests in this order.
        exchange(attacked.address(), b"GET /raft/probing HTTP/1.0\r\n\r\n");
        std::thread::sleep(Duration::from_millis(20));
        stream
    };
    let streams: Vec<_> = std::iter::repeat_with(ask).take(29).collect();
    let mut newest = ask();
    assert!(read_head(&mut newest).starts_with("HTTP/1.1 200 OK"));
    for mut old in streams {
        assert!(time_to_close(&mut old) < PATIENCE);
    }
    assert!(is_open(&newest));
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn a_member_that_reconnects_too_often_must_wait_and_only_its_newest_connection_is_kept() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let asks = Request::stream(PATH).text();
    let ask = || {
        let mut stream = connect(attacked.address());
        stream.write_all(asks.as_bytes()).expect("sent");
        stream.set_read_timeout(Some(Duration::from_secs(3))).expect("a timeout");
        stream
    };
    let is_answered = |stream: &TcpStream| stream.peek(&mut [0]).is_ok();
    // More than 60 replacements in a minute are too many; at 100 ms each this takes some seconds.
    let waiting: Vec<_> = std::iter::repeat_with(ask).take(100).skip_while(is_answered).take(5).collect();
    assert_eq!(waiting.len(), 5, "the penalty began");
    let open = || waiting.iter().filter(|stream| is_open(stream)).count();
    // The penalty lasts 30 s, so this is not its end.
    wait_within(Duration::from_secs(20), "only the newest waiting connection is kept", || open() == 1);
    attacked.assert_undisturbed();
    assert_eq!(open(), 1, "the newest stays");
    assert!(attacked.one.transport().remove_peer(2).wait(SOON), "removing the peer ends the wait");
    attacked.assert_recovers();
}

#[test]
fn messages_to_a_member_that_left_are_reported_once() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    // The peer's own core sends, because otherwise it could fail a connect meanwhile, which empties the whole queue.
    let transport = attacked.one.transport().clone();
    let core = transport.core_of(2).expect("a peer");
    let (result, results) = std::sync::mpsc::channel();
    let send = move || async move { _ = result.send(transport.send((1..=100).map(|index| app(index, 1)))) };
    attacked.cores.spawn(core, send).expect("a core");
    let sent = results.recv().expect("the task runs");
    assert_eq!(sent.accepted + sent.dropped, 100);
    assert!((51..=52).contains(&sent.accepted), "no stream is up, and {} may be posted", sent.accepted);
    let events = || attacked.one.application.events.lock().expect("no panic");
    let unknown = attacked.one.transport().send([Message { to: Some(99), ..app(1, 1) }]);
    assert_eq!(unknown.dropped, 1);
    wait_until("all are reported", || {
        let events = events();
        let dropped = events.iter().filter_map(|event| match event {
            Event::Dropped { peer, messages, .. } if peer.0 == 2 => Some(*messages),
            _ => None,
        });
        dropped.sum::<usize>() == 100
    });
    attacked.assert_recovers();
}
