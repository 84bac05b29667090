//! What the unit tests share with the simulator.

mod sim_dir;

use std::env;
use std::ops::Range;

pub(crate) use self::sim_dir::{SimDir, volume_bytes};

/// The seeds that `RAFTRING_SIM_SEEDS` selects, as a count or as a range.
pub(crate) fn seeds() -> Range<u64> {
    let seeds = env::var("RAFTRING_SIM_SEEDS").unwrap_or_else(|_| "0..4".to_owned());
    let (first, end) = seeds.split_once("..").unwrap_or(("0", &seeds));
    first.parse().expect("a number")..end.parse().expect("a number")
}
