//! A gather list that encoders fill and one write empties.
//!
//! ```text
//!   blocks    [ head ent ent head |      ] [ ent ent ....     ]
//!                  ^----- inline -------^        ^
//!   segments  { block 0, 0..40 } { payload by reference } { block 0, 40..57 } { block 1, 0..90 }
//! ```
//!
//! A block holds the bytes before *and* after a payload that is taken by reference, so segments refer to
//! blocks by index. The last block is the one being filled. Its latest bytes are the tail, which is in no segment, so a chain of
//! small messages has no segments at all.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::pool::{BLOCK_BYTES, Block, Pool};

/// Segments kept without an allocation: a flush with one payload by reference is three.
const INLINE_SEGMENTS: usize = 4;

/// Blocks kept without an allocation: a small block, and the two that fill while a write is in flight.
const INLINE_BLOCKS: usize = 3;

/// The block an idle link fills: one message and its chunk header fit, and 1,000 idle links
/// together stay in the cache.
const FIRST_BLOCK_BYTES: usize = BLOCK_BYTES[0];

/// The block a busy link fills.
const NEXT_BLOCK_BYTES: usize = BLOCK_BYTES[1];

#[derive(Debug)]
enum Segment {
    Inline { block: usize, start: usize, end: usize },
    Payload(Bytes),
}

/// A part of a [`Chain`] that other chains can refer to.
#[derive(Debug)]
pub(crate) enum Piece {
    /// Encoded bytes, which keep a block of this size from its pool.
    Encoded { bytes: Bytes, block_bytes: usize },
    /// A payload of the application.
    Payload(Bytes),
}

/// Reserved bytes in a [`Chain`], which [`Chain::patch`] fills in later.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Mark {
    block: usize,
    at: usize,
}

/// Bytes to write to a socket, in order: encoded blocks, and payloads by reference.
#[derive(Debug, Default)]
pub struct Chain {
    /// Full blocks.
    blocks: SmallVec<Block, INLINE_BLOCKS>,
    /// The block being filled; its index is the number of full blocks.
    filling: Block,
    segments: SmallVec<Segment, INLINE_SEGMENTS>,
    /// The bytes of `filling` that follow all segments. Everything after them is free.
    tail: Range<usize>,
    len: usize,
}

impl From<Bytes> for Chain {
    fn from(payload: Bytes) -> Self {
        let mut chain = Self::default();
        chain.push_payload(payload);
        chain
    }
}

impl Chain {
    /// Returns at least `count` writable bytes at the end of the chain, in the last block or a new block.
    /// `busy` selects the size of the first block.
    ///
    /// # Panics
    /// If `count` exceeds the smallest pooled block.
    #[inline]
    pub fn spare(&mut self, pool: &Pool, busy: bool, count: usize) -> &mut [u8] {
        if self.filling.len() - self.tail.end < count {
            self.grow(pool, busy, count);
        }
        &mut self.filling[self.tail.end..]
    }

    #[cold]
    fn grow(&mut self, pool: &Pool, busy: bool, count: usize) {
        assert!(count <= FIRST_BLOCK_BYTES, "{count} bytes in one piece");
        self.close_tail();
        let first = self.filling.is_empty() && !busy;
        let next = pool.take(if first { FIRST_BLOCK_BYTES } else { NEXT_BLOCK_BYTES });
        let full = std::mem::replace(&mut self.filling, next);
        if !full.is_empty() {
            self.blocks.push(full);
        }
        self.tail = 0..0;
    }

    /// Turns the tail into a segment, so that another segment can follow it.
    fn close_tail(&mut self) {
        let Range { start, end } = self.tail;
        if start < end {
            self.segments.push(Segment::Inline { block: self.blocks.len(), start, end });
            self.tail.start = end;
        }
    }

    /// Marks the first `count` bytes of the last [`Chain::spare`] as written.
    #[inline]
    pub fn commit(&mut self, count: usize) {
        self.tail.end += count;
        self.len += count;
        debug_assert!(self.tail.end <= self.filling.len());
    }

    /// The room in the block being filled.
    #[cfg(feature = "io")]
    pub(crate) fn unused(&self) -> &[u8] {
        &self.filling[self.tail.end..]
    }

    /// Appends a payload by reference.
    pub fn push_payload(&mut self, payload: Bytes) {
        if !payload.is_empty() {
            self.close_tail();
            self.len += payload.len();
            self.segments.push(Segment::Payload(payload));
        }
    }

    /// Reserves `count` bytes that [`Chain::patch`] fills in later.
    pub(crate) fn reserve(&mut self, pool: &Pool, busy: bool, count: usize) -> Mark {
        self.spare(pool, busy, count);
        let mark = Mark { block: self.blocks.len(), at: self.tail.end };
        self.commit(count);
        mark
    }

    /// Fills in what was reserved.
    pub(crate) fn patch(&mut self, mark: Mark, bytes: &[u8]) {
        let block = self.blocks.get_mut(mark.block).unwrap_or(&mut self.filling);
        block[mark.at..mark.at + bytes.len()].copy_from_slice(bytes);
    }

    /// Bytes still to be written.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// True if there is nothing to write.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The bytes as slices, none of which is empty.
    pub fn slices(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let count = self.segments.len() + usize::from(!self.tail.is_empty());
        (0..count).map(|index| match self.segments.get(index) {
            None => &self.filling[self.tail.clone()],
            Some(Segment::Inline { block, start, end }) => {
                &self.blocks.get(*block).unwrap_or(&self.filling)[*start..*end]
            }
            Some(Segment::Payload(payload)) => payload,
        })
    }

    /// Removes `count` written bytes from the front. Blocks are kept until the chain is dropped, because
    /// short writes are rare.
    ///
    /// # Panics
    /// If `count` exceeds [`Chain::len`].
    pub fn advance(&mut self, count: usize) {
        assert!(count <= self.len, "cannot write {count} of {} bytes", self.len);
        self.close_tail();
        self.len -= count;
        let mut left = count;
        let mut done = 0;
        for segment in &mut self.segments {
            let len = segment.len();
            if left < len {
                segment.skip(left);
                break;
            }
            left -= len;
            done += 1;
        }
        self.segments.drain(..done);
    }

    /// Discards all bytes, and keeps the last block for reuse.
    #[inline]
    pub fn clear(&mut self) {
        self.tail = 0..0;
        self.len = 0;
        if !self.segments.is_empty() || !self.blocks.is_empty() {
            self.drop_segments();
        }
    }

    #[inline(never)]
    fn drop_segments(&mut self) {
        self.blocks.clear();
        // Empty the list before payloads are dropped, because the application's destructors may panic.
        drop(self.segments.drain(..));
    }

    /// True if the block being filled has the size that `busy` selects for a first block.
    pub fn begins_with(&self, busy: bool) -> bool {
        self.filling.len() == if busy { NEXT_BLOCK_BYTES } else { FIRST_BLOCK_BYTES }
    }

    /// Seals the blocks, and returns all bytes in their order.
    pub(crate) fn into_pieces(mut self) -> SmallVec<Piece, 1> {
        self.close_tail();
        let blocks = self.blocks.into_iter().chain([self.filling]);
        let sealed: SmallVec<Bytes, INLINE_BLOCKS> = blocks.map(Block::seal).collect();
        let piece = |segment| match segment {
            Segment::Inline { block, start, end } => {
                let block: &Bytes = &sealed[block];
                Piece::Encoded { bytes: block.slice(start..end), block_bytes: block.len() }
            }
            Segment::Payload(payload) => Piece::Payload(payload),
        };
        self.segments.into_iter().map(piece).collect()
    }

    /// All bytes in one vector, for tests and other cold paths.
    pub fn to_vec(&self) -> Vec<u8> {
        self.slices().flatten().copied().collect()
    }
}

impl Segment {
    fn len(&self) -> usize {
        match self {
            Self::Inline { start, end, .. } => end - start,
            Self::Payload(payload) => payload.len(),
        }
    }

    fn skip(&mut self, count: usize) {
        match self {
            Self::Inline { start, .. } => *start += count,
            Self::Payload(payload) => drop(payload.split_to(count)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(chain: &mut Chain, pool: &Pool, bytes: &[u8]) {
        chain.spare(pool, false, bytes.len())[..bytes.len()].copy_from_slice(bytes);
        chain.commit(bytes.len());
    }

    fn chain(pool: &Pool) -> Chain {
        let mut chain = Chain::default();
        let mark = chain.reserve(pool, false, 2);
        put(&mut chain, pool, b"ab");
        chain.push_payload(Bytes::from_static(b"XYZ"));
        chain.push_payload(Bytes::new());
        put(&mut chain, pool, b"cd");
        chain.patch(mark, b"09");
        chain
    }

    #[test]
    fn a_payload_by_reference_shares_its_block_with_what_follows() {
        let pool = Pool::new();
        let chain = chain(&pool);
        assert_eq!(chain.to_vec(), b"09abXYZcd");
        assert_eq!(chain.slices().len(), 3);
        assert_eq!(pool.stats().out, [1, 0, 0]);
    }

    #[test]
    fn advancing_by_any_count_leaves_the_rest() {
        let pool = Pool::new();
        for count in 0..=9 {
            let mut chain = chain(&pool);
            chain.advance(count);
            assert_eq!(chain.to_vec(), b"09abXYZcd"[count..]);
            assert_eq!(chain.len(), 9 - count);
            assert!(chain.slices().all(|s| !s.is_empty()));
        }
    }

    #[test]
    fn a_chain_that_is_cleared_keeps_its_last_block_alone() {
        let pool = Pool::new();
        let mut chain = Chain::default();
        put(&mut chain, &pool, &[1; 4000]);
        assert!(chain.begins_with(false) && !chain.begins_with(true));
        put(&mut chain, &pool, &[2; 200]);
        chain.push_payload(Bytes::from_static(b"xyz"));
        chain.clear();
        assert!(chain.is_empty() && chain.slices().len() == 0);
        assert_eq!(pool.stats().out, [0, 1, 0]);
        assert!(chain.begins_with(true));
        put(&mut chain, &pool, b"next");
        assert_eq!(chain.to_vec(), b"next");
        assert_eq!(pool.stats().out, [0, 1, 0]);
    }

    #[test]
    fn a_full_block_is_followed_by_a_larger_one() {
        let pool = Pool::new();
        let mut chain = Chain::default();
        put(&mut chain, &pool, &[1; 4000]);
        put(&mut chain, &pool, &[2; 200]);
        assert_eq!(pool.stats().out, [1, 1, 0]);
        assert_eq!(chain.len(), 4200);
        drop(chain);
        assert_eq!(pool.stats().out_bytes(), 0);
    }
}
