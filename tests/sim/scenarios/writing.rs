//! Who writes, how often, and how long a message waits for that.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use raftring::StreamKind;
use raftring::internals::simulation::advance;

use super::{APPEND, HEARTBEAT, PROPOSAL, VOTE, connected, count_writes, delivered, settle, written};
use crate::application::set_appetite;
use crate::chance::{ms, us};
use crate::load::Topic;
use crate::plan::Plan;
use crate::wire::Fault;
use crate::world::{GATHER_WAIT_MAX, World};

/// Six of these fill the write of a thread that gathers.
const BATCH_BYTES: usize = 6_000;

/// A thread sends single messages, with a pause after each. Returns the number of writes.
fn send_paced(world: &World, topic: Topic, count: usize, bytes: usize, pause: Duration) -> usize {
    count_writes(|| {
        for _ in 0..count {
            assert_eq!(world.send(0, &[1], topic, 1, bytes), 1);
            world.check_core_is_woken(0);
            world.run_for(pause);
        }
    })
}

/// The core takes less than the pause of a thread to write what is left to it.
fn is_held(world: &World) -> bool {
    world.stats(0, 1, StreamKind::Msgapp).unflushed_bytes > 0
}

/// Returns the number of appends.
fn send_until_held(world: &World) -> usize {
    let is_last = |_: &usize| send_paced(world, APPEND, 1, BATCH_BYTES, us(5)) == 0 && is_held(world);
    (1..1_000).find(is_last).expect("the thread gathers")
}

#[test]
pub(super) fn a_long_run_is_written_in_parts() {
    let world = connected(Plan::default());
    assert_eq!(count_writes(|| _ = world.send(0, &[1], APPEND, 3, 100)), 1);
    assert_eq!(count_writes(|| _ = world.send(0, &[1], APPEND, 60, 20_000)), 3);
    settle(&world);
}

#[test]
pub(super) fn a_core_writes_only_first_and_large_batches_at_once() {
    let world = connected(Plan::default());
    let writes = |bytes| count_writes(|| _ = world.send(0, &[1], APPEND, 1, bytes));
    let in_turn = count_writes(|| {
        world.on_core(0, || assert_eq!([10, 10, 10, 60_000, 10, 10].map(writes), [1, 0, 0, 1, 0, 0]));
    });
    assert_eq!(in_turn, 3, "the last two share a write");
    settle(&world);
}

#[test]
pub(super) fn a_core_writes_the_first_answer_to_each_read_at_once() {
    let world = Rc::new(connected(Plan { has_third_member: true, ..Plan::default() }));
    let writes = Rc::new(RefCell::new(Vec::new()));
    let (answering, counted) = (Rc::downgrade(&world), Rc::clone(&writes));
    set_appetite(move |member, _| {
        if let Some(world) = answering.upgrade().filter(|_| member == 0) {
            let to = [1 + counted.borrow().len()];
            let answer = || count_writes(|| _ = world.send(0, &to, APPEND, 1, 10));
            counted.borrow_mut().push([answer(), answer()]);
        }
        true
    });
    for member in [1, 2] {
        world.send(member, &[0], APPEND, 1, 10);
    }
    settle(&world);
    assert_eq!(*writes.borrow(), [[1, 0], [1, 0]], "both reads are in one turn");
}

#[test]
fn a_write_of_the_round_robin_carries_all_that_its_stream_has() {
    let world = connected(Plan { has_third_member: true, ..Plan::default() });
    let writes = count_writes(|| {
        world.on_core(0, || assert_eq!([(); 5].map(|()| world.send(0, &[1, 2], APPEND, 1, 10)), [2; 5]));
        world.run_for(us(100));
    });
    assert_eq!(writes, 3, "the first batch, and one write for each peer");
    assert_eq!(delivered(APPEND), 10);
    assert_eq!(world.stats(0, 2, StreamKind::Msgapp).ring_writes, 0);
}

#[test]
pub(super) fn a_thread_that_never_pauses_gathers_its_appends() {
    let world = connected(Plan::default());
    let before = send_until_held(&world);
    assert_eq!(send_paced(&world, APPEND, 60, BATCH_BYTES, us(5)), 10);
    assert!(is_held(&world));
    world.run_for(GATHER_WAIT_MAX);
    assert_eq!(delivered(APPEND), before + 60);
    send_paced(&world, HEARTBEAT, 601, BATCH_BYTES, us(5));
    world.run_for(us(50));
    assert_eq!(delivered(HEARTBEAT), 601, "a heartbeat never waits");
}

#[test]
fn held_messages_are_flushed_on_the_next_connection_too() {
    let world = connected(Plan::default());
    for _ in 0..2 {
        send_until_held(&world);
        written(&world, StreamKind::Msgapp).inject(Fault::Reset);
        world.run_for(ms(250));
    }
    settle(&world);
}

#[test]
pub(super) fn a_thread_that_stops_repeatedly_is_seldom_held() {
    let world = connected(Plan::default());
    let is_round_held = |round: &usize| {
        send_paced(&world, APPEND, 200 + round, BATCH_BYTES, us(5));
        let is_held = is_held(&world);
        world.run_for(GATHER_WAIT_MAX);
        is_held
    };
    let held = (0..20).filter(is_round_held).count();
    assert!((1..10).contains(&held), "{held} of 20 rounds");
}

#[test]
pub(super) fn a_thread_writes_only_while_it_has_time() {
    let world = connected(Plan { wake_delay: us(50), ..Plan::default() });
    assert_eq!(send_paced(&world, VOTE, 200, 10, us(20)), 200);
    send_paced(&world, VOTE, 200, 10, us(2));
    let writes = send_paced(&world, VOTE, 200, 10, us(2));
    assert!(writes < 20, "{writes}");
    send_paced(&world, VOTE, 200, 10, us(20));
    assert_eq!(send_paced(&world, VOTE, 200, 10, us(20)), 200);
    settle(&world);
}

#[test]
pub(super) fn single_messages_share_writes_while_their_thread_is_preempted() {
    let world = connected(Plan { wake_delay: us(100), ..Plan::default() });
    assert_eq!(send_paced(&world, VOTE, 1_000, 10, us(30)), 1_000);
    let send_preempted = |_| {
        advance(Duration::ZERO, 100);
        send_paced(&world, VOTE, 200, 10, us(30))
    };
    let writes = Vec::from_iter((0..5).map(send_preempted));
    assert!(writes[4] < 100, "{writes:?}");
    settle(&world);
}

#[test]
pub(super) fn only_a_backlog_of_the_core_gets_direct_writes() {
    let world = connected(Plan::default());
    let stats = || world.stats(0, 1, StreamKind::Message);
    let send_backlog = || assert_eq!(world.send(0, &[1], PROPOSAL, 40, 100_000), 40);
    for (is_on_core, direct_writes) in [(true, 4), (false, 0)] {
        // The second batch begins a write through the ring.
        world.on_core(0, || assert_eq!([(); 2].map(|()| world.send(0, &[1], VOTE, 1, 0)), [1; 2]));
        let before = stats().direct_writes;
        if is_on_core {
            world.on_core(0, send_backlog);
        } else {
            send_backlog();
            world.on_core(0, || ());
        }
        assert_eq!(stats().direct_writes - before, direct_writes);
        world.run_for(ms(10));
    }
    settle(&world);
}

fn begin_backlog(world: &World) {
    // The second batch begins a write through the ring, behind which the bulk waits.
    world.on_core(0, || assert_eq!([(); 2].map(|()| world.send(0, &[1], APPEND, 1, 0)), [1; 2]));
    world.on_core(0, || assert_eq!(world.send(0, &[1], APPEND, 100, 16_000), 100));
}

/// This is a limit, which `policy.rs` states: each write of such a core finds the next message waiting.
#[test]
fn a_core_that_is_slower_than_its_sender_keeps_the_writes_until_a_pause() {
    let world = connected(Plan { wake_delay: us(100), ..Plan::default() });
    begin_backlog(&world);
    send_paced(&world, APPEND, 1_000, 10, us(30));
    assert!(send_paced(&world, APPEND, 200, 10, us(30)) < 200);
    world.run_for(us(400));
    assert_eq!(send_paced(&world, APPEND, 200, 10, us(30)), 200);
    settle(&world);
}

#[test]
fn each_mode_of_writing_ends_with_its_cause() {
    let gathering: fn(&World) = |world| _ = send_until_held(world);
    let busy_thread: fn(&World) = |world| _ = send_paced(world, APPEND, 400, 10, us(2));
    let preemptions: fn(&World) = |world| {
        for _ in 0..5 {
            advance(Duration::ZERO, 100);
            send_paced(world, APPEND, 200, 10, us(30));
        }
    };
    let slow = us(100);
    for (cause, wake_delay) in
        [(gathering, slow), (busy_thread, slow), (preemptions, slow), (begin_backlog, us(10))]
    {
        let run = std::thread::spawn(move || {
            let world = connected(Plan { wake_delay, ..Plan::default() });
            cause(&world);
            send_paced(&world, APPEND, 1_000, 10, us(30));
            assert_eq!(send_paced(&world, APPEND, 200, 10, us(30)), 200);
            settle(&world);
        });
        run.join().expect("each message has its own write again");
    }
}
