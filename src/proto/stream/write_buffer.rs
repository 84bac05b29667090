//! Collects encoded frames until they are flushed: one chain, framed as one HTTP chunk.
//!
//! ```text
//!   0000012c CR LF | frame frame frame ... | CR LF
//!   ^ reserved with the first frame, filled in at the flush
//! ```

use bytes::Bytes;

use crate::buf::{Chain, Mark, Piece, Pool};
use crate::proto::codec::Sink;
use crate::proto::http::{CHUNK_HEADER_BYTES, CHUNK_TRAILER, LAST_CHUNK, write_chunk_header};

/// Payloads of at least this size are referenced instead of copied into a block: at about this size an
/// additional segment in the gather list becomes cheaper than the copy.
const PAYLOAD_BY_REFERENCE_MIN: usize = 2 << 10;

/// Shared frames are referenced from a smaller size than payloads, because they are in the cache, and the blocks of hundreds of links
/// are not.
const SHARED_BY_REFERENCE_MIN: usize = 512;

/// Limit on the shared blocks that one chain keeps from their pool. It copies further frames, so a link that is not read cannot
/// keep a large block for each of many small frames.
const PINNED_BYTES_MAX: usize = 4 << 20;

/// After a flush above this size the stream counts as busy, and the next chain starts with a large block.
const BUSY_FLUSH_BYTES: usize = 2 << 10;

/// How the body of a stream response is framed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BodyFraming {
    /// HTTP/1.1: `Transfer-Encoding: chunked`, one chunk per flush.
    Chunked,
    /// HTTP/1.0: the body ends when the connection closes.
    UntilClose,
}

/// How many bytes wait for a flush.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fill {
    /// Those in blocks of the library.
    pub(super) encoded: usize,
    /// Those and the payloads that are taken by reference.
    pub(super) all: usize,
}

#[derive(Debug)]
pub(in crate::proto) struct WriteBuffer {
    pool: Pool,
    framing: BodyFraming,
    /// What waits for a flush, framing included.
    pub(super) chain: Box<Chain>,
    /// Bytes of the chain that are payloads taken by reference.
    referred: usize,
    /// The size of the shared blocks to which the chain refers.
    pinned: usize,
    header: Option<Mark>,
    busy: bool,
}

impl WriteBuffer {
    pub(in crate::proto) fn new(pool: Pool, framing: BodyFraming) -> Self {
        Self { pool, framing, chain: Box::default(), referred: 0, pinned: 0, header: None, busy: false }
    }

    pub(super) const fn fill(&self) -> Fill {
        Fill { encoded: self.chain.len() - self.referred, all: self.chain.len() }
    }

    /// Lets the next chain begin with a large block, or with a small one.
    pub(super) const fn set_busy(&mut self, busy: bool) {
        self.busy = busy;
    }

    /// Adds bytes that other links send too.
    #[inline]
    pub(super) fn put_shared(&mut self, piece: &Piece) {
        match piece {
            Piece::Encoded { bytes, block_bytes }
                if bytes.len() >= SHARED_BY_REFERENCE_MIN
                    && self.pinned + block_bytes <= PINNED_BYTES_MAX =>
            {
                self.begin_chunk();
                self.chain.push_payload(bytes.clone());
                self.pinned += block_bytes;
            }
            Piece::Encoded { bytes, .. } => self.put_slice(bytes),
            Piece::Payload(payload) => self.put_bytes(payload),
        }
    }

    /// Closes the chunk. The chain is then written in place, or taken from its field.
    #[inline]
    pub(super) fn close(&mut self) {
        if self.header.is_some() {
            self.end_chunk();
        }
        self.busy = self.chain.len() > BUSY_FLUSH_BYTES;
        self.referred = 0;
        self.pinned = 0;
    }

    pub(in crate::proto) fn flush(&mut self) -> Chain {
        self.close();
        std::mem::take(&mut *self.chain)
    }

    /// The closed chain was written.
    pub(super) fn clear(&mut self) {
        empty(&mut self.chain, self.busy);
    }

    /// Like `clear`, for a chain that was taken out.
    #[cfg(feature = "io")]
    pub(super) fn empty(&self, written: &mut Chain) {
        empty(written, self.busy);
    }

    /// Nothing was sent for a while: returns the block to the pool.
    pub(super) fn free_unused(&mut self) {
        if self.chain.is_empty() {
            *self.chain = Chain::default();
        }
    }

    pub(super) fn end_body(&mut self) {
        self.end_chunk();
        if self.framing == BodyFraming::Chunked {
            self.put_raw(LAST_CHUNK);
        }
    }

    fn end_chunk(&mut self) {
        if let Some(mark) = self.header.take() {
            // A chain holds one chunk, and begins with it.
            let payload = self.chain.len() - CHUNK_HEADER_BYTES;
            let mut header = [0; CHUNK_HEADER_BYTES];
            write_chunk_header(&mut header, payload as u32);
            self.chain.patch(mark, &header);
            self.put_raw(CHUNK_TRAILER);
        }
    }

    fn put_raw(&mut self, bytes: &[u8]) {
        self.chain.spare(&self.pool, self.busy, bytes.len())[..bytes.len()].copy_from_slice(bytes);
        self.chain.commit(bytes.len());
    }

    fn begin_chunk(&mut self) {
        if self.chain.is_empty() && self.framing == BodyFraming::Chunked {
            self.reserve_header();
        }
    }

    #[cold]
    fn reserve_header(&mut self) {
        self.header = Some(self.chain.reserve(&self.pool, self.busy, CHUNK_HEADER_BYTES));
    }
}

/// Keeps the last block of a written chain, if the next chain would take a block of this size. So a stream of
/// single messages does not use the pool.
#[inline]
fn empty(written: &mut Chain, busy: bool) {
    if written.begins_with(busy) {
        written.clear();
    } else {
        *written = Chain::default();
    }
}

impl Sink for WriteBuffer {
    const REFERRED_BYTES_MIN: usize = PAYLOAD_BY_REFERENCE_MIN;

    #[inline]
    fn spare(&mut self, count: usize) -> &mut [u8] {
        self.begin_chunk();
        self.chain.spare(&self.pool, self.busy, count)
    }

    #[inline]
    fn commit(&mut self, count: usize) {
        self.chain.commit(count);
    }

    fn put_slice(&mut self, mut bytes: &[u8]) {
        // No chunk is begun without bytes, because an empty chunk would end the body.
        while !bytes.is_empty() {
            let spare = self.spare(1);
            let count = spare.len().min(bytes.len());
            spare[..count].copy_from_slice(&bytes[..count]);
            self.chain.commit(count);
            bytes = &bytes[count..];
        }
    }

    fn put_bytes(&mut self, bytes: &Bytes) {
        if bytes.len() >= PAYLOAD_BY_REFERENCE_MIN {
            self.begin_chunk();
            self.chain.push_payload(bytes.clone());
            self.referred += bytes.len();
        } else {
            self.put_slice(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buf::BLOCK_BYTES;

    fn chunked() -> (WriteBuffer, Pool) {
        let pool = Pool::new();
        (WriteBuffer::new(pool.clone(), BodyFraming::Chunked), pool)
    }

    fn payload(len: usize) -> Bytes {
        vec![0xda; len].into()
    }

    #[test]
    fn a_flush_is_one_chunk_with_its_size() {
        let (mut write_buffer, _) = chunked();
        for size in [1, 15, 16, 4_000, 100_000] {
            let data = payload(size);
            write_buffer.put_slice(&data[..size / 2]);
            write_buffer.spare(3)[..3].copy_from_slice(b"abc");
            write_buffer.commit(3);
            write_buffer.put_slice(&data[size / 2..]);
            let gathered = write_buffer.chain.len();
            let wire = write_buffer.flush().to_vec();
            let header = format!("{:08x}\r\n", size + 3);
            assert_eq!(gathered, header.len() + size + 3);
            let body = [&data[..size / 2], b"abc", &data[size / 2..]].concat();
            assert_eq!(wire, [header.as_bytes(), &body, b"\r\n"].concat());
            assert!(write_buffer.chain.is_empty());
        }
    }

    #[test]
    fn large_payloads_are_referenced_and_small_ones_copied() {
        for (len, is_shared) in [(PAYLOAD_BY_REFERENCE_MIN - 1, false), (PAYLOAD_BY_REFERENCE_MIN, true)] {
            let (mut write_buffer, _) = chunked();
            let data = payload(len);
            // A payload is placed after the chunk header even if it comes first.
            write_buffer.put_bytes(&data);
            write_buffer.put_slice(b"tail");
            let chain = write_buffer.flush();
            assert_eq!(chain.slices().any(|slice| slice.as_ptr() == data.as_ptr()), is_shared, "{len}");
            let header = format!("{:08x}\r\n", len + 4);
            assert_eq!(chain.to_vec(), [header.as_bytes(), &data, b"tail\r\n"].concat());
        }
    }

    #[test]
    fn small_shared_frames_pin_a_bounded_number_of_large_blocks() {
        let (mut write_buffer, _) = chunked();
        let shared = Pool::new();
        for _ in 0..1_000 {
            let block = shared.take(BLOCK_BYTES[1]).seal();
            let bytes = block.slice(..SHARED_BY_REFERENCE_MIN);
            write_buffer.put_shared(&Piece::Encoded { bytes, block_bytes: block.len() });
        }
        assert_eq!(shared.stats().out_bytes(), PINNED_BYTES_MAX);
        assert_eq!(write_buffer.fill().encoded, CHUNK_HEADER_BYTES + 1_000 * SHARED_BY_REFERENCE_MIN);
        drop(write_buffer.flush());
        assert_eq!(shared.stats().out_bytes(), 0);
    }

    #[test]
    fn bytes_are_split_at_block_ends() {
        let (mut write_buffer, pool) = chunked();
        let data: Vec<u8> = (0..200_000_u32).map(|i| i as u8).collect();
        write_buffer.put_slice(&data);
        let chain = write_buffer.flush();
        assert_eq!(chain.to_vec()[CHUNK_HEADER_BYTES..][..data.len()], data);
        assert_eq!(pool.stats().out, [1, 3, 0], "a small block first, then larger ones, each filled");
    }

    #[test]
    fn a_busy_stream_starts_with_a_large_block_and_an_idle_one_with_a_small_one() {
        let (mut write_buffer, pool) = chunked();
        for (size, next) in [(BUSY_FLUSH_BYTES, [0, 1, 0]), (10, [1, 0, 0])] {
            write_buffer.put_slice(&payload(size));
            drop(write_buffer.flush());
            write_buffer.put_slice(b"x");
            assert_eq!(pool.stats().out, next, "after a flush of {size} bytes");
            drop(write_buffer.flush());
        }
        assert_eq!(pool.stats().out_bytes(), 0);
        const { assert!(BUSY_FLUSH_BYTES < BLOCK_BYTES[0]) };
    }

    #[test]
    fn a_stream_of_single_messages_keeps_its_block_until_it_is_idle() {
        let (mut write_buffer, pool) = chunked();
        for _ in 0..3 {
            write_buffer.put_slice(b"x");
            write_buffer.close();
            assert_eq!(write_buffer.chain.to_vec(), b"00000001\r\nx\r\n");
            write_buffer.clear();
            assert_eq!(pool.stats().out, [1, 0, 0]);
        }
        write_buffer.free_unused();
        assert_eq!(pool.stats().out_bytes(), 0);
        // A busy stream continues with a large block.
        write_buffer.put_slice(&payload(BUSY_FLUSH_BYTES));
        write_buffer.close();
        write_buffer.clear();
        assert_eq!(pool.stats().out_bytes(), 0);
        write_buffer.put_slice(b"y");
        write_buffer.free_unused();
        assert_eq!(write_buffer.flush().to_vec(), b"00000001\r\ny\r\n");
    }

    #[test]
    fn an_unframed_body_contains_only_frames() {
        let mut write_buffer = WriteBuffer::new(Pool::new(), BodyFraming::UntilClose);
        write_buffer.put_slice(b"frame");
        write_buffer.put_bytes(&payload(PAYLOAD_BY_REFERENCE_MIN));
        assert_eq!(write_buffer.chain.len(), 5 + PAYLOAD_BY_REFERENCE_MIN);
        write_buffer.end_body();
        assert_eq!(
            write_buffer.flush().to_vec(),
            [b"frame", &payload(PAYLOAD_BY_REFERENCE_MIN)[..]].concat()
        );
        write_buffer.end_body();
        assert!(write_buffer.chain.is_empty());
    }

    #[test]
    fn the_last_chunk_comes_alone_or_after_pending_frames() {
        let (mut write_buffer, _) = chunked();
        write_buffer.put_slice(b"x");
        write_buffer.end_body();
        assert_eq!(write_buffer.flush().to_vec(), b"00000001\r\nx\r\n0\r\n\r\n");
        let (mut write_buffer, _) = chunked();
        write_buffer.end_body();
        assert_eq!(write_buffer.flush().to_vec(), b"0\r\n\r\n");
    }

    #[test]
    fn an_empty_flush_writes_no_chunk() {
        let (mut write_buffer, pool) = chunked();
        write_buffer.put_slice(b"");
        write_buffer.put_bytes(&Bytes::new());
        assert!(write_buffer.chain.is_empty() && write_buffer.flush().is_empty());
        assert_eq!(pool.stats().out_bytes(), 0);
    }
}
