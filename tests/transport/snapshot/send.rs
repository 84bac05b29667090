//! Snapshots from one transport to another: `TestSnapshotSend` and further cases.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use raftring::internals::Counters as _;
use raftring::{Event, FileSource, MemberId, SinkFailure, SnapshotError, SnapshotSource, SnapshotStatus};
use raftring_testkit::{PATIENCE, wait_until};

use super::fixtures::{Bits, Saves, Two, nice, snapshot};
use crate::common::normalised;

#[test]
fn a_snapshot_arrives_complete_and_both_sides_report_it() {
    let two = Two::start();
    let bits = Bits::new(5_000_000);
    let handle = two.send(0x10, bits.clone());
    assert_eq!(handle.wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(0x10, &bits.bytes);
    assert_eq!((handle.sent(), handle.size(), handle.index()), (5_000_000, 5_000_000, 0x10));
    two.assert_over(1, &[SnapshotStatus::Finish]);

    let began = |event: &Event| matches!(event, Event::SnapshotSendBegan { bytes: 5_000_000, offset: 0, .. });
    let ended = |event: &Event| {
        matches!(event, Event::SnapshotSendEnded { bytes: 5_000_000, error: None, index: 0x10, .. })
    };
    assert_eq!((two.sender.count(began), two.sender.count(ended)), (1, 1));
    wait_until("the receiver reports it as well", || {
        two.receiver.count(|event| {
            matches!(
                event,
                Event::SnapshotReceiveEnded { peer: MemberId(1), bytes: 5_000_000, refusal: None, .. }
            )
        }) == 1
    });
    assert_eq!(two.receiver.count(|event| matches!(event, Event::SnapshotReceiveBegan { .. })), 1);
    assert_eq!(two.sender.inner.unreachable.lock().expect("no panic").len(), 0);
}

#[test]
fn the_snapshot_message_arrives_unchanged() {
    let two = Two::start();
    assert_eq!(two.send(7, Bits::new(3)).wait(PATIENCE), Some(Ok(())));
    let got = two.receiver.inner.next(PATIENCE).expect("the message").message;
    assert_eq!(normalised(snapshot(1, 2, 7)).snapshot_index(), got.snapshot_index());
    assert_eq!((got.from(), got.to(), got.term(), got.snapshot_term()), (1, 2, 3, 3));
    assert_eq!(got.snapshot.and_then(|snapshot| snapshot.data).as_deref(), Some(&b"members"[..]));
}

#[test]
fn databases_of_every_size_arrive() {
    let two = Two::start();
    for (index, len) in
        [0, 1, 4096, 65_535, 65_536, 262_143, 262_144, 262_145, 1_048_576].into_iter().enumerate()
    {
        let bits = Bits::new(len);
        assert_eq!(two.send(index as u64, bits.clone()).wait(PATIENCE), Some(Ok(())), "{len}");
        two.assert_arrived(index as u64, &bits.bytes);
    }
    two.assert_over(9, &[SnapshotStatus::Finish; 9]);
}

#[test]
fn a_snapshot_can_be_sent_from_a_file_and_sent_twice() {
    let two = Two::start();
    assert_eq!(two.send(1, Bits::new(1_000_000)).wait(PATIENCE), Some(Ok(())));
    let file = || FileSource::open(two.receiver.folder.file(1)).expect("a file");
    for _ in 0..2 {
        let handle = two.one.transport().send_snapshot(snapshot(1, 2, 2), file());
        assert_eq!(handle.wait(PATIENCE), Some(Ok(())));
    }
    assert!(two.receiver.database(1) == two.receiver.database(2));
    two.assert_over(2, &[SnapshotStatus::Finish; 3]);
}

#[test]
fn a_snapshot_replaces_an_older_file_of_its_index() {
    let two = Two::start();
    std::fs::write(two.receiver.folder.file(1), "of a former cluster").expect("it is written");
    let bits = Bits::new(1000);
    assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(1, &bits.bytes);
}

/// `TestSnapshotSend`: reader error, reader shorter than declared, reader longer than declared.
#[test]
fn a_source_that_fails_or_declares_a_wrong_size_leaves_no_file() {
    let two = Two::start();
    let bits = || Bits::new(1_000_000);
    let sources = [
        (Bits { fails_at: 0, ..bits() }, "planted"),
        (Bits { fails_at: 700_000, ..bits() }, "planted"),
        (Bits { declared: 1_000_001, ..bits() }, "after 1000000 of 1000001"),
        (Bits { declared: 5_000_000, ..bits() }, "after 1000000 of 5000000"),
        (Bits { declared: 999_999, ..bits() }, "more than the 999999"),
        (Bits { declared: 0, ..bits() }, "more than the 0"),
    ];
    let count = sources.len();
    let ended = |event: &Event| matches!(event, Event::SnapshotReceiveEnded { refusal: Some(_), .. });
    for (at, (source, words)) in sources.into_iter().enumerate() {
        let outcome = two.send(9, source).wait(PATIENCE).expect("an outcome");
        let error = outcome.expect_err("it fails");
        assert!(matches!(error, SnapshotError::Source(_) | SnapshotError::Size(_)), "{error:?}");
        assert!(error.to_string().contains(words), "{error}");
        // Before that the receiver would reject the next snapshot.
        wait_until("the receiver has noticed", || two.receiver.count(ended) == at + 1);
    }
    two.assert_over(0, &vec![SnapshotStatus::Failure; count]);
    assert!(two.receiver.inner.next(Duration::from_millis(50)).is_none(), "raft receives none of them");
    assert_eq!(two.sender.inner.unreachable.lock().expect("no panic").len(), count);
    // A failing source does not make the peer inactive.
    assert_eq!(two.sender.count(|event| matches!(event, Event::PeerInactive { .. })), 0);
}

/// rafthttp counts the bytes of the message and of the database, without framing.
#[test]
fn snapshot_metrics_count_as_etcd_does() {
    let two = Two::start();
    assert_eq!(two.send(1, Bits::new(1_000)).wait(PATIENCE), Some(Ok(())));
    let failing = Bits { fails_at: 0, ..Bits::new(1_000) };
    assert!(two.send(2, failing).wait(PATIENCE).expect("an outcome").is_err());
    wait_until("the failure is seen", || {
        two.receiver.count(|event| matches!(event, Event::SnapshotReceiveEnded { refusal: Some(_), .. })) == 1
    });
    let to = two.one.transport().metrics().of(MemberId(2));
    let from = two.two.transport().metrics().of(MemberId(1));
    let counts = (to.snapshot_send_success.get(), to.snapshot_send_failures.get(), to.sent_failures.get());
    assert_eq!(counts, (1, 1, 1));
    assert_eq!((from.snapshot_receive_success.get(), from.snapshot_receive_failures.get()), (1, 1));
    assert_eq!(to.snapshot_send_inflights.get(), Some(0));
    wait_until("none is received any more", || from.snapshot_receive_inflights.get() == Some(0));
    assert_eq!((to.snapshot_send_seconds.count(), from.snapshot_receive_seconds.count()), (1, 1));
    let message = to.sent_bytes.get() - 1_000;
    assert!((20..200).contains(&message), "the message, beside the database: {message}");
}

#[test]
fn a_snapshot_that_cannot_be_sent_is_reported_once_and_immediately() {
    let two = Two::start();
    let transport = two.one.transport();
    let outcome = |message| transport.send_snapshot(message, Bits::new(10)).wait(PATIENCE);
    assert_eq!(outcome(snapshot(1, 9, 1)), Some(Err(SnapshotError::UnknownPeer)));
    assert_eq!(two.sender.statuses(), [(MemberId(9), SnapshotStatus::Failure)]);
    assert_eq!(outcome(raftring::raftpb::Message::link_heartbeat()), Some(Err(SnapshotError::NotASnapshot)));
    assert_eq!(two.sender.statuses().len(), 1, "raft expects no report for other messages");
    transport.cut_peer(2);
    assert_eq!(outcome(snapshot(1, 2, 1)), Some(Err(SnapshotError::Paused)));
    transport.mend_peer(2);
    assert_eq!(outcome(snapshot(1, 2, 1)), Some(Ok(())));
    let huge = || {
        let mut message = snapshot(1, 2, 1);
        message.snapshot.as_mut().expect("one").data = Some(vec![0; 65 << 20].into());
        message
    };
    assert!(matches!(outcome(huge()), Some(Err(SnapshotError::MessageTooLarge { .. }))));
    assert!(transport.remove_peer(2).wait(PATIENCE));
    assert_eq!(outcome(snapshot(1, 2, 1)), Some(Err(SnapshotError::UnknownPeer)));
    assert_eq!(two.sender.statuses().len(), 5);
}

/// Raft sends nothing to that member until the snapshot is reported, so the transport must report it.
#[test]
fn a_snapshot_message_to_an_unknown_peer_is_reported_as_failed() {
    let two = Two::start();
    assert_eq!(two.one.transport().send([snapshot(1, 9, 1), snapshot(1, 9, 2)]).dropped, 2);
    let failures = [(MemberId(9), SnapshotStatus::Failure); 2];
    wait_until("both are reported", || two.sender.statuses() == failures);
    two.one.transport().cut_peer(2);
    assert_eq!(two.one.transport().send([snapshot(1, 2, 3)]).dropped, 1);
    wait_until("as one to a peer", || two.sender.statuses().len() == 3);
}

/// Computing a tag may read a whole file, which must not happen on a core.
#[test]
fn the_tag_of_a_source_is_read_on_the_calling_thread() {
    struct Asked(Bits, Sender<ThreadId>);
    impl SnapshotSource for Asked {
        fn size(&self) -> u64 {
            self.0.size()
        }
        fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read_at(offset, buffer)
        }
        fn tag(&self) -> Option<Vec<u8>> {
            let _ = self.1.send(thread::current().id());
            self.0.tag()
        }
    }
    let two = Two::start();
    let (sender, asked) = channel();
    let handle = two.one.transport().send_snapshot(snapshot(1, 2, 1), Asked(Bits::tagged(10), sender));
    assert_eq!(handle.wait(PATIENCE), Some(Ok(())));
    assert_eq!(asked.iter().collect::<Vec<_>>(), [thread::current().id()]);
}

#[test]
fn an_application_without_a_snapshot_sink_rejects_snapshots() {
    let two = Two::start();
    two.receiver.set(Saves::Nothing);
    let error = two.send(1, Bits::new(10)).wait(PATIENCE).expect("an outcome").expect_err("refused");
    assert!(error.to_string().contains("500") && error.to_string().contains("takes no snapshots"), "{error}");
    two.assert_over(0, &[SnapshotStatus::Failure]);
}

#[test]
fn the_sender_learns_which_end_has_failed_and_why() {
    let two = Two::start();
    let fail = |saves, bits| {
        two.receiver.set(saves);
        two.send(1, bits).wait(PATIENCE).expect("an outcome").expect_err("it fails")
    };
    let unsupported = SinkFailure::Open(raftring::SinkError::Unsupported.to_string());
    assert_eq!(fail(Saves::Nothing, Bits::new(10)).sink_failure(), Some(unsupported));
    let is_blamed = |event: &Event| matches!(event, Event::SnapshotReceiveEnded { refusal: Some(refusal), .. } if refusal.is_clients_fault());
    assert_eq!(two.receiver.count(is_blamed), 0, "it is no failed handshake");
    assert_eq!(fail(Saves::FullAt(0), Bits::new(10)).sink_failure(), Some(SinkFailure::Space));
    let not_committed = fail(Saves::NotCommitted, Bits::new(10));
    assert_eq!(not_committed.sink_failure(), Some(SinkFailure::Write("planted".to_owned())));
    let unreadable = fail(Saves::File, Bits { fails_at: 0, ..Bits::new(10) });
    assert_eq!((unreadable.sink_failure(), unreadable), (None, SnapshotError::Source("planted".to_owned())));
}

#[test]
fn a_snapshot_without_a_sink_is_refused_before_its_transfer() {
    struct Endless;
    impl SnapshotSource for Endless {
        fn size(&self) -> u64 {
            1 << 40
        }
        fn read_at(&mut self, _: u64, buffer: &mut [u8]) -> io::Result<usize> {
            Ok(buffer.len())
        }
    }
    let two = Two::start();
    two.receiver.set(Saves::Nothing);
    let handle = two.one.transport().send_snapshot(snapshot(1, 2, 1), Endless);
    let error = handle.wait(PATIENCE).expect("an outcome").expect_err("refused");
    assert!(matches!(error.sink_failure(), Some(SinkFailure::Open(_))), "{error}");
    assert!(handle.sent() < 64 << 20, "{} bytes are more than the sockets hold", handle.sent());
    assert_eq!(two.receiver.count(|event| matches!(event, Event::SnapshotReceiveEnded { bytes: 0, .. })), 1);
}

#[test]
fn files_are_used_at_the_configured_priority() {
    for (is_low, expected) in [(true, 19), (false, nice())] {
        let two = Two::start_with(&raftring::CoresConfig::default(), |config| {
            config.snapshot_low_priority = is_low
        });
        let bits = Bits::new(10);
        assert_eq!(two.send(1, bits.clone()).wait(PATIENCE), Some(Ok(())));
        assert_eq!([&*bits.nice, &two.receiver.nice].map(|nice| nice.load(Ordering::SeqCst)), [expected; 2]);
    }
}

#[test]
fn a_snapshot_can_be_cancelled_at_any_point() {
    let two = Two::start();
    for waits_at in [0, 3_000_000] {
        let bits = Bits { waits_at, ..Bits::new(5_000_000) };
        let handle = two.send(1, bits.clone());
        let began = |event: &Event| matches!(event, Event::SnapshotReceiveBegan { .. });
        wait_until("the transfer is in progress", || {
            two.receiver.count(began) == usize::from(waits_at > 0) + 1
                && bits.read.load(Ordering::SeqCst) >= waits_at.saturating_sub(1 << 20)
        });
        assert_eq!(handle.outcome(), None);
        handle.cancel();
        assert_eq!(
            handle.wait(PATIENCE),
            Some(Err(SnapshotError::Cancelled)),
            "cancelling does not wait for the source"
        );
        bits.release.store(true, Ordering::SeqCst);
        handle.cancel();
        let ended = |event: &Event| matches!(event, Event::SnapshotReceiveEnded { .. });
        wait_until("the receiver has noticed", || two.receiver.count(ended) == usize::from(waits_at > 0) + 1);
    }
    two.assert_over(0, &[SnapshotStatus::Failure; 2]);
}

#[test]
fn a_snapshot_can_be_cancelled_before_it_starts() {
    let two = Two::start();
    for _ in 0..20 {
        let bits = Bits { waits_at: 0, ..Bits::new(10) };
        let handle = two.send(1, bits.clone());
        handle.cancel();
        let error = handle.wait(PATIENCE).expect("an outcome").expect_err("it fails");
        // The transfer may have started anyway; its helper thread then waits.
        bits.release.store(true, Ordering::SeqCst);
        let busy = matches!(error, SnapshotError::Refused(_) | SnapshotError::Busy(_));
        assert!(error == SnapshotError::Cancelled || busy, "{error:?}");
    }
    assert_eq!(two.sender.statuses().len(), 20);
}

/// The error arrives even while the socket buffers are full.
#[test]
#[ignore = "long"]
fn a_disk_that_fills_up_during_the_transfer_is_reported_to_the_sender() {
    let two = Two::start();
    for full_at in [1_000_000, 3_000_000, 7_000_000, 15_000_000] {
        two.receiver.set(Saves::FullAt(full_at));
        let error = two.send(1, Bits::new(40 << 20)).wait(PATIENCE).expect("an outcome").expect_err("full");
        let words = "unexpected http status 507: not enough disk space for the snapshot";
        assert_eq!(error, SnapshotError::SinkFailed { failure: SinkFailure::Space, text: words.to_owned() });
    }
    two.assert_over(0, &[SnapshotStatus::Failure; 4]);
}

#[test]
fn both_sides_report_progress() {
    let two = Two::start();
    let bits = Bits { waits_at: 2_000_000, ..Bits::tagged(3_000_000) };
    let handle = two.send(5, bits.clone());
    wait_until("some of it has come", || {
        let coming = two.two.transport().receiving_snapshots();
        coming.first().is_some_and(|progress| {
            assert_eq!((progress.peer, progress.index, progress.size), (MemberId(1), 5, Some(3_000_000)));
            progress.bytes > 1_000_000
        })
    });
    // Bytes are counted when their write completes.
    wait_until("the sender reports it as well", || handle.sent() > 1_000_000);
    assert!(handle.sent() < 3_000_000);
    bits.release.store(true, Ordering::SeqCst);
    assert_eq!(handle.wait(PATIENCE), Some(Ok(())));
    two.assert_arrived(5, &bits.bytes);
}

/// All transfers share one limit; `raftring-perf snapshot` measures the exact rate.
#[test]
fn the_rate_limit_applies() {
    let mut cores = raftring::CoresConfig::default();
    cores.snapshot_bytes_per_second_max = Some(4_000_000);
    let two = Two::start_with(&cores, |_| ());
    let since = Instant::now();
    assert_eq!(two.send(1, Bits::new(4_000_000)).wait(PATIENCE), Some(Ok(())));
    assert!(since.elapsed() >= Duration::from_millis(900), "{:?}", since.elapsed());
}

/// The transport keeps no reference to a source.
#[test]
fn a_source_is_dropped_after_the_transfer() {
    let two = Two::start();
    let read = Arc::new(AtomicU64::new(0));
    for fails_at in [u64::MAX, 0] {
        let bits = Bits { read: Arc::clone(&read), fails_at, ..Bits::new(100_000) };
        let _ = two.send(1, bits).wait(PATIENCE);
        wait_until("it is dropped", || Arc::strong_count(&read) == 1);
    }
}

/// Dropping a source may delete a file of gigabytes, which must not block a core.
#[test]
fn a_source_is_dropped_on_a_file_thread_even_if_it_was_never_read() {
    struct Dropped(Bits, Sender<Option<String>>);
    impl SnapshotSource for Dropped {
        fn size(&self) -> u64 {
            self.0.size()
        }
        fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read_at(offset, buffer)
        }
    }
    impl Drop for Dropped {
        fn drop(&mut self) {
            let _ = self.1.send(thread::current().name().map(str::to_owned));
        }
    }
    let two = Two::start();
    let (sender, dropped) = channel();
    let send = |message| {
        let source = Dropped(Bits::new(10), sender.clone());
        let outcome = two.one.transport().send_snapshot(message, source).wait(PATIENCE).expect("an outcome");
        assert_eq!(dropped.recv_timeout(PATIENCE).expect("it is dropped").as_deref(), Some("raftring-files"));
        outcome
    };
    assert_eq!(send(snapshot(1, 2, 1)), Ok(()));
    assert_eq!(send(snapshot(1, 9, 1)), Err(SnapshotError::UnknownPeer));
    let mut huge = snapshot(1, 2, 1);
    huge.snapshot.as_mut().expect("one").data = Some(vec![0; 65 << 20].into());
    assert!(matches!(send(huge), Err(SnapshotError::MessageTooLarge { .. })));
    two.one.transport().cut_peer(2);
    assert_eq!(send(snapshot(1, 2, 1)), Err(SnapshotError::Paused));
}
