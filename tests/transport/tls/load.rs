//! Numbered messages from one member to another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftring::{Event, Message, Via};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, app};

/// Pause between two messages.
const PAUSE: Duration = Duration::from_micros(200);

/// Ends [`send_until`] when it is dropped: a test that fails waits for its threads, too.
pub struct Over<'a>(pub &'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends messages until `is_over`, at least one, and returns their number.
pub fn send_until(is_over: &AtomicBool, from: &Member, to: &Member) -> u64 {
    let mut sent = 0;
    while sent == 0 || !is_over.load(Ordering::Relaxed) {
        wait_until("the queue has room", || from.transport().queued(to.id).0 < 1_000);
        sent += 1;
        let message = Message { from: Some(from.id), to: Some(to.id), ..app(sent, 1) };
        assert_eq!(from.transport().send([message]).accepted, 1, "message {sent}");
        std::thread::sleep(PAUSE);
    }
    sent
}

/// Asserts that all messages have arrived on one stream, in order.
pub fn assert_arrived(sent: u64, from: &Member, to: &Member) {
    assert!(sent > 0);
    for number in 1..=sent {
        let got = to.application.next(PATIENCE).expect("a message");
        let index = got.message.entries[0].index();
        assert_eq!((got.message.from(), index, got.origin.via), (from.id, number, Via::Msgapp));
    }
}

/// The number of streams to or from `peer` that this member has lost.
pub fn lost_streams(member: &Member, peer: u64) -> usize {
    let is_lost = |event: &&Event| match event {
        Event::ReaderDown { peer: lost, .. } | Event::WriterDown { peer: lost, .. } => lost.0 == peer,
        _ => false,
    };
    member.application.events.lock().expect("no panic").iter().filter(is_lost).count()
}
