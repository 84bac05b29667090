//! The seeds of simulations.
//!
//! `RAFTRING_SIM_SEEDS` is a range such as `17..20`, or a count. `RAFTRING_SIM_SEED` runs one seed, or is the first of that count.

use std::env;
use std::ops::Range;

/// The number in an environment variable.
pub(crate) fn number(name: &str) -> Option<u64> {
    Some(parse(name, &env::var(name).ok()?))
}

fn parse(name: &str, text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{name}: {text:?} is not a number"))
}

/// The seeds that the environment selects, or the first `count`.
pub(crate) fn seeds(count: u64) -> Range<u64> {
    const NAME: &str = "RAFTRING_SIM_SEEDS";
    if let Some((first, end)) = env::var(NAME).unwrap_or_default().split_once("..") {
        return parse(NAME, first)..parse(NAME, end);
    }
    let first = number("RAFTRING_SIM_SEED");
    let count = number(NAME).unwrap_or_else(|| first.map_or(count, |_| 1));
    let first = first.unwrap_or(0);
    first..first + count
}
