//! Connections that never send a valid request, and limits on unknown senders.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use prost::Message as _;
use raftring::Event;
use raftring::raftpb::{Message, MessageType};
use raftring_testkit::{PATIENCE, wait_until};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use socket2::SockRef;

use super::server::Attacked;
use crate::common::client::{Request, connect, connect_from, exchange, is_open, read_head, read_to_end};
use crate::common::dead_endpoint::DeadEndpoint;

#[test]
fn a_connection_that_does_not_speak_http_is_closed_without_a_response() {
    let attacked = Attacked::start();
    for noise in [&b"\x00\x00\x00\x00"[..], b"get / http", b"\r\n\r\n", b"\x80\x2e\x01", b"\xff"] {
        assert_eq!(exchange(attacked.address(), noise), "", "{noise:?}");
    }
    wait_until("each was reported", || {
        let events = attacked.one.application.events.lock().expect("no panic");
        events.iter().filter(|e| matches!(e, Event::ConnectionDropped { reason: "not HTTP", .. })).count()
            == 5
    });
    attacked.assert_recovers();
}

#[test]
fn a_client_that_resets_its_connection_instead_of_closing_it_is_not_reported() {
    let attacked = Attacked::start();
    for _ in 0..5 {
        let stream = connect(attacked.address());
        SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("it is open");
    }
    assert_eq!(exchange(attacked.address(), b"noise"), "");
    // The members themselves connect from 127.0.0.1, and may drop a second link.
    let is_member = |from: &SocketAddr| from.ip() == Ipv4Addr::LOCALHOST;
    let dropped = |event: &Event| matches!(event, Event::ConnectionDropped { from, .. } if !is_member(from));
    wait_until("the noise was reported", || attacked.one.application.saw(dropped));
    let events = attacked.one.application.events.lock().expect("no panic").clone();
    assert_eq!(events.iter().filter(|event| dropped(event)).count(), 1, "{events:?}");
    attacked.assert_recovers();
}

#[test]
fn a_tls_client_is_told_that_the_port_is_plain() {
    let attacked = Attacked::start();
    let answer = exchange(attacked.address(), b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
    assert!(answer.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{answer}");
    assert!(answer.ends_with("TLS on a port that speaks plain HTTP\n"), "{answer}");
    attacked.assert_recovers();
}

#[test]
fn http_2_is_rejected() {
    let attacked = Attacked::start();
    let answer = exchange(attacked.address(), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
    assert!(answer.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{answer}");
    assert!(answer.ends_with("neither HTTP/1.1 nor HTTP/1.0\n"), "{answer}");
    attacked.assert_recovers();
}

#[test]
fn random_bytes_are_harmless() {
    let attacked = Attacked::start();
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..500 {
        let mut noise = vec![0; random.random_range(0..600)];
        random.fill(&mut noise[..]);
        if random.random_bool(0.5) {
            noise.splice(0..0, *b"GET /raft ");
        }
        let mut stream = connect(attacked.address());
        let _ = stream.write_all(&noise);
    }
    attacked.assert_recovers();
}

#[test]
fn an_oversized_request_head_is_rejected_before_it_is_buffered() {
    let attacked = Attacked::start();
    let before = attacked.blocks();
    let long = format!("GET / HTTP/1.1\r\nX: {}", "x".repeat(1 << 20));
    let many = format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(1_000));
    for (bomb, words) in [(long, "longer than 8192 bytes"), (many, "more than 32 headers")] {
        let answer = exchange(attacked.address(), bomb.as_bytes());
        // The response may be lost because data is still being sent.
        assert!(answer.is_empty() || answer.contains(words), "{answer}");
    }
    let refused = |words: &'static str| move |event: &Event| matches!(event, Event::RequestRefused { refusal, .. } if refusal.text().contains(words));
    wait_until("both were reported", || {
        attacked.one.application.saw(refused("longer than"))
            && attacked.one.application.saw(refused("more than 32"))
    });
    assert!(attacked.blocks() < before + (1 << 20));
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn a_request_head_sent_too_slowly_is_closed_after_five_seconds() {
    let attacked = Attacked::start();
    let began = Instant::now();
    let mut stream = connect(attacked.address());
    let mut dripping = stream.try_clone().expect("a descriptor");
    let drip = thread::spawn(move || {
        for byte in "GET /raft HTTP/1.1\r\nHost: a\r\n".bytes().cycle() {
            if dripping.write_all(&[byte]).is_err() {
                return;
            }
            thread::sleep(Duration::from_millis(100));
        }
    });
    read_to_end(&mut stream);
    let took = began.elapsed();
    // An idle connection is closed after ten seconds.
    assert!((5_000..10_000).contains(&took.as_millis()), "{took:?}");
    drop(stream);
    drip.join().expect("no panic");
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn an_idle_connection_is_closed_after_ten_seconds() {
    let attacked = Attacked::start();
    let began = Instant::now();
    read_to_end(&mut connect(attacked.address()));
    let took = began.elapsed();
    assert!((10_000..20_000).contains(&took.as_millis()), "{took:?}");
    attacked.assert_recovers();
}

#[test]
#[ignore = "long"]
fn the_oldest_idle_connection_of_an_address_is_closed_at_the_limit() {
    let attacked = Attacked::start_with(|config| config.handshakes_max = 41);
    let address = Ipv4Addr::new(127, 2, 0, 1);
    let other = connect(attacked.address());
    let mut idle: Vec<_> = (0..40).map(|_| connect_from(address, attacked.address())).collect();
    thread::sleep(Duration::from_millis(300));
    assert!(idle.iter().all(is_open), "one address may use all free slots");
    idle.push(connect_from(address, attacked.address()));
    // Had it waited for its timeout, the others would have reached theirs.
    read_to_end(&mut idle[0]);
    assert!(idle[1..].iter().all(is_open) && is_open(&other), "no other connection is closed");
    drop((idle, other));
    attacked.assert_recovers();
}

#[test]
fn a_member_connects_while_unknown_senders_occupy_all_handshake_slots() {
    let attacked = Attacked::start_with(|config| config.handshakes_max = 8);
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let idle: Vec<_> = (0..100).map(|_| connect(attacked.address())).collect();
    let mut member = connect(attacked.address());
    member.write_all(Request::stream("/raft/stream/message/2").text().as_bytes()).expect("sent");
    assert!(read_head(&mut member).starts_with("HTTP/1.1 200 OK"));
    assert!(idle.iter().any(is_open), "the member does not wait until the others time out");
    drop(idle);
    attacked.assert_recovers();
    read_to_end(&mut member);
}

#[test]
fn an_address_with_too_many_failures_is_not_answered_and_others_are() {
    let attacked = Attacked::start();
    let address = Ipv4Addr::new(127, 3, 0, 1);
    let ask = |_| {
        let mut stream = connect_from(address, attacked.address());
        let _ = stream.write_all(b"GET /nothing HTTP/1.1\r\nHost: a\r\n\r\n");
        stream
    };
    // Many at once, because a slow machine might stay below the limit with one after the other.
    let (mut asked, mut answered) = (0, 0);
    wait_until("a failure is not answered", || {
        let streams: Vec<_> = (0..30).map(ask).collect();
        asked += streams.len();
        answered += streams
            .into_iter()
            .map(|mut stream| read_to_end(&mut stream))
            .filter(|answer| !answer.is_empty())
            .count();
        answered < asked
    });
    assert!(answered >= 20, "{answered}");
    let answer = exchange(attacked.address(), b"GET /nothing HTTP/1.1\r\nHost: a\r\n\r\n");
    assert!(answer.starts_with("HTTP/1.1 404 Not Found\r\n"), "{answer}");
    attacked.assert_recovers();
}

/// Stream requests of a member of another cluster, which retries continuously.
fn fail(attacked: &Attacked, from: Ipv4Addr, times: usize) {
    for _ in 0..times {
        let mut stream = connect_from(from, attacked.address());
        let dial = Request::stream("/raft/stream/message/9").header("X-Etcd-Cluster-Id", "1a2c");
        let _ = stream.write_all(dial.text().as_bytes());
        read_to_end(&mut stream);
    }
}

/// Asserts that member 2 can open a stream and post from an address that is not in its URLs.
fn assert_served(attacked: &Attacked, from: Ipv4Addr) {
    let mut stream = connect_from(from, attacked.address());
    stream.write_all(Request::stream("/raft/stream/message/2").text().as_bytes()).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 200 OK"));
    let heartbeat = Message {
        r#type: Some(MessageType::MsgHeartbeat as i32),
        to: Some(1),
        from: Some(2),
        ..Message::default()
    };
    let mut stream = connect_from(from, attacked.address());
    stream.write_all(&Request::post().body(&heartbeat.encode_to_vec())).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 204 "));
    let got = attacked.one.application.next(PATIENCE).expect("it arrives");
    assert_eq!(got.origin.peer.0, 2);
}

/// All connect from one address, as behind a NAT or a port-forwarding proxy.
#[test]
fn a_member_connects_from_an_address_with_many_failed_handshakes() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    let shared = Ipv4Addr::new(127, 4, 0, 1);
    for _ in 0..5 {
        fail(&attacked, shared, 60);
        assert_served(&attacked, shared);
    }
    attacked.assert_recovers();
}

#[test]
fn a_member_connects_while_many_addresses_fail() {
    let attacked = Attacked::start();
    let dead_endpoint = DeadEndpoint::refusing();
    attacked.add_attacker(&dead_endpoint.url());
    for number in 0..40 {
        fail(&attacked, Ipv4Addr::new(127, 5, 0, number), 21);
    }
    assert_served(&attacked, Ipv4Addr::new(127, 5, 1, 1));
    attacked.assert_recovers();
}

/// Any sender can put any member id into its request.
#[test]
#[ignore = "long"]
fn a_forged_member_id_does_not_use_up_the_limits_of_that_member() {
    let attacked = Attacked::start();
    let heartbeat = Message {
        r#type: Some(MessageType::MsgHeartbeat as i32),
        to: Some(1),
        from: Some(3),
        ..Message::default()
    };
    let post = Request::post().header("X-Server-From", "3").body(&heartbeat.encode_to_vec());
    let (begun, _) = post.split_at(post.len() - 1);
    let begin = |_| {
        let mut stream = connect(attacked.address());
        stream.write_all(begun).expect("sent");
        stream
    };
    let claims: Vec<_> = (0..8).map(begin).collect();
    wait_until("no more bodies with this id are read", || {
        exchange(attacked.address(), &post).contains(" 503 ")
    });
    // The member itself connects from the address in its URL.
    let mut stream = connect_from(Ipv4Addr::LOCALHOST, attacked.address());
    stream.write_all(&post).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 204 "));
    // The member itself gets the reason of a rejection, even after many rejected requests with its id.
    let wrong = Request::post().header("X-Server-From", "3").header("X-Etcd-Cluster-Id", "1");
    for _ in 0..100 {
        let mut stream = connect_from(Ipv4Addr::new(127, 6, 0, 1), attacked.address());
        stream.write_all(wrong.text().as_bytes()).expect("sent");
        read_to_end(&mut stream);
    }
    let mut stream = connect_from(Ipv4Addr::LOCALHOST, attacked.address());
    stream.write_all(wrong.text().as_bytes()).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 412 "));
    while attacked.one.application.next(Duration::from_millis(200)).is_some() {}
    drop(claims);
    attacked.assert_recovers();
}
