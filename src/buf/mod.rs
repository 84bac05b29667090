//! Buffers for the codecs and streams of [`proto`](crate::proto): pooled blocks, and chains of them.
//!
//! ```text
//!   pool --take--> Block --filled by an encoder--> Chain --written--> dropped --> pool
//!   pool --take--> Block --filled by the kernel--> decoded in place, or sealed into Bytes
//!                                                  that slices refer to --last slice dropped--> pool
//! ```

mod budget;
mod chain;
mod pool;
mod prefetch;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) use budget::Budget;
pub(crate) use budget::{NoRoom, POSTED, STREAMED, Share};
pub use chain::Chain;
pub(crate) use chain::{Mark, Piece};
pub use pool::{BLOCK_BYTES, Block, Pool, PoolStats};
pub(crate) use prefetch::prefetch;

/// Drops a value whose payloads belong to the application, and catches a panic in their destructors so that
/// the caller can continue. The panic's message is still printed.
pub(crate) fn drop_catching_panics<T>(value: T) {
    let _ = catch_unwind(AssertUnwindSafe(|| drop(value)));
}
