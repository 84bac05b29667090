//! Sizes the parts of a snapshot by their time, so that each part arrives within its timeout on any link that makes progress.

use std::time::Duration;

/// The size of the first part, which takes 5 s at 7 kbit/s.
const BYTES_MIN: usize = 4 << 10;

/// The size doubles after a part that took less than this, and halves after one that took twice as long. The time of the fastest
/// part is left out, because no size shortens the round trip.
const TIME: Duration = Duration::from_millis(500);

/// The size of the next part of one transfer.
pub(crate) struct PartSize {
    bytes: usize,
    bytes_max: usize,
    fastest: Duration,
}

impl PartSize {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes: BYTES_MIN.min(bytes_max), bytes_max, fastest: Duration::MAX }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// A part was answered after this time, of the `timeout` that it had.
    pub(crate) fn handle_answer(&mut self, took: Duration, timeout: Duration) {
        self.fastest = self.fastest.min(took);
        let for_bytes = took - self.fastest;
        let bytes = if for_bytes > 2 * TIME {
            self.bytes / 2
        } else if for_bytes < TIME && took < timeout / 3 {
            self.bytes.saturating_mul(2)
        } else {
            self.bytes
        };
        self.bytes = bytes.max(BYTES_MIN).min(self.bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);
    const BYTES_MAX: usize = 3 << 20;

    /// Sends 100 parts over a path, and returns the size of the last.
    fn settled(size: &mut PartSize, bits_per_second: f64, round_trip: Duration) -> usize {
        for _ in 0..100 {
            let took = round_trip + Duration::from_secs_f64(8.0 * size.bytes() as f64 / bits_per_second);
            assert!(took < TIMEOUT, "{} bytes at {bits_per_second} bit/s", size.bytes());
            size.handle_answer(took, TIMEOUT);
        }
        size.bytes()
    }

    #[test]
    fn no_part_times_out_and_a_fast_link_gets_the_largest() {
        for round_trip in [0, 50, 1_200].map(Duration::from_millis) {
            for rate in [9.6e3, 64e3, 256e3, 1e6, 20e6] {
                settled(&mut PartSize::new(BYTES_MAX), rate, round_trip);
            }
            assert_eq!(settled(&mut PartSize::new(BYTES_MAX), 1e9, round_trip), BYTES_MAX);
        }
    }

    #[test]
    fn parts_shrink_when_the_link_slows_down_and_never_exceed_the_limit() {
        let mut size = PartSize::new(BYTES_MAX);
        let sizes = [4e6, 1e6, 256e3].map(|rate| settled(&mut size, rate, Duration::ZERO));
        assert!(sizes[0] > sizes[1] && sizes[1] > sizes[2], "{sizes:?}");
        assert_eq!(settled(&mut PartSize::new(100), 1e9, Duration::ZERO), 100);
    }
}
