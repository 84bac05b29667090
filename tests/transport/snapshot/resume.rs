//! Resuming interrupted transfers: a proxy between two transports cuts the connection.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raftring::{CoresConfig, Event, SnapshotError, SnapshotStatus};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

use super::fixtures::{Bits, Two};
use crate::common::NEVER;
use crate::common::dead_endpoint::DeadEndpoint;

/// Forwards connections and cuts each one after `cut_after` bytes.
pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    cut_after: Arc<AtomicU64>,
    /// Bytes forwarded by all connections.
    forwarded: Arc<AtomicU64>,
}

impl Proxy {
    pub(super) fn to(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        let (cut_after, forwarded) = (Arc::new(AtomicU64::new(u64::MAX)), Arc::new(AtomicU64::new(0)));
        let of_thread = (Arc::clone(&cut_after), Arc::clone(&forwarded));
        std::thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let Ok(server) = TcpStream::connect(to) else { continue };
                let (mut up, mut down) =
                    (client.try_clone().expect("a copy"), server.try_clone().expect("a copy"));
                let (cut_after, forwarded) = (of_thread.0.load(Ordering::SeqCst), Arc::clone(&of_thread.1));
                std::thread::spawn(move || drop(std::io::copy(&mut down, &mut up)));
                std::thread::spawn(move || forward(client, server, cut_after, &forwarded));
            }
        });
        Self { address, cut_after, forwarded }
    }

    /// This applies to new connections.
    pub(super) fn cut_after(&self, bytes: u64) {
        self.cut_after.store(bytes, Ordering::SeqCst);
    }
}

fn forward(mut client: TcpStream, mut server: TcpStream, cut_after: u64, forwarded: &AtomicU64) {
    let mut piece = [0; 65_536];
    let mut sum = 0;
    while let Ok(count) = client.read(&mut piece) {
        sum += count as u64;
        forwarded.fetch_add(count as u64, Ordering::SeqCst);
        if count == 0 || server.write_all(&piece[..count]).is_err() || sum >= cut_after {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = server.shutdown(Shutdown::Both);
}

/// Member 1 reaches member 2 through the proxy.
pub(super) fn behind_a_proxy(resume_time: Duration) -> (Two, Proxy) {
    let two = Two::start_with(&CoresConfig::default(), |config| config.snapshot_resume_time = resume_time);
    let proxy = Proxy::to(two.two.address());
    two.one.transport().update_peer(2, [two.two.url_by(proxy.address)]).expect("a valid URL");
    (two, proxy)
}

const LEN: usize = 20 << 20;
const CUT: u64 = 12 << 20;

fn cut_once(two: &Two, proxy: &Proxy, bits: &Bits) {
    proxy.cut_after(CUT);
    let error = two.send(1, bits.clone()).wait(PATIENCE).expect("an outcome").expect_err("it is cut");
    assert!(matches!(error, SnapshotError::Connection(_) | SnapshotError::Refused(_)), "{error:?}");
    wait_until("the receiver has noticed", || {
        two.receiver.count(|event| matches!(event, Event::SnapshotReceiveEnded { refusal: Some(_), .. })) == 1
            && two.two.transport().receiving_snapshots().is_empty()
    });
    proxy.cut_after(u64::MAX);
    proxy.forwarded.store(0, Ordering::SeqCst);
}

pub(super) fn offset_of_second(two: &Two) -> u64 {
    let offsets: Vec<_> = two
        .receiver
        .events()
        .iter()
        .filter_map(|event| match event {
            Event::SnapshotReceiveBegan { offset, .. } => Some(*offset),
            _ => None,
        })
        .collect();
    *offsets.last().expect("it began")
}

#[test]
fn an_interrupted_snapshot_resumes_where_it_stopped() {
    let (two, proxy) = behind_a_proxy(NEVER);
    let bits = Bits::tagged(LEN);
    cut_once(&two, &proxy, &bits);
    // The read-ahead of the first transfer may still be running, so count reads separately.
    let bits = Bits { read: Arc::default(), ..bits };
    assert_eq!(two.receiver.files(), 1, "a part is kept");
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    let offset = offset_of_second(&two);
    assert!(offset > CUT / 2, "{offset}");
    let (forwarded, read) = (proxy.forwarded.load(Ordering::SeqCst), bits.read.load(Ordering::SeqCst));
    assert!(forwarded < LEN as u64 - offset + (1 << 20), "{forwarded} bytes were sent the second time");
    assert_eq!(
        read,
        LEN as u64 + (LEN as u64 - offset),
        "all is read for the checksum, and the rest to send it"
    );
    two.assert_over(1, &[SnapshotStatus::Failure, SnapshotStatus::Finish]);
}

#[cfg(feature = "zstd")]
#[test]
fn a_compressed_snapshot_resumes_with_a_new_history() {
    use rand::{RngExt, SeedableRng};

    let two = super::compressed::linked(&raftring::Compression::All, u64::MAX);
    let proxy = Proxy::to(two.two.address());
    two.one.transport().update_peer(2, [two.two.url_by(proxy.address)]).expect("a valid URL");
    // Six bits of each byte are random, and the history is shorter than a repetition.
    let mut random = rand::rngs::SmallRng::seed_from_u64(0);
    let bytes = Vec::from_iter((0..1 << 20).map(|_| random.random_range(0..64))).repeat(LEN >> 20);
    let bits = Bits { bytes: bytes.into(), ..Bits::tagged(LEN) };
    cut_once(&two, &proxy, &bits);
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    let offset = offset_of_second(&two);
    let forwarded = proxy.forwarded.load(Ordering::SeqCst);
    assert!(
        offset > CUT / 2 && forwarded < (LEN as u64 - offset) * 9 / 10,
        "{forwarded} bytes from {offset} on"
    );
}

/// A retry that cannot connect does not discard the partial snapshot.
#[test]
fn a_failed_retry_does_not_prevent_resuming() {
    let (two, proxy) = behind_a_proxy(NEVER);
    let bits = Bits::tagged(LEN);
    cut_once(&two, &proxy, &bits);
    let dead_endpoint = DeadEndpoint::refusing();
    two.one.transport().update_peer(2, [dead_endpoint.url()]).expect("a valid URL");
    let error =
        two.send(1, bits.clone()).wait(PATIENCE).expect("an outcome").expect_err("the connection is refused");
    assert!(matches!(error, SnapshotError::Connection(_)), "{error:?}");
    two.one.transport().update_peer(2, [two.two.url_by(proxy.address)]).expect("a valid URL");
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    assert!(offset_of_second(&two) > CUT / 2);
}

#[test]
fn a_snapshot_resumes_after_its_peer_moved_to_another_core() {
    let two = Two::start();
    let bits = Bits { waits_at: CUT, ..Bits::tagged(LEN) };
    let handle = two.send(1, bits.clone());
    wait_until("a part was received", || {
        two.two.transport().receiving_snapshots().first().is_some_and(|coming| coming.bytes > CUT / 2)
    });
    let transport = two.one.transport();
    let other = (transport.core_of(2).expect("a peer") + 1) % two.cores.count();
    if transport.core_of(2) == Some(other) {
        return skip(Need::TwoCpus, "this process has one CPU");
    }
    assert!(transport.move_peer(2, other).expect("there is such a core").wait(PATIENCE));
    assert_eq!(handle.wait(PATIENCE), Some(Err(SnapshotError::Stopped)));
    bits.release.store(true, Ordering::SeqCst);
    wait_until("the receiver has noticed", || two.two.transport().receiving_snapshots().is_empty());
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    assert!(offset_of_second(&two) > CUT / 2);
}

#[test]
#[ignore = "long"]
fn a_different_snapshot_starts_from_the_beginning() {
    for other in [
        Bits { tag: Some(b"other bytes".to_vec()), ..Bits::new(LEN) },
        Bits { tag: None, ..Bits::new(LEN) },
        Bits::tagged(LEN - 1),
    ] {
        let (two, proxy) = behind_a_proxy(NEVER);
        cut_once(&two, &proxy, &Bits::tagged(LEN));
        assert_eq!(two.send(1, other.clone()).wait(PATIENCE), Some(Ok(())));
        two.assert_arrived(1, &other.bytes);
        assert_eq!(offset_of_second(&two), 0);
        two.assert_over(1, &[SnapshotStatus::Failure, SnapshotStatus::Finish]);
    }
}

#[test]
fn a_partial_snapshot_is_deleted_after_the_resume_time() {
    let (two, proxy) = behind_a_proxy(Duration::from_millis(300));
    let bits = Bits::tagged(LEN);
    cut_once(&two, &proxy, &bits);
    wait_until("the partial snapshot is deleted", || two.receiver.files() == 0);
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    assert_eq!(offset_of_second(&two), 0);

    let (two, proxy) = behind_a_proxy(Duration::ZERO);
    cut_once(&two, &proxy, &bits);
    wait_until("nothing is kept", || two.receiver.files() == 0);
}

/// The receiver reports a partial snapshot and then no longer has it: it answers 409, and the sender starts
/// over.
#[test]
fn a_partial_snapshot_that_disappeared_is_sent_again_in_full() {
    let (two, proxy) = behind_a_proxy(NEVER);
    let bits = Bits::tagged(LEN);
    cut_once(&two, &proxy, &bits);
    // A proxy in front of the receiver that reports a wrong offset.
    let to = two.two.transport().local_addr().expect("it listens");
    let proxy_listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", proxy_listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        while let Ok((mut client, _)) = proxy_listener.accept() {
            let mut first = [0; 4096];
            let Ok(count) = client.read(&mut first) else { continue };
            if first.starts_with(b"GET /raft/snapshot/partial") {
                let _ =
                    client.write_all(b"HTTP/1.1 204 No Content\r\nX-Raftring-Snapshot-Offset: 4242\r\n\r\n");
                continue;
            }
            let Ok(mut server) = TcpStream::connect(to) else { continue };
            let _ = server.write_all(&first[..count]);
            let (mut up, mut down) =
                (client.try_clone().expect("a copy"), server.try_clone().expect("a copy"));
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut down, &mut up);
                let _ = up.shutdown(Shutdown::Write);
            });
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut client, &mut server);
                let _ = server.shutdown(Shutdown::Write);
                // Drains the rest, because unread data would reset the connection and lose the response.
                let _ = std::io::copy(&mut client, &mut std::io::sink());
            });
        }
    });
    two.one.transport().update_peer(2, [url]).expect("a valid URL");
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
    assert_eq!(offset_of_second(&two), 0);
    two.assert_over(1, &[SnapshotStatus::Failure, SnapshotStatus::Finish]);
}

#[test]
fn stopping_the_transport_deletes_partial_snapshots() {
    let (two, proxy) = behind_a_proxy(NEVER);
    cut_once(&two, &proxy, &Bits::tagged(LEN));
    assert_eq!(two.receiver.files(), 1);
    assert!(two.two.transport().stop().wait(PATIENCE));
    wait_until("it is removed", || two.receiver.files() == 0);
}
