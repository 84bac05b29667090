//! The bytes of messages and requests. A receiver can check them without the sender's help.

use std::sync::LazyLock;

use raftring::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::plan::FlowId;

/// A payload begins with its number and its size, in four bytes each.
pub(crate) const SIZE_MIN: usize = 8;
pub(crate) const SIZE_MAX: usize = 6 << 20;

/// The rest of each payload is a slice of this. The first half compresses well, and the second half not at all.
pub(crate) static FILLING: LazyLock<Vec<u8>> = LazyLock::new(|| {
    // This needs no temporary block. Once glibc has freed a large one, it keeps more memory resident, which looks like a leak.
    let mut filling = vec![0; 2 * SIZE_MAX];
    let (repeats, noise) = filling.split_at_mut(SIZE_MAX);
    SmallRng::seed_from_u64(0).fill(noise);
    for chunk in repeats.chunks_mut(1_000) {
        chunk.copy_from_slice(&noise[..chunk.len()]);
    }
    filling
});

/// The slice depends on the flow, so a message that reaches the wrong member or priority counts as damaged.
fn filling(flow: FlowId, number: u32, size: usize) -> &'static [u8] {
    let seed = u64::from(number) << 32 | flow.from << 16 | flow.to << 8 | flow.priority as u64;
    let start = SmallRng::seed_from_u64(seed).random_range(0..FILLING.len() - size);
    &FILLING[start..start + size - SIZE_MIN]
}

pub(crate) fn encode(flow: FlowId, number: u32, size: usize) -> Bytes {
    let mut bytes = Vec::with_capacity(size);
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.extend_from_slice(&(size as u32).to_le_bytes());
    bytes.extend_from_slice(filling(flow, number, size));
    bytes.into()
}

/// Returns the number of a payload, or `None` if the payload is damaged.
pub(crate) fn decode(flow: FlowId, bytes: &[u8]) -> Option<u32> {
    let (number, rest) = bytes.split_first_chunk()?;
    let (size, rest) = rest.split_first_chunk()?;
    let number = u32::from_le_bytes(*number);
    let size = u32::from_le_bytes(*size) as usize;
    let is_whole = size == bytes.len() && size <= SIZE_MAX && rest == filling(flow, number, size);
    is_whole.then_some(number)
}
