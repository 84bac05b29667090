//! Queued bytes are counted exactly, whatever the order of pushes, takes and releases.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use proptest::prelude::*;
use raftring::internals::{QueueBudget, QueueLimits, SHARED_BYTES_MIN, SendQueue, Weighed};

const LIMITS: QueueLimits = QueueLimits { messages_max: 64, bytes_max: 32 * SHARED_BYTES_MIN };
const TOGETHER_MAX: usize = 8 * SHARED_BYTES_MIN;

/// The largest payload, in units of the smallest that is shared.
const LARGEST: usize = 4;

/// An item with two payloads. Each is a prefix of the same memory, so payloads of equal length are shared.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Item([usize; 2]);

impl Weighed for Item {
    fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        static MEMORY: [u8; LARGEST * SHARED_BYTES_MIN] = [0; LARGEST * SHARED_BYTES_MIN];
        self.0.iter().map(|&bytes| &MEMORY[..bytes])
    }
}

/// One step of a thread: push an item to a queue, or encode some items of one.
#[derive(Clone, Debug)]
enum Step {
    Push(usize, Item),
    Encode(usize, usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bytes = prop_oneof![0..SHARED_BYTES_MIN, (1..=LARGEST).prop_map(|units| units * SHARED_BYTES_MIN)];
    let item = [bytes.clone(), bytes].prop_map(Item);
    let step = prop_oneof![
        3 => (0..2_usize, item).prop_map(|(queue, item)| Step::Push(queue, item)),
        1 => (0..2_usize, 1..8_usize).prop_map(|(queue, count)| Step::Encode(queue, count)),
    ];
    prop::collection::vec(step, 0..200)
}

fn two_queues() -> (Arc<QueueBudget>, [SendQueue<Item>; 2]) {
    let backlog = Arc::new(QueueBudget::new(TOGETHER_MAX));
    let queues = [(); 2].map(|()| SendQueue::new(LIMITS, Arc::clone(&backlog)));
    (backlog, queues)
}

/// Takes all queued items and releases up to `count`; the others stay in `taken` and are still counted.
fn encode(queue: &SendQueue<Item>, taken: &mut VecDeque<Item>, count: usize) -> Vec<Item> {
    queue.take(taken);
    let mut release = queue.release();
    std::iter::from_fn(|| taken.pop_front()).take(count).inspect(|item| release.add(item)).collect()
}

/// The expected size: shared payloads count once, small ones each time.
fn bytes_of(waiting: &[Vec<Item>; 2]) -> usize {
    let payloads = waiting.iter().flatten().flat_map(|item| item.0);
    let (shared, small): (Vec<_>, Vec<_>) = payloads.partition(|&bytes| bytes >= SHARED_BYTES_MIN);
    small.into_iter().sum::<usize>() + HashSet::<_>::from_iter(shared).into_iter().sum::<usize>()
}

proptest! {
    #[test]
    fn queued_bytes_are_counted_exactly(steps in steps()) {
        let (backlog, queues) = two_queues();
        let (mut taken, mut waiting) = ([(); 2].map(|()| VecDeque::new()), [const { Vec::new() }; 2]);
        for step in steps {
            match step {
                Step::Push(queue, item) => {
                    let (before, was_empty) = (backlog.bytes(), waiting[queue].is_empty());
                    if queues[queue].lock().push(item, Instant::now()).is_ok() {
                        waiting[queue].push(item);
                        let adds_nothing = backlog.bytes() == before;
                        prop_assert!(was_empty || adds_nothing || backlog.bytes() <= TOGETHER_MAX);
                    }
                    prop_assert!(!waiting[queue].is_empty(), "an empty queue accepts any item");
                }
                Step::Encode(queue, count) => {
                    let encoded = encode(&queues[queue], &mut taken[queue], count);
                    let expected: Vec<_> = waiting[queue].drain(..count.min(waiting[queue].len())).collect();
                    prop_assert_eq!(encoded, expected);
                }
            }
            prop_assert_eq!(backlog.bytes(), bytes_of(&waiting));
        }
    }

    #[test]
    #[ignore = "long"]
    fn queued_bytes_are_zero_after_two_threads_finish(steps in [steps(), steps()]) {
        let (backlog, queues) = two_queues();
        std::thread::scope(|scope| {
            for (own, steps) in steps.into_iter().enumerate() {
                let (backlog, queues) = (&backlog, &queues);
                scope.spawn(move || {
                    let mut taken = VecDeque::new();
                    for step in steps {
                        match step {
                            Step::Push(queue, item) => drop(queues[queue].lock().push(item, Instant::now())),
                            // A queue has one consumer.
                            Step::Encode(_, count) => drop(encode(&queues[own], &mut taken, count)),
                        }
                        let beside = 2 * 2 * LARGEST * SHARED_BYTES_MIN;
                        assert!(backlog.bytes() <= TOGETHER_MAX + beside, "one more item in each queue");
                    }
                    encode(&queues[own], &mut taken, usize::MAX);
                });
            }
        });
        // Items that one thread pushed to the other's queue after that thread had finished.
        queues.iter().for_each(|queue| drop(encode(queue, &mut VecDeque::new(), usize::MAX)));
        prop_assert_eq!(backlog.bytes(), 0);
        prop_assert!(queues.iter().all(|queue| queue.depth() == (0, 0)));
    }
}
