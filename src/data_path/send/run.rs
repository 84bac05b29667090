//! The forms in which a caller holds the messages that it sends. None is moved or cloned unless it must be queued.

use std::borrow::Borrow;

use bytes::Bytes;

use crate::data_path::send::stream::Outgoing;
use crate::proto::codec::StreamKind;
use crate::proto::frame::{Frame, FrameRef};
use crate::raftpb::Message;

/// Raft messages that are sent together.
pub(crate) trait Run {
    fn all(&self) -> &[impl Borrow<Message>];

    /// Takes message number `n`, whose slot is not read again.
    fn take(&mut self, n: usize) -> Message;
}

/// Holds or borrows one message of a run.
pub(crate) trait Slot: Borrow<Message> {
    /// Moves the message out if it can, and otherwise clones it.
    fn take(&mut self) -> Message;
}

impl Slot for Message {
    fn take(&mut self) -> Message {
        std::mem::take(self)
    }
}

impl Slot for &mut Message {
    fn take(&mut self) -> Message {
        std::mem::take(*self)
    }
}

impl Slot for &Message {
    fn take(&mut self) -> Message {
        self.clone()
    }
}

impl<S: Slot> Run for [S] {
    fn all(&self) -> &[impl Borrow<Message>] {
        self
    }

    fn take(&mut self, n: usize) -> Message {
        self[n].take()
    }
}

impl Run for &[Message] {
    fn all(&self) -> &[impl Borrow<Message>] {
        self
    }

    fn take(&mut self, n: usize) -> Message {
        self[n].clone()
    }
}

/// The message of a run that has this number.
pub(super) struct InRun<'r, R: ?Sized>(pub(super) &'r mut R, pub(super) usize);

impl<R: Run + ?Sized> Outgoing for InRun<'_, R> {
    #[inline]
    fn view(&self) -> FrameRef<'_> {
        FrameRef::Raft(self.0.all()[self.1].borrow())
    }

    fn into_frame(self) -> Frame {
        Frame::Raft(self.0.take(self.1))
    }
}

/// The caller drops the frame later, because that may run the application's code, and the encoder is locked now.
impl Outgoing for &mut Frame {
    #[inline]
    fn view(&self) -> FrameRef<'_> {
        Frame::view(self)
    }

    fn into_frame(self) -> Frame {
        std::mem::replace(self, Frame::Bytes(StreamKind::Message, Bytes::new()))
    }
}

/// The message of an engine, on the stream of its priority.
impl Outgoing for (StreamKind, &Bytes) {
    #[inline]
    fn view(&self) -> FrameRef<'_> {
        FrameRef::Bytes(self.0, self.1)
    }

    fn into_frame(self) -> Frame {
        Frame::Bytes(self.0, self.1.clone())
    }
}
