//! Engines that read their links themselves: when they write, and how a link passes between them and their core.

use raftring::raftpb::MessageType;
use raftring::{Injection, Priority, Side, StreamKind};

use super::{connected, count_writes, delivered, settle, written};
use crate::application::set_appetite;
use crate::chance::{ms, tally, us};
use crate::engine::{Engine, FLUSH_BOUND};
use crate::ledger::ledger;
use crate::load::{PRIORITIES, Topic};
use crate::plan::{Face, Plan};
use crate::wire::Fault;
use crate::world::World;

const BULK: Topic = Topic::Bytes(Priority::Bulk);
const URGENT: Topic = Topic::Bytes(Priority::Urgent);

/// Member 0 runs on a thread, and member 1 as a task.
fn start() -> World {
    let faces = [Some(Face::Thread), Some(Face::Task), None];
    connected(Plan { has_engines: true, faces, socket_bytes_max: Some(4 << 20), ..Plan::default() })
}

fn engine(world: &World, member: usize) -> &Engine {
    world.nodes[member].engine.as_ref().expect("it has one")
}

/// Blocks the engine of one member, and no other.
fn block(blocked: Option<usize>) {
    set_appetite(move |member, topic| Some(member) != blocked || topic != BULK);
}

#[test]
pub(super) fn the_answers_to_a_burst_share_one_write() {
    let world = start();
    for from in [0, 1] {
        for _ in 0..10 {
            engine(&world, from).post(move |world| _ = world.send(from, &[1 - from], BULK, 1, 10));
        }
        assert_eq!(count_writes(|| world.run_for(us(100))), 1);
    }
    assert_eq!(delivered(BULK), 20);
}

#[test]
fn a_message_of_another_thread_or_task_does_not_wait_for_the_engine() {
    let world = start();
    assert_eq!(count_writes(|| _ = world.send(0, &[1], BULK, 1, 10)), 1);
    world.run_for(us(100));
    assert_eq!(count_writes(|| _ = world.send(1, &[0], BULK, 3, 10)), 0);
    assert_eq!(count_writes(|| world.run_for(us(100))), 1, "they leave when their task has yielded");
}

#[test]
fn an_engine_that_always_has_input_still_writes() {
    let world = start();
    for _ in 0..1_000 {
        engine(&world, 0).post(|world| _ = world.send(0, &[1], BULK, 1, 0));
    }
    assert_eq!(count_writes(|| world.run_for(us(1_200))), 2, "one write in 500 µs");
}

#[test]
pub(super) fn an_engine_that_blocks_for_a_minute_delays_only_its_own_input() {
    let world = start();
    let vote = Topic::Group(1, MessageType::MsgVote);
    for (member, other) in [(0, 1), (1, 0)] {
        let before = [BULK, vote].map(delivered);
        engine(&world, member).post(move |world| {
            world.send(member, &[other], BULK, 1, 10);
            block(Some(member));
        });
        world.run_for(FLUSH_BOUND);
        assert_eq!(delivered(BULK) - before[0], 1, "it has not flushed");
        assert_eq!(world.send(other, &[member], BULK, 10_000, 100), 10_000);
        world.send(other, &[member], vote, 1, 0);
        world.run_for(ms(400));
        assert_eq!(delivered(vote) - before[1], 1, "the core reads the link");
        world.run_for(ms(60_000));
        block(None);
        world.run_for(ms(100));
        assert_eq!(delivered(BULK) - before[0], 10_001);
    }
    world.run_for(ms(4_000));
    for (from, topic) in [0, 1].into_iter().flat_map(|from| PRIORITIES.map(|it| (from, Topic::Bytes(it)))) {
        let before = tally()["reads of engines"];
        world.send(from, &[1 - from], topic, 1, 0);
        world.run_for(us(100));
        assert!(tally()["reads of engines"] > before, "they read their links again");
    }
    settle(&world);
}

#[test]
fn an_urgent_message_and_a_local_input_overtake_a_backlog_of_bulk_messages() {
    let world = start();
    // An engine looks for new input every 500 µs, and each input takes 2 µs.
    let overtaken_after = 1_000;
    for member in [0, 1] {
        let before = [BULK, URGENT].map(delivered);
        block(Some(member));
        world.send(1 - member, &[member], BULK, 10_000, 0);
        world.run_for(ms(400));
        block(None);
        while delivered(BULK) == before[0] {
            world.run_for(us(100));
        }
        world.send(1 - member, &[member], URGENT, 1, 0);
        engine(&world, member).post(move |_| assert!(delivered(BULK) - before[0] < overtaken_after));
        while delivered(URGENT) == before[1] {
            world.run_for(us(100));
        }
        assert!(delivered(BULK) - before[0] < overtaken_after);
        settle(&world);
    }
}

#[test]
fn a_task_gets_its_input_although_each_pending_call_is_cancelled() {
    let world = start();
    block(Some(1));
    let mut lost_turns = 0;
    for _ in 0..40 {
        world.send(0, &[1], BULK, 1, 0);
        // Another branch of a `select!` takes this long.
        world.run_for(ms(12));
        let mut waits = engine(&world, 1).waits.borrow_mut();
        lost_turns += usize::from(waits.poll().is_pending());
        waits.cancel();
    }
    assert!(lost_turns <= 1, "{lost_turns}");
}

#[test]
fn room_follows_a_full_queue_without_waiting_for_a_tick() {
    let world = start();
    written(&world, StreamKind::Msgapp).inject(Fault::Pause(ms(10)));
    assert!(world.send(0, &[1], BULK, 12_000, 1_000) < 12_000);
    assert_eq!(ledger(|ledger| ledger.awaited.len()), 1);
    world.run_for(ms(30));
    assert_eq!(tally()["inputs of room"], 1);
    settle(&world);
}

#[test]
pub(super) fn an_engine_reads_after_the_messages_that_wait_at_the_core() {
    // The engine has handled all its input before this core can offer more.
    let mut world = start();
    world.plan.wake_delay = ms(15);
    let send = |count| {
        world.send(0, &[1], URGENT, count, 0);
        world.run_for(ms(70));
    };
    let delay = raftring::Fault::Delay { min: ms(1), max: ms(1) };
    world.nodes[1].transport().inject(Injection::new(delay).side(Side::Receiving)).expect("it is valid");
    send(1);
    block(Some(1));
    // The first messages fill the engine's input, so the next one waits at the core, which is already reading again.
    send(4_096);
    send(1);
    world.nodes[1].transport().mend_all();
    world.run_for(ms(70));
    // The core reads the first of these, and must not leave the second one to the engine.
    send(1);
    send(1);
    block(None);
    settle(&world);
    assert_eq!(delivered(URGENT), 4_100);
}

#[test]
fn the_rest_of_a_closed_link_does_not_follow_the_next_one() {
    let world = start();
    block(Some(1));
    world.send(0, &[1], BULK, 100, 10_000);
    written(&world, StreamKind::Msgapp).inject(Fault::Close);
    world.run_for(ms(100));
    assert_eq!(world.send(0, &[1], BULK, 1, 0), 1);
    block(None);
    settle(&world);
    assert_eq!(tally()["reported gaps"], 1);
}
