//! One random run on a path with a round trip of up to 2 s, between cores that may be starved. Every link must come up, and last.
//!
//! A starved core gets a turn only every 400 ms. The links have a minute.

use std::time::Duration;

use raftring::Priority;
use raftring::raftpb::MessageType::MsgApp;

use crate::chance::{chance, count, elapsed, ms, note, one_of, random};
use crate::ledger::ledger;
use crate::load::Topic;
use crate::plan::Plan;
use crate::world::World;

/// What must have happened in the seeds of the long test.
pub(crate) const COVERED: &str =
    "starved cores, slow connects, dial timeouts, reset, links, delivered to Raft, delivered to engines";

/// The time limit for all links after the last fault.
const LINK_BOUND: Duration = ms(60_000);

/// A connect must end within the default `dial_timeout`, as for etcd's streams.
const CONNECT_MAX: Duration = ms(1_800);

pub(crate) fn run() {
    let usual = Plan::draw();
    let latency = random(ms(0)..=ms(1_000));
    let wake_delay = one_of(&[ms(0), random(ms(0)..=ms(400))]);
    let plan = Plan {
        has_third_member: usual.has_third_member,
        has_engines: usual.has_engines,
        faces: usual.faces,
        undialled: usual.undialled,
        latency,
        has_slow_connects: 2 * (latency + wake_delay) < CONNECT_MAX && chance(0.7),
        delay_max: usual.delay_max,
        wake_delay,
        calm_at: random(ms(0)..ms(20_000)),
        reset: usual.reset,
        refuse: usual.refuse,
        broken_hello: usual.broken_hello,
        ..Plan::default()
    };
    note("runs", plan);
    count("starved cores", usize::from(wake_delay > ms(100)));
    count("slow connects", usize::from(plan.has_slow_connects));
    let world = World::new(plan);
    world.run_for(plan.calm_at);
    check_links_come_up(&world, LINK_BOUND);
}

/// Waits for links that last for 10 s, and checks that they then stay and carry messages.
pub(crate) fn check_links_come_up(world: &World, bound: Duration) {
    let deadline = elapsed() + bound;
    let mut connections = None;
    while connections.is_none() || connections != world.connections() {
        assert!(elapsed() < deadline, "not all links are up after {bound:?}");
        connections = world.connections();
        world.run_for(if connections.is_some() { ms(10_000) } else { ms(100) });
    }
    let topic = if world.plan.has_engines { Topic::Bytes(Priority::Bulk) } else { Topic::Raft(MsgApp) };
    for _ in 0..10 {
        world.send(0, &[1], topic, 3, 100);
        world.send(1, &[0], topic, 3, 100);
        world.run_for(ms(2_000));
    }
    world.run_for(ms(4_000));
    assert_eq!(world.connections(), connections, "the links last");
    assert_eq!(ledger(|ledger| ledger.delivered(topic).len()), 60);
    ledger(|ledger| ledger.check());
}
