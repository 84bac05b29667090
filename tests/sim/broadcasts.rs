//! The same random schedule with `broadcast`, and with `send` and a copy for each peer. Both must have the same result.
//!
//! The schedules have broken links, full queues and injected faults.

use std::collections::BTreeMap;

use raftring::raftpb::MessageType::{MsgApp, MsgHeartbeat, MsgProp};
use raftring::{Injection, Side, StreamKind};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::chance::{self, Tally, chance, ms, note, one_of, random, tally};
use crate::ledger::{Pair, ledger};
use crate::load::Topic;
use crate::node::IDS;
use crate::plan::Plan;
use crate::wire::Fault;
use crate::world::{Call, World};

const STEPS: usize = 60;

const TOPICS: [Topic; 3] = [Topic::Raft(MsgApp), Topic::Raft(MsgHeartbeat), Topic::Raft(MsgProp)];

/// What the applications have seen.
#[derive(Debug, PartialEq)]
pub(crate) struct Outcome {
    /// For each step, how many messages the streams have accepted.
    accepted: Vec<usize>,
    /// For each peer and topic, the numbers of the messages that have arrived, in that order.
    delivered: Vec<Vec<usize>>,
    /// The reported drops, by the name of their reason.
    pub(crate) dropped: BTreeMap<(Pair, &'static str), usize>,
    /// For each stream, the messages that its statistics count.
    encoded: Vec<u64>,
    counts: Tally,
}

/// Member 0 sends to the two others. In some runs member 2 has etcd's streams, or the links are compressed.
pub(crate) fn run(seed: u64, call: Call) -> Outcome {
    // The network draws numbers for each write, and the two calls need not make the same writes. So each step has its own seed.
    let mut seeds = SmallRng::seed_from_u64(seed);
    chance::seed(seeds.random());
    let world = World::new(Plan {
        has_third_member: true,
        lacks_links: [false, false, chance(0.3)],
        compresses: [chance(0.2) && cfg!(feature = "zstd"); 3],
        queue_messages_max: Some(16),
        socket_bytes_max: Some(64 << 10),
        irregular: 0.4,
        ..Plan::default()
    });
    let injects = chance(0.3);
    world.run_for(ms(250));
    let accepted = Vec::from_iter((0..STEPS).map(|_| {
        chance::seed(seeds.random());
        disturb(&world, injects);
        chance::seed(seeds.random());
        send(&world, call)
    }));
    world.run_for(ms(10_000));
    // The ledger takes a message that passes an injected fault for refused, because no stream has it at once.
    if !injects {
        ledger(|ledger| ledger.check());
    }

    let mut dropped = BTreeMap::new();
    for (pair, reason, count) in ledger(|ledger| ledger.drops.clone()) {
        *dropped.entry((pair, reason.name())).or_default() += count;
    }
    let delivered = |to| TOPICS.map(|topic| ledger(|ledger| ledger.delivered_to(to, topic)));
    let encoded = |to| StreamKind::ALL.map(|kind| world.stats(0, to, kind).writer.messages);
    let mut counts = tally();
    counts.retain(|what, _| {
        ["equal messages that were accepted", "reports of unreachable peers"].contains(what)
    });
    Outcome {
        accepted,
        delivered: [1, 2].map(delivered).concat(),
        dropped,
        encoded: [1, 2].map(encoded).concat(),
        counts,
    }
}

/// Sometimes breaks a link, fills its queue, or injects a fault into the transport.
fn disturb(world: &World, injects: bool) {
    let to = random(1..=2);
    let strike = |fault| {
        // What the network loses would otherwise depend on the microsecond of the last write.
        world.run_for(ms(5));
        world.written(0, to, StreamKind::Msgapp).inspect(|link| link.inject(fault));
    };
    match random(0..16) {
        0 => strike(Fault::Reset),
        1 | 2 => strike(Fault::Pause(ms(random(100..1_000)))),
        3 if injects => {
            let loss = Injection::new(raftring::Fault::Drop { probability: 0.5 });
            let loss = loss.peer(IDS[to]).side(Side::Sending).limit(5).seed(random(0..u64::MAX));
            world.nodes[0].transport().inject(loss).expect("a valid fault");
        }
        _ => {}
    }
}

fn send(world: &World, call: Call) -> usize {
    let to = one_of::<&[usize]>(&[&[1, 2], &[2, 1], &[1, 2], &[1]]);
    let topic = if chance(0.8) { TOPICS[0] } else { one_of(&TOPICS) };
    let (count, bytes) = one_of(&[(1, 0), (1, 64), (100, 64), (30, 1_000), (4, 3_000), (8, 200_000)]);
    let (is_on_core, pause) = (chance(0.5), one_of(&[0, 0, 5, 50, 200]));
    note("equal messages", (to, topic, count, bytes, is_on_core));
    let mut accepted = 0;
    let mut send = || accepted = world.send_same(0, to, topic, count, bytes, call);
    if is_on_core {
        world.on_core(0, send);
    } else {
        send();
    }
    world.run_for(ms(pause));
    accepted
}
