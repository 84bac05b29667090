//! Transfers ended from outside: the receiver disconnects or rejects, the peer is removed, the transport
//! stops.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftring::{Event, MemberId, SnapshotError, SnapshotHandle, SnapshotStatus};
use raftring_testkit::{PATIENCE, wait_until};
use socket2::{Domain, Socket, Type};

use super::fixtures::{Bits, Saves, Two, snapshot};
use crate::common::NEVER;

/// A scripted receiver at peer 5 of member 1. `serve` gets each connection that posts a snapshot after
/// `bytes` of the request were read.
struct Fake {
    two: Two,
}

impl Fake {
    fn start(bytes: usize, serve: impl Fn(&mut TcpStream) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        std::thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                let mut got = Vec::new();
                let mut piece = [0; 4096];
                while got.len() < 4 || (got.starts_with(b"POST /raft/sn") && got.len() < bytes) {
                    match stream.read(&mut piece) {
                        Ok(count) if count > 0 => got.extend_from_slice(&piece[..count]),
                        _ => break,
                    }
                }
                if got.starts_with(b"POST /raft/sn") {
                    serve(&mut stream);
                }
            }
        });
        let two = Two::start();
        two.one.transport().add_peer(5, [url]).expect("a valid peer");
        Self { two }
    }

    fn send(&self, bits: Bits) -> SnapshotHandle {
        self.two.one.transport().send_snapshot(snapshot(1, 5, 1), bits)
    }

    fn error(&self, bits: Bits) -> SnapshotError {
        let error = self.send(bits).wait(PATIENCE).expect("an outcome").expect_err("it fails");
        assert_eq!(self.two.sender.statuses(), [(MemberId(5), SnapshotStatus::Failure)]);
        assert_eq!(self.two.sender.inner.unreachable.lock().expect("no panic")[..], [MemberId(5)]);
        error
    }
}

/// Larger than the socket buffers between the two ends.
const LARGE: usize = 40 << 20;

#[test]
#[ignore = "long"]
fn a_receiver_that_disconnects_at_any_point_fails_the_snapshot_once() {
    for bytes in [1, 100, 1_000, 100_000, 2_000_000] {
        let fake = Fake::start(bytes, |_| ());
        let error = fake.error(Bits::new(LARGE));
        assert!(matches!(error, SnapshotError::Connection(_)), "{bytes}: {error:?}");
    }
}

#[test]
fn an_early_rejection_is_reported() {
    let fake = Fake::start(100_000, |stream| {
        let text = "HTTP/1.1 507 Insufficient Storage\r\nContent-Length: 5\r\n\r\nfull\n";
        let _ = stream.write_all(text.as_bytes());
        // Gives the sender time to read the response before the connection is reset.
        std::thread::sleep(Duration::from_millis(300));
    });
    let error = fake.error(Bits::new(LARGE));
    assert_eq!(error, SnapshotError::Refused("unexpected http status 507: full".to_owned()));
}

/// The sender's write is pending at that time and would otherwise wait for the whole stall timeout.
#[test]
fn an_early_rejection_is_reported_at_once_even_if_the_receiver_stops_reading() {
    let fake = Fake::start(100_000, |stream| {
        std::thread::sleep(Duration::from_millis(500));
        let _ = stream.write_all(b"HTTP/1.1 507 Insufficient Storage\r\nContent-Length: 5\r\n\r\nfull\n");
        std::thread::sleep(NEVER);
    });
    let error = fake.error(Bits::new(LARGE));
    assert_eq!(error, SnapshotError::Refused("unexpected http status 507: full".to_owned()));
}

/// The sender must notice the response between two writes (no pause) and during a pending one.
#[test]
fn a_204_before_the_end_of_the_body_is_an_error() {
    for pause in [0, 500] {
        let fake = Fake::start(100_000, move |stream| {
            std::thread::sleep(Duration::from_millis(pause));
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            std::thread::sleep(NEVER);
        });
        let error = fake.error(Bits::new(LARGE)).to_string();
        assert!(error.contains("before the whole"), "{pause} ms: {error}");
    }
}

/// Proxies that buffer the body send such responses. The transfer continues whether the sender notices them
/// between two writes or during a pending one.
#[test]
fn interim_responses_do_not_end_a_snapshot() {
    for pause in [0, 500] {
        let fake = Fake::start(100_000, move |stream| {
            std::thread::sleep(Duration::from_millis(pause));
            let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
            let _ = stream.write_all(format!("HTTP/1.1 100 Continue\r\n\r\n{hints}").as_bytes());
            std::thread::sleep(Duration::from_millis(pause));
            let (mut last, mut piece) = (Vec::new(), [0; 64 << 10]);
            while !last.ends_with(b"\r\n0\r\n\r\n") {
                let count = stream.read(&mut piece).expect("the body goes on");
                assert!(count > 0, "the body is whole");
                last.extend_from_slice(&piece[..count]);
                last.drain(..last.len().saturating_sub(7));
            }
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
        });
        assert_eq!(fake.send(Bits::new(LARGE)).wait(PATIENCE), Some(Ok(())), "{pause} ms");
    }
}

/// A 403 from a member of the same cluster.
const REMOVED: &[u8] = b"HTTP/1.1 403 Forbidden\r\nX-Etcd-Cluster-Id: 1a2b\r\nContent-Length: 0\r\n\r\n";

#[test]
fn a_403_before_the_end_of_the_body_reports_our_removal() {
    let fake = Fake::start(100_000, |stream| {
        std::thread::sleep(Duration::from_millis(500));
        let _ = stream.write_all(REMOVED);
        std::thread::sleep(NEVER);
    });
    assert_eq!(fake.error(Bits::new(LARGE)), SnapshotError::MemberRemoved);
}

/// Like `TestPipelinePostErrorc`: the error that etcd sends to its error channel.
#[test]
fn a_403_to_a_snapshot_reports_our_removal() {
    let fake = Fake::start(100, |stream| {
        let _ = stream.write_all(REMOVED);
        std::thread::sleep(NEVER);
    });
    assert_eq!(fake.error(Bits::new(10)), SnapshotError::MemberRemoved);
    assert!(fake.two.sender.count(|event| matches!(event, Event::MemberRemoved { by: MemberId(5) })) == 1);
}

#[test]
fn a_403_from_a_proxy_does_not_report_our_removal() {
    let fake = Fake::start(100, |stream| {
        let _ = stream.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 5\r\n\r\nstay\n");
        std::thread::sleep(NEVER);
    });
    let refused = "unexpected http status 403: stay".to_owned();
    assert_eq!(fake.error(Bits::new(10)), SnapshotError::Refused(refused));
    assert!(fake.two.sender.count(|event| matches!(event, Event::MemberRemoved { .. })) == 0);
}

#[test]
fn sending_to_a_receiver_that_reads_nothing_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let two = Two::start_with(&raftring::CoresConfig::default(), |config| {
        config.snapshot_stall_timeout = Duration::from_millis(1_000);
    });
    two.one.transport().add_peer(5, [url]).expect("a valid peer");
    let handle = two.one.transport().send_snapshot(snapshot(1, 5, 1), Bits::new(LARGE));
    let error = handle.wait(PATIENCE).expect("an outcome").expect_err("it stalls");
    // The kernel's TCP user timeout may fire first.
    assert!(matches!(error, SnapshotError::Stalled | SnapshotError::Connection(_)), "{error:?}");
    assert_eq!(two.sender.statuses(), [(MemberId(5), SnapshotStatus::Failure)]);
}

/// The whole snapshot fits into the socket buffers, but draining them takes longer than the stall timeout.
#[test]
#[ignore = "long"]
fn a_slow_receiver_that_makes_progress_gets_the_whole_snapshot() {
    const LEN: usize = 800_000;
    const BYTES_PER_SECOND: usize = 100_000;
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(16 << 10).expect("a small buffer");
    let any: SocketAddr = "127.0.0.1:0".parse().expect("an address");
    socket.bind(&any.into()).expect("a free port");
    socket.listen(16).expect("it listens");
    let listener = TcpListener::from(socket);
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            std::thread::spawn(move || {
                let (mut got, mut piece) = (Vec::new(), [0; BYTES_PER_SECOND / 20]);
                while !got.ends_with(b"\r\n0\r\n\r\n") {
                    match stream.read(&mut piece) {
                        Ok(count) if count > 0 => got.extend_from_slice(&piece[..count]),
                        _ => return,
                    }
                    std::thread::sleep(Duration::from_millis(50));
                }
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
            });
        }
    });
    let two = Two::start_with(&raftring::CoresConfig::default(), |config| {
        config.snapshot_stall_timeout = Duration::from_secs(5);
    });
    two.one.transport().add_peer(5, [url]).expect("a valid peer");
    let handle = two.one.transport().send_snapshot(snapshot(1, 5, 1), Bits::new(LEN));
    assert_eq!(handle.wait(PATIENCE), Some(Ok(())));
}

#[test]
fn a_refused_connection_is_reported() {
    let two = Two::start();
    two.one.transport().add_peer(5, ["http://127.0.0.1:1"]).expect("a valid peer");
    let handle = two.one.transport().send_snapshot(snapshot(1, 5, 1), Bits::new(10));
    assert!(matches!(handle.wait(PATIENCE), Some(Err(SnapshotError::Connection(_)))));
    assert_eq!(two.sender.statuses(), [(MemberId(5), SnapshotStatus::Failure)]);
}

/// During the transfer, with and without a blocked source, on either side.
#[test]
fn stop_ends_snapshots_at_once() {
    for (stopped, hangs) in [(1, true), (1, false), (2, true), (2, false)] {
        let two = Two::start();
        let waits_at = if hangs { 3_000_000 } else { u64::MAX };
        let bits = Bits { waits_at, ..Bits::new(LARGE) };
        let handle = two.send(1, bits.clone());
        wait_until("the transfer is in progress", || bits.read.load(Ordering::SeqCst) >= 2_000_000);
        let member = if stopped == 1 { &two.one } else { &two.two };
        assert!(member.transport().stop().wait(PATIENCE), "{stopped} {hangs}");
        bits.release.store(true, Ordering::SeqCst);
        let outcome =
            handle.wait(PATIENCE).unwrap_or_else(|| panic!("no outcome: {stopped} {hangs} {handle:?}"));
        match outcome {
            // The transfer may already have completed.
            Ok(()) => assert!(!hangs),
            Err(error) if stopped == 1 => assert_eq!(error, SnapshotError::Stopped),
            Err(error) => {
                assert!(
                    matches!(
                        error,
                        SnapshotError::Connection(_)
                            | SnapshotError::Refused(_)
                            | SnapshotError::SinkFailed { .. }
                    ),
                    "{error:?}"
                );
            }
        }
        assert_eq!(two.sender.statuses().len(), 1);
        wait_until("no part is left", || {
            two.receiver.files() == usize::from(handle.outcome() == Some(Ok(())))
        });
    }
}

/// A write that never returns blocks only its helper thread.
#[test]
fn stop_does_not_wait_for_a_hanging_disk() {
    let two = Two::start();
    two.receiver.set(Saves::Hang);
    let handle = two.send(1, Bits::new(LARGE));
    wait_until("the transfer is in progress", || {
        two.two.transport().receiving_snapshots().first().is_some_and(|coming| coming.bytes > 1_000_000)
    });
    assert!(two.two.transport().stop().wait(PATIENCE));
    assert!(handle.wait(PATIENCE).expect("an outcome").is_err());
    two.receiver.release.store(true, Ordering::SeqCst);
    two.assert_over(0, &[SnapshotStatus::Failure]);
}

#[test]
fn removing_a_peer_ends_its_snapshot() {
    let two = Two::start();
    let bits = Bits { waits_at: 3_000_000, ..Bits::new(LARGE) };
    let handle = two.send(1, bits.clone());
    wait_until("the transfer is in progress", || handle.sent() >= 1_000_000);
    assert!(two.one.transport().remove_peer(2).wait(PATIENCE));
    assert_eq!(handle.wait(PATIENCE), Some(Err(SnapshotError::Stopped)));
    bits.release.store(true, Ordering::SeqCst);
    two.assert_over(0, &[SnapshotStatus::Failure]);
}

#[test]
fn a_snapshot_sent_through_a_stopped_transport_is_reported_as_failed() {
    let two = Two::start();
    assert!(two.one.transport().stop().wait(PATIENCE));
    assert!(two.send(1, Bits::new(10)).wait(PATIENCE).expect("an outcome").is_err());
    assert_eq!(two.sender.statuses().len(), 1);
    assert!(two.two.transport().stop().wait(PATIENCE));
    two.cores.stop();
    assert!(two.send(2, Bits::new(10)).wait(PATIENCE).expect("an outcome").is_err());
    assert_eq!(two.sender.statuses().len(), 2, "even without a core");
}

/// A hanging disk blocks only its own snapshot, not the core or a stop.
#[test]
fn a_hanging_disk_fails_only_its_own_snapshot() {
    let two = Two::start_with(&raftring::CoresConfig::default(), |config| {
        config.snapshot_stall_timeout = Duration::from_millis(1_000);
    });
    two.receiver.set(Saves::Hang);
    let receiver = std::sync::Arc::clone(&two.receiver);
    let release = std::sync::Arc::clone(&receiver.release);
    let error = two.send(1, Bits::new(LARGE)).wait(PATIENCE).expect("an outcome").expect_err("it hangs");
    let ok = matches!(
        error,
        SnapshotError::SinkFailed { .. } | SnapshotError::Connection(_) | SnapshotError::Stalled
    );
    assert!(ok, "{error:?}");
    release.store(true, Ordering::SeqCst);
    two.assert_over(0, &[SnapshotStatus::Failure]);
}
