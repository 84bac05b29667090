//! Once warm, sending allocates nothing. Receiving allocates one list of entries for each message, or nothing if the application
//! only uses references. A group's message costs one more allocation in each direction.
//!
//! The allocator counts every thread of the process: the application's and the leader's core as those that send, the
//! followers' core as the one that receives.

mod cluster;
mod meter;

use std::sync::mpsc::channel;

use raftring::raftpb::Message;
use raftring::{Bytes, Priority};

use crate::counting::uncounted;
use cluster::{Appends, Cluster};
use meter::{Cost, Meter};
use raftring_testkit::own_process::is_alone;

/// The followers of most tests. Their rounds are short, and so they stay warm on a slow machine.
const FOLLOWERS: u64 = 4;

/// The proposals of an interleaved batch. Each goes to all followers before the next.
const PROPOSALS: u64 = 3;

const FREE: Cost = Cost { sending: 0, receiving: 0 };

/// A message that the application takes owns the list of its entries, whose bytes are slices.
const TAKEN: Cost = Cost { sending: 0, receiving: 1 };

/// A group's message is also wrapped in a message between the members.
const IN_GROUP: Cost = Cost { sending: 1, receiving: 2 };

/// Calls `send` in each round, which must send this many messages to each follower.
fn measure(cluster: &Cluster, messages: u64, mut send: impl FnMut()) -> Meter {
    let mut meter = Meter::new(messages * cluster.followers());
    let mut expected = cluster.arrived.messages();
    while !meter.is_done() {
        send();
        expected += meter.messages_per_round;
        cluster.arrived.wait_for(expected);
        meter.end_round();
    }
    meter
}

/// An application's thread keeps its messages, and passes references to `send`.
fn measure_borrowed<T>(cluster: &Cluster, proposals: u64, send: impl Fn(&[Message]) -> T) -> Meter {
    let mut appends = Appends::new(cluster.followers(), proposals);
    measure(cluster, proposals, || drop(send(appends.next())))
}

/// An application's thread moves its messages into `send`. Making them is not counted.
fn measure_owned<T>(cluster: &Cluster, proposals: u64, send: impl Fn(Vec<Message>) -> T) -> Meter {
    let mut appends = Appends::new(cluster.followers(), proposals);
    measure(cluster, proposals, || drop(send(uncounted(|| appends.next().to_vec()))))
}

/// A task on the leader's core keeps its messages, and sends references.
fn measure_task(cluster: &Cluster) -> Meter {
    let leader = cluster.leader.clone();
    let arrived = cluster.arrived.clone();
    let followers = cluster.followers();
    let (done, result) = channel();
    let task = move || async move {
        let mut appends = Appends::new(followers, 1);
        let mut meter = Meter::new(followers);
        let mut expected = arrived.messages();
        while !meter.is_done() {
            leader.send_ref(appends.next());
            expected += followers;
            arrived.until(expected).await;
            meter.end_round();
        }
        let _ = done.send(meter);
    };
    cluster.leader_cores.spawn(0, task).expect("core 0");
    result.recv().expect("the task ends well")
}

fn check_one_append_to_each(followers: u64) {
    let cluster = Cluster::start(followers);
    let leader = &cluster.leader;
    measure_borrowed(&cluster, 1, |batch| leader.send_ref(batch)).check("send_ref from a thread", TAKEN);
    measure_owned(&cluster, 1, |batch| leader.send(batch)).check("send from a thread", TAKEN);
    measure_task(&cluster).check("send_ref from a task on the core", TAKEN);
    cluster.arrived.look(true);
    measure_task(&cluster).check("the same to applications that only use references", FREE);
}

#[test]
#[ignore = "long"]
fn after_warm_up_only_messages_that_the_application_keeps_are_allocated() {
    if is_alone() {
        check_one_append_to_each(FOLLOWERS);
    }
}

#[test]
#[ignore = "long"]
fn a_fan_out_to_128_followers_allocates_no_more() {
    if is_alone() {
        check_one_append_to_each(128);
    }
}

#[test]
#[ignore = "long"]
fn an_interleaved_batch_is_sorted_without_an_allocation() {
    if !is_alone() {
        return;
    }
    let cluster = Cluster::start(FOLLOWERS);
    let leader = &cluster.leader;
    measure_owned(&cluster, PROPOSALS, |batch| leader.send(batch)).check("send", TAKEN);
    measure_borrowed(&cluster, PROPOSALS, |batch| leader.send_ref(batch)).check("send_ref", TAKEN);
    measure_borrowed(&cluster, PROPOSALS, |batch| leader.send_slice(batch)).check("send_slice", TAKEN);
}

#[test]
fn a_message_of_a_group_costs_one_more_allocation_in_each_direction() {
    if !is_alone() {
        return;
    }
    let cluster = Cluster::start(FOLLOWERS);
    let groups: Vec<_> = (1..=PROPOSALS).map(|id| cluster.open_group(id)).collect();
    let send_singly = |batch: Vec<Message>| {
        for message in batch {
            groups[0].send([message]);
        }
    };
    measure_owned(&cluster, 1, send_singly).check("Group::send of one message", IN_GROUP);
    let send_together = |batch: Vec<Message>| {
        // Each proposal belongs to another group.
        let owners = groups.iter().flat_map(|group| [group; FOLLOWERS as usize]);
        cluster.leader.send_groups(owners.zip(batch))
    };
    measure_owned(&cluster, PROPOSALS, send_together).check("send_groups", IN_GROUP);
}

#[test]
fn the_bytes_of_an_engine_are_sent_and_received_without_an_allocation() {
    if !is_alone() {
        return;
    }
    let cluster = Cluster::start_engines(FOLLOWERS);
    let bytes = Bytes::from(vec![7; 64]);
    for priority in [Priority::Urgent, Priority::Bulk] {
        let send = || {
            for to in cluster::follower_ids(FOLLOWERS) {
                cluster.leader.send_bytes(to, priority, bytes.clone()).expect("it is sent");
            }
        };
        measure(&cluster, 1, send).check(&format!("send_bytes with {priority:?}"), FREE);
    }
}
