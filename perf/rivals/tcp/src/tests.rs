//! Counts the allocations of `--send` and `--receive`. All programs on this crate share that code, also the one with gRPC.

#[path = "../../../../tests/process/counting.rs"]
mod counting;

use std::time::Duration;

use raftring::Spin;
use raftring::raftpb::Entry;

use self::counting::{Allocations, Counting, Role};
use super::*;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const MESSAGES: u64 = 1_000;

/// Returns the allocations for each message of a batch, rounded down: in the leader, and in the follower.
fn allocations(send: Sending, receive: plan::Receive) -> [u64; 2] {
    let plan = Plan {
        mode: Mode::Push,
        host: Host::Core,
        tls: false,
        driver: Driver::Auto,
        followers: 1,
        remote: Vec::new(),
        entry_size: 64,
        entries_per_message: 1,
        window: plan::WINDOW,
        pace: None,
        duration: Duration::from_secs(1),
        warmup: Duration::ZERO,
        spin: Spin::Never,
        cores: vec![0],
        black_hole: false,
        send,
        receive,
    };
    let meter = Arc::new(Meter::new(&plan));
    let [leader, follower] = [0, 1].map(|number| Member::new(number, &plan, &meter));
    let mut incoming = Incoming::new(move |messages| follower.receive(messages));
    let message = Message { to: Some(member_id(1)), entries: vec![Entry::default()], ..Message::default() };
    let (batch, mut bytes) = (vec![message; MESSAGES as usize], Vec::new());

    let before = Allocations::until_now();
    counting::enter(Role::Sending);
    leader.send(&batch);
    assert!(leader.outboxes[&member_id(1)].take(&mut bytes));
    counting::enter(Role::Receiving);
    incoming.take_whole(bytes.into()).expect("they are messages");
    let Allocations { sending, receiving, .. } = Allocations::until_now() - before;
    [sending / MESSAGES, receiving / MESSAGES]
}

#[test]
fn only_owned_messages_are_allocated_one_by_one() {
    assert_eq!(allocations(Sending::Lent, plan::Receive::Lent), [0, 0]);
    assert_eq!(allocations(Sending::Owned, plan::Receive::Lent), [1, 0]);
    assert_eq!(allocations(Sending::Lent, plan::Receive::Owned), [0, 1]);
}
