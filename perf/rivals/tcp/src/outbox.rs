//! What a member has sent on one connection, until it is written.

use std::borrow::Borrow;
use std::io::{IoSlice, Write};
use std::iter::once;
use std::net::TcpStream;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use raftring::raftpb::Message;
use raftring_perf::credit::Wake;

use crate::codec::{Codec, Position};

/// Shorter pieces of a broadcast are copied.
const REFERRED_BYTES_MIN: usize = 512;

/// The encoded messages that wait for a connection.
#[derive(Default)]
pub struct Outbox {
    codec: Codec,
    waiting: Mutex<Waiting>,
    wake: OnceLock<Wake>,
    early: OnceLock<EarlyWrites>,
}

#[derive(Default)]
struct Waiting {
    bytes: Vec<u8>,
    /// Pieces of broadcasts, which follow `bytes`.
    shared: Vec<Bytes>,
    shared_bytes: usize,
    next: Position,
    /// The writer has taken bytes, which an early write must not overtake.
    is_writing: bool,
}

struct EarlyWrites {
    socket: TcpStream,
    bytes_min: usize,
}

impl Outbox {
    /// Returns an empty outbox that encodes with `codec`.
    #[must_use]
    pub fn new(codec: Codec) -> Self {
        Self { codec, ..Self::default() }
    }

    pub(crate) const fn codec(&self) -> Codec {
        self.codec
    }

    /// Sets how the writer is woken, before it first calls [`Self::take`].
    ///
    /// # Panics
    /// If it was set before: a connection has one writer.
    pub fn wake_with(&self, wake: Wake) {
        assert!(self.wake.set(wake).is_ok(), "a connection has one writer");
    }

    /// Lets [`Self::push`] write to this socket once `bytes_min` bytes wait. The socket must not block.
    pub(crate) fn write_early(&self, socket: TcpStream, bytes_min: usize) {
        assert!(self.early.set(EarlyWrites { socket, bytes_min }).is_ok(), "a connection has one socket");
    }

    /// Replaces `bytes` by all that waits; false if nothing does, and the writer is woken once something does.
    pub fn take(&self, bytes: &mut Vec<u8>) -> bool {
        bytes.clear();
        let mut waiting = self.lock();
        if let Some(early) = self.early.get().filter(|_| !waiting.shared.is_empty()) {
            waiting.write_to(&early.socket);
        }
        std::mem::swap(bytes, &mut waiting.bytes);
        waiting.is_writing = !bytes.is_empty();
        waiting.is_writing
    }

    /// Encodes messages behind those that wait, and wakes the writer if they are the first that it has to write.
    pub fn push(&self, messages: impl IntoIterator<Item = impl Borrow<Message>>) {
        self.add(|waiting| {
            waiting.copy_shared(0);
            for message in messages {
                self.codec.encode(message.borrow(), &mut waiting.bytes, &mut waiting.next);
            }
        });
    }

    /// Like [`Self::push`], for messages that were encoded once for many connections. They begin with their position, and end at `next`.
    pub(crate) fn push_shared(&self, piece: &Bytes, next: Position) {
        self.add(|waiting| {
            waiting.next = next;
            // Without the socket there are no vectored writes.
            if waiting.shared.is_empty() && (piece.len() < REFERRED_BYTES_MIN || self.early.get().is_none()) {
                waiting.bytes.extend_from_slice(piece);
            } else {
                waiting.shared.push(piece.clone());
                waiting.shared_bytes += piece.len();
            }
        });
    }

    fn add(&self, add: impl FnOnce(&mut Waiting)) {
        let mut waiting = self.lock();
        let was_empty = waiting.len() == 0;
        add(&mut waiting);
        if let Some(early) =
            self.early.get().filter(|early| !waiting.is_writing && waiting.len() >= early.bytes_min)
        {
            waiting.write_to(&early.socket);
        }
        let are_first = was_empty && waiting.len() > 0;
        drop(waiting);
        if let Some(wake) = self.wake.get().filter(|_| are_first) {
            wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    const fn len(&self) -> usize {
        self.bytes.len() + self.shared_bytes
    }

    /// Writes what the socket takes at once, and leaves the rest in `bytes`. The writer meets any error again.
    fn write_to(&mut self, mut socket: &TcpStream) {
        let written = if self.shared.is_empty() {
            socket.write(&self.bytes)
        } else {
            let pieces = once(&self.bytes[..]).chain(self.shared.iter().map(|piece| &piece[..]));
            socket.write_vectored(&Vec::from_iter(pieces.map(IoSlice::new)))
        };
        let written = written.unwrap_or(0);
        let own = written.min(self.bytes.len());
        self.bytes.drain(..own);
        self.copy_shared(written - own);
    }

    /// Moves the shared pieces to `bytes`, without so many bytes at their front.
    #[inline]
    fn copy_shared(&mut self, mut written: usize) {
        for piece in self.shared.drain(..) {
            let skipped = written.min(piece.len());
            self.bytes.extend_from_slice(&piece[skipped..]);
            written -= skipped;
        }
        self.shared_bytes = 0;
    }
}
