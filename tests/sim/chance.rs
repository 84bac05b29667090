//! The random numbers of a run, its log, and the tally of what has happened in it. Each run has a thread of its own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use raftring::internals::simulation::now;
use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// How often each thing has happened. A simulator that injects no faults finds no bugs.
pub(crate) type Tally = BTreeMap<&'static str, usize>;

thread_local! {
    static RNG: RefCell<SmallRng> = RefCell::new(SmallRng::seed_from_u64(0));
    static TALLY: RefCell<Tally> = RefCell::default();
    static START: Instant = now();
}

static PRINTS: LazyLock<bool> = LazyLock::new(|| std::env::var_os("RAFTRING_SIM_PRINT").is_some());

pub(crate) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) const fn us(us: u64) -> Duration {
    Duration::from_micros(us)
}

/// The simulated time since the start of the run.
pub(crate) fn elapsed() -> Duration {
    START.with(|start| now() - *start)
}

pub(crate) fn seed(seed: u64) {
    RNG.set(SmallRng::seed_from_u64(seed));
}

pub(crate) fn chance(probability: f64) -> bool {
    probability > 0.0 && RNG.with_borrow_mut(|rng| rng.random_bool(probability))
}

pub(crate) fn random<T: SampleUniform>(range: impl SampleRange<T>) -> T {
    RNG.with_borrow_mut(|rng| rng.random_range(range))
}

pub(crate) fn one_of<T: Copy>(choices: &[T]) -> T {
    choices[random(0..choices.len())]
}

pub(crate) fn count(what: &'static str, times: usize) {
    TALLY.with_borrow_mut(|tally| *tally.entry(what).or_default() += times);
}

/// Counts one step, and prints it on request.
pub(crate) fn note(what: &'static str, details: impl std::fmt::Debug) {
    count(what, 1);
    if *PRINTS {
        println!("{:>12.6?}  {what}: {details:?}", elapsed());
    }
}

pub(crate) fn tally() -> Tally {
    TALLY.with_borrow(Tally::clone)
}
