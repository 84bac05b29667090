//! Decides whether the contract allows the loss of an accepted message.

use raftring::Side;

use crate::history::{Accepted, Close, CloseKind, History, InjectedFault, NEVER, Tick};
use crate::plan::{FlowId, PRIORITIES};

/// Why a loss is legal.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Excuse {
    /// The engine has got a `Loss` or a `report_loss` in time.
    Reported,
    /// `is_delivered` was false.
    Unconfirmed,
    /// The peer's transport may have read the message, and has closed before its application took it.
    Discarded,
    Injected,
}

/// The first message that has arrived after a lost one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resumption {
    /// The send of that message had returned at this tick.
    pub(crate) accepted: Tick,
    pub(crate) arrived: Tick,
}

impl Resumption {
    pub(crate) const NONE: Self = Self { accepted: NEVER, arrived: NEVER };
}

pub(crate) struct LostMessage<'a> {
    pub(crate) history: &'a History,
    pub(crate) flow: FlowId,
    /// The sender's engine gets `report_loss` instead of `Input::Loss`.
    pub(crate) is_on_cores: bool,
    pub(crate) message: Accepted,
    pub(crate) resumption: Resumption,
}

impl LostMessage<'_> {
    /// Returns the excuse, or the rule that the loss breaks.
    pub(crate) fn judge(&self) -> Result<Excuse, &'static str> {
        let closes = self.closes_of_sender();
        // After a move the flow goes on, so only a stop or a removal lets `is_delivered` take the place of a report.
        let has_ended = closes.iter().any(|close| close.kind != CloseKind::Move);
        let report = self.first_report();
        let is_before_next_message = report < self.resumption.accepted;
        let is_before_handle = report < self.deadline_of_report(&closes);
        if is_before_next_message && is_before_handle {
            Ok(Excuse::Reported)
        } else if has_ended && closes.iter().any(|close| !close.is_delivered) {
            Ok(Excuse::Unconfirmed)
        } else if (has_ended || is_before_next_message) && self.has_receiver_closed() {
            Ok(Excuse::Discarded)
        } else if self.history.faults.iter().any(|fault| self.may_be_dropped_by(fault)) {
            Ok(Excuse::Injected)
        } else if has_ended || is_before_next_message {
            Err("`is_delivered` is false after a loss that was not reported in time")
        } else if !closes.is_empty() {
            Err("a loss by a move is reported before the next connection takes a message")
        } else {
            Err("a loss is reported before the next connection takes a message")
        }
    }

    /// Returns the earliest tick at which the sending engine can have got a report of this loss.
    fn first_report(&self) -> Tick {
        let sent = self.message.call.began;
        let restart = self.history.next_start(self.flow.from, sent);
        let reports = self.history.flows[&self.flow].losses.iter();
        let later = reports.filter(|report| report.ended > sent && report.began < restart);
        later.map(|report| report.began).min().unwrap_or(NEVER)
    }

    /// Returns the closes that can have closed the message's connection or queue, in the order of their calls.
    fn closes_of_sender(&self) -> Vec<Close> {
        let sent = self.message.call;
        let restart = self.history.next_start(self.flow.from, sent.began);
        let mut closes = self.history.closes.clone();
        closes.retain(|close| close.closes(self.flow) && close.call.ended > sent.began);
        closes.retain(|close| close.call.began < restart.min(self.resumption.accepted));
        // When a later stop or removal has returned, the message is no concern of further closes.
        let ends =
            closes.iter().filter(|close| close.kind != CloseKind::Move && close.call.began > sent.ended);
        let first_end = ends.map(|close| close.call.ended).min().unwrap_or(NEVER);
        closes.retain(|close| close.call.began < first_end);
        closes.sort_by_key(|close| close.call.began);
        closes
    }

    /// A handle that says true must complete after `report_loss`. `Input::Loss` only has to come before `Stopped`.
    fn deadline_of_report(&self, closes: &[Close]) -> Tick {
        if !self.is_on_cores || closes.iter().any(|close| !close.is_delivered) {
            return NEVER;
        }
        // The message belongs to a close that overlaps its send, or to the first one after that.
        let overlapping =
            closes.iter().take_while(|close| close.call.began < self.message.call.ended).count();
        let Some(candidates) = closes.get(..=overlapping) else { return NEVER };
        candidates.iter().map(|close| close.completed).max().unwrap_or(NEVER)
    }

    fn has_receiver_closed(&self) -> bool {
        self.history.closes.iter().any(|close| {
            close.closes(self.flow.reversed())
                && close.completed > self.message.call.began
                && close.call.began < self.resumption.arrived
        })
    }

    fn may_be_dropped_by(&self, fault: &InjectedFault) -> bool {
        let (direction, exposed_until) = match fault.side {
            Side::Sending => ((fault.by, fault.peer), self.message.call.ended),
            Side::Receiving => ((fault.peer, fault.by), self.resumption.arrived),
        };
        direction == (self.flow.from, self.flow.to)
            && fault.active.began < exposed_until
            && self.message.call.began < self.end_of_effect(fault)
    }

    /// A removed fault still holds messages until they are due, and later messages queue behind them. That is over when a later
    /// message of each priority has arrived.
    fn end_of_effect(&self, fault: &InjectedFault) -> Tick {
        let first_arrival = |priority| {
            let flow = &self.history.flows[&FlowId { priority, ..self.flow }];
            let later = flow.accepted.iter().find(|message| message.call.began > fault.active.ended)?;
            flow.arrivals.iter().find(|arrival| arrival.number >= later.number).map(|arrival| arrival.at)
        };
        PRIORITIES.map(|priority| first_arrival(priority).unwrap_or(NEVER)).into_iter().max().unwrap_or(NEVER)
    }
}
