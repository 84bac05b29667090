//! Checks the history of a run against the delivery contract, and describes the violations.

use std::collections::BTreeSet;

use crate::coverage::Tally;
use crate::history::{Accepted, CloseKind, History, NEVER, Violation};
use crate::losses::{LostMessage, Resumption};
use crate::plan::{EngineKind, FlowId, PRIORITIES, Setup};

/// A failure prints this many lines of the timeline before a violation, and as many after it.
pub(crate) const CONTEXT_LINES: usize = 30;

/// Adds the violations and counts that only the whole history shows.
pub(crate) fn check(setup: &Setup, history: &mut History) {
    let mut oracle = Oracle { setup, history, violations: Vec::new(), tally: Tally::default() };
    for &(flow, _) in &setup.flows {
        oracle.check_flow(flow);
    }
    oracle.check_closes();
    oracle.check_restarts();
    oracle.tally.add("calm runs", usize::from(setup.is_calm()));
    let Oracle { violations, tally, .. } = oracle;
    history.violations.extend(violations);
    history.tally.add_all(&tally);
}

struct Oracle<'a> {
    setup: &'a Setup,
    history: &'a History,
    violations: Vec<Violation>,
    tally: Tally,
}

impl Oracle<'_> {
    fn check_flow(&mut self, flow: FlowId) {
        let history = &self.history.flows[&flow];
        self.tally.add("messages", history.arrivals.len());
        let mut outstanding = &history.accepted[..];
        let mut previous = None;
        for arrival in &history.arrivals {
            let Ok(position) = outstanding.binary_search_by_key(&arrival.number, |message| message.number)
            else {
                let rule = if previous >= Some(arrival.number) {
                    "messages arrive once and in order"
                } else {
                    "a refused or cancelled message is not sent"
                };
                let details = format!("{flow:?}: {arrival:?} follows number {previous:?}");
                return self.violations.push(Violation { rule, at: arrival.at, details });
            };
            let resumption = Resumption { accepted: outstanding[position].call.ended, arrived: arrival.at };
            self.check_gap(flow, &outstanding[..position], resumption);
            outstanding = &outstanding[position + 1..];
            previous = Some(arrival.number);
        }
        // A run that has stalled may still have messages under way.
        if self.history.settled.is_some() {
            self.check_gap(flow, outstanding, Resumption::NONE);
        }
    }

    fn check_gap(&mut self, flow: FlowId, gap: &[Accepted], resumption: Resumption) {
        let is_on_cores = self.setup.member(flow.from).kind == EngineKind::OnCores;
        for &message in gap {
            let lost = LostMessage { history: self.history, flow, is_on_cores, message, resumption };
            let verdict = if self.is_in_calm(message, resumption) {
                Err("a slow receiver loses nothing")
            } else {
                lost.judge()
            };
            match verdict {
                Ok(excuse) => self.tally.add(&format!("lost messages: {excuse:?}"), 1),
                Err(rule) => {
                    let details = format!(
                        "{flow:?}: {message:?} is lost in a gap of {}, until {resumption:?}",
                        gap.len()
                    );
                    return self.violations.push(Violation { rule, at: message.call.ended, details });
                }
            }
        }
    }

    /// True if nothing but pauses has disturbed the run while the message was under way.
    fn is_in_calm(&self, message: Accepted, resumption: Resumption) -> bool {
        let Some(settled) = self.history.settled else { return false };
        self.setup.is_calm() && message.call.began > settled.began && resumption.arrived < settled.ended
    }

    /// `Restarted` announces a new process. So the messages that arrive after it are of a later process than those before it.
    fn check_restarts(&mut self) {
        let history = self.history;
        for &(from, to, at) in &history.restarts {
            let mut last_before = None;
            let mut first_after = NEVER;
            for priority in PRIORITIES {
                let flow = &history.flows[&FlowId { from, to, priority }];
                for arrival in &flow.arrivals {
                    let found = flow.accepted.binary_search_by_key(&arrival.number, |message| message.number);
                    let Ok(sent_at) = found.map(|position| flow.accepted[position].call.began) else {
                        continue;
                    };
                    if arrival.at < at {
                        last_before = last_before.max(Some(sent_at));
                    } else {
                        first_after = first_after.min(sent_at);
                    }
                }
            }
            if last_before.is_some_and(|sent_at| first_after < history.next_start(from, sent_at)) {
                let details = format!("{to} gets a message of {from} from tick {first_after} after it");
                self.violations.push(Violation { rule: "`Restarted` is a barrier", at, details });
            }
        }
    }

    fn check_closes(&mut self) {
        let history = self.history;
        for close in &history.closes {
            let result = if close.is_delivered { "confirmed" } else { "unconfirmed" };
            self.tally.add(&format!("closes: {:?}, {result}", close.kind), 1);
        }
        let stops = || history.closes.iter().filter(|close| close.kind == CloseKind::Stop);
        for confirmed in stops().filter(|stop| stop.is_delivered) {
            let restart = history.next_start(confirmed.by, confirmed.call.began);
            let mut others = stops().filter(|stop| stop.by == confirmed.by && !stop.is_delivered);
            if let Some(other) = others.find(|stop| history.next_start(stop.by, stop.call.began) == restart) {
                self.violations.push(Violation {
                    rule: "all calls of `stop` have the same result",
                    at: confirmed.call.began,
                    details: format!("{confirmed:?} and {other:?}"),
                });
            }
        }
    }
}

/// Describes the first violation of each rule, with the timeline around it.
pub(crate) fn evidence(seed: u64, setup: &Setup, history: &History) -> String {
    let mut lines = vec![format!("seed {seed} fails with {setup:?}")];
    let mut rules = BTreeSet::new();
    for violation in history.violations.iter().filter(|violation| rules.insert(violation.rule)) {
        lines.push(format!("seed {seed} breaks the rule \"{}\": {}", violation.rule, violation.details));
        let middle = history.notes.partition_point(|note| note.at < violation.at);
        for note in
            history.notes.iter().take(middle + CONTEXT_LINES).skip(middle.saturating_sub(CONTEXT_LINES))
        {
            let time = note.time - history.notes[0].time;
            lines.push(format!("    tick {} at {time:.1?}: {}", note.at, note.text));
        }
    }
    lines.join("\n")
}
