//! One read buffer and one list of messages for all connections of a thread, so that they stay in the cache.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Poll, ready};

use anyhow::Result;
use bytes::BytesMut;
use raftring::raftpb::Message;
use tokio::io::AsyncReadExt;
use tokio::net::tcp::OwnedReadHalf;

use crate::{Incoming, MESSAGES_MAX, READ_BYTES};

/// The longest incomplete message that is copied between the buffers.
const COPIED_BYTES_MAX: usize = 4 << 10;

pub(super) struct SharedBuffer(Mutex<Contents>);

struct Contents {
    bytes: BytesMut,
    messages: Vec<Message>,
}

impl Default for SharedBuffer {
    fn default() -> Self {
        Self(Mutex::new(Contents {
            bytes: BytesMut::new(),
            messages: vec![Message::default(); MESSAGES_MAX],
        }))
    }
}

impl SharedBuffer {
    /// Reads until the connection ends, and calls `after_read` for each read.
    pub(super) async fn read(
        &self,
        mut socket: OwnedReadHalf,
        mut incoming: Incoming,
        after_read: impl Fn(),
    ) -> Result<()> {
        // An incomplete message waits here for the next read.
        let mut incomplete = BytesMut::new();
        poll_fn(|cx| {
            let Contents { bytes: shared, messages } =
                &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            loop {
                // A large message stays in the connection's own buffer, because it would be copied after each read.
                let is_large = incomplete.len() > COPIED_BYTES_MAX;
                let bytes = if is_large {
                    &mut incomplete
                } else {
                    shared.clear();
                    shared.extend_from_slice(&incomplete);
                    &mut *shared
                };
                bytes.reserve(READ_BYTES);
                if ready!(pin!(socket.read_buf(bytes)).poll(cx))? == 0 {
                    return Poll::Ready(Ok(()));
                }
                mem::swap(&mut incoming.messages, messages);
                let taken = incoming.take(bytes);
                mem::swap(&mut incoming.messages, messages);
                taken?;
                if !is_large {
                    incomplete.clear();
                    incomplete.extend_from_slice(shared);
                }
                after_read();
            }
        })
        .await
    }
}
