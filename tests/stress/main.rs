//! Races real threads and sockets against the delivery contract.
//!
//! ```text
//!   seed --> plan --> run --> members: engine, senders, transport --> proxies --> other members
//!                      '---------'--> history --> oracle --> violations
//! ```
//!
//! A seed decides the setup and the steps, and the threads decide the rest. So a failure may need several runs of its seed.
//!
//! The setup has the kinds of engine, TLS, compression and the driver. The steps are injected faults, resets, pauses, moves, removals and
//! stops. Further schedules restart and clone a member, or send appends from up to three cores and from plain threads to 36 followers that
//! change meanwhile.
//!
//! The verdict does not depend on the machine's speed. The oracle compares the order of events, and a connection that times out is
//! a loss like any other. Only `Setup::patience` ends a wait for something that must come. Delays are not checked.
//!
//! The mode in `soak/` sends Raft messages instead of bytes, and checks for leaks.
//!
//! `RAFTRING_STRESS_SECONDS` is the duration of the long test. `RAFTRING_STRESS_SEEDS=17..18` selects its seeds: it runs each once,
//! or repeats them if the duration is set too.

#[path = "../common/mod.rs"]
mod common;
#[path = "../process/counting.rs"]
mod counting;

mod application;
mod busy_branch;
mod coverage;
mod engines;
mod fan_out;
mod flow;
mod history;
mod losses;
mod member;
mod membership;
mod oracle;
mod payload;
mod plan;
mod proxy;
mod requests;
mod run;
mod schedules;
mod senders;
mod soak;
mod twins;
mod world;

use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use crate::coverage::Tally;
use crate::plan::Plan;

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;

const DURATION_DEFAULT: Duration = Duration::from_secs(60);

/// A run mostly waits, so the long test has several at once. They also preempt each other's threads.
const CONCURRENT_RUNS: usize = 3;

/// If this many seeds have not covered everything, the schedules are wrong.
const SEEDS_FOR_COVERAGE_MAX: usize = 1_000;

/// What the finished runs have found.
#[derive(Default)]
struct Outcome {
    runs: usize,
    tally: Tally,
    failed_seeds: Vec<u64>,
}

impl Outcome {
    fn assert_success(&self) {
        println!("{} runs: {:#?}", self.runs, self.tally);
        if let Some(seed) = self.failed_seeds.first() {
            let replay = format!("RAFTRING_STRESS_SEEDS={seed}..{}", seed + 1);
            panic!("the seeds {:?} have failed: replay the first with {replay}", self.failed_seeds);
        }
    }
}

/// Runs the seeds until none is left, or until `is_enough` returns true.
fn run_seeds(
    seeds: impl Iterator<Item = u64> + Send,
    is_enough: impl Fn(&Outcome) -> bool + Sync,
) -> Outcome {
    let seeds = Mutex::new(seeds);
    let outcome = Mutex::new(Outcome::default());
    let next_seed = || {
        let is_over = is_enough(&outcome.lock().expect("no panic"));
        if is_over { None } else { seeds.lock().expect("no panic").next() }
    };
    thread::scope(|scope| {
        for _ in 0..CONCURRENT_RUNS {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    run_seed(seed, &outcome);
                }
            });
        }
    });
    outcome.into_inner().expect("no panic")
}

fn run_seed(seed: u64, outcome: &Mutex<Outcome>) {
    // If a call of the transport hangs, these lines show the seed.
    println!("seed {seed} begins");
    let plan = Plan::draw(seed);
    let mut history = run::run(&plan);
    oracle::check(&plan.setup, &mut history);
    let mut outcome = outcome.lock().expect("no panic");
    outcome.runs += 1;
    outcome.tally.add_all(&history.tally);
    if history.violations.is_empty() {
        println!("seed {seed} passes");
    } else {
        println!("{}", oracle::evidence(seed, &plan.setup, &history));
        outcome.failed_seeds.push(seed);
    }
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

fn selected_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| number(&text))
}

fn selected_duration() -> Option<Duration> {
    selected_number("RAFTRING_STRESS_SECONDS").map(Duration::from_secs)
}

fn selected_seeds() -> Option<Range<u64>> {
    let text = std::env::var("RAFTRING_STRESS_SEEDS").ok()?;
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    Some(number(start)..number(end))
}

#[test]
fn the_contract_holds_for_two_seeds() {
    run_seeds(0..2, |_| false).assert_success();
}

#[test]
#[ignore = "long"]
fn the_contract_holds_under_stress() {
    let began = Instant::now();
    match (selected_seeds(), selected_duration()) {
        (Some(seeds), None) => run_seeds(seeds, |_| false).assert_success(),
        (Some(seeds), Some(duration)) => {
            run_seeds(seeds.cycle(), |_| began.elapsed() >= duration).assert_success();
        }
        (None, duration) => run_until_covered(began + duration.unwrap_or(DURATION_DEFAULT)),
    }
}

/// A slow machine runs fewer seeds until the deadline, so the test goes on until it has covered everything.
fn run_until_covered(deadline: Instant) {
    let required = coverage::required();
    let outcome = run_seeds(0.., |outcome| {
        let is_covered = outcome.tally.missing(&required).is_empty();
        let has_verdict =
            is_covered || !outcome.failed_seeds.is_empty() || outcome.runs >= SEEDS_FOR_COVERAGE_MAX;
        has_verdict && Instant::now() >= deadline
    });
    outcome.assert_success();
    let missing = outcome.tally.missing(&required);
    assert!(missing.is_empty(), "no seed has covered {missing:?}");
}
