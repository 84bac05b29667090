//! The load of each core, used to place new peers.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The resolution of [`Load::busy`]: a core that is always busy has this value.
const BUSY_WHOLE: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Load {
    peers: AtomicUsize,
    busy: AtomicUsize,
}

impl Load {
    pub(crate) fn add(&self) {
        self.peers.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn remove(&self) {
        self.peers.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn peers(&self) -> usize {
        self.peers.load(Ordering::Relaxed)
    }

    /// Sets the fraction of recent time for which the core was busy, 0 to 1.
    pub(crate) fn set_busy(&self, part: f64) {
        self.busy.store((part.clamp(0.0, 1.0) * BUSY_WHOLE as f64) as usize, Ordering::Relaxed);
    }

    pub(crate) fn busy(&self) -> f64 {
        self.busy.load(Ordering::Relaxed) as f64 / BUSY_WHOLE as f64
    }

    /// The load with one more peer. The number of peers dominates, because a core gets busy only a while
    /// after its peers were placed. Of two cores with the same number of peers the less busy core is chosen,
    /// and a core that is always busy gets half as many peers.
    pub(crate) fn with_one_more(&self) -> usize {
        (self.peers() + 1) * (BUSY_WHOLE + self.busy.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(loads: &[Load], count: usize) -> Vec<usize> {
        for _ in 0..count {
            loads.iter().min_by_key(|load| load.with_one_more()).expect("there are cores").add();
        }
        loads.iter().map(Load::peers).collect()
    }

    #[test]
    fn idle_cores_get_equal_numbers_of_peers() {
        assert_eq!(placed(&<[Load; 3]>::default(), 128), [43, 43, 42]);
    }

    #[test]
    fn a_busy_core_gets_half_as_many_peers() {
        let loads = <[Load; 2]>::default();
        loads[0].set_busy(1.0);
        assert_eq!(placed(&loads, 30), [10, 20]);
        loads[0].remove();
        assert_eq!(placed(&loads, 1), [10, 20]);
    }
}
