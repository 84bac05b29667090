//! Clients that take very long for their handshakes.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use raftring::raftpb::{Message, MessageType};
use raftring_testkit::PATIENCE;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::common::Pair;
use crate::common::tls::secure;

const CLIENTS: usize = 1_000;

/// The beginning of a ClientHello of 512 bytes. Each client sends one byte a second.
const HELLO: [u8; 6] = [0x16, 3, 1, 2, 0, 1];

/// Pause between two heartbeats.
const PAUSE: Duration = Duration::from_millis(2);

/// For nine heartbeats in ten, because a pause of the machine delays single ones. It is etcd's election timeout.
const LATENCY_MAX: Duration = Duration::from_secs(1);

#[test]
#[ignore = "long"]
fn a_thousand_slow_handshakes_do_not_delay_heartbeats() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("it may be raised");
    let pair = Pair::start_with(|config| {
        secure(config);
        (config.handshakes_max, config.handshakes_per_address_max) = (2 * CLIENTS, 2 * CLIENTS);
    });
    let address = pair.two.transport().local_addr().expect("it listens");
    let mut clients: Vec<_> =
        (0..CLIENTS).map(|_| TcpStream::connect(address).expect("it accepts")).collect();
    let mut latencies = Vec::new();
    for byte in HELLO {
        let second = Instant::now() + Duration::from_secs(1);
        for client in &mut clients {
            client.write_all(&[byte]).expect("an open connection");
        }
        while Instant::now() < second {
            latencies.push(heartbeat(&pair));
            std::thread::sleep(PAUSE);
        }
    }
    for client in &mut clients {
        client.set_nonblocking(true).expect("a socket");
        let read = client.read(&mut [0]);
        assert!(read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), "all are still waiting");
    }
    latencies.sort_unstable();
    let [median, high] = [500, 900].map(|permille| latencies[latencies.len() * permille / 1_000]);
    println!("{} heartbeats: p50 {median:?}, p90 {high:?}", latencies.len());
    assert!(high < LATENCY_MAX, "{high:?}");
}

/// The time that a heartbeat takes to the other application.
fn heartbeat(pair: &Pair) -> Duration {
    let (kind, began) = (Some(MessageType::MsgHeartbeat as i32), Instant::now());
    let message = Message { r#type: kind, from: Some(1), to: Some(2), term: Some(1), ..Message::default() };
    assert_eq!(pair.one.transport().send([message]).accepted, 1);
    pair.two.application.next(PATIENCE).expect("the heartbeat arrives");
    began.elapsed()
}
