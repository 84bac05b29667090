//! Round-trip times measured on the streams' own connections, between raftring members and with other
//! clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::{Pair, app, peer_stats};
use raftring::raftpb::{Entry, Message};
use raftring::{Event, RoundTrips};
use raftring_testkit::{PATIENCE, wait_until};

fn round_trips(pair: &Pair) -> [Option<RoundTrips>; 2] {
    [(&pair.one, 2), (&pair.two, 1)].map(|(member, peer)| peer_stats(member.transport(), peer).round_trips)
}

#[test]
fn two_raftring_members_measure_round_trips_without_messages() {
    let pair = Pair::start_with(|config| config.heartbeat_interval = Duration::from_millis(200));
    // A pause of the machine slows only a few measurements, so look at the median.
    let is_measured =
        |found: &RoundTrips| found.count() >= 6 && found.quantile(0.5) < Duration::from_millis(500);
    wait_until("both have measured", || {
        round_trips(&pair).iter().all(|found| found.as_ref().is_some_and(is_measured))
    });
    for found in round_trips(&pair).into_iter().flatten() {
        println!("{found:?}");
        assert!(found.quantile(0.5) > Duration::ZERO, "a round trip takes time");
        assert!(found.quantile(0.5) <= found.max());
    }
    // The streams still carry messages, and none is lost.
    assert_eq!(pair.one.transport().send((1..=100).map(|index| app(index, 1))).accepted, 100);
    for index in 1..=100 {
        let got = pair.two.application.next(PATIENCE).expect("it arrives");
        assert_eq!(got.message.index(), index - 1);
    }
    let down = |event: &Event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. });
    assert!(!pair.one.application.saw(down) && !pair.two.application.saw(down));
}

/// A thread that uses the encoder when a heartbeat arrives delays the echo, but not until the next heartbeat.
#[test]
#[ignore = "long"]
fn busy_senders_do_not_lengthen_round_trips() {
    const INTERVAL: Duration = Duration::from_millis(500);
    let pair = Pair::start_with(|config| config.heartbeat_interval = INTERVAL);
    let payload = Entry { data: Some(vec![0; 1 << 20].into()), ..Entry::default() };
    let busy = Message { from: Some(2), to: Some(1), entries: vec![payload], ..app(1, 1) };
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    pair.two.transport().send_ref([&busy]);
                }
            });
        }
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                pair.one.application.next(Duration::from_millis(1));
            }
        });
        // The threads must end before the test can fail, because the scope waits for them.
        let waits = scope.spawn(|| {
            wait_until("most are short", || {
                let found = peer_stats(pair.one.transport(), 2).round_trips;
                found.is_some_and(|found| found.count() >= 16 && found.quantile(0.9) < INTERVAL)
            });
        });
        let outcome = waits.join();
        is_over.store(true, Ordering::Relaxed);
        assert!(outcome.is_ok(), "{:?}", peer_stats(pair.one.transport(), 2).round_trips);
    });
}

#[test]
fn round_trips_are_not_measured_if_one_end_disables_them() {
    let pair = Pair::start_with(|config| {
        config.heartbeat_interval = Duration::from_millis(200);
        config.stream_round_trips = config.id.0 == 1;
    });
    let heartbeats = || peer_stats(pair.one.transport(), 2).message.writer.heartbeats;
    wait_until("heartbeats were sent", || heartbeats() >= 5);
    assert!(round_trips(&pair).iter().all(Option::is_none));
}

/// Opens member 1's `message` stream with a custom `Connection` header. Uses another peer id, because member
/// 2 would dial again and replace the stream.
fn dial(pair: &Pair, connection: &str) -> (TcpStream, String) {
    let one = pair.one.transport();
    one.add_peer(3, ["http://127.0.0.1:1"]).expect("a valid peer");
    let mut stream = TcpStream::connect(one.local_addr().expect("it listens")).expect("it accepts");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    write!(
        stream,
        "GET /raft/stream/message/3 HTTP/1.1\r\nHost: a\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Raft-To: 1\r\n\
         X-Server-Version: 3.5.0\r\n{connection}\r\n"
    )
    .expect("it takes a request");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("an answer");
        head.push(byte[0]);
    }
    (stream, String::from_utf8(head).expect("ASCII"))
}

#[test]
fn a_client_that_does_not_offer_echoes_may_not_send_any() {
    let pair = Pair::start();
    let (mut stream, head) = dial(&pair, "");
    assert!(head.starts_with("HTTP/1.1 200 ") && !head.contains("echo"), "{head}");
    stream.write_all(b"\x01").expect("it is sent");
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest);
    let wanted = "the peer closed the connection";
    let reported = |event: &Event| matches!(event, Event::WriterDown { reason, .. } if reason == wanted);
    wait_until("the connection is over", || pair.one.application.saw(reported));
}

#[test]
fn unsolicited_echoes_close_the_connection_and_are_not_measured() {
    let pair = Pair::start();
    let (mut stream, head) = dial(&pair, "Connection: raftring-echo\r\n");
    assert!(head.contains("\r\nConnection: raftring-echo\r\n"), "{head}");
    stream.write_all(&[7; 1000]).expect("it is sent");
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest);
    let wanted = "the peer sent an invalid echo";
    let reported = |event: &Event| matches!(event, Event::WriterDown { reason, .. } if reason == wanted);
    wait_until("the connection is over", || pair.one.application.saw(reported));
}
