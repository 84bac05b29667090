//! HTTP/1.x as far as peers use it: heads, and body framing in place. See [the protocol](crate::manual::protocol), "HTTP".
//!
//! ```text
//!   bytes ──HeadSearch──▶ one whole head ──▶ RequestHead / ResponseHead ──▶ Framing
//!                                                                             │
//!   bytes after the head ──────────────BodyDecoder over Marks◀────────────────┘
//! ```
//!
//! The parser is stricter than Go's `net/http`: anything that a Go peer never sends, or that two HTTP
//! implementations could interpret differently, is an error.

pub mod body;
pub mod head;

pub use body::{CHUNK_HEADER_BYTES, CHUNK_LEN_MAX, CHUNK_TRAILER, LAST_CHUNK, write_chunk_header};
