//! Encodes replies, and keeps them until the client's socket has taken them.

use std::io::{self, Write as _};
use std::mem;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::budget::{self, Charge};
use crate::messages::Reply;

/// A larger value is not copied.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// A client that takes no byte of its replies for this time is disconnected.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);

/// The pause before a connection with unread replies looks at the budget again.
const BUDGET_PAUSE: Duration = Duration::from_millis(100);

/// The version of the protocol. A client chooses it with HELLO.
#[derive(Clone, Copy)]
pub(crate) enum Protocol {
    Resp2 = 2,
    Resp3 = 3,
}

/// The side of a connection that runs commands.
pub(crate) struct Replies {
    pub(crate) protocol: Protocol,
    /// The encoded bytes that are not queued yet.
    buffer: Vec<u8>,
    /// The budget bounds this queue.
    queue: mpsc::UnboundedSender<(Bytes, Charge)>,
    /// The numbers of pieces that were queued, and that the socket has taken.
    queued: u64,
    sent: watch::Receiver<u64>,
}

/// Also returns the task that writes to the socket. It ends when the `Replies` are dropped and sent, or the client is gone.
pub(crate) fn open(output: &mut OwnedWriteHalf) -> (Replies, impl Future<Output = io::Result<()>>) {
    let (queue, mut pieces) = mpsc::unbounded_channel::<(Bytes, Charge)>();
    let (count, sent) = watch::channel(0);
    let send_all = async move {
        while let Some((mut piece, _charge)) = pieces.recv().await {
            while piece.has_remaining() {
                timeout(STALL_TIME_MAX, output.write_buf(&mut piece)).await??;
            }
            count.send_modify(|count| *count += 1);
        }
        Ok(())
    };
    (Replies { protocol: Protocol::Resp2, buffer: Vec::new(), queue, queued: 0, sent }, send_all)
}

impl Replies {
    /// Many clients send a whole pipeline before they read. So a connection waits for its client only if memory is scarce.
    pub(crate) async fn wait_for_room(&mut self) {
        while *self.sent.borrow_and_update() < self.queued && budget::is_scarce() {
            let _ = timeout(BUDGET_PAUSE, self.sent.changed()).await;
        }
    }

    pub(crate) fn push(&mut self, reply: Reply) {
        match (reply, self.protocol) {
            (Reply::Status(text), _) => self.push_line('+', text),
            (Reply::Error(text), _) => self.push_line('-', text.replace(['\r', '\n'], " ")),
            (Reply::Integer(number), _) => self.push_line(':', number),
            (Reply::Value(None), Protocol::Resp2) => self.push_line('$', -1),
            (Reply::Value(None), Protocol::Resp3) => self.push_line('_', ""),
            (Reply::Value(Some(value)), _) => self.push_value(value),
            (Reply::List(items), _) => {
                self.push_line('*', items.len());
                items.into_iter().for_each(|item| self.push(item));
            }
            (Reply::Map(fields), protocol) => {
                match protocol {
                    Protocol::Resp2 => self.push_line('*', 2 * fields.len()),
                    Protocol::Resp3 => self.push_line('%', fields.len()),
                }
                for (name, value) in fields {
                    self.push_value(name.into());
                    self.push(value);
                }
            }
        }
    }

    /// Passes the replies so far on to the socket.
    pub(crate) fn flush(&mut self) {
        let piece = mem::take(&mut self.buffer);
        let memory = piece.capacity();
        self.enqueue(piece.into(), memory);
    }

    fn push_line(&mut self, kind: char, text: impl std::fmt::Display) {
        write!(self.buffer, "{kind}{text}\r\n").expect("a vector takes all bytes");
    }

    fn push_value(&mut self, value: Bytes) {
        let size = value.len();
        self.push_line('$', size);
        if size > COPIED_BYTES_MAX {
            self.flush();
            self.enqueue(value, size);
        } else {
            self.buffer.extend_from_slice(&value);
        }
        self.buffer.extend_from_slice(b"\r\n");
    }

    fn enqueue(&mut self, piece: Bytes, memory: usize) {
        let charge = Charge::of(memory + size_of::<(Bytes, Charge)>());
        // If the socket has failed, the connection ends anyway.
        let _ = self.queue.send((piece, charge));
        self.queued += 1;
    }
}
