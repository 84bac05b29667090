//! Whether a core has time to write small batches directly, one system call each.
//!
//! The ring takes one system call for all batches of a turn, but they leave last: after the other tasks, and after the kernel
//! has begun the next reads. A core that was idle before spends that time on a lower latency instead.

use std::time::{Duration, Instant};

/// About the time of one direct write.
const WRITE: Duration = Duration::from_micros(10);

/// More batches than this leave by the ring, however long the core was idle.
const WRITES_MAX: u32 = 16;

/// Larger batches are bulk, which gains from being written together with the next one.
const SMALL_BYTES: usize = 2 << 10;

#[derive(Debug, Default)]
pub(crate) struct SpareTime {
    writes: u32,
    idle_since: Option<Instant>,
    /// A batch was left to the ring. The kernel sends it while the core waits, so that wait is no idle time.
    has_ring_writes: bool,
}

impl SpareTime {
    /// The core has found nothing to do.
    pub(crate) fn handle_idle(&mut self, now: Instant) {
        if !std::mem::take(&mut self.has_ring_writes) {
            self.idle_since.get_or_insert(now);
        }
    }

    pub(crate) fn handle_work(&mut self, now: Instant) {
        if let Some(since) = self.idle_since.take() {
            let writes = now.saturating_duration_since(since).div_duration_f32(WRITE) as u32;
            self.writes = writes.clamp(self.writes, WRITES_MAX);
        }
    }

    pub(crate) const fn handle_ring_write(&mut self) {
        self.has_ring_writes = true;
    }

    /// Counts a batch of this size. True if it should be written directly.
    pub(crate) const fn spend(&mut self, bytes: usize) -> bool {
        let has_time = self.writes > 0;
        self.writes = self.writes.saturating_sub(1);
        has_time && bytes <= SMALL_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle(spare: &mut SpareTime, time: Duration) {
        let now = Instant::now();
        spare.handle_idle(now);
        spare.handle_work(now + time);
    }

    fn direct_writes(spare: &mut SpareTime, bytes: usize) -> usize {
        (0..100).filter(|_| spare.spend(bytes)).count()
    }

    #[test]
    fn a_core_writes_as_many_small_batches_directly_as_fit_into_its_idle_time() {
        let mut spare = SpareTime::default();
        assert_eq!(direct_writes(&mut spare, 1), 0);
        idle(&mut spare, 7 * WRITE / 2);
        idle(&mut spare, WRITE);
        assert_eq!(direct_writes(&mut spare, SMALL_BYTES), 3, "a short pause does not replace a long one");
        idle(&mut spare, Duration::from_secs(1));
        assert_eq!(direct_writes(&mut spare, 1), WRITES_MAX as usize);
        idle(&mut spare, Duration::from_secs(1));
        assert_eq!(direct_writes(&mut spare, SMALL_BYTES + 1), 0);
    }

    #[test]
    fn the_wait_for_writes_of_the_ring_is_no_idle_time() {
        let mut spare = SpareTime::default();
        spare.handle_ring_write();
        idle(&mut spare, 100 * WRITE);
        assert_eq!(direct_writes(&mut spare, 1), 0);
        idle(&mut spare, 100 * WRITE);
        assert!(spare.spend(1));
    }
}
