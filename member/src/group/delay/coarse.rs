//! The waits that count beside members of release 0.5.0.
//!
//! That release notices only long waits of a few kinds. If the other members counted more, its members would seem the fastest under
//! any load, and would get all leaderships.

use std::time::Duration;

use crate::limits::ELECTION_TICKS;
use crate::wire::echo::Waits;

const SYNC_MIN: Duration = Duration::from_millis(100);
const PAUSE_TICKS_MIN: u32 = 3;

pub(super) fn noticed(waits: Waits, tick: Duration) -> Waits {
    let from =
        |least: Duration, micros: u32| if u128::from(micros) >= least.as_micros() { micros } else { 0 };
    Waits {
        pauses: from(tick * PAUSE_TICKS_MIN, waits.pauses),
        syncs: from(SYNC_MIN, waits.syncs),
        turns: from(tick * PAUSE_TICKS_MIN, waits.turns),
        applies: from(tick * ELECTION_TICKS as u32, waits.applies),
        echoes: 0,
    }
}
