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

/// The seeds of the short tests.
const SEEDS: u64 = 40;

/// With this many seeds, every kind of fault must have happened.
const SEEDS_THAT_COVER_ALL: u64 = 1_000;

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

fn run_streams_with(seeds: Range<u64>) -> Tally {
    let tally = run_many(seeds, None).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{tally}");
    tally
}

fn run_links_with(seeds: Range<u64>) -> LinkTally {
    let mut tally = LinkTally::default();
    for seed in seeds {
        let members = if seed % 2 == 0 { Members::Raft } else { Members::Engines };
        run_links(seed, members, true, &mut tally).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
    }
    println!("{tally:#?}");
    tally
}

#[test]
fn streams_survive_faults_of_the_wire() {
    run_streams_with(seeds(SEEDS));
}

#[test]
fn links_survive_faults_of_the_wire() {
    run_links_with(seeds(SEEDS));
}

#[test]
#[ignore = "long"]
fn streams_meet_and_survive_every_kind_of_fault() {
    let tally = run_streams_with(seeds(SEEDS_THAT_COVER_ALL));
    for name in Tally::NAMES {
        assert!(tally.get(name) > 0, "no run covered {name}");
    }
}

#[test]
#[ignore = "long"]
fn links_meet_and_survive_every_kind_of_fault() {
    let tally = run_links_with(seeds(SEEDS_THAT_COVER_ALL));
    assert!(!format!("{tally:?}").contains(": 0"), "not all was covered: {tally:#?}");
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
