//! The queue through which an engine gets all input that it does not read itself.

use std::fmt;
use std::mem;
use std::sync::Arc;
use std::sync::mpsc::TrySendError;
use std::task::Waker;

use bytes::Bytes;

use super::Input;
use crate::engine::Engine;
use crate::id::MemberId;
use crate::raftpb::Priority;
use crate::requests::{LinkReader, LinkRuntime, PeerRequests, Responder};
use crate::shared::presence::{Presence, ReadsLinks};
use crate::sync::Mutex;

/// The core stops reading while this many of its messages, or of their bytes, wait here.
const MESSAGES_MAX: usize = 4096;
const BYTES_MAX: usize = 16 << 20;

/// Limit on the application's own inputs that wait here.
const LOCAL_INPUTS_MAX: usize = 1 << 16;

/// Limit on the dials of unknown members that wait here. Such a member dials again.
const UNKNOWN_MAX: usize = 64;

/// A lease shares the queue with the messages that the core has read from its link before, which keeps their order.
pub(super) enum Item<T> {
    Input(Input<T>),
    Lease(LinkReader),
}

pub(super) struct Mail<T> {
    state: Mutex<State<T>>,
    presence: Presence,
}

struct State<T> {
    items: Vec<Item<T>>,
    counts: Counts,
    /// The peers whose messages have found no room, and wait at the core.
    refused: Vec<MemberId>,
    /// Set while the engine waits for input.
    waker: Option<Waker>,
    is_closed: bool,
}

#[derive(Default)]
struct Counts {
    messages: usize,
    bytes: usize,
    local_inputs: usize,
    events: usize,
    unknown: usize,
}

impl<T> Mail<T> {
    pub(super) fn new() -> Self {
        let counts = Counts::default();
        let state = State { items: Vec::new(), counts, refused: Vec::new(), waker: None, is_closed: false };
        Self { state: Mutex::new(state), presence: Presence::default() }
    }

    /// Moves all items into the empty list `items`. Returns the peers whose messages should be offered again.
    pub(super) fn take(&self, items: &mut Vec<Item<T>>) -> Vec<MemberId> {
        debug_assert!(items.is_empty(), "the earlier items were handled");
        self.presence.note_busy();
        let mut state = self.state.lock();
        mem::swap(&mut state.items, items);
        state.counts = Counts::default();
        state.waker = None;
        mem::take(&mut state.refused)
    }

    /// Lets the next item wake the engine. Returns false if there is one already.
    pub(super) fn begin_wait(&self, waker: &Waker) -> bool {
        let mut state = self.state.lock();
        let is_empty = state.items.is_empty();
        if is_empty {
            state.waker = Some(waker.clone());
            self.presence.note_waiting();
        }
        is_empty
    }

    /// The engine has stopped waiting. This saves other threads a needless wake-up.
    pub(super) fn end_wait(&self) {
        self.presence.note_busy();
        self.state.lock().waker = None;
    }

    /// Drops the items, and all later ones.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let items = mem::take(&mut state.items);
        // Dropping an item may run the application's code, or send a refusal.
        drop(state);
        drop(items);
    }

    /// Lets `add` change the queue, and wakes the engine. Returns `value` if the queue is closed.
    fn post<V, R>(&self, value: V, add: impl FnOnce(&mut State<T>, V) -> R) -> Result<R, V> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(value);
        }
        let result = add(&mut state, value);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(result)
    }

    fn post_item(&self, item: Item<T>) {
        // A dropped request is refused, and a dropped lease returns to its core.
        let _ = self.post(item, |state, item| state.items.push(item));
    }

    /// An event takes the place of an equal one, so that a link which keeps breaking cannot fill the queue.
    fn post_event(&self, event: Input<T>) {
        let _ = self.post(event, |state, event| {
            if state.counts.events > 0 {
                state
                    .items
                    .retain(|item| !matches!(item, Item::Input(other) if is_same_event(other, &event)));
            }
            state.counts.events += 1;
            state.items.push(Item::Input(event));
        });
    }
}

fn is_same_event<T>(one: &Input<T>, other: &Input<T>) -> bool {
    let stream_of = |input: &Input<T>| match *input {
        Input::Connected { peer, priority }
        | Input::Loss { peer, priority }
        | Input::Room { peer, priority } => Some((peer, priority)),
        _ => None,
    };
    mem::discriminant(one) == mem::discriminant(other) && stream_of(one) == stream_of(other)
}

impl<T: Send + 'static> Engine for Mail<T> {
    fn receive(&self, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize {
        let taken = self.post((), |state, ()| {
            if state.counts.messages >= MESSAGES_MAX || state.counts.bytes >= BYTES_MAX {
                if !state.refused.contains(&from) {
                    state.refused.push(from);
                }
                return 0;
            }
            state.counts.messages += messages.len();
            for bytes in messages {
                state.counts.bytes += bytes.len();
                state.items.push(Item::Input(Input::Message { from, priority, bytes: bytes.clone() }));
            }
            messages.len()
        });
        taken.unwrap_or(0)
    }

    fn report_loss(&self, peer: MemberId, priority: Priority) {
        self.post_event(Input::Loss { peer, priority });
    }

    fn report_unknown(&self, member: MemberId, urls: &[String]) {
        let _ = self.post((), |state, ()| {
            if state.counts.unknown < UNKNOWN_MAX {
                state.counts.unknown += 1;
                state.items.push(Item::Input(Input::Unknown { member, urls: urls.to_vec() }));
            }
        });
    }

    fn report_connected(&self, peer: MemberId, priority: Priority) {
        self.post_event(Input::Connected { peer, priority });
    }
}

impl<T: Send + 'static> ReadsLinks for Mail<T> {
    fn presence(&self) -> &Presence {
        &self.presence
    }

    fn report_room(&self, peer: MemberId, priority: Priority) {
        self.post_event(Input::Room { peer, priority });
    }

    fn report_stopped(&self) {
        self.post_event(Input::Stopped);
    }
}

impl<T: Send + 'static> PeerRequests for Mail<T> {
    fn serve(&self, from: MemberId, body: Bytes, responder: Responder) {
        self.post_item(Item::Input(Input::Request { from, body, responder }));
    }
}

impl<T: Send + 'static> LinkRuntime for Mail<T> {
    fn spawn(&self, link: LinkReader) {
        self.post_item(Item::Lease(link));
    }
}

/// Passes the application's own input to the engine, such as the requests of clients. It takes the place of a channel's sender.
pub struct InputSender<T>(pub(super) Arc<Mail<T>>);

impl<T> InputSender<T> {
    /// Adds an [`Input::Local`], from any thread or task, and never blocks.
    ///
    /// # Errors
    /// If 65,536 such inputs wait for the engine, or the receiving end was dropped. The error returns the input.
    pub fn try_send(&self, input: T) -> Result<(), TrySendError<T>> {
        let posted = self.0.post(input, |state, input| {
            if state.counts.local_inputs == LOCAL_INPUTS_MAX {
                return Err(TrySendError::Full(input));
            }
            state.counts.local_inputs += 1;
            state.items.push(Item::Input(Input::Local(input)));
            Ok(())
        });
        posted.map_err(TrySendError::Disconnected)?
    }
}

impl<T> Clone for InputSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for InputSender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InputSender")
    }
}
