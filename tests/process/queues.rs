//! Memory use of a send queue: it grows during a burst and is freed afterwards.

use std::io::Read;
use std::thread::sleep;
use std::time::Duration;

use crate::common::follower::{Follower, entry, message, start_leader};
use crate::common::{Member, app, peer_stats};
use crate::counting::live_bytes;
use raftring::internals::SPARE_ITEMS;
use raftring::proto::stream::ENCODED_BYTES_MAX;
use raftring::raftpb::Message;
use raftring::{Cores, CoresConfig};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::wait_until;

/// The capacity of a queue.
const BURST: usize = 4096;

/// What an idle queue may keep.
const IDLE_QUEUE_BYTES_MAX: usize = SPARE_ITEMS * size_of::<Message>() + 1024;

/// Other memory that may change meanwhile: one block of the core's pool, of the largest size.
const BESIDE: usize = 256 << 10;

/// This many large messages are twice the size of the encode buffer.
const LARGE: usize = 32;

/// Fills the socket buffer, the encode buffer and the messages taken by the writer, and puts as many large
/// messages into the queue, so that later messages wait behind them.
fn block(leader: &Member, follower: &Follower) {
    let entry = entry(2 * ENCODED_BYTES_MAX / LARGE);
    let send_large = || leader.transport().send(vec![message(follower.id, &entry); LARGE]);
    wait_until("messages wait", || {
        send_large();
        wait_for_writer(leader, follower);
        leader.transport().queued(follower.id).0 >= LARGE
    });
    send_large();
}

/// Waits until the writer has taken all messages that it has room for: its core has run several times without progress.
fn wait_for_writer(leader: &Member, follower: &Follower) {
    let progress = || {
        // The core answers this itself.
        let stream = peer_stats(leader.transport(), follower.id).msgapp;
        (stream.queued_messages, stream.ring_writes)
    };
    wait_until("the writer is idle or blocked", || {
        let before = progress();
        (0..5).all(|_| {
            sleep(Duration::from_millis(10));
            progress() == before
        })
    });
}

/// Sends messages without entries, which need no memory outside the queue.
fn burst(leader: &Member, follower: &Follower) {
    let bare = Message { to: Some(follower.id), entries: Vec::new(), ..app(1, 1) };
    while leader.transport().send_ref([&bare; 64]).accepted > 0 {}
    assert_eq!(leader.transport().queued(follower.id).0, BURST);
}

/// Waits long enough for the queue to free its memory, which happens after a whole idle tick of 100 ms.
fn wait_until_freed() {
    sleep(Duration::from_millis(400));
}

#[test]
#[ignore = "long"]
fn a_queue_frees_its_memory_after_a_burst() {
    if !is_alone() {
        return;
    }
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let leader = start_leader(&cores);
    let mut follower = Follower::of(&leader, 2);
    // Warm up: buffers outside the queue grow to their final size.
    for _ in 0..2 {
        block(&leader, &follower);
        follower.drain(&leader);
        wait_until_freed();
    }
    let idle = live_bytes();
    for is_taken_early in [false, true] {
        block(&leader, &follower);
        let blocked = live_bytes();
        burst(&leader, &follower);
        let of_burst = live_bytes() - blocked;
        if is_taken_early {
            // The writer takes the whole queue once it has written its earlier messages, and is blocked
            // again.
            wait_until("the queue is taken", || {
                follower.stream.read_exact(&mut [0; 16 << 10]).expect("more has arrived");
                leader.transport().queued(follower.id).0 < BURST - 2 * LARGE
            });
            wait_until_freed();
        }
        follower.drain(&leader);
        let kept = || live_bytes().saturating_sub(idle);
        wait_until("the queue frees its memory", || kept() <= IDLE_QUEUE_BYTES_MAX + BESIDE);
        println!(
            "a burst of {BURST} messages takes {of_burst} bytes; {} of them are kept afterwards",
            kept()
        );
        assert!(
            of_burst + BESIDE >= (BURST - 4 * LARGE) * size_of::<Message>(),
            "the burst waited in the queue"
        );
    }
    assert!(leader.transport().stop().wait(Duration::from_secs(60)));
}
