//! What a member has sent on one connection, until it is written.

use std::borrow::Borrow;
use std::io::Write;
use std::net::TcpStream;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use raftring::raftpb::Message;
use raftring_perf::credit::Wake;

use crate::codec::{Codec, Position};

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
        std::mem::swap(bytes, &mut waiting.bytes);
        waiting.is_writing = !bytes.is_empty();
        waiting.is_writing
    }

    /// Encodes messages behind those that wait, and wakes the writer if they are the first that it has to write.
    pub fn push(&self, messages: impl IntoIterator<Item = impl Borrow<Message>>) {
        let mut waiting = self.lock();
        let Waiting { bytes, next, is_writing } = &mut *waiting;
        let was_empty = bytes.is_empty();
        for message in messages {
            self.codec.encode(message.borrow(), bytes, next);
        }
        if let Some(early) = self.early.get().filter(|early| !*is_writing && bytes.len() >= early.bytes_min) {
            // The writer meets any error again.
            let written = (&early.socket).write(bytes).unwrap_or(0);
            bytes.drain(..written);
        }
        let are_first = was_empty && !bytes.is_empty();
        drop(waiting);
        if let Some(wake) = self.wake.get().filter(|_| are_first) {
            wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
