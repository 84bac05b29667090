use std::time::Duration;

use super::*;
use crate::raftpb::{Entry, MessageType};

const MS: Duration = Duration::from_millis(1);

fn message(bytes: usize) -> Message {
    let entry = Entry { data: Some(vec![0; bytes].into()), ..Entry::default() };
    Message { entries: vec![entry], ..Message::default() }
}

fn of_type(kind: MessageType, number: usize, bytes: usize) -> Message {
    Message { r#type: Some(kind as i32), index: Some(number as u64), ..message(bytes) }
}

fn appends(numbers: std::ops::Range<usize>) -> Vec<Message> {
    numbers.map(|number| of_type(MessageType::MsgApp, number, 1)).collect()
}

fn numbers(messages: &[Message]) -> Vec<usize> {
    messages.iter().map(|message| message.index() as usize).collect()
}

/// Offers a batch to an application that takes `count` messages; returns their numbers.
fn offer(arrivals: &mut Arrivals, mut batch: Vec<Message>, count: usize) -> Vec<usize> {
    let mut offer = arrivals.begin_offer(Instant::now(), &mut batch);
    let count = count.min(offer.messages.len());
    let taken: Vec<_> = offer.messages.drain(..count).collect();
    assert_eq!(arrivals.end_offer(offer, &mut batch), taken.len());
    assert_eq!(arrivals.size, Backlog::of(&arrivals.waiting), "counted without a look at all of them");
    numbers(&taken)
}

fn limited(messages: Vec<Message>) -> (Vec<Message>, ClassCounts) {
    let mut arrivals = Arrivals::default();
    offer(&mut arrivals, messages, 0);
    let dropped = arrivals.limit(Backlog::MAX);
    assert_eq!(arrivals.size, Backlog::of(&arrivals.waiting));
    (arrivals.drain(), dropped)
}

#[test]
fn messages_are_taken_in_order_whatever_is_left_in_between() {
    let mut arrivals = Arrivals::default();
    let mut taken = Vec::new();
    for (first, count) in [(0, 3), (10, 0), (20, 0), (30, 25), (40, 0)] {
        taken.extend(offer(&mut arrivals, appends(first..first + 10), count));
    }
    taken.extend(offer(&mut arrivals, Vec::new(), usize::MAX));
    assert_eq!(taken, (0..50).collect::<Vec<_>>());
    assert!(arrivals.is_empty());
}

#[test]
fn the_wait_is_counted_from_the_first_offer() {
    let (mut arrivals, began) = (Arrivals::default(), Instant::now());
    for later in 0..3 {
        let offer = arrivals.begin_offer(began + later * MS, &mut appends(0..1));
        assert_eq!(offer.since, began);
        arrivals.end_offer(offer, &mut Vec::new());
    }
}

#[test]
fn waiting_messages_are_limited_in_number_and_bytes() {
    let kept = |messages: Vec<Message>| {
        let before = messages.len();
        let (kept, dropped) = limited(messages);
        assert_eq!(before - dropped.total(), kept.len());
        kept.len()
    };
    assert_eq!(kept(Vec::new()), 0);
    assert_eq!(kept(vec![message(1); WAITING_MESSAGES_MAX]), WAITING_MESSAGES_MAX);
    assert_eq!(kept(vec![message(1); WAITING_MESSAGES_MAX + 1]), WAITING_MESSAGES_MAX);
    assert_eq!(kept(vec![message(20 << 20); 5]), 3);
    assert_eq!(kept(vec![message(WAITING_BYTES_MAX + 1), message(1)]), 1);
    let blank = Message { entries: vec![Entry::default(); 1 << 17], ..Message::default() };
    assert_eq!(
        kept(vec![blank; 10]),
        WAITING_BYTES_MAX / (size_of::<Entry>() << 17),
        "entries have a weight of their own"
    );
}

#[test]
fn the_newest_of_the_least_important_is_dropped_and_the_rest_keeps_its_order() {
    use MessageType::{MsgApp, MsgAppResp, MsgVote};
    let kinds = [MsgVote, MsgApp, MsgAppResp, MsgApp];
    let messages = (0..WAITING_MESSAGES_MAX + 100).map(|at| of_type(kinds[at % 4], at, 1)).collect();
    let (messages, dropped) = limited(messages);
    assert_eq!(dropped, ClassCounts::of(MessageClass::Append, 100));
    assert_eq!(messages.len(), WAITING_MESSAGES_MAX);
    assert!(numbers(&messages).is_sorted());
    let last_append =
        messages.iter().rfind(|message| message.is(MsgApp)).map(|message| message.index() as usize);
    assert_eq!(last_append, Some(WAITING_MESSAGES_MAX - 101));
    assert!(messages.last().is_some_and(|message| message.is(MsgAppResp)), "votes and acks stay");
}

#[test]
fn a_message_of_any_size_is_dropped_for_more_important_ones() {
    use MessageType::{MsgApp, MsgHeartbeat, MsgVote};
    let giant = of_type(MsgApp, 0, WAITING_BYTES_MAX + 1);
    let (messages, dropped) =
        limited(vec![giant.clone(), of_type(MsgVote, 1, 0), of_type(MsgHeartbeat, 2, 8)]);
    assert_eq!((messages.len(), dropped), (2, ClassCounts::of(MessageClass::Append, 1)));
    assert_eq!(limited(vec![giant]).0.len(), 1, "a single message is kept");
}
