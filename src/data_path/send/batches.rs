//! Splits a batch of Raft messages into runs, each of which goes to one peer.
//!
//! A run is collected from the application's iterator before the encoder is locked. The core may wait for that lock, so no application
//! code may run while it is held.

use std::borrow::Borrow;
use std::cell::Cell;
use std::iter;

use smallvec::SmallVec;

use super::by_peer::{GROUPED_MAX, for_each_run};
use super::run::Slot;
use super::{SendCall, Sent};
use crate::data_path::spare::with_spare;
use crate::proto::stream::RUN_MESSAGES_MAX;
use crate::raftpb::Message;

thread_local! {
    /// Holds the owned messages of an interleaved batch during a call. It keeps room for at most [`GROUPED_MAX`] messages.
    static INTERLEAVED: Cell<Vec<Message>> = const { Cell::new(Vec::new()) };
}

/// An item of a batch: a message, or a reference to one.
pub(crate) trait Item: Slot {
    /// Sends a batch that has come back to its first peer with the message `first`.
    fn send_interleaved(call: &mut SendCall<'_>, first: Self, rest: impl Iterator<Item = Self>);
}

impl Item for &Message {
    fn send_interleaved(call: &mut SendCall<'_>, first: Self, rest: impl Iterator<Item = Self>) {
        call.send_grouped(iter::once(first).chain(rest));
    }
}

impl Item for Message {
    /// Messages are too large to be moved again, so they stay in a list while references to them are grouped.
    fn send_interleaved(call: &mut SendCall<'_>, first: Self, mut rest: impl Iterator<Item = Self>) {
        with_spare(&INTERLEAVED, |part| {
            part.push(first);
            loop {
                let room = GROUPED_MAX - part.len();
                part.extend(rest.by_ref().take(room));
                call.send_grouped(part.iter_mut());
                let is_last = part.len() < GROUPED_MAX;
                part.clear();
                if is_last {
                    break;
                }
            }
            part.shrink_to(GROUPED_MAX);
        });
    }
}

impl SendCall<'_> {
    /// No adapter wraps `batch`, because each one would copy every owned message once more.
    pub(crate) fn send<I: Item>(mut self, mut batch: impl Iterator<Item = I>) -> Sent {
        let Some(mut first) = batch.find(is_addressed) else { return self.sent };
        match batch.find(is_addressed) {
            Some(second) => self.send_runs(first, second, batch),
            // Usually a response: it is sent without the stack space of a whole run.
            None => _ = self.send_run(std::slice::from_mut(&mut first)),
        }
        self.sent
    }

    #[inline(never)]
    fn send_runs<I: Item>(&mut self, first: I, second: I, mut rest: impl Iterator<Item = I>) {
        let first_peer = first.borrow().to();
        let mut run: SmallVec<I, RUN_MESSAGES_MAX> = SmallVec::new();
        run.push(first);
        let mut next = Some(second);
        while let Some(message) = next {
            let to = message.borrow().to();
            let is_other = run[0].borrow().to() != to;
            self.is_fan_out |= is_other;
            if is_other || run.len() == RUN_MESSAGES_MAX {
                self.send_run(&mut run[..]);
                // Drops the application's messages here, while no lock is held.
                run.clear();
            }
            if is_other && to == first_peer {
                return I::send_interleaved(self, message, rest);
            }
            run.push(message);
            next = rest.find(is_addressed);
        }
        self.send_run(&mut run[..]);
    }

    pub(crate) fn send_slice(mut self, mut batch: &[Message]) -> Sent {
        if let [first, second, rest @ ..] = batch
            && first.to() != second.to()
            && rest.iter().any(|later| later.to() == first.to())
        {
            self.send_grouped(batch.iter());
            return self.sent;
        }
        while let Some(first) = batch.first() {
            let done = if first.to() == 0 { 1 } else { self.send_run(&mut batch) };
            batch = &batch[done..];
        }
        self.sent
    }

    /// Sends several proposals that each go to all peers. A run for each peer takes its lock once, and is one frame on a link.
    #[inline(never)]
    fn send_grouped<R: Slot>(&mut self, batch: impl Iterator<Item = R>) {
        self.is_fan_out = true;
        let mut batch = batch.filter(is_addressed).fuse();
        while for_each_run(&mut batch, |run| _ = self.send_run(run)) == GROUPED_MAX {}
    }
}

/// Messages to member 0 are skipped, as in rafthttp.
fn is_addressed(message: &impl Borrow<Message>) -> bool {
    message.borrow().to() != 0
}
