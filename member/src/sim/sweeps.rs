//! Runs many seeds, with all rules or without one.

use std::env;
use std::ops::Range;

use super::Broken;
use super::counts::Counts;
use crate::error::catching;
use crate::rules::{Rule, SWITCHED_OFF};
use crate::test_support::seeds;

/// A few rules are noticed by only one seed in several hundred.
const SEARCHED_SEEDS: u64 = 3_000;

/// A sweep of at least this many seeds must use every part of a member.
const SEEDS_FOR_ALL_PARTS: usize = 40;

/// Any change of the member gives each seed another run. So such a sweep goes on, for at most this many seeds, until it has used the
/// rare parts.
const FURTHER_SEEDS_MAX: usize = 200;

/// A sweep stops after this many seeds have failed.
const FAILURES_MAX: usize = 5;

/// A prime number, so that a sample pairs each operation with other mishaps.
const SAMPLE_STEP: usize = 11;

/// The random run of one kind of member.
pub(super) type Run = fn(u64, &mut Counts) -> Result<(), Broken>;

/// A brief run plays each long case with one seed, and with all rules. It is what fits into CI.
fn is_brief() -> bool {
    env::var_os("RAFTRING_SIM_BRIEF").is_none_or(|value| value != "0")
}

/// The seeds of a long case.
pub(super) fn first_seeds(count: u64) -> Range<u64> {
    0..if is_brief() { 1 } else { count }
}

/// Gives each case of a long list its seed. A brief run takes a sample.
pub(super) fn with_seeds<T>(cases: impl Iterator<Item = T>) -> impl Iterator<Item = (T, u64)> {
    cases.zip(0..).step_by(if is_brief() { SAMPLE_STEP } else { 1 })
}

/// This checks a long case and not the product, so a brief run leaves it out.
#[track_caller]
pub(super) fn assert_is_noticed(rule: Rule, is_noticed: impl FnOnce() -> bool) {
    assert!(is_brief() || is_noticed(), "{rule:?} is not noticed");
}

/// A panic, such as a failed assertion in a member, also breaks a run.
pub(super) fn without_panic(run: impl FnOnce() -> Result<(), Broken>) -> Result<(), Broken> {
    catching(|| Ok(run())).unwrap_or_else(|panic| Err(panic.to_string()))
}

pub(super) fn without<T>(rule: Rule, run: impl FnOnce() -> T) -> T {
    SWITCHED_OFF.with_borrow_mut(|rules| rules.push(rule));
    let result = run();
    SWITCHED_OFF.with_borrow_mut(Vec::pop);
    result
}

/// Returns what the selected seeds have done together.
pub(super) fn assert_each_seed_passes(run: Run) -> Counts {
    let mut counts = Counts::default();
    let mut failures = Vec::new();
    for seed in seeds() {
        if let Err(broken) = run(seed, &mut counts) {
            failures.push(format!("seed {seed}: {broken}"));
        }
        if failures.len() == FAILURES_MAX {
            break;
        }
    }
    println!("{counts:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for (exception, &count) in &counts.exceptions {
        // Any change of the member gives each seed another run, so three standard deviations are allowed.
        let expected = (seeds().count() * exception.per_mille()).div_ceil(1000);
        assert!(
            count <= expected + 3 * expected.isqrt(),
            "{count} seeds are {exception:?}, and not {expected}"
        );
    }
    counts
}

/// All selected seeds must pass. Together they must raise every counter, apart from those that this kind of member lacks.
pub(super) fn assert_seeds_pass(run: Run, lacked_counters: &[&str]) {
    let mut counts = assert_each_seed_passes(run);
    if seeds().count() < SEEDS_FOR_ALL_PARTS {
        return;
    }
    let mut further = (seeds().end..).take(FURTHER_SEEDS_MAX);
    loop {
        let mut unused = counts.zeros();
        unused.retain(|name| !lacked_counters.contains(&name.as_str()));
        if unused.is_empty() {
            return;
        }
        let seed = further.next().unwrap_or_else(|| panic!("no seed has counted {unused:?}"));
        assert_eq!(run(seed, &mut counts), Ok(()), "seed {seed}");
    }
}

pub(super) fn assert_repeats(run: Run) {
    let runs = [(); 2].map(|()| {
        let mut counts = Counts::default();
        (run(1, &mut counts), counts)
    });
    assert_eq!(runs[0], runs[1]);
}

/// Each rule comes with a seed that notices it. After a change of the member or the simulator, later seeds are searched.
pub(super) fn assert_rules_are_noticed(run: Run, rules: &[(Rule, u64)]) {
    let mut unnoticed = Vec::new();
    for &(rule, first) in rules {
        let found = (first..first + SEARCHED_SEEDS).find_map(|seed| {
            let broken = without(rule, || run(seed, &mut Counts::default())).err()?;
            // A seed that fails anyway says nothing about the rule.
            run(seed, &mut Counts::default()).is_ok().then_some((seed, broken))
        });
        println!("{rule:?}: {found:?}");
        if found.is_none() {
            unnoticed.push(rule);
        }
    }
    assert_eq!(unnoticed, []);
}
