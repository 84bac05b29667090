//! How long a failover takes, in simulated time. A seed draws the phases of the ticks, the delays of the messages, the voters that
//! lack the last entry, and the moment at which each voter notices the leader's exit.

use std::collections::BTreeMap;

use raft::eraftpb::Message;
use raft::storage::MemStorage;
use raft::{INVALID_ID, RawNode, StateRole};
use raftring::raft_rs::Failover;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::failover::{Cluster, LEADER};
use crate::nodes::round;
use crate::seeds::seeds;

/// Times are in microseconds.
const MS: u64 = 1_000;
const TICK: u64 = 100 * MS;
const ELECTION_TICKS: usize = 10;
const TIMEOUT: u64 = ELECTION_TICKS as u64 * TICK;

#[derive(Clone, Copy, Debug)]
struct Conditions {
    voters: u64,
    /// The longest delay of a message, with the fsync before it.
    delay_max: u64,
    /// The last moment at which a voter notices the exit.
    notice_max: u64,
    /// The share of the voters that run release 0.3.0.
    released: f64,
}

enum Event {
    Notice,
    Tick,
    Arrival(Box<Message>),
}

/// `forget_leader` of release 0.3.0.
fn forget_as_released(node: &mut RawNode<MemStorage>, voters: u64) {
    let raft = &mut node.raft;
    if raft.state == StateRole::Follower && raft.leader_id == LEADER {
        raft.leader_id = INVALID_ID;
        let rank = (1..raft.id).filter(|id| *id != LEADER).count();
        let ticks = if rank == 0 { voters as usize - 1 } else { rank };
        raft.election_elapsed = raft.randomized_election_timeout() - ticks;
        if rank == 0 {
            node.campaign().expect("a voter");
        }
    }
}

/// The time from the exit until all survivors follow one leader, and that leader's term.
fn fail_over(seed: u64, conditions: Conditions) -> (u64, u64) {
    let Conditions { voters, delay_max, notice_max, released } = conditions;
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster =
        Cluster::with((1..=voters).collect(), Vec::new(), |config| config.election_tick = ELECTION_TICKS);
    cluster.crash_leader(&Vec::from_iter((1..=voters).filter(|_| random.random_ratio(1, 3))));
    let mut nodes = cluster.0;
    let mut failovers: BTreeMap<_, _> =
        nodes.keys().filter(|_| !random.random_bool(released)).map(|id| (*id, Failover::default())).collect();

    // By time, and in the order in which they were scheduled.
    let mut events = Vec::new();
    for id in nodes.keys() {
        events.push((random.random_range(0..notice_max), *id, Event::Notice));
        events.push((random.random_range(0..TICK), *id, Event::Tick));
    }
    // The messages from one member to another stay in order.
    let mut last_arrivals = BTreeMap::new();
    let mut leaders = BTreeMap::new();
    loop {
        let next = (0..events.len()).min_by_key(|at| events[*at].0).expect("ticks never end");
        let (now, id, event) = events.remove(next);
        assert!(now < 30 * TIMEOUT, "no leader: seed {seed}, {conditions:?}");
        let Some(node) = nodes.get_mut(&id) else { continue };
        // raft-rs would take it from the system.
        let spread = (seed + 7 * id + 3 * id * node.raft.term) as usize % ELECTION_TICKS;
        node.raft.set_randomized_election_timeout(ELECTION_TICKS + spread);
        match (event, failovers.get_mut(&id)) {
            (Event::Notice, Some(failover)) => _ = failover.forget_leader(node, LEADER),
            (Event::Notice, None) => forget_as_released(node, voters),
            (Event::Tick, failover) => {
                failover.into_iter().for_each(|failover| failover.before_tick(node));
                node.tick();
                events.push((now + TICK, id, Event::Tick));
            }
            (Event::Arrival(message), _) => node.step(*message).expect("a message of a member"),
        }
        let mut messages = round(node);
        messages.sort_by_key(|message| message.to);
        for message in messages {
            let arrival = last_arrivals.entry((id, message.to)).or_insert(0);
            *arrival = (now + random.random_range(delay_max / 4..delay_max)).max(*arrival);
            events.push((*arrival, message.to, Event::Arrival(Box::new(message))));
        }
        let (term, leader) = (node.raft.term, node.raft.leader_id);
        if leader != INVALID_ID && leader != LEADER {
            assert_eq!(*leaders.entry(term).or_insert(leader), leader, "seed {seed}, {conditions:?}");
            if nodes.values().all(|node| (node.raft.term, node.raft.leader_id) == (term, leader)) {
                return (now, term);
            }
        }
    }
}

/// Checks that each failover takes at most `limit`. Returns how many needed a second election.
fn check(conditions: Conditions, limit: u64) -> usize {
    let runs: Vec<_> = seeds(1_000).map(|seed| (fail_over(seed, conditions), seed)).collect();
    let ((longest, _), seed) = *runs.iter().max().expect("a seed");
    let repeated = runs.iter().filter(|((_, term), _)| *term > 2).count();
    println!(
        "{conditions:?}: at most {} ms, {repeated} of {} with a second election",
        longest / MS,
        runs.len()
    );
    assert!(longest <= limit, "{} ms: seed {seed}, {conditions:?}", longest / MS);
    repeated
}

#[test]
#[ignore = "long"]
fn in_one_data_centre_a_failover_takes_less_than_half_an_election_timeout() {
    for voters in [3, 5] {
        check(Conditions { voters, delay_max: 2 * MS, notice_max: 10 * MS, released: 0.0 }, TIMEOUT / 2);
    }
}

#[test]
#[ignore = "long"]
fn late_reports_and_split_votes_cost_turns_and_no_election_timeout() {
    for voters in [3, 5] {
        let mut repeated = 0;
        for (delay_max, notice_max) in
            [(2 * MS, 3 * TICK), (10 * MS, 10 * MS), (10 * MS, 3 * TICK), (30 * MS, TICK)]
        {
            // Two rounds of turns. Each has a pre-vote and a vote, and then follows the leader's first append.
            let limit = notice_max + 2 * (voters - 1) * TICK + 9 * delay_max;
            repeated += check(Conditions { voters, delay_max, notice_max, released: 0.0 }, limit);
        }
        assert!(repeated > 0 || seeds(1_000).count() < 1_000, "no vote was split");
    }
}

#[test]
#[ignore = "long"]
fn a_cluster_with_members_of_an_earlier_release_elects_one_leader() {
    for voters in [3, 5] {
        check(Conditions { voters, delay_max: 10 * MS, notice_max: 3 * TICK, released: 0.5 }, 10 * TIMEOUT);
    }
}
