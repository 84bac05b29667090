//! The receive buffer of one connection: one block at a time, grown by what arrives.
//!
//! ```text
//!   | consumed |  body, undecoded  | gap |  raw  |   free -> kernel   |      (see `Marks`)
//! ```

use std::ops::{Range, RangeInclusive};

use bytes::{Bytes, BytesMut};

use crate::buf::{BLOCK_BYTES, Block, NoRoom, Pool, Share};
use crate::proto::http::body::Marks;

/// A body that fills at least an eighth of its block is sealed together with it, so slices pin at most eight
/// times their own size. A smaller body is copied.
const SEAL_PART: usize = 8;

/// Bodies up to this size are copied back to back into memory that is reused once no slices of it remain. A
/// larger copy gets its own allocation because an idle connection would otherwise keep that memory.
const COPIES_BYTES_MAX: usize = BLOCK_BYTES[0];

/// With less free space than this at its end, the block is replaced.
const READ_BYTES_MIN: usize = 2 << 10;

/// The most that one read requests, so that one connection does not delay others on its core.
const READ_BYTES_MAX: usize = BLOCK_BYTES[BLOCK_BYTES.len() - 1];

/// A frame that outgrows this gets all of its memory at once, so that no turn copies more. The kernel provides the pages of that
/// memory only as they are filled.
const COPIED_BYTES_MAX: usize = 8 << 20;

/// The smaller block is used again after this many consecutive reads would have fitted it.
const SMALL_READS_TO_SHRINK: u8 = 8;

const _: () = assert!(READ_BYTES_MIN < BLOCK_BYTES[0]);

#[derive(Debug)]
pub(in crate::proto) struct ReadBuffer {
    pool: Pool,
    /// `None` while the kernel reads into it.
    block: Option<Block>,
    marks: Marks,
    /// Index into [`BLOCK_BYTES`] for the next block.
    class: usize,
    small_reads: u8,
    /// This connection's share of the memory budget for frames larger than any pooled block.
    share: Share,
    /// Copies of small bodies; see [`COPIES_BYTES_MAX`].
    copies: BytesMut,
}

impl ReadBuffer {
    /// A buffer that begins with `rest`, the raw bytes that followed the head. Large frames are counted in
    /// `share`.
    pub(in crate::proto) fn new(pool: Pool, rest: &[u8], share: Share) -> Self {
        let bytes = rest.len() + READ_BYTES_MIN;
        let mut block = Self::block_for(&pool, 0, bytes, bytes..=bytes);
        block[..rest.len()].copy_from_slice(rest);
        let marks = Marks { filled: rest.len(), ..Marks::default() };
        Self { pool, block: Some(block), marks, class: 0, small_reads: 0, share, copies: BytesMut::new() }
    }

    /// A block of at least the class's size. If that is too small: an idle block whose length is in `fits`,
    /// or a new block of `bytes`.
    fn block_for(pool: &Pool, class: usize, bytes: usize, fits: RangeInclusive<usize>) -> Block {
        let bytes = bytes.max(BLOCK_BYTES[class]);
        if bytes > READ_BYTES_MAX { pool.take_large(bytes, fits) } else { pool.take(bytes) }
    }

    /// Lends the block to the kernel, with the range to read into, which is never empty.
    #[inline]
    pub(in crate::proto) fn lend(&mut self) -> (Block, Range<usize>) {
        let block = self.block.take().expect("one read at a time");
        let to = block.len().min(self.marks.filled + READ_BYTES_MAX);
        (block, self.marks.filled..to)
    }

    #[inline]
    pub(in crate::proto) fn restore(&mut self, block: Block, count: usize) {
        self.put_back(block);
        self.commit(count);
    }

    #[inline]
    pub(in crate::proto) fn put_back(&mut self, block: Block) {
        self.block = Some(block);
    }

    /// The memory for the next read, which is never empty.
    #[inline]
    pub(in crate::proto) fn spare(&mut self) -> &mut [u8] {
        let free = &mut self.block.as_mut().expect("not lent")[self.marks.filled..];
        let room = free.len().min(READ_BYTES_MAX);
        &mut free[..room]
    }

    /// A read has filled so many bytes of [`ReadBuffer::spare`].
    #[inline]
    pub(in crate::proto) fn commit(&mut self, count: usize) {
        let asked = self.spare().len();
        debug_assert!(count <= asked);
        self.marks.filled += count;
        // A read that filled its whole range selects the next larger size; several small reads in a row select
        // the next smaller one.
        let is_small = self.class > 0 && count <= BLOCK_BYTES[self.class - 1] / 2;
        self.small_reads = if is_small { self.small_reads + 1 } else { 0 };
        if count == asked && self.class + 1 < BLOCK_BYTES.len() {
            (self.class, self.small_reads) = (self.class + 1, 0);
        } else if self.small_reads == SMALL_READS_TO_SHRINK {
            (self.class, self.small_reads) = (self.class - 1, 0);
        }
    }

    pub(in crate::proto) fn parts(&mut self) -> (&mut [u8], &mut Marks) {
        (self.block.as_mut().expect("not lent"), &mut self.marks)
    }

    /// All received bytes are body, because the connection has no other framing.
    pub(in crate::proto) const fn take_raw_as_body(&mut self) {
        self.marks.end = self.marks.filled;
        self.marks.raw = self.marks.filled;
    }

    pub(in crate::proto) fn body(&self) -> &[u8] {
        &self.block.as_ref().expect("not lent")[self.marks.start..self.marks.end]
    }

    pub(in crate::proto) fn raw(&self) -> &[u8] {
        self.block.as_ref().map_or(&[], |block| &block[self.marks.raw..self.marks.filled])
    }

    /// The undecoded body, in memory that slices may keep. Call [`ReadBuffer::consume`] afterwards.
    ///
    /// Copying a small body allocates nothing as long as the application keeps no slices.
    #[inline]
    pub(in crate::proto) fn stabilise(&mut self) -> Stable {
        let Marks { start, end, .. } = self.marks;
        let block_bytes = self.block.as_ref().map_or(0, |block| block.len());
        if (end - start) * SEAL_PART >= block_bytes && block_bytes != BLOCK_BYTES[0] {
            let sealed = self.block.take().expect("not lent").seal();
            return Stable { body: sealed.slice(start..end), sealed: Some(sealed) };
        }
        let body = &self.block.as_ref().expect("not lent")[start..end];
        if body.len() > COPIES_BYTES_MAX {
            return Stable { body: Bytes::copy_from_slice(body), sealed: None };
        }
        self.copies.extend_from_slice(body);
        Stable { body: self.copies.split().freeze(), sealed: None }
    }

    #[inline]
    pub(in crate::proto) fn consume(&mut self, stable: Stable, count: usize) {
        self.marks.start += count;
        if let Some(sealed) = stable.sealed {
            // Not more than it held before, or a pooled block: no need to ask the budget.
            let held = self.held();
            let bytes = held.max(READ_BYTES_MAX.min(held + READ_BYTES_MIN));
            self.refill(&sealed, bytes, bytes..=bytes);
        }
        if self.marks.start == self.marks.end && self.marks.raw == self.marks.filled {
            self.marks = Marks::default();
            self.swap_class();
        }
    }

    /// `stable` is decoded up to `at`. Its complete frames leave the budget now, because the application may keep them waiting.
    #[inline]
    pub(in crate::proto) fn release_decoded(
        &mut self,
        stable: &Stable,
        at: usize,
        kept: impl FnOnce() -> usize,
    ) {
        if !self.share.is_empty() && stable.sealed.is_some() {
            // If the rest does not fit into the common budget, it keeps the large-frame slot.
            let _ = self.count(stable.body.len() - at, kept());
        }
    }

    /// Makes room for the next read. The next unit needs `need` bytes, and the decoder keeps `kept` bytes of
    /// an incomplete frame. Memory grows with the bytes received, not with the declared length: to at most
    /// twice what is held, until that is [`COPIED_BYTES_MAX`].
    #[inline]
    pub(in crate::proto) fn make_room(&mut self, need: usize, kept: usize) -> Result<(), NoRoom> {
        let capacity = self.block.as_ref().expect("not lent").len();
        if kept > READ_BYTES_MAX || !self.share.is_empty() {
            self.count(capacity, kept)?;
        }
        if capacity - self.marks.filled >= READ_BYTES_MIN { Ok(()) } else { self.grow(need, kept) }
    }

    #[inline(never)]
    fn grow(&mut self, need: usize, kept: usize) -> Result<(), NoRoom> {
        let held = self.held();
        let whole = need.saturating_add(READ_BYTES_MIN).max(held + READ_BYTES_MIN);
        let is_last_copy = 2 * held > COPIED_BYTES_MAX;
        let wanted = if is_last_copy { whole } else { whole.min(2 * held).max(held + READ_BYTES_MIN) };
        self.count(wanted, kept)?;
        let block = self.block.take().expect("not lent");
        let fits = if is_last_copy { wanted..=2 * wanted } else { wanted.min(held + held / 2)..=2 * held };
        self.refill(&block, wanted, fits);
        Ok(())
    }

    /// Reserves memory for an incomplete frame in a block of `block_bytes`. Anything that fits a pooled block
    /// is not counted: every connection may have that.
    fn count(&mut self, block_bytes: usize, kept: usize) -> Result<(), NoRoom> {
        let beyond = |bytes| if bytes > READ_BYTES_MAX { bytes } else { 0 };
        self.share.resize(beyond(block_bytes) + beyond(kept))
    }

    /// True if all received bytes are decoded; valid also while the block is lent.
    pub(in crate::proto) const fn is_empty(&self) -> bool {
        self.held() == 0
    }

    pub(in crate::proto) const fn held(&self) -> usize {
        self.marks.end - self.marks.start + self.marks.filled - self.marks.raw
    }

    /// Takes another block, as [`ReadBuffer::block_for`], and moves the undecoded data into it.
    fn refill(&mut self, old: &[u8], bytes: usize, fits: RangeInclusive<usize>) {
        let Marks { start, end, raw, filled } = self.marks;
        let body = end - start;
        let mut block = Self::block_for(&self.pool, self.class, bytes, fits);
        block[..body].copy_from_slice(&old[start..end]);
        block[body..body + filled - raw].copy_from_slice(&old[raw..filled]);
        self.block = Some(block);
        self.marks = Marks { start: 0, end: body, raw: body, filled: body + filled - raw };
    }

    fn swap_class(&mut self) {
        if self.block.as_ref().is_some_and(|block| block.len() != BLOCK_BYTES[self.class]) {
            self.block = None; // returned to the pool before the next one is taken
            self.block = Some(self.pool.take(BLOCK_BYTES[self.class]));
        }
    }

    /// Bytes of memory held now, lent or not.
    #[cfg(test)]
    pub(in crate::proto) fn capacity(&self) -> usize {
        self.block.as_ref().map_or(0, |block| block.len())
    }
}

/// A body in memory that slices may keep.
#[derive(Debug)]
pub(in crate::proto) struct Stable {
    pub(in crate::proto) body: Bytes,
    sealed: Option<Bytes>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buf::Budget;

    static BUDGET: Budget = Budget::new();

    fn read_buffer(rest: &[u8]) -> ReadBuffer {
        ReadBuffer::new(Pool::new(), rest, Share::of(&BUDGET))
    }

    /// Reads `bytes` in one piece as if they were unframed body.
    fn read(read_buffer: &mut ReadBuffer, bytes: &[u8]) -> usize {
        let (mut block, range) = read_buffer.lend();
        let count = range.len().min(bytes.len());
        block[range.start..range.start + count].copy_from_slice(&bytes[..count]);
        read_buffer.restore(block, count);
        let (_, marks) = read_buffer.parts();
        marks.end = marks.filled;
        marks.raw = marks.filled;
        count
    }

    #[test]
    fn idle_connections_use_small_blocks_and_busy_ones_large_blocks() {
        let pool = Pool::new();
        let mut read_buffer = ReadBuffer::new(pool.clone(), b"", Share::of(&BUDGET));
        let data = vec![7; 1 << 20];
        for _ in 0..4 {
            read(&mut read_buffer, &data);
            let stable = read_buffer.stabilise();
            let all = stable.body.len();
            read_buffer.consume(stable, all);
        }
        assert_eq!(read_buffer.capacity(), BLOCK_BYTES[2]);
        for _ in 0..40 {
            read(&mut read_buffer, b"beat");
            let stable = read_buffer.stabilise();
            read_buffer.consume(stable, 4);
        }
        assert_eq!(read_buffer.capacity(), BLOCK_BYTES[0]);
        assert_eq!(pool.stats().out, [1, 0, 0]);
    }

    #[test]
    fn memory_grows_with_bytes_received_and_not_with_declared_length() {
        let mut read_buffer = read_buffer(b"");
        let mut arrived = 0;
        for size in [1, 100, 5_000, 50_000, 300_000, 3_000_000] {
            while arrived < size {
                arrived += read(&mut read_buffer, &vec![1; (size - arrived).min(10_000)]);
                read_buffer.make_room(usize::MAX, 0).expect("room");
            }
            assert!(
                read_buffer.capacity() <= (2 * arrived + 10_000).max(BLOCK_BYTES[2]),
                "{arrived} arrived"
            );
            assert_eq!(read_buffer.body().len(), arrived);
        }
    }

    #[test]
    fn a_partial_tail_moves_to_the_next_block_when_its_block_is_sealed() {
        let pool = Pool::new();
        let mut read_buffer = ReadBuffer::new(pool, &[5; 40_000], Share::of(&BUDGET));
        let (_, marks) = read_buffer.parts();
        (marks.end, marks.raw) = (39_990, 39_995);
        let stable = read_buffer.stabilise();
        assert!(stable.sealed.is_some());
        read_buffer.consume(stable, 39_000);
        assert_eq!(read_buffer.body(), &[5; 990]);
        assert_eq!(*read_buffer.parts().1, Marks { start: 0, end: 990, raw: 990, filled: 995 });
    }

    #[test]
    fn a_small_body_is_copied_and_its_block_is_reused() {
        let pool = Pool::new();
        let mut read_buffer = ReadBuffer::new(pool.clone(), &[], Share::of(&BUDGET));
        read_buffer.class = 1;
        read_buffer.swap_class();
        read(&mut read_buffer, &[3; BLOCK_BYTES[1] / SEAL_PART - 1]);
        let stable = read_buffer.stabilise();
        assert!(stable.sealed.is_none());
        let kept = stable.body.clone();
        let all = kept.len();
        read_buffer.consume(stable, all);
        assert_eq!(pool.stats().out, [0, 1, 0], "nothing pins the block");
        read(&mut read_buffer, &[4; 100]);
        assert!(kept.iter().all(|&byte| byte == 3));
    }

    #[test]
    fn copies_of_small_bodies_reuse_memory_without_slices() {
        let mut read_buffer = read_buffer(&[]);
        let mut copy = |byte: u8| {
            read(&mut read_buffer, &[byte; 100]);
            let stable = read_buffer.stabilise();
            let body = stable.body.clone();
            read_buffer.consume(stable, 100);
            body
        };
        let address = copy(1).as_ptr();
        assert_eq!(copy(2).as_ptr(), address);
        let kept = copy(3);
        assert_ne!(copy(4).as_ptr(), address);
        assert_eq!(kept, [3; 100][..]);
    }

    #[test]
    fn a_sealed_block_is_pinned_by_its_slices_and_by_nothing_else() {
        let pool = Pool::new();
        let mut read_buffer = ReadBuffer::new(pool.clone(), &[], Share::of(&BUDGET));
        read_buffer.class = 1;
        read_buffer.swap_class();
        read(&mut read_buffer, &[3; BLOCK_BYTES[1] / SEAL_PART]);
        let stable = read_buffer.stabilise();
        assert!(stable.sealed.is_some());
        let slice = stable.body.slice(5..9);
        read_buffer.consume(stable, BLOCK_BYTES[1] / SEAL_PART);
        assert_eq!(pool.stats().out, [0, 2, 0]);
        read(&mut read_buffer, &[4; 100]);
        assert_eq!(slice, [3; 4][..]);
        drop(slice);
        assert_eq!(pool.stats().out, [0, 1, 0]);
        drop(read_buffer);
        assert_eq!(pool.stats().out_bytes(), 0);
    }

    #[test]
    fn a_tail_at_the_end_of_its_block_is_moved_to_the_front() {
        let pool = Pool::new();
        let mut read_buffer = ReadBuffer::new(pool, &[], Share::of(&BUDGET));
        read_buffer.class = 1;
        read_buffer.swap_class();
        read(&mut read_buffer, &[1; BLOCK_BYTES[1] - 1_000]);
        read_buffer.marks.start = read_buffer.marks.end - 500; // all decoded except a tail
        read_buffer.make_room(10_000, 0).expect("room");
        assert_eq!((read_buffer.body(), read_buffer.capacity()), (&[1; 500][..], BLOCK_BYTES[1]));
        assert_eq!(*read_buffer.parts().1, Marks { start: 0, end: 500, raw: 500, filled: 500 });
        let (_, range) = read_buffer.lend();
        assert_eq!(range, 500..BLOCK_BYTES[1]);
    }

    /// A block of the largest pooled size whose first frame is small: the remaining data needs more than one
    /// block.
    #[test]
    fn without_budget_one_block_is_decoded_and_then_make_room_fails() {
        static NONE: Budget = Budget::new();
        // The fifth share takes the slot for one large frame.
        let _all = [(); 5].map(|()| {
            let mut share = Share::of(&NONE);
            share.resize(64 << 20).expect("room");
            share
        });
        let mut read_buffer = read_buffer(b"");
        read_buffer.share = Share::of(&NONE);
        read_buffer.class = 2;
        read_buffer.swap_class();
        read(&mut read_buffer, &[1; READ_BYTES_MAX]);
        let stable = read_buffer.stabilise();
        read_buffer.consume(stable, 10);
        assert_eq!(read_buffer.body().len(), READ_BYTES_MAX - 10);
        assert_eq!(read_buffer.make_room(usize::MAX, 0), Err(NoRoom));
        assert_eq!(read_buffer.body().len(), READ_BYTES_MAX - 10, "the data stays readable after the error");
    }

    #[test]
    fn bytes_kept_by_the_decoder_count_against_the_budget() {
        let mut read_buffer = read_buffer(b"");
        assert_eq!(read_buffer.make_room(1, READ_BYTES_MAX), Ok(()));
        assert_eq!(read_buffer.share.bytes(), 0, "what any connection may hold");
        read(&mut read_buffer, &[1; 4_000]);
        while read_buffer.held() <= READ_BYTES_MAX {
            read_buffer.make_room(usize::MAX, 0).expect("room");
            read(&mut read_buffer, &[1; READ_BYTES_MAX]);
        }
        read_buffer.make_room(usize::MAX, 0).expect("room");
        let alone = read_buffer.share.bytes();
        assert_eq!(alone, read_buffer.capacity());
        read_buffer.make_room(1, 1 << 20).expect("room");
        assert_eq!(read_buffer.share.bytes(), alone + (1 << 20));
        let stable = read_buffer.stabilise();
        let all = stable.body.len();
        read_buffer.consume(stable, all);
        assert_eq!(read_buffer.share.bytes(), alone + (1 << 20), "until it is known what the decoder keeps");
        read_buffer.make_room(1, 1 << 20).expect("less");
        assert_eq!(read_buffer.share.bytes(), 1 << 20);
        read_buffer.make_room(1, 0).expect("less");
        assert_eq!(read_buffer.share.bytes(), 0);
    }

    #[test]
    fn the_range_to_read_into_is_never_empty() {
        for rest in [0, 1, 4_000, 4_096, 64 << 10, 256 << 10, 1 << 20] {
            let mut read_buffer = read_buffer(&vec![1; rest]);
            let (block, range) = read_buffer.lend();
            assert!(range.len() >= READ_BYTES_MIN, "{range:?} behind {rest} bytes");
            read_buffer.restore(block, 0);
            let (_, marks) = read_buffer.parts();
            (marks.end, marks.raw) = (rest, rest);
            for need in [1, 100_000, usize::MAX] {
                read_buffer.make_room(need, 0).expect("room");
                let (block, range) = read_buffer.lend();
                assert!(range.len() >= READ_BYTES_MIN && range.len() <= READ_BYTES_MAX);
                let count = range.len() - 1;
                read_buffer.restore(block, count);
                let (_, marks) = read_buffer.parts();
                (marks.end, marks.raw) = (marks.filled, marks.filled);
            }
        }
    }
}
