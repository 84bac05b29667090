//! How long a step of a handshake may take.
//!
//! A slow path or a starved core would miss a fixed deadline every time, so each miss doubles the time. The connect itself
//! always gets `dial_timeout`: nothing shows that the peer is there, and short dials find the end of a partition sooner.

use std::time::Duration;

use crate::rules::Rule;

/// A step takes at most four times `dial_timeout`.
const DOUBLINGS_MAX: u32 = 2;

/// The misses of one stream's handshakes, in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HandshakeTime {
    doublings: u32,
}

impl HandshakeTime {
    pub(crate) fn of_step(self, dial_timeout: Duration) -> Duration {
        dial_timeout * (1 << self.doublings)
    }

    /// A step on an open connection has missed its deadline.
    pub(crate) fn after_miss(self) -> Self {
        let doublings = self.doublings + u32::from(Rule::HandshakeTimeGrows.holds());
        Self { doublings: doublings.min(DOUBLINGS_MAX) }
    }
}
