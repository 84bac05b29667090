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
//! Links, which carry both directions, have a smaller simulation with the same faults: `sim/links/`.
//!
//! `RAFTRING_SIM_SEED` runs one seed, `RAFTRING_SIM_SEEDS` sets how many, from that one on, or a range such as `17..20`.

#[path = "sim/mod.rs"]
mod sim;

use std::ops::Range;

use sim::{Bug, LinkTally, Members, Tally, run_links, run_many, run_seed};

/// Number of seeds by default. `tests/run.sh --long` runs more than a debug build does.
const SEEDS: u64 = if cfg!(debug_assertions) { 100 } else { 10_000 };

/// With this many seeds, every kind of fault must have happened.
const SEEDS_THAT_COVER_ALL: u64 = 1_000;

/// These run one after the other.
const LINK_SEEDS: u64 = SEEDS / 4;

/// Enough to detect every planted bug many times.
const SEEDS_PER_BUG: u64 = 300;

/// The seeds that the environment selects, or else the first `count`.
fn seeds(count: u64) -> Range<u64> {
    let number =
        |text: &str| text.parse().unwrap_or_else(|_| panic!("{text:?} is not a seed or a count of seeds"));
    let first: Option<u64> = std::env::var("RAFTRING_SIM_SEED").ok().map(|text| number(&text));
    let text = std::env::var("RAFTRING_SIM_SEEDS").ok();
    if let Some((start, end)) = text.as_ref().and_then(|text| text.split_once("..")) {
        return number(start)..number(end);
    }
    let count = text.map_or_else(|| first.map_or(count, |_| 1), |text| number(&text));
    first.unwrap_or(0)..first.unwrap_or(0) + count
}

#[test]
fn streams_survive_every_fault_of_the_wire() {
    let seeds = seeds(SEEDS);
    let is_full = seeds.end >= seeds.start + SEEDS_THAT_COVER_ALL;
    let start = std::time::Instant::now();
    let tally = run_many(seeds, None).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{tally}in {:?}", start.elapsed());
    for name in Tally::NAMES.iter().filter(|_| is_full) {
        assert!(tally.get(name) > 0, "no run covered {name}");
    }
}

#[test]
fn links_survive_every_fault_of_the_wire() {
    let seeds = seeds(LINK_SEEDS);
    let is_full = seeds.end >= seeds.start + SEEDS_THAT_COVER_ALL;
    let mut tally = LinkTally::default();
    for seed in seeds {
        let members = if seed % 2 == 0 { Members::Raft } else { Members::Engines };
        run_links(seed, members, true, &mut tally).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
    }
    println!("{tally:#?}");
    assert!(!is_full || !format!("{tally:?}").contains(": 0"), "not all was covered: {tally:#?}");
}

#[test]
fn the_simulator_catches_members_that_keep_their_streams() {
    let failure = (0..SEEDS_PER_BUG)
        .find_map(|seed| run_links(seed, Members::Raft, false, &mut LinkTally::default()).err());
    assert!(failure.as_ref().is_some_and(|what| what.starts_with("no common link")), "{failure:?}");
}

#[test]
fn the_simulator_catches_engines_that_lose_messages_without_a_report() {
    for members in [Members::DroppingEngines, Members::QuietEngines] {
        let failure = (0..SEEDS_PER_BUG)
            .find_map(|seed| run_links(seed, members, true, &mut LinkTally::default()).err());
        assert!(
            failure.as_ref().is_some_and(|what| what.starts_with("no report")),
            "{members:?}: {failure:?}"
        );
    }
}

#[test]
fn the_simulator_catches_engines_that_close_the_link_of_a_slow_receiver() {
    let failure = (0..SEEDS_PER_BUG)
        .find_map(|seed| run_links(seed, Members::ImpatientEngines, true, &mut LinkTally::default()).err());
    assert!(failure.as_ref().is_some_and(|what| what.ends_with("its receiver is slow")), "{failure:?}");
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
