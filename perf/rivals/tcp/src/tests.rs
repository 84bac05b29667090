//! Counts the allocations of `--send` and `--receive`. All programs on this crate share that code, also the one with gRPC.

#[path = "../../../../tests/process/counting.rs"]
mod counting;

use std::io::Read;
use std::time::Duration;

use raftring::Spin;
use raftring::raftpb::Entry;
use raftring_perf::message::Messages;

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
        proposal_window: None,
        pace: None,
        duration: Duration::from_secs(1),
        warmup: Duration::ZERO,
        spin: Spin::Never,
        cores: vec![0],
        proposals_per_call: plan::PROPOSALS_PER_CALL,
        leader_cores: 1,
        send,
        receive,
        leader: plan::LeaderKind::Synthetic,
        ack_only: false,
    };
    let meter = Arc::new(Meter::new(&plan));
    let [leader, follower] = [0, 1].map(|number| Member::new(number, &plan, &meter, Codec::Prost));
    let mut incoming = Incoming::new(Codec::Prost, move |messages| follower.receive(messages));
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

#[test]
fn each_codec_returns_what_it_was_given() {
    let entry =
        |index| Entry { r#type: Some(0), term: Some(3), index: Some(index), data: Some("abc".into()) };
    let append = Message {
        r#type: Some(raftring::raftpb::MessageType::MsgApp as i32),
        to: Some(1),
        from: Some(2),
        term: Some(3),
        log_term: Some(4),
        index: Some(5),
        commit: Some(6),
        entries: vec![entry(6), entry(7)],
        ..Message::default()
    };
    let continued = Message { index: Some(7), commit: Some(7), entries: vec![entry(8)], ..append.clone() };
    let other = Message { to: Some(9), ..Message::default() };
    let sent = [&append, &other, &continued, &continued, &append];
    for codec in [Codec::Prost, Codec::FixedWidth] {
        let (mut bytes, mut next) = (Vec::new(), Position::default());
        sent.into_iter().for_each(|message| codec.encode(message, &mut bytes, &mut next));
        let (mut bytes, mut next) = (Bytes::from(bytes), Position::default());
        for wanted in sent {
            let mut message = Message::default();
            codec.decode(&mut message, &mut bytes, &mut next).expect("a message");
            assert_eq!(&message, wanted);
        }
        assert!(bytes.is_empty());
    }
}

#[test]
fn shared_and_own_messages_keep_their_order_when_the_socket_is_full() {
    let (near, mut far) = link::connect(Wait::Spin).expect("a connection");
    let outbox = Outbox::new(Codec::FixedWidth);
    outbox.write_early(near, usize::MAX);
    let messages = Messages::of(100_000, 1);
    let sent = Vec::from_iter((0..200).map(|number| messages.append(0, number)));
    for (number, message) in sent.chunks(1).enumerate() {
        if number == 2 {
            outbox.push(message);
        } else {
            let (piece, next) = Codec::FixedWidth.encode_shared(message);
            outbox.push_shared(&piece, next);
        }
    }
    let (mut written, mut rest) = (Vec::new(), Vec::new());
    outbox.take(&mut rest);
    drop(outbox);
    far.set_nonblocking(false).and_then(|()| far.read_to_end(&mut written)).expect("it is closed");
    assert!(!written.is_empty());
    let (mut bytes, mut next) = (Bytes::from([written, rest].concat()), Position::default());
    for wanted in sent {
        let mut message = Message::default();
        Codec::FixedWidth.decode(&mut message, &mut bytes, &mut next).expect("a message");
        assert!(message == wanted, "{:?} instead of {:?}", message.index, wanted.index);
    }
    assert!(bytes.is_empty());
}

#[test]
fn only_a_batch_that_repeats_one_order_of_members_is_gathered() {
    let is_gathered = |ids: &[u64]| {
        let batch = Vec::from_iter(ids.iter().map(|&id| Message { to: Some(id), ..Message::default() }));
        is_round_robin(&batch, &[2, 3, 4])
    };
    assert!(is_gathered(&[2, 3, 4, 2, 3, 4]));
    assert!(is_gathered(&[2, 3, 4, 2]));
    assert!(!is_gathered(&[2, 3, 4]));
    assert!(!is_gathered(&[2, 3, 4, 2, 4]));
    assert!(!is_gathered(&[2, 2, 3, 3, 4, 4]));
}
