//! Copies small writes into shared chunks, so that the caller's thread frees the caller's vector. An allocator is several times
//! slower when memory is freed on another thread than the one that allocated it.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};

/// The largest write that is copied. A larger write keeps its vector.
const SMALL_BYTES_MAX: usize = 1 << 10;

/// The size of a chunk. Each thread that writes holds one chunk, and a write keeps its chunk alive until it is answered.
const CHUNK_BYTES: usize = 16 << 10;

thread_local! {
    static CHUNK: RefCell<BytesMut> = RefCell::default();
}

pub(crate) fn keep(data: Vec<u8>) -> Bytes {
    let copy = |chunk: &RefCell<BytesMut>| {
        let mut chunk = chunk.borrow_mut();
        if chunk.capacity() < data.len() {
            *chunk = BytesMut::with_capacity(CHUNK_BYTES);
        }
        chunk.extend_from_slice(&data);
        chunk.split().freeze()
    };
    // A thread that is exiting may have dropped its chunk.
    if data.len() <= SMALL_BYTES_MAX
        && let Ok(copied) = CHUNK.try_with(copy)
    {
        return copied;
    }
    data.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_keep_their_bytes_across_chunks() {
        let write = |length: usize| vec![length as u8; length];
        let kept: Vec<_> = (0..2 * SMALL_BYTES_MAX).map(|length| keep(write(length))).collect();
        assert!(kept.iter().enumerate().all(|(length, bytes)| *bytes == write(length)));
    }
}
