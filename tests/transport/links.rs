//! Links: connections that carry both directions, which two raftring members agree on.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{CLUSTER, Member, NEVER, Pair, app, normalised, peer_stats};
use raftring::raftpb::{Message, MessageType};
use raftring::{Cores, CoresConfig, Direction, Event, Fault, Injection, Side, StreamKind, Via};
use raftring_testkit::{PATIENCE, wait_until};

/// Whether the `msgapp` and the `message` stream to this peer are links.
fn links(member: &Member, peer: u64) -> [bool; 2] {
    let stats = peer_stats(member.transport(), peer);
    [stats.msgapp.is_link, stats.message.is_link]
}

fn of_type(kind: MessageType, from: u64, to: u64, index: u64) -> Message {
    Message {
        r#type: Some(kind as i32),
        from: Some(from),
        to: Some(to),
        term: Some(7),
        index: Some(index),
        ..Message::default()
    }
}

#[test]
fn two_members_use_links_in_both_directions() {
    let pair = Pair::start();
    assert_eq!((links(&pair.one, 2), links(&pair.two, 1)), ([true; 2], [true; 2]));
    for index in 1..=300 {
        pair.one.transport().send([app(index, 7), of_type(MessageType::MsgHeartbeat, 1, 2, 0)]);
        pair.two.transport().send([of_type(MessageType::MsgAppResp, 2, 1, index)]);
    }
    let (mut appends, mut heartbeats) = (0, 0);
    while (appends, heartbeats) != (300, 300) {
        let got = pair.two.application.next(PATIENCE).expect("it arrives");
        assert_eq!(got.origin.peer.0, 1);
        if got.message.is(MessageType::MsgApp) {
            appends += 1;
            assert_eq!((got.origin.via, normalised(got.message)), (Via::Msgapp, normalised(app(appends, 7))));
        } else {
            heartbeats += 1;
            assert_eq!(got.origin.via, Via::Message);
        }
    }
    for index in 1..=300 {
        let got = pair.one.application.next(PATIENCE).expect("it arrives");
        assert_eq!((got.origin.via, got.message.index()), (Via::Message, index), "as on etcd's streams");
    }
    let down = |event: &Event| matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. });
    assert!(!pair.one.application.saw(down) && !pair.two.application.saw(down));
}

/// Appends that the application leaves must not keep the answers behind them from it.
#[test]
fn appends_and_answers_share_a_link_when_the_leader_changes() {
    let pair = Pair::start();
    for index in 1..=100 {
        pair.one.transport().send([app(index, 7), of_type(MessageType::MsgAppResp, 1, 2, index)]);
    }
    let got: Vec<_> = (0..200).map(|_| pair.two.application.next(PATIENCE).expect("it arrives")).collect();
    for (via, kind) in [(Via::Msgapp, MessageType::MsgApp), (Via::Message, MessageType::MsgAppResp)] {
        let of_kind: Vec<_> = got.iter().filter(|got| got.message.is(kind)).collect();
        assert_eq!(of_kind.len(), 100);
        assert!(of_kind.iter().all(|got| got.origin.via == via));
        assert!(of_kind.is_sorted_by_key(|got| got.message.index()));
    }
}

#[test]
fn a_member_without_links_gets_etcds_streams() {
    for without in [1, 2] {
        let pair = Pair::start_with(|config| config.links = config.id.0 != without);
        assert_eq!((links(&pair.one, 2), links(&pair.two, 1)), ([false; 2], [false; 2]));
        pair.one.transport().send([app(1, 7)]);
        assert_eq!(pair.two.application.next(PATIENCE).expect("it arrives").origin.via, Via::Msgapp);
    }
}

#[test]
fn a_disconnect_of_one_direction_replaces_links_by_streams() {
    let pair = Pair::start();
    let id =
        pair.one.transport().inject(Injection::new(Fault::Disconnect).side(Side::Sending)).expect("valid");
    let is_up = |direction: Direction| {
        let events = pair.one.application.events.lock().expect("no panic");
        let last = events.iter().rev().find_map(|event| match event {
            Event::StreamUp { direction: found, .. } if *found == direction => Some(true),
            Event::ReaderDown { .. } if direction == Direction::Reader => Some(false),
            Event::WriterDown { .. } if direction == Direction::Writer => Some(false),
            _ => None,
        });
        last == Some(true)
    };
    wait_until("member 2 can send", || links(&pair.two, 1) == [false; 2] && is_up(Direction::Reader));
    assert!(!is_up(Direction::Writer));
    pair.two.transport().send([of_type(MessageType::MsgHeartbeat, 2, 1, 5)]);
    assert_eq!(pair.one.application.next(PATIENCE).expect("it arrives").message.index(), 5);
    assert!(pair.one.transport().mend(id));
    wait_until("member 1 can send", || is_up(Direction::Writer));
    pair.one.transport().send([of_type(MessageType::MsgHeartbeat, 1, 2, 6)]);
    assert_eq!(pair.two.application.next(PATIENCE).expect("it arrives").message.index(), 6);
}

#[test]
fn links_come_back_after_a_restart_of_either_member() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let any = "127.0.0.1:0".parse().expect("an address");
    let mut members = [Member::start(1, &cores, any, |_| ()), Member::start(2, &cores, any, |_| ())];
    members[0].add(&members[1]);
    members[1].add(&members[0]);
    for round in 0..6 {
        wait_until("links are up", || {
            links(&members[0], 2) == [true; 2] && links(&members[1], 1) == [true; 2]
        });
        members[0].transport().send([app(round + 1, 7)]);
        assert_eq!(members[1].application.next(PATIENCE).expect("it arrives").message.index(), round);
        let [one, two] = &mut members;
        let (restarted, other) = if round % 2 == 0 { (one, two) } else { (two, one) };
        let address = restarted.transport().local_addr().expect("it listens");
        assert!(restarted.transport().stop().wait(PATIENCE));
        restarted.restart(&cores, address, &[&*other]);
    }
    for member in &members {
        assert!(member.transport().stop().wait(PATIENCE));
    }
}

#[test]
fn the_last_messages_before_a_stop_arrive() {
    for _ in 0..10 {
        let pair = Pair::start();
        let sent = pair.one.transport().send((1..=1_000).map(|index| app(index, 7))).accepted;
        assert_eq!(sent, 1_000);
        assert!(pair.one.transport().stop().wait(PATIENCE));
        let lost: usize = pair.one.application.events.lock().expect("no panic").iter().map(dropped).sum();
        let arrived = (lost..sent).map_while(|_| pair.two.application.next(PATIENCE)).count();
        assert_eq!(arrived + lost, sent);
        assert!(pair.two.application.next(Duration::ZERO).is_none());
    }
}

fn dropped(event: &Event) -> usize {
    if let Event::Dropped { messages, .. } = event { *messages } else { 0 }
}

/// A server that answers every request with `answer`, and then with silence. Returns the requests.
fn silent_server(answer: &'static str) -> (SocketAddr, std::sync::mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let (requests, received) = std::sync::mpsc::channel();
    thread::spawn(move || {
        let mut kept = Vec::new();
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                if stream.read(&mut byte).unwrap_or(0) == 0 {
                    break;
                }
                request.push(byte[0]);
            }
            let _ = stream.write_all(answer.as_bytes());
            if requests.send(String::from_utf8_lossy(&request).into_owned()).is_err() {
                return;
            }
            kept.push(stream);
        }
    });
    (address, received)
}

/// A proxy may pass the options of `Connection` on and then wait for the end of the request.
#[test]
fn etcds_streams_are_used_if_a_confirmed_link_stays_silent() {
    const CONFIRMED: &str = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Server-Version: 3.5.0\r\n\
                             Connection: raftring-link\r\n\r\n";
    let (server, requests) = silent_server(CONFIRMED);
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let any = "127.0.0.1:0".parse().expect("an address");
    let member = Member::start(1, &cores, any, |config| {
        // The server must confirm the link within this time.
        config.dial_timeout = Duration::from_millis(1_500);
        config.probe_interval = None;
    });
    member.transport().add_peer(2, [format!("http://{server}")]).expect("a valid peer");
    let streams = || requests.recv_timeout(PATIENCE).expect("a request");
    let offers = |request: &String| request.contains("raftring-link");
    let [first, second]: [String; 2] = [streams(), streams()];
    assert!(offers(&first) && offers(&second), "{first}");
    let [third, fourth] = [streams(), streams()];
    assert!(!offers(&third) && !offers(&fourth), "{third}");
    assert!(member.transport().stop().wait(PATIENCE));
}

/// HAProxy passes the option and its confirmation on, but nothing that the client sends behind its request.
#[test]
fn a_link_through_a_proxy_is_replaced_by_a_stream_at_once() {
    const PROXIED: [&str; 2] = [
        "HTTP/1.1 200 OK\r\nx-etcd-cluster-id: 1a2b\r\nx-server-version: 3.5.0\r\nconnection: raftring-link\r\n\
         connection: close\r\n\r\n",
        "HTTP/1.1 200 OK\r\nx-etcd-cluster-id: 1a2b\r\nx-server-version: 3.5.0\r\nconnection: raftring-link\r\n\
         transfer-encoding: chunked\r\n\r\n",
    ];
    for answer in PROXIED {
        let (server, requests) = silent_server(answer);
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let any = "127.0.0.1:0".parse().expect("an address");
        let member = Member::start(1, &cores, any, |config| {
            config.dial_timeout = NEVER;
            config.probe_interval = None;
        });
        member.transport().add_peer(2, [format!("http://{server}")]).expect("a valid peer");
        let offers: Vec<_> = (0..4)
            .map(|_| requests.recv_timeout(PATIENCE).expect("a request").contains("raftring-link"))
            .collect();
        assert_eq!(offers.iter().filter(|offers| **offers).count(), 2, "one of each stream: {offers:?}");
        assert!(member.transport().stop().wait(PATIENCE));
    }
}

/// Sends a request for a link as member 3 of member 1, and returns the response.
fn dial(member: &Member, kind: StreamKind) -> (TcpStream, String) {
    let transport = member.transport();
    transport.add_peer(3, ["http://127.0.0.1:1"]).expect("a valid peer");
    let mut stream = TcpStream::connect(transport.local_addr().expect("it listens")).expect("it accepts");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let path = if kind == StreamKind::Msgapp { "msgapp" } else { "message" };
    write!(
        stream,
        "GET /raft/stream/{path}/3 HTTP/1.1\r\nHost: a\r\nX-Etcd-Cluster-Id: {CLUSTER:x}\r\nX-Raft-To: 1\r\n\
         X-Server-Version: 3.5.0\r\nConnection: Raftring-Link\r\n\r\n"
    )
    .expect("it takes a request");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("a response");
        head.push(byte[0]);
    }
    (stream, String::from_utf8(head).expect("ASCII"))
}

/// The hello of `docs/transport/link.md`, with the number 9 as `start`.
const HELLO: [u8; 32] = {
    let mut frame = [0; 32];
    frame[0] = 24;
    frame[8] = 9;
    frame
};

#[test]
fn a_client_gets_a_link_by_the_documented_bytes() {
    let pair = Pair::start();
    let (mut stream, head) = dial(&pair.one, StreamKind::Msgapp);
    assert!(
        head.contains("\r\nConnection: raftring-link\r\n") && !head.contains("Transfer-Encoding"),
        "{head}"
    );
    stream.write_all(&HELLO).expect("it is sent");
    let features = if cfg!(feature = "zstd") { 9 } else { 1 };
    let mut hello = [0; 32];
    stream.read_exact(&mut hello).expect("a hello");
    assert_eq!(
        (&hello[..8], &hello[16..]),
        (&HELLO[..8], &[1_u64, features].map(u64::to_le_bytes).concat()[..])
    );
    wait_until("the link is up", || links(&pair.one, 3) == [true, false]);

    // An append with one entry, as the document draws it.
    let mut append = vec![8 + 32 + 16 + 1, 0, 0, 0, 1, 0, 0, 0];
    for number in [0_u64, 7, 7, 4, 3] {
        append.extend(number.to_le_bytes());
    }
    append.extend([1, 0, 0, 0, 0, 1, 0, 0]);
    append.extend(7_u64.to_le_bytes());
    append.push(b'x');
    stream.write_all(&append).expect("it is sent");
    let got = pair.one.application.next(PATIENCE).expect("it arrives").message;
    let wanted = Message { from: Some(3), to: Some(1), commit: Some(3), ..app(5, 7) };
    assert_eq!(normalised(got), normalised(wanted));

    // An orderly end.
    stream.write_all(&[0, 0, 0, 0, 6, 0, 0, 0]).expect("it is sent");
    let ended = |event: &Event| matches!(event, Event::ReaderDown { peer, reason: raftring::ReadError::Eof, .. } if peer.0 == 3);
    wait_until("the link has ended", || pair.one.application.saw(ended));
}

#[test]
fn a_client_without_a_hello_is_closed_in_time() {
    let pair = Pair::start_with(|config| config.dial_timeout = Duration::from_millis(500));
    for first in [&b""[..], b"GET / HTTP/1.1\r\n\r\n", &[0xff; 64], &HELLO[..20]] {
        let (mut stream, _) = dial(&pair.one, StreamKind::Message);
        stream.write_all(first).expect("it is sent");
        let began = Instant::now();
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest);
        assert!(rest.is_empty(), "{first:?}");
        assert!(began.elapsed() < PATIENCE / 2, "{first:?}");
        assert_eq!(links(&pair.one, 3), [false; 2]);
    }
}
