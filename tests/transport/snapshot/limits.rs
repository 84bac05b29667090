//! Limits on concurrent snapshots and on memory.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftring::internals::Counters as _;
use raftring::{Cores, CoresConfig, Event, MemberId, SnapshotError, SnapshotStatus};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};
use socket2::{Domain, Socket, Type};

use super::fixtures::{Bits, Saver, Saves, Two, database, member, snapshot};
use super::receive::{answer, body, chunked, connect, head};
use crate::common::Member;

/// Member 1 and three receivers.
struct Four {
    one: Member,
    others: Vec<Member>,
    savers: Vec<Arc<Saver>>,
    sender: Arc<Saver>,
}

impl Four {
    fn start() -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let sender = Saver::new();
        let one = member(1, &cores, &sender, |_| ());
        let savers: Vec<_> = (0..3).map(|_| Saver::new()).collect();
        let others: Vec<_> =
            (2..).zip(&savers).map(|(id, saver)| member(id, &cores, saver, |_| ())).collect();
        for other in &others {
            one.add(other);
            other.add(&one);
        }
        Self { one, others, savers, sender }
    }
}

impl Drop for Four {
    fn drop(&mut self) {
        for member in self.others.iter().chain([&self.one]) {
            let ended = member.transport().stop().wait(PATIENCE);
            assert!(ended || std::thread::panicking(), "it stops");
        }
    }
}

#[test]
fn two_snapshots_are_sent_at_once_one_for_each_peer_and_a_third_is_rejected() {
    let four = Four::start();
    let waiting = Bits { waits_at: 0, ..Bits::new(100_000) };
    let send = |to, bits: &Bits| four.one.transport().send_snapshot(snapshot(1, to, to), bits.clone());
    let first = send(2, &waiting);
    let again = send(2, &waiting).wait(PATIENCE).expect("an outcome");
    assert!(matches!(again, Err(SnapshotError::Busy(_))), "{again:?}");
    let second = send(3, &waiting);
    let third = send(4, &waiting).wait(PATIENCE).expect("an outcome");
    assert!(matches!(third, Err(SnapshotError::Busy(_))), "{third:?}");
    let refused = [(MemberId(2), SnapshotStatus::Failure), (MemberId(4), SnapshotStatus::Failure)];
    assert_eq!(four.sender.statuses(), refused);
    let is_busy = |event: &Event| {
        matches!(event, Event::SnapshotSendEnded { bytes: 0, error: Some(SnapshotError::Busy(_)), .. })
    };
    assert_eq!(four.sender.count(is_busy), 2);
    let failures = |id| four.one.transport().metrics().of(MemberId(id)).snapshot_send_failures.get();
    assert_eq!([2, 3, 4].map(failures), [1, 0, 1]);

    waiting.release.store(true, Ordering::SeqCst);
    assert_eq!((first.wait(PATIENCE), second.wait(PATIENCE)), (Some(Ok(())), Some(Ok(()))));
    assert_eq!(send(4, &waiting).wait(PATIENCE), Some(Ok(())), "a slot is free again");
    for (saver, index) in four.savers.iter().zip(2..) {
        assert!(saver.database(index).expect("saved") == waiting.bytes);
    }
    assert_eq!(four.sender.statuses().len(), 5);
}

#[test]
fn a_receiver_accepts_two_snapshots_at_once_and_answers_503_to_the_third() {
    let two = Two::start();
    let address = two.two.transport().local_addr().expect("it listens");
    for id in [7, 8, 9] {
        two.two.transport().add_peer(id, ["http://127.0.0.1:1"]).expect("a valid peer");
    }
    let from = |id: u64| head("Transfer-Encoding: chunked\r\n").replace("From: 1", &format!("From: {id}"));
    let begin = |id: u64| {
        let mut stream = connect(address);
        stream.write_all(from(id).as_bytes()).expect("sent");
        let wire = chunked(&body(&snapshot(id, 2, id), &database(50_000)));
        stream.write_all(&wire[..40_000]).expect("sent");
        (stream, wire)
    };
    let (mut first, wire) = begin(7);
    let (mut second, other_wire) = begin(8);
    wait_until("both transfers are in progress", || two.two.transport().receiving_snapshots().len() == 2);
    let (mut third, _) = begin(9);
    assert!(answer(&mut third).starts_with("HTTP/1.1 503 Service Unavailable\r\n"));
    for (stream, wire) in [(&mut first, wire), (&mut second, other_wire)] {
        stream.write_all(&wire[40_000..]).expect("sent");
        assert!(answer(stream).starts_with("HTTP/1.1 204"));
    }
    two.assert_over(2, &[]);
}

/// Unknown senders are limited even if they use the id of a member. A member that connects from an address
/// not in its URLs is accepted while a slot is free.
#[test]
fn unknown_senders_cannot_occupy_the_slot_of_a_member() {
    assert_slot_is_kept(&Two::start());
}

/// The addresses of such a member are those of its name.
#[test]
fn unknown_senders_cannot_occupy_the_slot_of_a_member_with_a_host_name() {
    if !std::fs::read_to_string("/etc/hosts").is_ok_and(|hosts| hosts.contains("localhost")) {
        return skip(Need::Localhost, "/etc/hosts does not name localhost");
    }
    // With all streams up, and without probes, nothing else looks the name up.
    let two = Two::start_with(&CoresConfig::default(), |config| config.probe_interval = None);
    let is_up = |event: &Event| matches!(event, Event::StreamUp { .. });
    wait_until("all streams are up", || two.receiver.count(is_up) >= 4);
    two.two.transport().update_peer(1, ["http://localhost:1"]).expect("a valid peer");
    assert_slot_is_kept(&two);
}

/// Member 1 connects from 127.0.0.1.
fn assert_slot_is_kept(two: &Two) {
    let address = two.two.transport().local_addr().expect("it listens");
    let wire = |index| chunked(&body(&snapshot(1, 2, index), &database(50_000)));
    let begin = |from: &str, id: u64| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let from = SocketAddr::new(from.parse().expect("an address"), 0);
        socket.bind(&from.into()).expect("all of 127.0.0.0/8 is local");
        socket.connect(&address.into()).expect("it listens");
        let mut stream = TcpStream::from(socket);
        let head = head("Transfer-Encoding: chunked\r\n").replace("From: 1", &format!("From: {id}"));
        stream.write_all(head.as_bytes()).expect("sent");
        stream.write_all(&wire(id)[..40_000]).expect("sent");
        stream
    };
    let mut first = begin("127.0.0.2", 1);
    wait_until("the transfer is in progress", || two.two.transport().receiving_snapshots().len() == 1);
    for (from, id) in [("127.0.0.2", 1), ("127.0.0.3", 7), ("127.0.0.1", 7)] {
        let got = answer(&mut begin(from, id));
        assert!(got.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{from} {id}: {got}");
    }
    let mut member = begin("127.0.0.1", 1);
    for stream in [&mut member, &mut first] {
        stream.write_all(&wire(1)[40_000..]).expect("sent");
        assert!(answer(stream).starts_with("HTTP/1.1 204"));
    }
    two.assert_over(1, &[]);
}

/// At most one or two megabytes are buffered for the disk; backpressure holds the rest at the sender.
#[test]
#[ignore = "long"]
fn a_slow_disk_slows_the_sender_and_memory_stays_bounded() {
    let two = Two::start();
    two.receiver.set(Saves::Slowly);
    let bits = Bits::new(30 << 20);
    let handle = two.send(1, bits.clone());
    let mut out_max = 0;
    while handle.outcome().is_none() {
        let out: usize = (0..two.cores.count())
            .map(|core| two.cores.stats(core).expect("a core").blocks.out_bytes())
            .sum();
        out_max = out_max.max(out);
    }
    assert_eq!(handle.outcome(), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    assert!(out_max < 8 << 20, "{out_max} bytes of blocks");
}
