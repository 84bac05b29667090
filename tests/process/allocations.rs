//! Once warm, sending allocates nothing, and receiving one piece a message, its list of entries, or
//! nothing if the application only looks.
//!
//! The allocator counts every thread of the process: the application's and the leader's core as those that send, the
//! followers' core as the one that receives.

mod cluster;

use std::sync::mpsc::channel;

use crate::common::own_process::is_alone;
use crate::counting::{self, Allocations, Role};
use cluster::{Cluster, FOLLOWERS, Rounds};

/// Rounds before anything is counted: every queue, pool and table has grown to its size, the last
/// one after 129: it holds the last 200 appends, whose rate etcd shows.
const WARM_UP: usize = 600;

/// Rounds that are counted, each of one message to every follower.
const ROUNDS: usize = 400;

/// One in a hundred messages may find that a queue or a pool has to grow after all: how many
/// messages meet in one place is up to the scheduler, and a warm-up has not seen every pile.
const GROWTH: f64 = 0.01;

/// The memory that a taken message owns: the list of its entries, whose bytes are slices.
const OF_ITS_OWN: f64 = 1.0;

/// Allocations per message, of sending and of receiving threads.
#[derive(Debug)]
struct PerMessage {
    sending: f64,
    receiving: f64,
}

impl PerMessage {
    /// Other threads count as senders; nothing else runs.
    fn of(allocations: Allocations) -> Self {
        let messages = (ROUNDS * FOLLOWERS) as f64;
        let sending = allocations.sending + allocations.other;
        Self { sending: sending as f64 / messages, receiving: allocations.receiving as f64 / messages }
    }
}

/// An application's thread that keeps its messages and lends them.
fn lent_by_a_thread(cluster: &Cluster) -> Allocations {
    let mut messages = Rounds::new();
    measured(cluster, |index| {
        cluster.leader.send_ref(messages.next(index));
        cluster.arrived.wait_for(index);
    })
}

/// An application's thread that gives its messages away; making them is not counted.
fn given_by_a_thread(cluster: &Cluster) -> Allocations {
    let mut messages = Rounds::new();
    let first = cluster.arrived.last_index() + 1;
    let prepared: Vec<_> =
        (first..).take(WARM_UP + ROUNDS).map(|index| messages.next(index).to_vec()).collect();
    let mut prepared = prepared.into_iter();
    measured(cluster, |index| {
        cluster.leader.send(prepared.next().expect("one a round"));
        cluster.arrived.wait_for(index);
    })
}

/// Allocations in the rounds after the warm-up.
fn measured(cluster: &Cluster, mut round: impl FnMut(u64)) -> Allocations {
    let mut indexes = cluster.arrived.last_index() + 1..;
    indexes.by_ref().take(WARM_UP).for_each(&mut round);
    let before = Allocations::until_now();
    indexes.take(ROUNDS).for_each(&mut round);
    Allocations::until_now() - before
}

/// A task on the leader's core that keeps its messages and lends them.
fn lent_by_a_task(cluster: &Cluster) -> Allocations {
    let (leader, arrived) = (cluster.leader.clone(), cluster.arrived.clone());
    let (done, result) = channel();
    let task = move || async move {
        let mut messages = Rounds::new();
        let first = arrived.last_index() + 1;
        let mut before = Allocations::until_now();
        for index in (first..).take(WARM_UP + ROUNDS) {
            if index == first + WARM_UP as u64 {
                before = Allocations::until_now();
            }
            leader.send_ref(messages.next(index));
            arrived.until(index).await;
        }
        let _ = done.send(Allocations::until_now() - before);
    };
    cluster.leader_cores.spawn(0, task).expect("core 0");
    result.recv().expect("the task ends well")
}

#[test]
#[ignore = "long"]
fn after_warm_up_only_messages_that_the_application_keeps_are_allocated() {
    if !is_alone() {
        return;
    }
    counting::enter(Role::Sending);
    let cluster = Cluster::start();

    let mut measured = vec![
        ("send_ref from an application thread", OF_ITS_OWN, lent_by_a_thread(&cluster)),
        ("send from an application thread", OF_ITS_OWN, given_by_a_thread(&cluster)),
        ("send_ref from a task on the core", OF_ITS_OWN, lent_by_a_task(&cluster)),
    ];
    cluster.arrived.look(true);
    measured.push(("the same to applications that only use references", 0.0, lent_by_a_task(&cluster)));
    println!("allocations per message, {FOLLOWERS} followers, {ROUNDS} rounds:");
    let measured = measured.into_iter().map(|(way, own, all)| (way, own, PerMessage::of(all)));
    let measured: Vec<_> = measured.collect();
    for (way, _, PerMessage { sending, receiving }) in &measured {
        println!("  {way:<33} sending {sending:.4}  receiving {receiving:.4}");
    }
    for (way, own, PerMessage { sending, receiving }) in measured {
        assert!(sending < GROWTH, "{way}: {sending} allocations per message that is sent");
        assert!(receiving < own + GROWTH, "{way}: {receiving} per message that is received");
    }
}
