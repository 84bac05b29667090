use proptest::prelude::*;

use super::*;
use crate::raftpb::{ClassCounts, Entry, Message, MessageType};

const MS: Duration = Duration::from_millis(1);

const KINDS: [MessageType; 4] =
    [MessageType::MsgApp, MessageType::MsgProp, MessageType::MsgAppResp, MessageType::MsgVote];

/// A message of type `KINDS[kind]`, identified by `number`.
fn message(kind: usize, number: usize) -> Frame {
    Message { r#type: Some(KINDS[kind] as i32), index: Some(number as u64), ..Message::default() }.into()
}

fn number_of(frame: &Frame) -> u64 {
    frame.clone().into_raft().expect("these tests have no other kind").index()
}

fn append(number: usize) -> Frame {
    message(0, number)
}

/// A queue with these faults, and for each the number of messages it affected.
fn queue(injections: impl IntoIterator<Item = Injection>) -> (FaultQueue, Vec<Arc<AtomicU64>>) {
    let (mut queue, mut counts) = (FaultQueue::default(), Vec::new());
    for (id, injection) in (0..).zip(injections) {
        let count = Arc::new(AtomicU64::new(0));
        queue.add(Rule::new(InjectionId(id), Arc::new(injection), Arc::clone(&count), 5));
        counts.push(count);
    }
    (queue, counts)
}

fn classes(messages: &[Frame]) -> ClassCounts {
    messages.iter().collect()
}

fn numbers(messages: &[Frame]) -> Vec<u64> {
    messages.iter().map(number_of).collect()
}

/// Everything released from `now` on, with the time.
fn run_out(queue: &mut FaultQueue, mut now: Instant) -> Vec<(Instant, Frame)> {
    let mut all = Vec::new();
    loop {
        all.extend(queue.poll(now).into_iter().map(|message| (now, message)));
        match queue.poll_timeout() {
            Some(next) => now = now.max(next),
            None => return all,
        }
    }
}

#[test]
fn without_rules_messages_are_released_at_once() {
    let now = Instant::now();
    let (mut queue, _) = queue([]);
    (0..10).for_each(|number| queue.push(now, message(number % 4, number)));
    assert_eq!(numbers(&queue.poll(now)), Vec::from_iter(0..10));
    assert!(queue.is_idle());
}

#[test]
fn a_cut_drops_the_chosen_classes_up_to_the_limit() {
    let now = Instant::now();
    let cut = Injection::new(Fault::Cut).classes([MessageClass::Append]).limit(2);
    let (mut queue, counts) = queue([cut]);
    (0..8).for_each(|number| queue.push(now, message(number % 2, number)));
    assert_eq!(numbers(&queue.poll(now)), [1, 3, 4, 5, 6, 7]);
    assert_eq!(classes(&queue.take_dropped()), ClassCounts::of(MessageClass::Append, 2));
    assert!(queue.take_dropped().is_empty());
    assert_eq!(counts[0].load(Ordering::Relaxed), 2);
}

#[test]
fn delayed_messages_keep_their_order_and_do_not_delay_other_classes() {
    let now = Instant::now();
    let late = Fault::Delay { min: 5 * MS, max: 50 * MS };
    let (mut queue, _) = queue([Injection::new(late).classes([MessageClass::Append]).seed(3)]);
    for number in 0..100 {
        queue.push(now, append(number));
        queue.push(now, message(3, number));
    }
    assert!(queue.poll(now).iter().all(|message| message.class() == MessageClass::Vote));
    assert!(queue.poll(now + 4 * MS).is_empty());
    let all = run_out(&mut queue, now);
    assert!(all.iter().all(|(at, _)| *at >= now + 5 * MS && *at <= now + 50 * MS));
    assert!(all.iter().map(|(_, message)| number_of(message)).eq(0..100));
    // Messages pushed after the delay is removed do not overtake those still delayed.
    queue.push(now, append(100));
    queue.remove(now, InjectionId(0));
    queue.push(now, append(101));
    assert!(queue.poll(now).is_empty());
    assert!(run_out(&mut queue, now).iter().map(|(_, message)| number_of(message)).eq([100, 101]));
    assert!(queue.is_idle());
}

#[test]
fn a_pause_holds_new_and_delayed_messages_and_releases_them_in_order() {
    let now = Instant::now();
    let late = Injection::new(Fault::Delay { min: 5 * MS, max: 5 * MS });
    let (mut queue, counts) = queue([late, Injection::new(Fault::Pause)]);
    queue.push(now, append(0));
    queue.push(now + MS, append(1));
    assert!(queue.poll(now + 100 * MS).is_empty());
    assert_eq!(queue.poll_timeout(), None, "no time releases them");
    queue.push(now + 100 * MS, append(2));
    assert_eq!(queue.messages, 3);
    queue.remove(now + 101 * MS, InjectionId(1));
    queue.push(now + 101 * MS, append(3));
    assert_eq!(numbers(&queue.poll(now + 101 * MS)), [0, 1]);
    assert_eq!(numbers(&queue.poll(now + 200 * MS)), [2, 3]);
    assert_eq!(counts[1].load(Ordering::Relaxed), 3);
}

#[test]
fn messages_wait_a_limited_time_to_be_reordered() {
    let now = Instant::now();
    let (mut queue, _) = queue([Injection::new(Fault::Reorder { window: 8 })]);
    (0..3).for_each(|number| queue.push(now, append(number)));
    assert!(queue.poll(now).is_empty());
    assert_eq!(queue.poll_timeout(), Some(now + REORDER_WAIT));
    let mut flushed = numbers(&queue.poll(now + REORDER_WAIT));
    flushed.sort_unstable();
    assert_eq!(flushed, [0, 1, 2]);
    let later = now + 2 * REORDER_WAIT;
    queue.push(later, append(3));
    queue.remove(later, InjectionId(0));
    assert_eq!(numbers(&queue.poll(later)), [3], "nor for a removed rule");
}

#[test]
fn a_snapshot_is_never_duplicated() {
    let now = Instant::now();
    let (mut queue, _) = queue([Injection::new(Fault::Duplicate { probability: 1.0 })]);
    queue.push(now, Message { r#type: Some(MessageType::MsgSnap as i32), ..Message::default() }.into());
    queue.push(now, append(1));
    assert_eq!(numbers(&queue.poll(now)), [0, 1, 1]);
}

#[test]
fn held_messages_are_limited_by_number_and_bytes() {
    let now = Instant::now();
    let (mut queue, _) = queue([Injection::new(Fault::Pause)]);
    for number in 0..HELD_MESSAGES_MAX + 7 {
        queue.push(now, append(number));
        assert!(queue.poll(now).is_empty(), "called for each push, so it must not scan all paused messages");
    }
    assert_eq!((queue.messages, queue.take_dropped().len()), (HELD_MESSAGES_MAX, 7));
    assert_eq!(queue.drain().len(), HELD_MESSAGES_MAX, "everything held is returned");
    assert_eq!((queue.messages, queue.bytes), (0, 0));
    let data: bytes::Bytes = vec![0; HELD_BYTES_MAX / 2].into();
    let large =
        Message { entries: vec![Entry { data: Some(data), ..Entry::default() }], ..Message::default() };
    (0..3).for_each(|_| queue.push(now, large.clone().into()));
    assert_eq!((queue.messages, queue.bytes, queue.take_dropped().len()), (2, HELD_BYTES_MAX, 1));
}

fn fault() -> impl Strategy<Value = Fault> {
    let ms = |ms: u64| Duration::from_millis(ms);
    prop_oneof![
        (0..=10_u8).prop_map(|tenths| Fault::Drop { probability: f64::from(tenths) / 10.0 }),
        (0..=10_u8).prop_map(|tenths| Fault::Duplicate { probability: f64::from(tenths) / 10.0 }),
        (0..20_u64, 0..20_u64)
            .prop_map(move |(min, more)| Fault::Delay { min: ms(min), max: ms(min + more) }),
        (1..10_usize).prop_map(|window| Fault::Reorder { window }),
        Just(Fault::Pause),
    ]
}

fn injection() -> impl Strategy<Value = Injection> {
    let class = prop::sample::subsequence(&MessageClass::ALL[..], 0..=MessageClass::ALL.len());
    (fault(), prop::option::of(class), prop::option::of(0..50_u64), any::<u64>()).prop_map(
        |(fault, classes, limit, seed)| {
            let injection = Injection { limit, ..Injection::new(fault).seed(seed) };
            if let Some(classes) = classes { injection.classes(classes) } else { injection }
        },
    )
}

/// Messages by type, each with the milliseconds since the previous one.
fn arrivals() -> impl Strategy<Value = Vec<(usize, u64)>> {
    prop::collection::vec((0..KINDS.len(), 0..4_u64), 0..200)
}

/// What was released, in order, and what was dropped.
type Outcome = (Vec<Frame>, ClassCounts);

/// Pushes everything, polls after each push, and removes all faults at the end.
fn run(injections: &[Injection], arrivals: &[(usize, u64)]) -> (Outcome, Vec<u64>) {
    let (mut queue, counts) = queue(injections.iter().cloned());
    let (mut now, mut out) = (Instant::now(), Vec::new());
    for (number, &(kind, after)) in arrivals.iter().enumerate() {
        now += Duration::from_millis(after);
        queue.push(now, message(kind, number));
        out.extend(queue.poll(now));
    }
    (0..injections.len() as u64).for_each(|id| queue.remove(now, InjectionId(id)));
    out.extend(run_out(&mut queue, now).into_iter().map(|(_, message)| message));
    assert!(queue.is_idle(), "nothing is kept");
    let counts = counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
    ((out, classes(&queue.take_dropped())), counts)
}

fn sum(injections: &[Injection], counts: &[u64], is_one: fn(Fault) -> bool) -> usize {
    let of = injections.iter().zip(counts).filter(|(injection, _)| is_one(injection.fault));
    of.map(|(_, count)| *count as usize).sum()
}

proptest! {
    #[test]
    fn the_same_seeds_and_messages_give_the_same_result(
        injections in prop::collection::vec(injection(), 0..6),
        arrivals in arrivals(),
    ) {
        prop_assert_eq!(run(&injections, &arrivals), run(&injections, &arrivals));
    }

    #[test]
    fn each_message_is_released_or_reported_and_copies_are_counted(
        injections in prop::collection::vec(injection(), 0..6),
        arrivals in arrivals(),
    ) {
        let ((out, dropped), counts) = run(&injections, &arrivals);
        let copies = sum(&injections, &counts, |fault| matches!(fault, Fault::Duplicate { .. }));
        let lost = sum(&injections, &counts, |fault| matches!(fault, Fault::Drop { .. }));
        prop_assert!(dropped.total() == lost);
        // A message dropped after an earlier rule has duplicated it is dropped with its copies.
        prop_assert!(out.len() <= arrivals.len() - lost + copies);
        prop_assert!(out.len() >= arrivals.len() - lost);
        for (injection, count) in injections.iter().zip(&counts) {
            if injection.fault != Fault::Pause {
                prop_assert!(injection.limit.is_none_or(|limit| *count <= limit));
            }
        }
    }

    #[test]
    fn without_drops_and_copies_each_message_is_released_once(
        injections in prop::collection::vec(injection(), 0..6),
        arrivals in arrivals(),
    ) {
        let keeps = |fault| !matches!(fault, Fault::Drop { .. } | Fault::Duplicate { .. });
        let injections: Vec<_> = injections.into_iter().filter(|i| keeps(i.fault)).collect();
        let ((out, dropped), _) = run(&injections, &arrivals);
        prop_assert_eq!(dropped.total(), 0);
        let mut numbers = numbers(&out);
        numbers.sort_unstable();
        prop_assert!(numbers.into_iter().eq(0..arrivals.len() as u64));
    }

    #[test]
    fn without_reordering_each_class_keeps_its_order(
        injections in prop::collection::vec(injection(), 0..6),
        arrivals in arrivals(),
    ) {
        let keeps = |fault| !matches!(fault, Fault::Reorder { .. });
        let injections: Vec<_> = injections.into_iter().filter(|i| keeps(i.fault)).collect();
        let ((out, _), _) = run(&injections, &arrivals);
        for class in MessageClass::ALL {
            let of_class = out.iter().filter(|message| message.class() == class);
            prop_assert!(of_class.map(number_of).is_sorted());
        }
    }

    #[test]
    fn no_message_is_overtaken_by_more_than_the_window(
        window in 1..10_usize,
        seed in any::<u64>(),
        count in 0..300_usize,
    ) {
        let reorder = Injection::new(Fault::Reorder { window }).seed(seed);
        let ((out, _), _) = run(&[reorder], &vec![(0, 0); count]);
        for (place, message) in out.iter().enumerate() {
            let overtaken = out[..place].iter().filter(|other| number_of(other) > number_of(message)).count();
            prop_assert!(overtaken <= window, "{} by {overtaken}", number_of(message));
        }
        prop_assert_eq!(out.len(), count);
    }

    #[test]
    fn a_delay_is_between_its_limits(
        arrivals in arrivals(),
        (min, more) in (0..20_u64, 0..20_u64),
        seed in any::<u64>(),
    ) {
        let (min, max) = (Duration::from_millis(min), Duration::from_millis(min + more));
        let (mut queue, _) = queue([Injection::new(Fault::Delay { min, max }).seed(seed)]);
        let (mut now, mut received) = (Instant::now(), Vec::new());
        for (number, &(kind, after)) in arrivals.iter().enumerate() {
            now += Duration::from_millis(after);
            queue.push(now, message(kind, number));
            received.push(now);
        }
        let first = received.first().copied().unwrap_or(now);
        let out = run_out(&mut queue, first);
        prop_assert_eq!(out.len(), arrivals.len());
        for (at, message) in out {
            let late = at - received[number_of(&message) as usize];
            // A message may also wait for an earlier one of its class with a longer delay.
            prop_assert!(late >= min && late <= max, "{late:?}");
        }
    }
}

/// The first numbers of the authors' own implementation for this seed.
#[test]
fn it_is_the_published_generator() {
    let mut random = SplitMix64::new(1_234_567);
    let numbers = [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423];
    assert_eq!([(); 3].map(|()| random.next()), numbers);
}

#[test]
fn chances_and_ranges_are_kept() {
    let mut random = SplitMix64::new(7);
    assert!((0..1_000).all(|_| !random.chance(0.0)));
    assert!((0..1_000).all(|_| random.chance(1.0)));
    let hits = (0..10_000).filter(|_| random.chance(0.3)).count();
    assert!((2_800..3_200).contains(&hits), "{hits}");
    assert!((0..1_000).all(|_| random.below(5) < 5));
    assert_eq!(random.below(0), 0);
}
