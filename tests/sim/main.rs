//! Transports that communicate over a faulty network in simulated time, reproducible from a seed.
//!
//! Each member is a real transport with a real core, which dials, serves, posts and stops with the product's code. The simulator
//! takes the place of the kernel: threads, clocks and sockets.
//!
//! | file | contents |
//! |---|---|
//! | `chance`, `plan` | the random numbers of a run, and the settings that they decide |
//! | `socket`, `wire`, `proxy` | system calls, connections, and their faults |
//! | `node`, `watch` | one member, and the checks of its connections |
//! | `load`, `application` | the messages, and who takes them |
//! | `engine`, `waits` | an engine that reads its links itself, on a thread or as a task |
//! | `ledger` | what became of each message, and the checks of the delivery contract |
//! | `exceptions` | the cases that the checks leave out, and the bounds on their share |
//! | `world` | the members, and the order of their turns |
//! | `run` | a random run, and the checks of its recovery |
//! | `broadcasts` | random runs that compare `broadcast` with `send` |
//! | `slow` | random runs with long round trips and starved cores |
//! | `twins/` | random runs in which several processes have one ID |
//! | `scenarios/` | short runs with exact results, which notice each rule that is switched off |
//!
//! `RAFTRING_SIM_SEEDS` is a number of seeds, or a range such as `17..20`. `RAFTRING_SIM_PRINT=1` prints the steps.

mod application;
mod broadcasts;
mod chance;
mod engine;
mod exceptions;
mod ledger;
mod load;
mod node;
mod plan;
mod proxy;
mod run;
mod scenarios;
mod slow;
mod socket;
mod twins;
mod waits;
mod watch;
mod wire;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Mutex;
use std::thread;

use self::chance::Tally;
use self::plan::Plan;
use self::world::Call;

/// What must have happened in the seeds of the long test.
const COVERED: &str = "reset, closed by a middlebox, half open, paused, flipped bit, short reads and writes, restarts, bursts, \
    refused connects, refused requests, dial timeouts, turns in a long outage, requests with HTTP/1.0, streams, links, declined links, \
    failed hellos, superseded links, replaced streams, replaced links, orderly ends, broken connections, silences, \
    broken frames, garbled messages, delivered to Raft, delivered to groups, delivered to engines, delivered requests, \
    failed requests, offers that were left, dropped by full queues, dropped with their connection, merged heartbeats, \
    dropped by full waiting lists, reported gaps, reports of unreachable peers, injected delays, \
    reads of engines, cancelled waits, delivered POSTs, closed unread links, \
    steps of a blocked engine, inputs of room, inputs of restarts, inputs of unreachable peers, inputs of losses, confirmed stops, unconfirmed stops, dead links";

/// The seeds that the environment selects, or else the first `count`.
fn seeds(count: u64) -> Range<u64> {
    let Ok(text) = std::env::var("RAFTRING_SIM_SEEDS") else { return 0..count };
    let number =
        |text: &str| text.parse().unwrap_or_else(|_| panic!("{text:?} is not a seed or a count of seeds"));
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    number(start)..number(end)
}

/// Returns `None` if the run fails. It has a new thread, because the transport and the simulator keep state there.
fn run_seed(seed: u64, play: fn()) -> Option<Tally> {
    let run = move || {
        chance::seed(seed);
        play();
        chance::tally()
    };
    thread::Builder::new().name(format!("seed {seed}")).spawn(run).expect("a thread starts").join().ok()
}

/// Runs the seeds on all CPUs, and returns the sum of their tallies.
fn run_seeds(seeds: Range<u64>, play: fn()) -> Tally {
    let seeds = Mutex::new(seeds);
    let outcomes = Mutex::new(BTreeMap::new());
    let next_seed = || seeds.lock().expect("no panic").next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let outcome = run_seed(seed, play);
                    outcomes.lock().expect("no panic").insert(seed, outcome);
                }
            });
        }
    });
    let mut sum = Tally::new();
    for (seed, outcome) in outcomes.into_inner().expect("no panic") {
        let tally = outcome.unwrap_or_else(|| panic!("replay with RAFTRING_SIM_SEEDS={seed}..{}", seed + 1));
        for (what, count) in tally {
            *sum.entry(what).or_default() += count;
        }
    }
    println!("{sum:#?}");
    sum
}

fn run_with_faults() {
    run::run(Plan::draw());
}

fn assert_covers(tally: &Tally, covered: &str) {
    for what in covered.split(", ") {
        assert!(tally.get(what).is_some_and(|count| *count > 0), "no run has covered {what}");
    }
}

#[test]
fn members_survive_faults_of_the_wire() {
    run_seeds(seeds(20), run_with_faults);
}

#[test]
#[ignore = "long"]
fn members_meet_and_survive_every_kind_of_fault() {
    let tally = run_seeds(seeds(300), run_with_faults);
    assert_covers(&tally, COVERED);
    exceptions::assert_exceptions_are_rare(&tally);
    assert_eq!(tally["bytes that compression has saved"] > 0, cfg!(feature = "zstd"));
}

#[test]
fn slow_members_get_their_links() {
    run_seeds(seeds(20), slow::run);
}

#[test]
#[ignore = "long"]
fn slow_members_get_their_links_in_every_kind_of_schedule() {
    assert_covers(&run_seeds(seeds(300), slow::run), slow::COVERED);
}

#[test]
fn one_process_speaks_for_a_member() {
    run_seeds(seeds(4), twins::run);
}

#[test]
#[ignore = "long"]
fn one_process_speaks_for_a_member_in_every_kind_of_schedule() {
    assert_covers(&run_seeds(seeds(40), twins::run), twins::COVERED);
}

#[test]
fn broadcast_has_the_result_of_send() {
    let mut reasons = BTreeSet::new();
    for seed in seeds(10) {
        let run = |call| thread::spawn(move || broadcasts::run(seed, call)).join();
        let [sent, broadcast] = [Call::Send, Call::Broadcast]
            .map(|call| run(call).unwrap_or_else(|_| panic!("seed {seed} fails")));
        assert_eq!(sent, broadcast, "seed {seed}");
        reasons.extend(sent.dropped.into_keys().map(|(_, reason)| reason));
    }
    for reason in ["injected", "lane_messages", "no_stream", "stream_lost"] {
        assert!(reasons.contains(reason), "no run has dropped a message for {reason}");
    }
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in seeds(5) {
        assert_eq!(run_seed(seed, run_with_faults), run_seed(seed, run_with_faults), "seed {seed}");
    }
}
