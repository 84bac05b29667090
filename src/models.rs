//! loom models of the communication between threads: they run in every order that the memory model allows.
//!
//! Each model runs on the real code, and again with one operation weakened or left out. Then it
//! must fail, because otherwise it would prove nothing:
//!
//! | weakened or left out | result |
//! |---|---|
//! | fence in `Doorbell::set_asleep` | a core sleeps forever |
//! | fence in `Doorbell::ring` | the same |
//! | the second check before sleeping | the same |
//! | message first, ring afterwards | the same |
//! | message first, `announce` afterwards | the message stays in its queue |
//! | swap in `Doorbell::ring` | a sleeping core is woken twice |
//! | fence in `OwnerLock::lock_or_ask`, notification of the owner | the owner waits forever for an unlocked value |
//! | message first, `WakeTimer::fire_by` afterwards; `WakeTimer::clear` before the mailbox is checked | a delayed message is never handled |
//! | read-modify-write in `Release::drop` | a queue miscounts its items |
//! | read-modify-write in `QueueBudget::reserve` and `QueueBudget::release` | the limit is exceeded, or the budget miscounts |
//! | read-modify-write in `Home::give_back` | a pool miscounts its blocks |
//!
//! loom does not support sequentially consistent loads and stores (it treats them as weaker ones),
//! its fences order slightly more than the memory model requires, and it does not check the locks
//! themselves.

use std::collections::VecDeque;
use std::panic::catch_unwind;
// Not loom's `Arc`, which must not be dropped while a deadlocked model unwinds.
use std::sync::Arc;
use std::time::Instant;

use loom::thread::{self, JoinHandle};

use crate::buf::Pool;
use crate::primitives::atomic::Weakness::{NoFence, Torn};
use crate::primitives::atomic::{AtomicBool, Ordering, Weakness, weakened};
use crate::sync::queue_budget::SHARED_BYTES_MIN;
use crate::sync::{Doorbell, Mailbox, OwnerLock, QueueBudget, QueueLimits, SendQueue, WakeTimer};

/// How a model deviates from the real code.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    /// Not at all.
    None,
    /// An operation of the producer is weakened.
    InProducer(Weakness),
    /// An operation of the consumer is weakened.
    InConsumer(Weakness),
    /// The consumer does not check again before it sleeps.
    NoSecondCheck,
    /// The owner of a lock is not notified.
    NotNotified,
    /// The producer's second step comes first.
    WrongOrder,
}

impl Fault {
    fn in_producer<T>(self, f: impl FnOnce() -> T) -> T {
        if let Self::InProducer(weakness) = self { weakened(weakness, f) } else { f() }
    }

    fn in_consumer<T>(self, f: impl FnOnce() -> T) -> T {
        if let Self::InConsumer(weakness) = self { weakened(weakness, f) } else { f() }
    }
}

/// Checks that a model succeeds in every order.
fn holds(model: fn(Fault)) {
    explore(move || model(Fault::None));
}

/// Runs every order with at most three preemptions (blocking does not count). Each fault below
/// needs fewer, and running all orders takes far longer.
fn explore(model: impl Fn() + Sync + Send + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(3);
    builder.check(model);
}

/// Checks that a model with this fault panics in some order, with `words` in its message.
fn fails(model: fn(Fault), fault: Fault, words: &str) {
    let panic = catch_unwind(|| explore(move || model(fault))).expect_err("the fault was not detected");
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).expect("a panic with a message");
    assert!(text.contains(words), "{fault:?} fails with another message: {text}");
}

const DEADLOCK: &str = "deadlock";
const WOKEN_TWICE: &str = "a sleeping core is woken once";
const STALE_READ: &str = "earlier writes are visible";
const MISCOUNTED: &str = "all counters are back to zero";

/// The shared part of a core, like `CoreShared` of `runtime`.
struct Shared {
    mailbox: Mailbox<usize>,
    doorbell: Doorbell,
}

impl Shared {
    fn new() -> Arc<Self> {
        Arc::new(Self { mailbox: Mailbox::default(), doorbell: Doorbell::new().expect("a model") })
    }

    fn post(&self, message: usize, fault: Fault) {
        if fault == Fault::WrongOrder {
            self.doorbell.ring();
            return self.mailbox.push(message);
        }
        self.mailbox.push(message);
        fault.in_producer(|| self.doorbell.ring());
    }

    /// The main loop of `Core::run` in `runtime`, until `handle` returns true. The core sleeps
    /// without a timeout, so that every message must be found through the doorbell alone.
    fn run(&self, fault: Fault, mut handle: impl FnMut(usize) -> bool) {
        let mut messages = Vec::new();
        loop {
            self.doorbell.set_awake();
            self.mailbox.take(&mut messages);
            let worked = !messages.is_empty();
            for message in messages.drain(..) {
                if handle(message) {
                    return;
                }
            }
            if worked {
                continue;
            }
            fault.in_consumer(|| self.doorbell.set_asleep());
            if fault != Fault::NoSecondCheck && !self.mailbox.is_empty() {
                continue;
            }
            self.doorbell.event.wait();
        }
    }
}

fn join(threads: impl IntoIterator<Item = JoinHandle<()>>) {
    for thread in threads {
        thread.join().expect("no panic");
    }
}

// ---- loom itself -------------------------------------------------------------------------------

/// No store can come between a swap and the value that it read. So a thread whose swap returned the
/// first store must later see the second one. In loom it can still see its own swap.
fn a_store_after_a_swap() {
    use loom::sync::atomic::{AtomicUsize, fence};
    let words = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
    let storing = Arc::clone(&words);
    let thread = thread::spawn(move || {
        storing[0].store(1, Ordering::Relaxed);
        storing[0].store(2, Ordering::Relaxed);
        storing[1].store(1, Ordering::Release);
    });
    let swapped = words[0].swap(9, Ordering::Relaxed);
    let both_stored = words[1].load(Ordering::Acquire) == 1;
    fence(Ordering::SeqCst);
    if swapped == 1 && both_stored {
        assert_eq!(words[0].load(Ordering::Relaxed), 2, "{STALE_READ}");
    }
    join([thread]);
}

#[test]
fn loom_still_needs_stores_implemented_as_swaps() {
    // When this test fails, `AtomicBool::store` in `primitives` can use loom's store.
    fails(|_| a_store_after_a_swap(), Fault::None, STALE_READ);
}

// ---- mailbox and doorbell ----------------------------------------------------------------------

fn two_threads_post(fault: Fault) {
    let shared = Shared::new();
    let threads = [1, 2].map(|message| {
        let shared = Arc::clone(&shared);
        thread::spawn(move || shared.post(message, fault))
    });
    let mut sum = 0;
    shared.run(fault, |message| {
        sum += message;
        sum == 3
    });
    join(threads);
}

#[test]
fn a_core_finds_every_message_of_two_threads() {
    holds(two_threads_post);
}

fn a_thread_posts_twice(fault: Fault) {
    let shared = Shared::new();
    let thread = {
        let shared = Arc::clone(&shared);
        thread::spawn(move || (1..=2).for_each(|message| shared.post(message, fault)))
    };
    let mut found = Vec::new();
    shared.run(fault, |message| {
        found.push(message);
        found.len() == 2
    });
    assert_eq!(found, [1, 2]);
    join([thread]);
}

#[test]
fn a_core_finds_the_messages_of_one_thread_in_order() {
    holds(a_thread_posts_twice);
}

#[test]
fn messages_are_lost_without_a_fence_or_the_second_check() {
    for model in [two_threads_post, a_thread_posts_twice] {
        fails(model, Fault::InProducer(NoFence), DEADLOCK);
        fails(model, Fault::InConsumer(NoFence), DEADLOCK);
        fails(model, Fault::NoSecondCheck, DEADLOCK);
        fails(model, Fault::WrongOrder, DEADLOCK);
    }
}

fn two_threads_post_delayed_messages(fault: Fault) {
    let (mailbox, wake_timer) = (Arc::new(Mailbox::default()), Arc::new(WakeTimer::new().expect("a model")));
    let soon = Instant::now();
    let threads = [1, 2].map(|message| {
        let (mailbox, wake_timer) = (Arc::clone(&mailbox), Arc::clone(&wake_timer));
        thread::spawn(move || {
            if fault == Fault::WrongOrder {
                wake_timer.fire_by(soon);
            }
            mailbox.push(message);
            if fault != Fault::WrongOrder {
                wake_timer.fire_by(soon);
            }
        })
    });
    let (mut sum, mut messages) = (0, Vec::new());
    while sum < 3 {
        wake_timer.timer.wait();
        if fault != Fault::NoSecondCheck {
            wake_timer.clear();
        }
        mailbox.take(&mut messages);
        sum += messages.drain(..).sum::<usize>();
        if fault == Fault::NoSecondCheck {
            wake_timer.clear();
        }
    }
    join(threads);
}

#[test]
fn delayed_messages_are_found_when_the_timer_fires() {
    holds(two_threads_post_delayed_messages);
}

#[test]
fn delayed_messages_are_lost_if_the_timer_is_set_or_cleared_at_the_wrong_time() {
    fails(two_threads_post_delayed_messages, Fault::WrongOrder, DEADLOCK);
    fails(two_threads_post_delayed_messages, Fault::NoSecondCheck, DEADLOCK);
}

fn two_threads_ring_a_sleeping_core(fault: Fault) {
    let shared = Shared::new();
    shared.doorbell.set_asleep();
    let threads = [1, 2].map(|message| {
        let shared = Arc::clone(&shared);
        thread::spawn(move || shared.post(message, fault))
    });
    join(threads);
    let (rung, suppressed) = shared.doorbell.counters();
    assert!(rung + suppressed == 2 || fault != Fault::None, "every ring is counted");
    assert_eq!(rung, 1, "{WOKEN_TWICE}");
}

#[test]
fn a_sleeping_core_is_woken_once() {
    holds(two_threads_ring_a_sleeping_core);
}

#[test]
fn a_sleeping_core_is_woken_twice_if_the_swap_is_torn() {
    fails(two_threads_ring_a_sleeping_core, Fault::InProducer(Torn), WOKEN_TWICE);
}

#[test]
fn a_message_to_a_core_that_ends_is_dropped() {
    explore(|| {
        let (mailbox, message) = (Arc::new(Mailbox::default()), Arc::new(()));
        let thread = {
            let (mailbox, message) = (Arc::clone(&mailbox), Arc::clone(&message));
            thread::spawn(move || mailbox.push(message))
        };
        mailbox.close();
        join([thread]);
        assert!(mailbox.is_empty());
        assert_eq!(Arc::strong_count(&message), 1);
    });
}

// ---- queue --------------------------------------------------------------------------------------

const LIMITS: QueueLimits = QueueLimits { messages_max: 2, bytes_max: 20 };

/// A message of ten bytes.
const MESSAGE: &[u8] = &[0; 10];

fn queue() -> Arc<SendQueue<&'static [u8]>> {
    Arc::new(SendQueue::new(LIMITS, Arc::new(QueueBudget::new(usize::MAX))))
}

/// Takes everything from a queue, as `SendState::encode_queued` does.
fn fill(queue: &SendQueue<&'static [u8]>, fault: Fault) -> usize {
    if queue.depth().0 == 0 {
        return 0;
    }
    let mut taken = VecDeque::new();
    queue.take(&mut taken);
    let mut release = queue.release();
    let count = taken.iter().inspect(|message| release.add(message)).count();
    fault.in_consumer(|| drop(release));
    count
}

fn two_threads_send(fault: Fault) {
    let (shared, queue) = (Shared::new(), queue());
    let threads = [1, 2].map(|_| {
        let (shared, queue) = (Arc::clone(&shared), Arc::clone(&queue));
        thread::spawn(move || {
            let early = fault == Fault::WrongOrder && queue.lock().announce();
            queue.lock().push(MESSAGE, Instant::now()).expect("room");
            // Locked again, as at the end of `Transport::send`.
            if early || (fault != Fault::WrongOrder && queue.lock().announce()) {
                shared.post(0, Fault::None);
            }
        })
    });
    let mut messages = 0;
    shared.run(Fault::None, |_| {
        messages += fill(&queue, fault);
        messages == 2
    });
    join(threads);
    assert_eq!(queue.depth(), (0, 0), "{MISCOUNTED}");
}

#[test]
fn no_message_stays_in_a_queue() {
    holds(two_threads_send);
}

#[test]
fn a_message_announced_before_it_is_queued_stays_there() {
    fails(two_threads_send, Fault::WrongOrder, DEADLOCK);
}

fn a_thread_fills_a_queue_while_the_core_empties_it(fault: Fault) {
    let queue = queue();
    queue.lock().push(MESSAGE, Instant::now()).expect("room");
    let thread = {
        let queue = Arc::clone(&queue);
        thread::spawn(move || {
            queue.lock().push(MESSAGE, Instant::now()).expect("room");
            // May be rejected, because a producer may see the queue fuller than it is.
            let _ = queue.lock().push(MESSAGE, Instant::now());
        })
    };
    for _ in 0..2 {
        assert!(fill(&queue, fault) <= LIMITS.messages_max, "a queue never exceeds its limits");
    }
    join([thread]);
    fill(&queue, Fault::None);
    assert_eq!(queue.depth(), (0, 0), "{MISCOUNTED}");
}

#[test]
fn a_queue_keeps_its_limits_and_is_empty_at_the_end() {
    holds(a_thread_fills_a_queue_while_the_core_empties_it);
}

#[test]
fn a_queue_miscounts_if_its_release_is_torn() {
    fails(a_thread_fills_a_queue_while_the_core_empties_it, Fault::InConsumer(Torn), MISCOUNTED);
}

// ---- budget -----------------------------------------------------------------------------------

const LIMIT_EXCEEDED: &str = "the budget is not exceeded";

/// Payloads that are large enough to be counted once, at different addresses.
static PAYLOADS: [[u8; SHARED_BYTES_MIN]; 2] = [[1; SHARED_BYTES_MIN], [2; SHARED_BYTES_MIN]];

/// Two queues get a message each. True for those that fitted into the budget.
fn two_queues_count(bytes_max: usize, messages: [&'static [u8]; 2], fault: Fault) -> [bool; 2] {
    let budget = Arc::new(QueueBudget::new(bytes_max));
    let waiting = messages.map(|message| {
        let budget = Arc::clone(&budget);
        thread::spawn(move || {
            let fits = fault.in_producer(|| budget.enter(&message, Some(0)));
            assert!(budget.bytes() <= bytes_max, "{LIMIT_EXCEEDED}");
            // An empty queue accepts any message.
            if fits || budget.enter(&message, None) {
                fault.in_consumer(|| budget.release(budget.leave(&message)));
            }
            fits
        })
    });
    let fits = waiting.map(|thread| thread.join().expect("no panic"));
    assert_eq!(budget.bytes(), 0, "{MISCOUNTED}");
    fits
}

fn two_queues_share_a_payload(fault: Fault) {
    let fits = two_queues_count(SHARED_BYTES_MIN, [&PAYLOADS[0]; 2], fault);
    assert_eq!(fits, [true; 2], "a shared payload counts once");
}

#[test]
fn a_payload_shared_by_two_queues_is_counted_once() {
    holds(two_queues_share_a_payload);
}

fn two_queues_compete_for_space(fault: Fault) {
    let budget = Arc::new(QueueBudget::new(SHARED_BYTES_MIN));
    let waiting = [0, 1].map(|number| {
        let budget = Arc::clone(&budget);
        thread::spawn(move || fault.in_producer(|| budget.enter(&&PAYLOADS[number][..], Some(0))))
    });
    let fits = waiting.map(|thread| thread.join().expect("no panic"));
    assert!(fits[0] != fits[1], "{LIMIT_EXCEEDED}");
    assert_eq!(budget.bytes(), SHARED_BYTES_MIN);
}

#[test]
fn only_one_of_two_queues_gets_the_last_space() {
    holds(two_queues_compete_for_space);
}

#[test]
fn two_queues_get_the_same_space_if_the_counter_is_torn() {
    fails(two_queues_compete_for_space, Fault::InProducer(Torn), LIMIT_EXCEEDED);
}

fn two_queues_fill_and_empty(fault: Fault) {
    two_queues_count(usize::MAX, [&PAYLOADS[0], MESSAGE], fault);
}

#[test]
fn the_budget_is_zero_when_the_queues_are_empty() {
    holds(two_queues_fill_and_empty);
}

#[test]
fn the_budget_miscounts_if_its_counter_is_torn() {
    fails(two_queues_fill_and_empty, Fault::InProducer(Torn), MISCOUNTED);
    fails(two_queues_fill_and_empty, Fault::InConsumer(Torn), MISCOUNTED);
}

// ---- pool --------------------------------------------------------------------------------------

fn a_block_returns_while_the_core_takes_another(fault: Fault) {
    let pool = Pool::new();
    let mut block = pool.take(1);
    block.fill(1);
    let thread = thread::spawn(move || {
        assert!(block.iter().all(|&byte| byte == 1), "a block has one owner");
        fault.in_producer(|| drop(block));
    });
    let mut other = pool.take(1);
    other.fill(2);
    drop(other);
    join([thread]);
    let stats = pool.stats();
    assert_eq!(stats.out, [0; 3], "{MISCOUNTED}");
    assert!(matches!(stats.idle, [1 | 2, 0, 0]), "as many as were in use at the same time");
}

#[test]
fn a_block_returns_from_another_thread() {
    holds(a_block_returns_while_the_core_takes_another);
}

#[test]
fn a_pool_miscounts_if_its_counter_is_torn() {
    fails(a_block_returns_while_the_core_takes_another, Fault::InProducer(Torn), MISCOUNTED);
}

#[test]
fn a_sealed_block_returns_once_from_any_thread() {
    explore(|| {
        let pool = Pool::new();
        let sealed = pool.take(1).seal();
        let threads = [sealed.slice(..9), sealed.slice(9..)].map(|slice| thread::spawn(move || drop(slice)));
        drop(sealed);
        join(threads);
        assert_eq!((pool.stats().out, pool.stats().idle), ([0; 3], [1, 0, 0]));
    });
}

#[test]
fn a_pool_lives_until_its_last_block_has_returned() {
    // loom reports memory leaks.
    explore(|| {
        let pool = Pool::new();
        let threads = [pool.take(1), pool.take(1)].map(|block| thread::spawn(move || drop(block)));
        drop(pool);
        join(threads);
    });
}

// ---- owner lock --------------------------------------------------------------------------------

/// Like a sender: another thread does the work if it can lock the value, otherwise it leaves the
/// work to the owner, which is notified.
fn another_thread_and_the_owner_work(fault: Fault) {
    let (shared, done) = (Shared::new(), Arc::new(OwnerLock::new(0)));
    // loom switches threads only at synchronisation points, and unlocking is not one.
    let switch_point = Arc::new(AtomicBool::new(false));
    let other = {
        let (shared, done, switch_point) =
            (Arc::clone(&shared), Arc::clone(&done), Arc::clone(&switch_point));
        thread::spawn(move || {
            let Some(mut guard) = done.try_lock() else { return };
            *guard += 1;
            switch_point.swap(true, Ordering::Relaxed);
            if fault.in_producer(|| guard.leave()) && fault != Fault::NotNotified {
                shared.post(0, Fault::None);
            }
        })
    };
    // The owner has work from the start, and tries again only when it is notified.
    let finish = || fault.in_consumer(|| done.lock_or_ask()).map(|mut guard| *guard += 1).is_some();
    switch_point.swap(true, Ordering::Relaxed);
    if !finish() {
        shared.run(Fault::None, |_| finish());
    }
    join([other]);
}

#[test]
fn an_owner_is_notified_when_the_value_is_unlocked() {
    holds(another_thread_and_the_owner_work);
}

#[test]
fn an_owner_waits_forever_without_a_notification() {
    fails(another_thread_and_the_owner_work, Fault::InConsumer(NoFence), DEADLOCK);
    // loom cannot show that the other thread needs its fence, because its locks order as much as
    // fences do.
    fails(another_thread_and_the_owner_work, Fault::NotNotified, DEADLOCK);
}

fn two_other_threads_and_the_owner_work(_: Fault) {
    let done = Arc::new(OwnerLock::new(0));
    let others = [1, 2].map(|_| {
        let done = Arc::clone(&done);
        thread::spawn(move || {
            let guard = done.try_lock();
            guard.is_some_and(|mut guard| {
                *guard += 1;
                thread::yield_now();
                guard.leave()
            })
        })
    });
    let waits = done.lock_or_ask().is_none();
    let left = others.map(|other| other.join().expect("no panic"));
    if waits {
        assert!(left.contains(&true), "one of the other threads notifies the owner");
        assert!(done.try_lock().is_none(), "the owner goes first");
    }
    assert!(done.lock_or_ask().is_some(), "the value is unlocked");
}

#[test]
fn one_of_several_threads_notifies_the_owner() {
    holds(two_other_threads_and_the_owner_work);
}
