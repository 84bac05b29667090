//! A pool of memory blocks. Each core has one.

use std::ops::{Deref, DerefMut, RangeInclusive};

use bytes::Bytes;

use crate::primitives::atomic::{AtomicUsize, Ordering};
use crate::primitives::{Arc, Mutex};

/// The sizes of pooled blocks, in bytes. Idle connections read into the smallest size, busy connections into
/// the largest, and encoders fill the middle size.
pub const BLOCK_BYTES: [usize; 3] = [4 << 10, 64 << 10, 256 << 10];

/// Limit on the bytes of idle blocks that a pool keeps per size; further blocks are freed. It allows 16 of
/// the largest blocks, one for each concurrently busy connection of a core.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// Limit on the bytes of idle oversized blocks that a pool keeps, for streams of large frames. Such memory
/// would otherwise be mapped, zeroed and unmapped for each frame, which takes longer than receiving the
/// frame.
const KEPT_LARGE_BYTES_MAX: usize = 16 << 20;

/// Once in this many calls, [`Pool::free_unused`] frees some of the blocks that have been idle since it last
/// did so. Cores call it ten times a second, so blocks survive a short pause in the load.
const CALLS: usize = 10;
const FREED_PART: usize = 2;

/// A pool of memory blocks in three sizes. Clones share it.
///
/// Taking a block never fails. The users bound the number of blocks in use: one per reader, at most `ENCODED_BYTES_MAX`
/// per writer, and the large payloads that the application keeps. The pool counts them.
#[derive(Clone, Debug, Default)]
pub struct Pool {
    home: Arc<Home>,
}

#[derive(Debug, Default)]
struct Home {
    /// One shelf per size, and a last shelf for all oversized blocks.
    shelves: [Shelf; BLOCK_BYTES.len() + 1],
    calls: AtomicUsize,
}

const LARGE: usize = BLOCK_BYTES.len();

#[derive(Debug, Default)]
struct Shelf {
    // A lock rather than a lock-free list: it is taken twice per block, which is once in hundreds of
    // messages, and only for a push or a pop.
    idle: Mutex<Idle>,
    out: AtomicUsize,
}

#[derive(Debug, Default)]
struct Idle {
    blocks: Vec<Box<[u8]>>,
    bytes: usize,
    /// The lowest number of idle blocks since blocks were last freed: that many were not needed.
    unused: usize,
}

/// A block of initialised memory of fixed size. When it is dropped, on any thread, it returns to its [`Pool`],
/// if it has one.
#[derive(Debug, Default)]
pub struct Block {
    bytes: Box<[u8]>,
    home: Option<Arc<Home>>,
}

impl Block {
    /// Converts the block into reference-counted `Bytes`: slices keep the block alive, and dropping the last
    /// slice returns it to its pool. This allocates once, however many slices follow.
    pub fn seal(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Deref for Block {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Block {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Some(home) = self.home.take() {
            home.give_back(std::mem::take(&mut self.bytes));
        }
    }
}

/// The block counts of a core's memory pool, for blocks of 4, 64 and 256 KiB.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PoolStats {
    /// Blocks in use.
    pub out: [usize; BLOCK_BYTES.len()],
    /// Idle blocks.
    pub idle: [usize; BLOCK_BYTES.len()],
}

impl PoolStats {
    /// Returns the bytes of all blocks in use.
    pub fn out_bytes(&self) -> usize {
        self.out.iter().zip(BLOCK_BYTES).map(|(n, size)| n * size).sum()
    }
}

impl Pool {
    /// Creates an empty pool, which allocates memory when it is needed.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes a block of at least `capacity` bytes, or of the largest pooled size if that is smaller.
    pub fn take(&self, capacity: usize) -> Block {
        let class = BLOCK_BYTES.iter().position(|&size| size >= capacity).unwrap_or(LARGE - 1);
        let bytes = BLOCK_BYTES[class];
        self.take_from(class, bytes, &(bytes..=bytes))
    }

    /// Takes an oversized block: an idle block whose length is in `fits`, or a new block of `bytes` bytes.
    pub fn take_large(&self, bytes: usize, fits: RangeInclusive<usize>) -> Block {
        self.take_from(LARGE, bytes, &fits)
    }

    fn take_from(&self, class: usize, bytes: usize, fits: &RangeInclusive<usize>) -> Block {
        let shelf = &self.home.shelves[class];
        shelf.out.fetch_add(1, Ordering::Relaxed);
        let idle = shelf.idle.lock().take(fits);
        let block = idle.unwrap_or_else(|| vec![0; bytes].into_boxed_slice());
        Block { bytes: block, home: Some(Arc::clone(&self.home)) }
    }

    /// Frees some of the blocks that were idle for a while. Call it regularly.
    pub fn free_unused(&self) {
        if (self.home.calls.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(CALLS) {
            for shelf in &self.home.shelves {
                let freed = shelf.idle.lock().free_unused();
                // Dropped without the lock.
                drop(freed);
            }
        }
    }

    /// Returns how many blocks are in use and idle.
    pub fn stats(&self) -> PoolStats {
        let shelf = |class: usize| &self.home.shelves[class];
        PoolStats {
            out: std::array::from_fn(|class| shelf(class).out.load(Ordering::Relaxed)),
            idle: std::array::from_fn(|class| shelf(class).idle.lock().blocks.len()),
        }
    }
}

impl Home {
    fn give_back(&self, block: Box<[u8]>) {
        let class = BLOCK_BYTES.iter().position(|&size| size == block.len()).unwrap_or(LARGE);
        let kept_max = if class == LARGE { KEPT_LARGE_BYTES_MAX } else { KEPT_BYTES_MAX };
        let shelf = &self.shelves[class];
        shelf.out.fetch_sub(1, Ordering::Relaxed);
        let mut idle = shelf.idle.lock();
        if idle.bytes + block.len() <= kept_max {
            idle.bytes += block.len();
            idle.blocks.push(block);
        }
    }
}

impl Idle {
    fn take(&mut self, fits: &RangeInclusive<usize>) -> Option<Box<[u8]>> {
        let block = self.blocks.remove(self.blocks.iter().rposition(|block| fits.contains(&block.len()))?);
        self.bytes -= block.len();
        self.unused = self.unused.min(self.blocks.len());
        Some(block)
    }

    fn free_unused(&mut self) -> Vec<Box<[u8]>> {
        // The blocks at the front have been idle longest.
        let freed: Vec<_> = self.blocks.drain(..self.unused.div_ceil(FREED_PART)).collect();
        self.bytes -= freed.iter().map(|block| block.len()).sum::<usize>();
        self.unused = self.blocks.len();
        freed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_come_home_from_any_thread_and_are_used_again() {
        let pool = Pool::new();
        let block = pool.take(1);
        assert_eq!(block.len(), BLOCK_BYTES[0]);
        let address = block.as_ptr() as usize;
        std::thread::spawn(move || drop(block)).join().expect("no panic");
        assert_eq!(pool.stats().idle, [1, 0, 0]);
        assert_eq!(pool.stats().out, [0, 0, 0]);
        assert_eq!(pool.take(4096).as_ptr() as usize, address);
    }

    #[test]
    fn a_sealed_block_stays_out_until_its_last_slice_is_dropped() {
        let pool = Pool::new();
        let sealed = pool.take(64 << 10).seal();
        let slice = sealed.slice(100..200);
        drop(sealed);
        assert_eq!(pool.stats().out_bytes(), 64 << 10);
        drop(slice);
        assert_eq!(pool.stats().out_bytes(), 0);
    }

    #[test]
    fn what_the_pool_keeps_is_bounded() {
        let pool = Pool::new();
        let many: Vec<_> = (0..100).map(|_| pool.take(256 << 10)).collect();
        drop(many);
        assert_eq!(pool.stats().idle[2] * BLOCK_BYTES[2], KEPT_BYTES_MAX);
    }

    #[test]
    fn unused_blocks_are_freed_and_needed_ones_kept() {
        let pool = Pool::new();
        drop((0..100).map(|_| pool.take(1)).collect::<Vec<_>>());
        for _ in 0..10 * CALLS {
            pool.free_unused();
            // Ten of them are needed all the time.
            drop((0..10).map(|_| pool.take(1)).collect::<Vec<_>>());
        }
        assert_eq!(pool.stats().idle[0], 10);
        (0..10 * CALLS).for_each(|_| pool.free_unused());
        assert_eq!(pool.stats().idle[0], 0);
    }

    #[test]
    fn large_blocks_are_used_again_for_similar_sizes() {
        let pool = Pool::new();
        let take = |bytes| pool.take_large(bytes, bytes..=bytes + (64 << 10));
        let block = take(1 << 20);
        let address = block.as_ptr() as usize;
        drop(block);
        assert_eq!(take(900 << 10).len(), 900 << 10, "the idle one is too large");
        let similar = take(1000 << 10);
        assert_eq!((similar.as_ptr() as usize, similar.len()), (address, 1 << 20));
        drop((0..40).map(|_| take(1 << 20)).collect::<Vec<_>>());
        let kept = |pool: &Pool| {
            let idle = pool.home.shelves[LARGE].idle.lock();
            assert_eq!(idle.blocks.iter().map(|block| block.len()).sum::<usize>(), idle.bytes);
            idle.bytes
        };
        assert!((1..=KEPT_LARGE_BYTES_MAX).contains(&kept(&pool)));
        (0..10 * CALLS).for_each(|_| pool.free_unused());
        assert_eq!(kept(&pool), 0);
    }

    #[test]
    fn more_than_the_largest_size_gives_the_largest() {
        assert_eq!(Pool::new().take(10 << 20).len(), 256 << 10);
    }
}
