//! The process-wide memory budget for partially received frames.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Limit on the bytes of a partial frame that one connection may hold. A larger frame needs the single
/// large-frame slot, which admits any legal size.
const CONNECTION_BYTES_MAX: usize = 64 << 20;

/// Limit for all connections together, not counting the large frame: four connections at their maximum.
const PROCESS_BYTES_MAX: usize = 256 << 20;

/// The budget for streams.
pub(crate) static STREAMED: Budget = Budget::new();

/// The budget for posted messages. It is separate, so that unknown senders cannot exhaust the budget of streams.
pub(crate) static POSTED: Budget = Budget::new();

/// Memory for partial frames beyond the pooled blocks, counted for the whole process.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes: AtomicUsize,
    large_frame: AtomicBool,
}

/// The budget is exhausted: a stream asks again later, and a POST is refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct NoRoom;

/// One connection's share of the budget, which is released on drop.
///
/// A frame that does not fit into the common budget needs the one large-frame slot, which admits any legal size. The stream that
/// has the slot always finishes, so streams that wait for room cannot deadlock.
#[derive(Debug)]
pub(crate) struct Share {
    of: &'static Budget,
    bytes: usize,
    large_frame: bool,
}

impl Budget {
    pub(crate) const fn new() -> Self {
        Self { bytes: AtomicUsize::new(0), large_frame: AtomicBool::new(false) }
    }
}

impl Share {
    /// An empty share of this budget.
    pub(crate) const fn of(budget: &'static Budget) -> Self {
        Self { of: budget, bytes: 0, large_frame: false }
    }

    /// Resizes the share to `bytes`.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), NoRoom> {
        if self.resize_without_slot(bytes).is_ok() {
            return Ok(());
        }
        self.large_frame = self.large_frame || !self.of.large_frame.swap(true, Ordering::Acquire);
        if !self.large_frame {
            return Err(NoRoom);
        }
        self.of.bytes.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
        Ok(())
    }

    /// Like [`Share::resize`], for memory that is kept for long, and so must not take the large-frame slot.
    pub(crate) fn resize_without_slot(&mut self, bytes: usize) -> Result<(), NoRoom> {
        let resized = |held: usize| {
            let sum = (held - self.bytes).saturating_add(bytes);
            (bytes <= self.bytes || bytes <= CONNECTION_BYTES_MAX && sum <= PROCESS_BYTES_MAX).then_some(sum)
        };
        self.of.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, resized).map_err(|_| NoRoom)?;
        self.bytes = bytes;
        self.leave_large_frame();
        Ok(())
    }

    /// True if the share holds nothing.
    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0 && !self.large_frame
    }

    /// The size of the share; 0 while it has the large-frame slot.
    #[cfg(test)]
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    fn leave_large_frame(&mut self) {
        if std::mem::take(&mut self.large_frame) {
            self.of.large_frame.store(false, Ordering::Release);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.of.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.leave_large_frame();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_are_bounded_together_and_one_large_frame_always_finishes() {
        static BUDGET: Budget = Budget::new();
        let mut shares: Vec<_> = (0..4).map(|_| Share::of(&BUDGET)).collect();
        for share in &mut shares {
            assert_eq!(share.resize(CONNECTION_BYTES_MAX), Ok(()));
        }
        let mut late = Share::of(&BUDGET);
        assert_eq!(late.resize(1), Ok(()), "the slot lets one finish, whatever its size");
        assert_eq!(shares[0].resize(400 << 20), Err(NoRoom));
        assert_eq!(shares[0].bytes(), CONNECTION_BYTES_MAX, "it waits with what it has");
        assert_eq!(late.resize(0), Ok(()));
        assert_eq!(shares[0].resize(400 << 20), Ok(()), "the one large frame");
        assert_eq!(shares[1].resize(100 << 20), Err(NoRoom), "a second one");
        assert_eq!(late.resize(CONNECTION_BYTES_MAX), Ok(()), "the large one counts apart");
        assert_eq!(shares[0].resize(CONNECTION_BYTES_MAX), Ok(()), "less than it had is never refused");
        drop(shares);
        assert_eq!(late.resize(CONNECTION_BYTES_MAX + 1), Ok(()));
        drop(late);
        assert_eq!(BUDGET.bytes.load(Ordering::Relaxed), 0);
        assert!(!BUDGET.large_frame.load(Ordering::Relaxed));
    }
}
