//! What the threads of a run have seen, in the order of a logical clock.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Instant;

use raftring::Side;

use crate::coverage::Tally;
use crate::plan::{FlowId, Id};

/// A reading of the logical clock. If one thing has happened before another, it has the smaller tick.
pub(crate) type Tick = u64;

/// The tick of what has not happened.
pub(crate) const NEVER: Tick = Tick::MAX;

pub(crate) fn tick() -> Tick {
    static CLOCK: AtomicU64 = AtomicU64::new(0);
    CLOCK.fetch_add(1, SeqCst)
}

/// The ticks before and after a call. The call has taken effect somewhere between them, and the oracle assumes the place that is
/// best for the transport.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) began: Tick,
    pub(crate) ended: Tick,
}

impl Span {
    pub(crate) fn since(began: Tick) -> Self {
        Self { began, ended: tick() }
    }
}

/// A message for which the send has returned `Ok`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accepted {
    pub(crate) number: u32,
    pub(crate) call: Span,
}

/// A message that the receiving engine has taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) number: u32,
    pub(crate) at: Tick,
}

#[derive(Default)]
pub(crate) struct FlowHistory {
    /// The numbers rise. A refused or cancelled send has a number too, which is missing here.
    pub(crate) accepted: Vec<Accepted>,
    pub(crate) arrivals: Vec<Arrival>,
    /// The calls of `receive` that have returned `Input::Loss`, or the calls of `report_loss`.
    pub(crate) losses: Vec<Span>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CloseKind {
    Stop,
    Removal,
    Move,
}

/// A call that has returned a `StopHandle`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Close {
    pub(crate) kind: CloseKind,
    pub(crate) by: Id,
    /// A stop has none, because it closes all peers.
    pub(crate) peer: Option<Id>,
    pub(crate) call: Span,
    /// The handle was complete at this tick, or earlier.
    pub(crate) completed: Tick,
    pub(crate) is_delivered: bool,
}

impl Close {
    pub(crate) fn closes(&self, flow: FlowId) -> bool {
        self.by == flow.from && self.peer.is_none_or(|peer| peer == flow.to)
    }
}

/// An injected fault that may drop messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InjectedFault {
    pub(crate) by: Id,
    pub(crate) peer: Id,
    pub(crate) side: Side,
    pub(crate) active: Span,
}

/// A line of the timeline that a failure prints.
pub(crate) struct Note {
    pub(crate) at: Tick,
    pub(crate) time: Instant,
    pub(crate) text: String,
}

pub(crate) struct Violation {
    /// The rule that was broken.
    pub(crate) rule: &'static str,
    /// The timeline is printed around this tick.
    pub(crate) at: Tick,
    pub(crate) details: String,
}

#[derive(Default)]
pub(crate) struct History {
    pub(crate) flows: HashMap<FlowId, FlowHistory>,
    pub(crate) closes: Vec<Close>,
    pub(crate) faults: Vec<InjectedFault>,
    /// Each start of a member follows the end of all threads of its former transport.
    pub(crate) starts: Vec<(Id, Tick)>,
    /// Each `Input::Restarted`: the member that has restarted, and the one whose engine has taken the input.
    pub(crate) restarts: Vec<(Id, Id, Tick)>,
    /// The time from the first `Settle` to the last, if the run has got that far.
    pub(crate) settled: Option<Span>,
    pub(crate) notes: Vec<Note>,
    pub(crate) violations: Vec<Violation>,
    pub(crate) tally: Tally,
}

impl History {
    /// Returns the member's first start after this tick.
    pub(crate) fn next_start(&self, member: Id, after: Tick) -> Tick {
        let next = self.starts.iter().find(|&&(id, at)| id == member && at > after);
        next.map_or(NEVER, |&(_, at)| at)
    }
}
