//! The queue through which an engine gets all input that it does not read itself.
//!
//! The core posts each kind of input through `ReadsLinks` (`data_path/receive/application.rs`), and this queue limits it.
//! `server/limits.rs` limits questions too.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::mem;
use std::net::IpAddr;
use std::sync::mpsc::{SendError, TrySendError};
use std::sync::{Arc, Weak};
use std::task::Waker;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::Input;
use super::restarts::{Queues, Restarts, Step};
use crate::data_path::receive::application::ReadsLinks;
use crate::data_path::receive::half::ReceiveHalf;
use crate::data_path::send::account::LossReport;
use crate::engine::Engine;
use crate::id::MemberId;
use crate::proto::connection::unreachable::Setback;
use crate::raftpb::Priority;
use crate::requests::Responder;
use crate::rules::Rule;
use crate::sync::cooperation::spend_budget;
use crate::sync::{Completion, Mutex, Presence, Waiter};
use crate::transfer::ReceivedFile;

/// The core stops reading while this many messages of one priority, or of their bytes, wait here. Requests count too,
/// and are refused once they have that many bytes by themselves.
const MESSAGES_MAX: usize = 4096;
const BYTES_MAX: usize = 16 << 20;

/// Limit on the application's own inputs that wait here.
const LOCAL_INPUTS_MAX: usize = 1 << 16;

/// Limit on the dials of unknown members that wait here. Such a member dials again.
const UNKNOWN_MAX: usize = 64;

/// Limit on the questions that wait here. A further one is declined.
const QUESTIONS_MAX: usize = 64;

/// Each category of input has its own queues and limits, so a flood of one does not delay the others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Category {
    /// Urgent messages and requests, and events.
    Urgent,
    Bulk,
    Local,
}

pub(super) const CATEGORIES: usize = 3;

impl From<Priority> for Category {
    fn from(priority: Priority) -> Self {
        if priority == Priority::Bulk { Self::Bulk } else { Self::Urgent }
    }
}

pub(super) type Losses = FxHashMap<(MemberId, Priority), LossReport>;

pub(super) struct InputQueue<T> {
    state: Mutex<State<T>>,
    pub(super) presence: Arc<Presence>,
}

struct State<T> {
    queues: [Queue<T>; CATEGORIES],
    /// The report of each `Loss` in the queue.
    losses: Losses,
    restarts: Restarts<T>,
    links: Vec<Weak<ReceiveHalf>>,
    is_stopped: bool,
    waker: Waker,
    /// Completes when the senders that have found no room should try again.
    local_room: Option<Arc<Completion<()>>>,
    is_closed: bool,
}

struct Queue<T> {
    inputs: VecDeque<Input<T>>,
    counts: Counts,
    /// The peers whose messages have found no room, and wait at the core.
    refused: Vec<MemberId>,
}

#[derive(Default)]
struct Counts {
    messages: usize,
    bytes: usize,
    request_bytes: usize,
    events: usize,
    unknown: usize,
    questions: usize,
}

/// What the engine has taken besides inputs.
#[derive(Default)]
pub(super) struct Taken {
    /// The peers whose messages should be offered again.
    pub(super) refused: Vec<MemberId>,
    pub(super) links: Vec<Weak<ReceiveHalf>>,
    pub(super) is_stopped: bool,
}

impl<T> State<T> {
    const fn queue(&mut self, category: Category) -> &mut Queue<T> {
        &mut self.queues[category as usize]
    }

    /// An event takes the place of an equal one, so that a link which keeps breaking cannot fill the queue.
    fn push_event(&mut self, event: Input<T>) {
        let queue = self.queue(Category::Urgent);
        if queue.counts.events > 0 {
            queue.inputs.retain(|other| !is_same_event(other, &event));
        }
        queue.counts.events += 1;
        queue.inputs.push_back(event);
    }

    /// Such an event waits until the engine has learnt of the restart that has brought this process.
    fn push_event_of_process(&mut self, peer: MemberId, priority: Priority, event: Input<T>) {
        let Some(held) = self.restarts.held(peer) else { return self.push_event(event) };
        held.retain(|(_, other)| !is_same_event(other, &event));
        held.push((priority, event));
    }

    fn push_local(&mut self, input: T) -> Result<(), T> {
        let inputs = &mut self.queue(Category::Local).inputs;
        if inputs.len() == LOCAL_INPUTS_MAX {
            return Err(input);
        }
        inputs.push_back(Input::Local(input));
        Ok(())
    }

    fn has_no_input(&self) -> bool {
        self.queues.iter().all(|queue| queue.inputs.is_empty()) && !self.restarts.await_engine()
    }

    fn push_request(&mut self, priority: Priority, request: Input<T>) {
        let queue = self.queue(priority.into());
        if let Input::Request { body, .. } = &request {
            queue.counts.request_bytes += body.len();
            queue.counts.bytes += body.len();
        }
        queue.inputs.push_back(request);
    }

    /// Reports the restarts whose former messages the engine has taken, and releases what has waited for those reports.
    #[cold]
    fn advance_restarts(&mut self, lists: &[VecDeque<Input<T>>; CATEGORIES], taken: &mut Taken) {
        let categories = [Category::Urgent as usize, Category::Bulk as usize];
        let queues = Queues {
            is_queue_empty: categories.map(|category| self.queues[category].inputs.is_empty()),
            is_ready_empty: categories.map(|category| lists[category].is_empty()),
        };
        for step in self.restarts.advance(queues) {
            match step {
                Step::Report(peer) => self.push_event(Input::Restarted { peer }),
                Step::Release(peer, held) => {
                    taken.refused.push(peer);
                    for (priority, input) in held {
                        match input {
                            Input::Request { .. } => self.push_request(priority, input),
                            event => self.push_event(event),
                        }
                    }
                }
            }
        }
    }
}

impl<T> InputQueue<T> {
    pub(super) fn new() -> Self {
        let queue = |_| Queue { inputs: VecDeque::new(), counts: Counts::default(), refused: Vec::new() };
        let queues = std::array::from_fn(queue);
        let state = State {
            queues,
            losses: Losses::default(),
            restarts: Restarts::new(),
            links: Vec::new(),
            is_stopped: false,
            waker: Waker::noop().clone(),
            local_room: None,
            is_closed: false,
        };
        Self { state: Mutex::new(state), presence: Arc::default() }
    }

    /// Fills each empty list with the inputs of its category. `losses` has the report of each `Loss` in the lists.
    pub(super) fn take(&self, lists: &mut [VecDeque<Input<T>>; CATEGORIES], losses: &mut Losses) -> Taken {
        let mut taken = Taken::default();
        let mut state = self.state.lock();
        if state.restarts.await_engine() {
            state.advance_restarts(lists, &mut taken);
        }
        if lists[Category::Urgent as usize].is_empty() && !state.losses.is_empty() {
            debug_assert!(losses.is_empty(), "each report leaves with its input");
            mem::swap(&mut state.losses, losses);
        }
        for (queue, list) in state.queues.iter_mut().zip(lists).filter(|(_, list)| list.is_empty()) {
            mem::swap(&mut queue.inputs, list);
            queue.counts = Counts::default();
            taken.refused.append(&mut queue.refused);
        }
        taken.links = mem::take(&mut state.links);
        if state.has_no_input() {
            taken.is_stopped = state.is_stopped;
            self.presence.note_empty();
        }
        let has_room = state.queue(Category::Local).inputs.is_empty();
        let room = state.local_room.take_if(|_| has_room);
        drop(state);
        room.inspect(|room| room.complete(()));
        taken
    }

    fn release_senders(&self) {
        let room = self.state.lock().local_room.take();
        room.inspect(|room| room.complete(()));
    }

    /// This waker ends each later wait of the engine.
    pub(super) fn set_waker(&self, waker: Waker) {
        let _former = mem::replace(&mut self.state.lock().waker, waker);
    }

    /// Drops the items, and all later ones.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let items = state.queues.each_mut().map(|queue| mem::take(&mut queue.inputs));
        let restarts = mem::replace(&mut state.restarts, Restarts::new());
        // Dropping an item may run the application's code, or send a refusal.
        drop(state);
        drop((items, restarts));
        self.release_senders();
    }

    /// Lets `add` change the queue, and wakes the engine. Returns `value` if the queue is closed.
    fn post<V, R>(&self, value: V, add: impl FnOnce(&mut State<T>, V) -> R) -> Result<R, V> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(value);
        }
        let result = add(&mut state, value);
        let waker = self.presence.note_input().then(|| state.waker.clone());
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(result)
    }
}

fn is_same_event<T>(one: &Input<T>, other: &Input<T>) -> bool {
    let stream_of = |input: &Input<T>| match *input {
        Input::Connected { peer, priority }
        | Input::Loss { peer, priority }
        | Input::Room { peer, priority } => Some((peer, Some(priority))),
        Input::Unreachable { peer, .. }
        | Input::Restarted { peer }
        | Input::Removed { by: peer }
        | Input::File { from: peer, .. }
        | Input::DuplicateId { peer, .. } => Some((peer, None)),
        _ => None,
    };
    mem::discriminant(one) == mem::discriminant(other) && stream_of(one) == stream_of(other)
}

impl<T: Send + 'static> Engine for InputQueue<T> {
    fn receive(&self, from: MemberId, priority: Priority, messages: &[Bytes]) -> usize {
        let taken = self.post((), |state, ()| {
            if state.restarts.holds_messages_of(from) {
                return 0;
            }
            let queue = state.queue(priority.into());
            if queue.counts.messages >= MESSAGES_MAX || queue.counts.bytes >= BYTES_MAX {
                if !queue.refused.contains(&from) {
                    queue.refused.push(from);
                }
                return 0;
            }
            queue.counts.messages += messages.len();
            for bytes in messages {
                queue.counts.bytes += bytes.len();
                queue.inputs.push_back(Input::Message { from, priority, bytes: bytes.clone() });
            }
            messages.len()
        });
        taken.unwrap_or(0)
    }

    fn report_unknown(&self, member: MemberId, urls: &[String]) {
        let _ = self.post((), |state, ()| {
            let queue = state.queue(Category::Urgent);
            let is_same =
                |input: &Input<T>| matches!(input, Input::Unknown { member: other, .. } if *other == member);
            if queue.counts.unknown < UNKNOWN_MAX && !queue.inputs.iter().any(is_same) {
                queue.counts.unknown += 1;
                queue.inputs.push_back(Input::Unknown { member, urls: urls.to_vec() });
            }
        });
    }

    fn report_connected(&self, peer: MemberId, priority: Priority) {
        let event = Input::Connected { peer, priority };
        let _ = self.post(event, |state, event| state.push_event_of_process(peer, priority, event));
    }

    /// A file takes the place of an earlier one that still waits, because its sender has given that up.
    fn receive_file(&self, from: MemberId, message: Bytes, file: ReceivedFile) {
        let event = Input::File { from, message, file };
        let _ = self.post(event, |state, event| state.push_event_of_process(from, Priority::Bulk, event));
    }
}

impl<T: Send + 'static> ReadsLinks for InputQueue<T> {
    fn presence(&self) -> &Presence {
        &self.presence
    }

    fn post_link(&self, link: &Arc<ReceiveHalf>) {
        let _ = self.post(Arc::downgrade(link), |state, link| {
            state.links.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&link));
            state.links.push(link);
        });
    }

    fn post_request(&self, from: MemberId, priority: Priority, body: Bytes, responder: Responder) {
        // A request that is returned is dropped after the lock, which refuses it.
        let _ = self.post(Input::Request { from, body, responder }, |state, request| {
            let waiting =
                state.queue(priority.into()).counts.request_bytes + state.restarts.held_request_bytes();
            if waiting >= BYTES_MAX {
                return Some(request);
            }
            match state.restarts.held(from) {
                Some(held) => held.push((priority, request)),
                None => state.push_request(priority, request),
            }
            None
        });
    }

    fn post_loss(&self, peer: MemberId, priority: Priority, report: LossReport) {
        let _ = self.post(report, |state, report| {
            state.losses.insert((peer, priority), report);
            state.restarts.withdraw_connected(peer, priority);
            state.push_event(Input::Loss { peer, priority });
        });
    }

    fn report_room(&self, peer: MemberId, priority: Priority) {
        let _ = self.post(Input::Room { peer, priority }, State::push_event);
    }

    fn post_question(&self, from: IpAddr, body: Bytes, responder: Responder) {
        let _ = self.post(Input::Question { from, body, responder }, |state, question| {
            let queue = state.queue(Category::Urgent);
            if queue.counts.questions == QUESTIONS_MAX {
                return Some(question);
            }
            queue.counts.questions += 1;
            queue.inputs.push_back(question);
            None
        });
    }

    fn report_setback(&self, peer: MemberId, setback: Setback) {
        let input = match setback {
            Setback::Unreachable(reason) => Input::Unreachable { peer, reason },
            Setback::Removed => Input::Removed { by: peer },
        };
        let _ = self.post(input, State::push_event);
    }

    fn begin_restart(&self, peer: MemberId, is_new_barrier: bool) {
        if Rule::RestartIsBarrier.holds() {
            // The requests that are returned are dropped after the lock.
            let _ = self.post((), |state, ()| state.restarts.begin(peer, is_new_barrier));
        }
    }

    fn report_restart(&self, peer: MemberId) {
        let _ = self.post((), |state, ()| match Rule::RestartIsBarrier.holds() {
            true => state.restarts.handle_barrier(peer),
            false => state.push_event(Input::Restarted { peer }),
        });
    }

    fn awaits_restart(&self, peer: MemberId) -> bool {
        self.state.lock().restarts.has_begun(peer)
    }

    fn report_duplicate(&self, peer: MemberId, first: &str, second: &str) {
        let input = Input::DuplicateId { peer, first: first.to_owned(), second: second.to_owned() };
        let _ = self.post(input, State::push_event);
    }

    fn report_stopped(&self) {
        let _ = self.post((), |state, ()| state.is_stopped = true);
        self.release_senders();
    }
}

/// Passes the application's own input to the engine, such as the requests of clients. It takes the place of a channel's sender.
pub struct InputSender<T>(pub(super) Arc<InputQueue<T>>);

impl<T> InputSender<T> {
    /// Adds an [`Input::Local`], from any thread or task, and never blocks.
    ///
    /// # Errors
    /// If 65,536 such inputs wait for the engine, the transport was stopped, or the receiving end was dropped. The error returns the input.
    pub fn try_send(&self, input: T) -> Result<(), TrySendError<T>> {
        let posted = self.0.post(input, |state, input| {
            if state.is_stopped {
                return Err(TrySendError::Disconnected(input));
            }
            state.push_local(input).map_err(TrySendError::Full)
        });
        posted.map_err(TrySendError::Disconnected)?
    }

    /// Like [`InputSender::try_send`], but waits for room, on any runtime. If the future is dropped, the input is not added.
    ///
    /// # Errors
    /// If the transport was stopped. The error returns the input.
    pub async fn send(&self, mut input: T) -> Result<(), SendError<T>> {
        spend_budget().await;
        while let Some((refused, mut room)) = self.offer(input)? {
            input = refused;
            poll_fn(|cx| room.poll(cx)).await;
        }
        Ok(())
    }

    /// Like [`InputSender::send`], for a thread other than the engine's.
    ///
    /// # Errors
    /// If the transport was stopped. The error returns the input.
    pub fn blocking_send(&self, mut input: T) -> Result<(), SendError<T>> {
        while let Some((refused, room)) = self.offer(input)? {
            input = refused;
            room.wait(None);
        }
        Ok(())
    }

    /// Returns the input if there is no room, and what to wait for.
    fn offer(&self, input: T) -> Result<Option<(T, Waiter<()>)>, SendError<T>> {
        let posted = self.0.post(input, |state, input| {
            if state.is_stopped {
                return Err(SendError(input));
            }
            let refused = state.push_local(input).err();
            Ok(refused
                .map(|input| (input, Waiter::new(Arc::clone(state.local_room.get_or_insert_default())))))
        });
        posted.map_err(SendError)?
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
