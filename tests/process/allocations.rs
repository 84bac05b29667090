//! Once warm, sending allocates nothing, and receiving one piece a message, its list of entries, or
//! nothing if the application only looks.
//!
//! The allocator counts every thread of the process: the application's and the leader's core as those that send, the
//! followers' core as the one that receives.

mod cluster;

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::common::own_process::is_alone;
use crate::counting::{self, Allocations, Role};
use cluster::{Cluster, FOLLOWERS, Rounds};

/// Rounds before anything is counted: every queue, pool and table has grown to its size, the last
/// one after 129: it holds the last 200 appends, whose rate etcd shows.
const WARM_UP: usize = 600;

/// Rounds after the warm-up, each of one message to every follower.
const ROUNDS: usize = 400;

/// A transport frees the memory that it has not used for this long, so it is no longer warm.
const CORE_TICK: Duration = Duration::from_millis(100);

/// One in a hundred messages may find that a queue or a pool has to grow after all: how many
/// messages meet in one place is up to the scheduler, and a warm-up has not seen every pile.
const GROWTH: u64 = (ROUNDS * FOLLOWERS / 100) as u64;

/// The memory that a taken message owns: the list of its entries, whose bytes are slices.
const OF_ITS_OWN: u64 = 1;

/// Adds up the allocations of the rounds in which the transports are warm.
struct Meter {
    rounds: usize,
    warm_rounds: usize,
    /// Threads without a role count as senders, because nothing else runs.
    sending: u64,
    receiving: u64,
    before_round: Allocations,
    round_began: Instant,
    previous_round_began: Instant,
}

impl Meter {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            rounds: 0,
            warm_rounds: 0,
            sending: 0,
            receiving: 0,
            before_round: Allocations::until_now(),
            round_began: now,
            previous_round_began: now,
        }
    }

    /// On a slow machine a follower may wait for a whole tick between two messages. Such a round is left out.
    fn end_round(&mut self) {
        let now = Instant::now();
        let after_round = Allocations::until_now();
        self.rounds += 1;
        if self.rounds > WARM_UP && now - self.previous_round_began < CORE_TICK {
            let allocations = after_round - self.before_round;
            self.warm_rounds += 1;
            self.sending += allocations.sending + allocations.other;
            self.receiving += allocations.receiving;
        }
        self.before_round = after_round;
        self.previous_round_began = self.round_began;
        self.round_began = now;
    }

    fn messages(&self) -> u64 {
        (self.warm_rounds * FOLLOWERS) as u64
    }
}

/// An application's thread that keeps its messages and lends them.
fn lent_by_a_thread(cluster: &Cluster) -> Meter {
    let mut messages = Rounds::new();
    measured(cluster, |index| {
        cluster.leader.send_ref(messages.next(index));
        cluster.arrived.wait_for(index);
    })
}

/// An application's thread that gives its messages away; making them is not counted.
fn given_by_a_thread(cluster: &Cluster) -> Meter {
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

fn measured(cluster: &Cluster, mut round: impl FnMut(u64)) -> Meter {
    let first = cluster.arrived.last_index() + 1;
    let mut meter = Meter::new();
    for index in (first..).take(WARM_UP + ROUNDS) {
        round(index);
        meter.end_round();
    }
    meter
}

/// A task on the leader's core that keeps its messages and lends them.
fn lent_by_a_task(cluster: &Cluster) -> Meter {
    let (leader, arrived) = (cluster.leader.clone(), cluster.arrived.clone());
    let (done, result) = channel();
    let task = move || async move {
        let mut messages = Rounds::new();
        let first = arrived.last_index() + 1;
        let mut meter = Meter::new();
        for index in (first..).take(WARM_UP + ROUNDS) {
            leader.send_ref(messages.next(index));
            arrived.until(index).await;
            meter.end_round();
        }
        let _ = done.send(meter);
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
    measured.push(("the same to applications that only use references", 0, lent_by_a_task(&cluster)));
    for (way, own, meter) in measured {
        let Meter { sending, receiving, .. } = meter;
        let messages = meter.messages();
        println!("{way}: {sending} allocations to send {messages} messages, and {receiving} to receive them");
        assert!(sending < GROWTH, "{way}: sending allocates");
        assert!(receiving < own * messages + GROWTH, "{way}: receiving allocates more than {own} a message");
    }
}
