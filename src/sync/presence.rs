//! What other threads know of an engine that reads its links itself, and what it knows of its input queue without a lock.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::AcqRel, Ordering::Acquire, Ordering::Relaxed};

const HAS_INPUT: u8 = 1;
const IS_WAITING: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct Presence {
    /// One of the two constants, or 0. Both facts are in one word, so that an engine never waits while that queue has input.
    state: AtomicU8,
    /// False while the engine is busy elsewhere. This is only a hint: it decides who reads, and never what arrives.
    is_present: AtomicBool,
}

impl Presence {
    /// The caller holds the lock of the input queue. Returns true if it must wake the engine.
    pub(crate) fn note_input(&self) -> bool {
        self.state.swap(HAS_INPUT, AcqRel) == IS_WAITING
    }

    /// The engine holds the lock of the input queue.
    pub(crate) fn note_empty(&self) {
        self.state.store(0, Relaxed);
    }

    /// Marks the engine as present. Returns true if its queue has input.
    #[inline]
    pub(crate) fn check_queue(&self) -> bool {
        self.is_present.store(true, Relaxed);
        self.state.load(Acquire) == HAS_INPUT
    }

    /// Returns false if the queue has input.
    #[inline]
    pub(crate) fn begin_wait(&self) -> bool {
        self.state.compare_exchange(0, IS_WAITING, AcqRel, Acquire) != Err(HAS_INPUT)
    }

    #[inline]
    pub(crate) fn end_wait(&self) {
        self.state.fetch_and(!IS_WAITING, AcqRel);
    }

    #[inline]
    pub(crate) fn is_waiting(&self) -> bool {
        self.state.load(Acquire) == IS_WAITING
    }

    /// The engine has left a link unread.
    pub(crate) fn note_absent(&self) {
        self.is_present.store(false, Relaxed);
    }

    /// A request is sent. Returns true if the engine may be the one that waits for the response, which the core must then read.
    pub(crate) fn note_request(&self) -> bool {
        let may_block = !self.is_waiting();
        if may_block {
            self.note_absent();
        }
        may_block
    }

    pub(crate) fn is_present(&self) -> bool {
        self.is_present.load(Relaxed)
    }
}
