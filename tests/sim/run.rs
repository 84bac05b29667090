//! One random run: load and faults for up to 18 s, and then the recovery.
//!
//! The members send every kind of message, from a thread or from their core, over etcd's streams and over links, some of which compress.
//! Some engines read their links themselves, and block for seconds.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use raftring::internals::Greeting;
use raftring::internals::simulation::advance;
use raftring::raftpb::MessageType::{MsgApp, MsgAppResp, MsgHeartbeat, MsgProp, MsgVote};
use raftring::{Injection, Side, StreamKind};

use crate::application::set_appetite;
use crate::chance::{chance, count, elapsed, ms, note, one_of, random, tally, us};
use crate::ledger::ledger;
use crate::load::{GROUPS, PRIORITIES, Topic};
use crate::node::{IDS, Node};
use crate::plan::Plan;
use crate::wire::{Connection, End, Fault, network};
use crate::world::World;

/// The defaults of `Config`.
const DIAL_TIMEOUT: Duration = ms(2_000);
const READ_TIMEOUT: Duration = ms(5_000);
const WRITE_TIMEOUT: Duration = ms(5_000);

/// The time limit to send the rest of a burst over the slowest connection.
const BACKLOG_BOUND: Duration = ms(120_000);

/// How long the members must keep their connections once they have them.
const SETTLE: Duration = ms(8_000);

pub(crate) fn run(plan: Plan) {
    note("runs", plan);
    let mut world = World::new(plan);
    apply_load(&mut world);
    if plan.has_engines {
        wait_for_urgent_links(&world);
    }
    set_appetite(|_, _| true);
    cut_corrupt_connections(&world);
    let connections = wait_for_recovery(&world);
    send_fresh_messages(&world);
    assert_eq!(world.connections(), Some(connections), "the connections last");
    check_responses(&world);
    for node in &world.nodes {
        count("bytes that compression has saved", node.saved_bytes());
    }
    count_handshakes();
    ledger(|ledger| ledger.check());
    let pools = Vec::from_iter(world.nodes.iter().map(|node| node.member.pool()));
    drop(world);
    for pool in pools {
        assert_eq!(pool.stats().out, [0; 3], "all blocks are returned");
    }
}

fn count_handshakes() {
    network(|network| {
        for connection in &network.connections {
            match connection.greeting() {
                Some(Greeting::End(_)) => count("declined links", 1),
                _ => count("failed hellos", usize::from(connection.has_failed_hello())),
            }
        }
    });
}

fn apply_load(world: &mut World) {
    let plan = world.plan;
    let paused_until = Rc::new([const { Cell::new(ms(0)) }; 3]);
    let pauses = Rc::clone(&paused_until);
    let hesitates = one_of(&[0.0, 0.001, 0.1]);
    set_appetite(move |member, _| elapsed() >= pauses[member].get() && !plan.strikes(hesitates));
    let steps = one_of(&[30, 100, 400]);
    let rarely = |times: &[f64]| one_of(times) / f64::from(steps);
    let restarts = rarely(&[0.0, 0.0, 1.0, 2.0]);
    let removals = rarely(&[0.0, 0.0, 3.0]);
    let pauses = rarely(&[0.0, 3.0]);
    let delays = rarely(&[0.0, 0.0, 10.0]);
    let bursts = rarely(&[0.0, 0.0, 2.0]);
    let large = one_of(&[0.0, 0.0, 0.1]);
    while !plan.is_calm() {
        world.nodes.iter().for_each(|node| node.add_peers_due_at(elapsed()));
        let member = random(0..plan.members());
        if chance(restarts) {
            restart(world, member);
        } else if chance(removals) {
            let peer = (member + random(1..plan.members())) % plan.members();
            ledger(|ledger| ledger.removed.insert([peer, member]));
            close(world, member, Some(peer));
            world.nodes[member].add_peer_at(peer, elapsed() + one_of(&[ms(0), ms(500)]));
        } else if chance(pauses) {
            let longest = one_of(&[ms(100), 2 * WRITE_TIMEOUT, 100 * WRITE_TIMEOUT]);
            paused_until[member].set(elapsed() + random(ms(0)..longest));
        } else if chance(delays) {
            toggle_delay(&world.nodes[member]);
        } else if chance(bursts) {
            send_burst(world, member);
        } else {
            let bytes = if chance(large) { large_size() } else { random(0..200) };
            send(world, member, draw_topic(&plan), one_of(&[1, 1, 1, 3]), bytes);
        }
        world.run_for(random(ms(0)..2 * plan.calm_at / steps) * one_of(&[0, 1, 2]));
    }
    for node in &world.nodes {
        node.add_peers_due_at(Duration::MAX);
        node.transport().mend_all();
    }
}

/// Injects or removes a fault that loses nothing and keeps the order. Meanwhile the core reads all links.
fn toggle_delay(node: &Node) {
    let transport = node.transport();
    note("injected delays", (node.index, transport.injections().is_empty()));
    if transport.injections().is_empty() {
        let delay = raftring::Fault::Delay { min: ms(0), max: ms(20) };
        transport.inject(Injection::new(delay).side(Side::Receiving)).expect("it is valid");
    } else {
        transport.mend_all();
    }
}

/// The sizes from which payloads go by reference, and sizes far above what a block holds.
fn large_size() -> usize {
    match random(0..20) {
        0 => random(100_000..600_000),
        1..4 => random(10_000..70_000),
        4..10 => random(1_950..2_150),
        _ => random(200..5_000),
    }
}

fn draw_topic(plan: &Plan) -> Topic {
    let kind = one_of(&[MsgApp, MsgApp, MsgApp, MsgAppResp, MsgProp, MsgHeartbeat, MsgVote]);
    match random(0..10) {
        0 => Topic::Request(one_of(&StreamKind::ALL)),
        1 | 2 => Topic::Group(one_of(&GROUPS), kind),
        _ if plan.has_engines => Topic::Bytes(one_of(&PRIORITIES)),
        _ => Topic::Raft(kind),
    }
}

/// Sends to one peer or to all, on a thread, on the core, or as an engine that handles a local input.
fn send(world: &World, from: usize, topic: Topic, count: usize, bytes: usize) {
    let mut to = Vec::from_iter((0..world.plan.members()).filter(|to| *to != from));
    if chance(0.5) {
        to = vec![one_of(&to)];
    }
    match &world.nodes[from].engine {
        Some(engine) if chance(0.7) => {
            engine.post(move |world| _ = world.send(from, &to, topic, count, bytes))
        }
        Some(_) => _ = world.send(from, &to, topic, count, bytes),
        None => {
            if chance(0.3) {
                world.on_core(from, || _ = world.send(from, &to, topic, count, bytes));
            } else {
                world.send(from, &to, topic, count, bytes);
            }
            world.check_core_is_woken(from);
        }
    }
}

/// Sends more than a queue or a waiting list holds, or so fast that writes are left to the core.
fn send_burst(world: &World, from: usize) {
    let topic = draw_topic(&world.plan);
    let (calls, count, bytes) = one_of(&[(1, 5_000, 0), (40, 8, 1_000), (600, 1, 10), (3, 20, 50_000)]);
    note("bursts", (from, topic, calls, count, bytes));
    for _ in 0..calls {
        send(world, from, topic, if matches!(topic, Topic::Request(_)) { 1 } else { count }, bytes);
        advance(us(0), 1);
        world.run_for(us(2));
    }
}

/// Removes a peer or stops a member, at the worst moments.
fn close(world: &World, member: usize, peer: Option<usize>) {
    let node = &world.nodes[member];
    note("removals and stops", (member, peer));
    if chance(0.5) {
        send_burst(world, member);
    }
    if let Some(end) = node.open_ends().last().filter(|_| world.plan.strikes(0.3)) {
        end.inject(Fault::Reset);
    }
    // The member refuses these requests, and its engine flushes what it has sent before.
    world.close(member, peer, || {
        let from = (member + 1) % world.plan.members();
        world.send(from, &[member], Topic::Request(one_of(&StreamKind::ALL)), 1, 10);
        node.engine.iter().for_each(|engine| engine.peers.flush());
    });
}

/// The process stops in order, or is killed, or its machine loses power.
fn restart(world: &mut World, member: usize) {
    let node = &world.nodes[member];
    let fault = one_of(&[None, Some(Fault::Reset), Some(Fault::Vanish)]);
    note("restarts", (member, fault));
    for end in node.open_ends() {
        if let Some(fault) = fault {
            end.inject(fault);
        }
    }
    if fault.is_none() {
        close(world, member, None);
    }
    for end in node.open_ends() {
        end.with_pipe(|pipe| pipe.is_abandoned = true);
        end.hang_up();
    }
    for end in node.ends() {
        end.with_pipe(|pipe| pipe.has_exited = true);
    }
    // The ledger learns what a process that dies has not sent or delivered.
    let stop = node.transport().stop();
    while !stop.is_complete() {
        world.on_core(member, || ());
    }
    if let Some(engine) = &node.engine {
        engine.finish();
    }
    node.member.exit();
    world.nodes[member] = Node::start(member, world.plan);
    ledger(|ledger| ledger.restart(member));
}

/// Without a checksum a reader may wait for the rest of a corrupt frame, until it finds that too slow.
fn cut_corrupt_connections(world: &World) {
    let corrupt = network(|network| {
        Vec::from_iter(
            (0..network.connections.len()).filter(|connection| network.connections[*connection].is_corrupt),
        )
    });
    if !corrupt.is_empty() && chance(0.5) {
        world.run_for(ms(65_000));
    }
    for connection in corrupt {
        network(|network| network.inject(connection, Fault::Reset));
    }
}

/// The time limit to connect again after the last fault.
fn recovery_bound(plan: &Plan) -> Duration {
    let has_happened = |what| tally().contains_key(what);
    // A dial of the dead URL and one of the other, with their intervals, delays and ticks.
    let mut bound = ms(700);
    if has_happened("half open") || has_happened("paused") {
        // The silence is noticed, and one more dial is lost.
        bound += READ_TIMEOUT + DIAL_TIMEOUT;
    }
    if has_happened("turns in a long outage") {
        bound += ms(2_000);
    }
    if network(|network| network.connections.iter().any(Connection::has_failed_hello)) {
        // The longest pause between two retries, one of which dials the dead URL.
        bound += 2 * ms(4_000);
    }
    if has_happened("flipped bit") {
        // The peer seemed to be of another cluster, or behind a proxy.
        bound += ms(60_000);
    }
    bound + 10 * plan.delay_max
}

/// Engines that take nothing still notice a dead `message` link, and replace it.
fn wait_for_urgent_links(world: &World) {
    let deadline = elapsed() + recovery_bound(&world.plan);
    while world.connections_of(&[StreamKind::Message]).is_none() {
        assert!(elapsed() < deadline, "the urgent links wait for an application");
        world.run_for(ms(50));
    }
}

/// Returns the connections, when all are up and have nothing on its way.
fn wait_for_recovery(world: &World) -> Vec<End> {
    let began = elapsed();
    let bound = recovery_bound(&world.plan);
    loop {
        world.run_for(ms(50));
        let Some(ends) = world.connections() else {
            assert!(elapsed() < began + bound, "not all streams are up {bound:?} after the last fault");
            continue;
        };
        if !has_backlog(world, &ends) && !has_other_connections(world, &ends) {
            return ends;
        }
        assert!(
            elapsed() < began + BACKLOG_BOUND,
            "there is a backlog or another connection {BACKLOG_BOUND:?} after the last fault"
        );
    }
}

/// A sender that waits for credit has a backlog, although its socket is empty.
fn has_backlog(world: &World, ends: &[End]) -> bool {
    let is_queued = |from, &(to, kind)| world.stats(from, to, kind).queued_messages > 0;
    world.nodes.iter().any(|node| node.streams.keys().any(|stream| is_queued(node.index, stream)))
        || ends.iter().any(|end| end.with_pipe(|pipe| pipe.unacked > 0))
}

/// The hello of a process that has died since can still replace a link, because its receiver cannot tell which process is newer.
fn has_other_connections(world: &World, ends: &[End]) -> bool {
    let mut open_ends = world.nodes.iter().flat_map(|node| node.open_ends());
    open_ends.any(|end| !ends.contains(&end) && !ends.contains(&end.other()))
}

/// Every topic that the members can use arrives.
fn send_fresh_messages(world: &World) {
    // The waiting lists are offered within this time.
    world.run_for(ms(200));
    let first = ledger(|ledger| ledger.runs.len());
    for (from, node) in world.nodes.iter().enumerate() {
        for &(to, kind) in node.streams.keys() {
            assert!(
                node.transport().active_since(IDS[to]).is_some(),
                "{from} is connected to {to}, which is inactive"
            );
            let raft_kind = if kind == StreamKind::Msgapp { MsgApp } else { MsgVote };
            let own = if world.plan.has_engines { Topic::Bytes(kind.into()) } else { Topic::Raft(raft_kind) };
            world.send(from, &[to], own, 8, 100);
            if world.plan.may_link(from, to) {
                world.send(from, &[to], Topic::Group(1, raft_kind), 2, 100);
                world.send(from, &[to], Topic::Request(kind), 1, 100);
            }
        }
    }
    world.run_for(SETTLE);
    assert!(
        ledger(|ledger| ledger.runs[first..].iter().all(|run| ledger.is_complete(run))),
        "a fresh message is lost"
    );
}

/// Each request has its own response, or an error.
fn check_responses(world: &World) {
    let mut requests = world.requests.take();
    let last = requests.len().saturating_sub(1);
    for (number, (body, response)) in requests.iter_mut().enumerate() {
        match Pin::new(response).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(got)) => {
                assert!(got == *body || tally().contains_key("flipped bit"), "a wrong response")
            }
            Poll::Ready(Err(error)) => {
                assert_ne!(number, last, "a fresh request has failed: {error}");
                count("failed requests", 1);
            }
            // Nothing completes the requests of a process that has exited.
            Poll::Pending => assert!(tally().contains_key("restarts"), "a request waits for ever"),
        }
    }
}
