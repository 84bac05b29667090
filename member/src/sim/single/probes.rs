//! What a leader sends over a slow link while it probes a follower's log.

use std::mem;

use raftring::raft_rs::Member as _;
use raftring::raftpb::MessageType;
use raftring::{MemberId, Message};

use super::{FAULTS_END, MACHINES, World};
use crate::sim::counts::Counts;
use crate::sim::world::{Event, FOR_EVER, MS};

/// The time that `World::write_large` takes on a slow link.
const LARGE: u64 = 3_000 * MS;

/// A large write is lost on its way to a follower. The leader probes, and gets late acks for the entry before the loss. Returns
/// how many copies of the write then wait for the link.
fn copies_after_late_acks(seed: u64, follows_small_write: bool) -> u64 {
    let mut counts = Counts::default();
    let mut world = World::calm(seed, 1 << 20, &mut counts);
    // Until then the network repeats packets.
    world.run_until(|world| world.settled_voters() == MACHINES && world.now > FAULTS_END).expect("a cluster");
    // No other write may come before the large one.
    let call_interval = mem::replace(&mut world.call_interval, FOR_EVER);
    world.run_for(500 * MS).expect("nothing breaks");
    let leader = world.leader().expect("a leader");
    let follower = (leader + 1) % MACHINES;
    let to = world.process(leader).identity.id;
    let from = world.process(follower).identity.id;
    let index = loop {
        world.run_for(MS).expect("nothing breaks");
        let raft = &world.process(leader).node.node().raft;
        if raft.prs().get(from).is_some_and(|progress| progress.matched == raft.raft_log.last_index()) {
            break raft.raft_log.last_index();
        }
    };

    world.machines[follower].deaf_until = u64::MAX;
    if follows_small_write {
        world.write(leader, 0, None);
        world.run_for(10 * MS).expect("nothing breaks");
    }
    world.write_large(leader);
    world.run_for(10 * MS).expect("nothing breaks");
    world.call_interval = call_interval;
    for at in 0..MACHINES {
        world.soon(call_interval, at, Event::Call);
    }
    world.machines[follower].deaf_until = 0;
    world.network.slow_link = Some(follower);
    // No true response arrives before the late ones.
    let idle_at = world.now + 900 * MS;
    world.network.busy_until[leader][follower] = idle_at;
    world.process(leader).mail.unreachable.insert(MemberId(from));

    let r#type = Some(MessageType::MsgAppResp as i32);
    let term = Some(world.process(leader).view().term);
    let ack =
        Message { r#type, term, from: Some(from), to: Some(to), index: Some(index), ..Message::default() };
    for _ in 0..5 {
        world.run_for(120 * MS).expect("nothing breaks");
        world.process(leader).mail.messages.push(ack.clone());
    }
    let copies = (world.network.busy_until[leader][follower] - idle_at) / LARGE;
    world.run_until_all_serve().expect("the follower catches up");
    copies
}

#[test]
fn a_probe_has_only_one_entry() {
    assert_eq!([0, 1, 2].map(|seed| copies_after_late_acks(seed, true)), [0; 3]);
}

#[test]
fn late_acks_repeat_a_probe_once_in_an_election_timeout() {
    assert_eq!([0, 1, 2].map(|seed| copies_after_late_acks(seed, false)), [2; 3]);
}
