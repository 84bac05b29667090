//! Makes [`Input::Restarted`] a barrier between the inputs of a peer's former process and those of the new one.
//!
//! ```text
//!   begin --the core passes on the last old message--> Draining --the engine takes it--> Reporting --it takes `Restarted`--> end
//! ```
//!
//! Meanwhile the new process's messages wait at the core, and its other inputs wait here. No other peer's input waits.

use rustc_hash::FxHashMap;

use super::Input;
use crate::id::MemberId;
use crate::raftpb::Priority;

/// How far the last input that matters has come in the queue of one priority.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Progress {
    /// It may be in the input queue.
    Queued,
    /// It may be in the engine's ready list.
    Ready,
    Taken,
}

/// The urgent and the bulk queue, when the engine takes its queued input.
#[derive(Clone, Copy)]
pub(super) struct Queues {
    pub(super) is_queue_empty: [bool; 2],
    /// The engine has taken all of its ready list, which now gets the queued input.
    pub(super) is_ready_empty: [bool; 2],
}

/// The requests, the file and the `Connected` of the newest process, with their priorities.
pub(super) type Held<T> = Vec<(Priority, Input<T>)>;

/// What the caller adds to the input queue.
pub(super) enum Step<T> {
    Report(MemberId),
    /// The peer's messages may follow these inputs.
    Release(MemberId, Held<T>),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    /// The core still has messages of a former process, and passes them on.
    Begun,
    Draining([Progress; 2]),
    Reporting(Progress),
}

struct Restart<T> {
    phase: Phase,
    /// The restarts before which the core still has messages.
    at_core: usize,
    held: Held<T>,
}

pub(super) struct Restarts<T>(FxHashMap<MemberId, Restart<T>>);

impl Progress {
    fn advance(&mut self, queues: Queues, priority: usize) {
        if queues.is_ready_empty[priority] {
            let is_left = *self == Self::Queued && !queues.is_queue_empty[priority];
            *self = if is_left { Self::Ready } else { Self::Taken };
        }
    }
}

impl<T> Restarts<T> {
    pub(super) fn new() -> Self {
        Self(FxHashMap::default())
    }

    /// A new process gets a link. Returns the inputs of a process in between, whose links have closed.
    pub(super) fn begin(&mut self, peer: MemberId, is_new_barrier: bool) -> Held<T> {
        let new = || Restart { phase: Phase::Begun, at_core: 0, held: Vec::new() };
        let restart = self.0.entry(peer).or_insert_with(new);
        restart.at_core += usize::from(is_new_barrier);
        std::mem::take(&mut restart.held)
    }

    /// The input queue has the last message before a restart.
    pub(super) fn handle_barrier(&mut self, peer: MemberId) {
        let restart = self.0.get_mut(&peer).expect("a restart has begun");
        restart.at_core -= 1;
        restart.phase = Phase::Draining([Progress::Queued; 2]);
    }

    pub(super) fn has_begun(&self, peer: MemberId) -> bool {
        self.0.contains_key(&peer)
    }

    #[inline]
    pub(super) fn holds_messages_of(&self, peer: MemberId) -> bool {
        !self.0.is_empty() && self.0.get(&peer).is_some_and(|restart| restart.phase != Phase::Begun)
    }

    /// The list in which the other inputs of this peer wait, if they must.
    pub(super) fn held(&mut self, peer: MemberId) -> Option<&mut Held<T>> {
        Some(&mut self.0.get_mut(&peer)?.held)
    }

    pub(super) fn held_request_bytes(&self) -> usize {
        let bytes = |input: &Input<T>| if let Input::Request { body, .. } = input { body.len() } else { 0 };
        self.0.values().flat_map(|restart| &restart.held).map(|(_, input)| bytes(input)).sum()
    }

    /// A link has closed before the engine has learnt of it.
    pub(super) fn withdraw_connected(&mut self, peer: MemberId, closed: Priority) {
        if let Some(held) = self.held(peer) {
            held.retain(|(priority, input)| *priority != closed || !matches!(input, Input::Connected { .. }));
        }
    }

    /// True while [`Restarts::advance`] must be called again.
    #[inline]
    pub(super) fn await_engine(&self) -> bool {
        self.0.values().any(|restart| restart.phase != Phase::Begun)
    }

    /// The engine takes its queued input. Call this before its empty ready lists are filled.
    #[cold]
    pub(super) fn advance(&mut self, queues: Queues) -> Vec<Step<T>> {
        let mut steps = Vec::new();
        self.0.retain(|&peer, restart| {
            match &mut restart.phase {
                Phase::Begun => {}
                Phase::Draining(progress) => {
                    progress.iter_mut().enumerate().for_each(|(priority, it)| it.advance(queues, priority));
                    if *progress == [Progress::Taken; 2] {
                        steps.push(Step::Report(peer));
                        let is_ready = queues.is_ready_empty[0];
                        restart.phase =
                            Phase::Reporting(if is_ready { Progress::Ready } else { Progress::Queued });
                    }
                }
                Phase::Reporting(progress) => {
                    progress.advance(queues, 0);
                    if *progress == Progress::Taken {
                        let is_last = restart.at_core == 0;
                        let released = if is_last { std::mem::take(&mut restart.held) } else { Vec::new() };
                        steps.push(Step::Release(peer, released));
                        restart.phase = Phase::Begun;
                        return !is_last;
                    }
                }
            }
            true
        });
        steps
    }
}
