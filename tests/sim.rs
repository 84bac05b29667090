//! Simulated members that communicate over a faulty network in simulated time, reproducible from a seed.
//!
//! Goal: whatever the network does, each stream delivers a prefix of what was encoded, at most once, reports
//! what it lost, and recovers when the network does.
//!
//! Method: two or three members consist of the sans-IO state machines of `proto` alone. One event queue
//! advances one clock. Connections split, delay, cut (RST, FIN), swallow (half open) and corrupt bytes, as
//! the seed decides, for up to three simulated seconds. Then the faults stop, and everything must recover.
//! Each message carries a stamp and a checksum, and the simulator remembers what was encoded for which
//! connection.
//!
//! Corruption: plain HTTP has no checksum, so a flipped bit may produce a wrong message. From the chain of
//! frames with the flipped bit on, deliveries of that connection are not checked. What is checked: no panic,
//! memory in proportion to received bytes, the messages before it are a prefix, and other connections work.
//!
//! Links, which carry both directions, have a smaller simulation with the same faults: `sim/links.rs`.
//!
//! `RAFTRING_SIM_SEED` runs one seed, `RAFTRING_SIM_SEEDS` sets how many, from that one on.

#[path = "sim/mod.rs"]
mod sim;

use sim::{Bug, LinkTally, Tally, run_links, run_many, run_seed};

/// Number of seeds by default. `tests/run.sh --long` runs more than a debug build does.
const SEEDS: u64 = if cfg!(debug_assertions) { 100 } else { 10_000 };

/// With this many seeds, every kind of fault must have happened.
const SEEDS_THAT_COVER_ALL: u64 = 1_000;

/// These run one after the other.
const LINK_SEEDS: u64 = SEEDS / 4;

/// Enough to detect every planted bug many times.
const SEEDS_PER_BUG: u64 = 300;

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}

#[test]
fn streams_survive_every_fault_of_the_wire() {
    let first = number("RAFTRING_SIM_SEED");
    let count = number("RAFTRING_SIM_SEEDS").unwrap_or_else(|| first.map_or(SEEDS, |_| 1));
    let first = first.unwrap_or(0);
    let seeds = first..first + count;
    let is_full = count >= SEEDS_THAT_COVER_ALL;
    let start = std::time::Instant::now();
    let tally = run_many(seeds, None).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{tally}in {:?}", start.elapsed());
    for name in Tally::NAMES.iter().filter(|_| is_full) {
        assert!(tally.get(name) > 0, "no run covered {name}");
    }
}

#[test]
fn links_survive_every_fault_of_the_wire() {
    let first = number("RAFTRING_SIM_SEED");
    let count = number("RAFTRING_SIM_SEEDS").unwrap_or_else(|| first.map_or(LINK_SEEDS, |_| 1));
    let first = first.unwrap_or(0);
    let mut tally = LinkTally::default();
    for seed in first..first + count {
        run_links(seed, &mut tally).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
    }
    println!("{tally:#?}");
    assert!(
        count < SEEDS_THAT_COVER_ALL || !format!("{tally:?}").contains(": 0"),
        "not all was covered: {tally:#?}"
    );
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in 0..20 {
        let tally = || run_seed(seed, None).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(tally(), tally(), "seed {seed}");
    }
}

#[test]
fn the_simulator_catches_planted_bugs() {
    for bug in Bug::ALL {
        let failure = run_many(0..SEEDS_PER_BUG, Some(bug)).expect_err("the bug to be caught");
        println!("{bug:?}: seed {}: {}", failure.seed, failure.what);
    }
}
