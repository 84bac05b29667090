//! Implements monoio's buffer traits for our buffers, which are lent to the kernel.
//!
//! All `unsafe` blocks here rely on two facts: a [`Block`] and a `Bytes` keep their bytes in one
//! heap allocation that does not move with the value, and monoio owns the value until the kernel
//! has completed the operation (or forever).
#![allow(unsafe_code, reason = "monoio's buffer traits promise stable memory and are unsafe to implement")]

use std::ops::Range;

use monoio::buf::{IoBuf, IoBufMut, IoVecBuf};

use crate::buf::{Block, Chain};

/// Free space of a block, lent to the kernel for a read.
pub(crate) struct ReadSpace {
    pub(crate) block: Block,
    range: Range<usize>,
}

impl ReadSpace {
    /// # Panics
    /// If `range` is not inside the block.
    pub(crate) fn new(block: Block, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= block.len());
        Self { block, range }
    }
}

// SAFETY: the pointer is into the block's heap allocation, which outlives `self` and does not move
// with it; `range` was checked against the block in `new` and never changes. All bytes of a block
// are initialised from its creation on, so there is nothing for `set_init` to record.
unsafe impl IoBufMut for ReadSpace {
    fn write_ptr(&mut self) -> *mut u8 {
        self.block[self.range.clone()].as_mut_ptr()
    }

    fn bytes_total(&mut self) -> usize {
        self.range.len()
    }

    unsafe fn set_init(&mut self, _count: usize) {}
}

/// The largest single write: the kernel would otherwise copy several MiB at once, which delays other
/// connections.
const WRITE_BYTES_MAX: usize = 1 << 20;

/// A chain of one slice, lent to the kernel for a `send`.
pub(crate) struct Single(pub(crate) Box<Chain>);

// SAFETY: the pointer is into a block's or payload's heap allocation, which the chain keeps and
// which does not move with it; no other code can change it while the chain is owned here.
unsafe impl IoBuf for Single {
    fn read_ptr(&self) -> *const u8 {
        self.0.slices().next().map_or(std::ptr::null(), <[u8]>::as_ptr)
    }

    fn bytes_init(&self) -> usize {
        self.0.slices().next().map_or(0, |slice| slice.len().min(WRITE_BYTES_MAX))
    }
}

/// Maximum number of slices in one `writev`: the kernel's `UIO_MAXIOV`.
const IOVECS_MAX: usize = 1024;

/// A chain of several slices, lent to the kernel for a `writev`.
pub(crate) struct Gather {
    pub(crate) chain: Box<Chain>,
    /// Describes the chain's slices to the kernel; reused for every write.
    pub(crate) iovecs: Vec<libc::iovec>,
}

impl Gather {
    pub(crate) fn new(chain: Box<Chain>, mut iovecs: Vec<libc::iovec>) -> Self {
        iovecs.clear();
        let mut room = WRITE_BYTES_MAX;
        for slice in chain.slices().take(IOVECS_MAX) {
            let iov_len = slice.len().min(room);
            iovecs.push(libc::iovec { iov_base: slice.as_ptr().cast_mut().cast(), iov_len });
            room -= iov_len;
            if room == 0 {
                break;
            }
        }
        Self { chain, iovecs }
    }
}

// SAFETY: the vector's elements are on the heap and do not move with it; each points into memory
// that `chain`, in the same value, keeps alive and unchanged, and is only read by a `writev`.
unsafe impl IoVecBuf for Gather {
    fn read_iovec_ptr(&self) -> *const libc::iovec {
        self.iovecs.as_ptr()
    }

    fn read_iovec_len(&self) -> usize {
        self.iovecs.len()
    }
}
