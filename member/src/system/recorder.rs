//! Passes the changes that a member's observer finds to the [history](crate::group::history), and logs each new event.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;

use super::host::wall_clock;
use super::periodic::Periodic;
use super::shared::Shared;
use crate::apply::work::Caller;
use crate::error::lock;
use crate::group::history::observer::REVIEW_TICKS;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::pending::Calls;
use crate::stderr::NOTICE;
use crate::wire::command::{Command, Kind};
use crate::wire::history::{Change, Changes, EventKind};
use crate::{Error, StateMachine};

/// The most events that are logged after one review.
const LINES_MAX: usize = 256;

pub(super) struct Recorder {
    next_review: Duration,
    /// This counts the write that is on its way to the root group.
    proposals: Arc<Calls>,
    /// The log may block, so other threads write the events to it.
    logging: Periodic,
    last_logged: u64,
    /// When this member has started, in microseconds since 1970. Earlier events are not logged.
    started_at: u64,
}

impl Recorder {
    pub(super) fn new<S: StateMachine>(shared: &Shared<S>) -> Self {
        let started_at = wall_clock();
        lock(&shared.observer).note_start(started_at);
        Self {
            next_review: Duration::ZERO,
            proposals: Arc::default(),
            logging: Periodic::new("raft-history", Duration::ZERO),
            last_logged: 0,
            started_at,
        }
    }

    pub(super) fn review<S: StateMachine>(&mut self, view: &View, shared: &Shared<S>) {
        if view.time < self.next_review || !view.has_started {
            return;
        }
        self.next_review = view.time + view.tick * REVIEW_TICKS;
        let changes = find_changes(view, shared);
        if shared.shard_hooks.is_none() {
            let mut history = lock(&shared.history);
            changes.into_iter().for_each(|change| history.apply(change));
        } else if !changes.is_empty() {
            self.propose(Changes { changes }, view, shared);
        }
        self.log_new_events(shared);
    }

    /// The answer is ignored, because the observer finds the changes again until the history has them.
    fn propose<S: StateMachine>(&self, changes: Changes, view: &View, shared: &Shared<S>) {
        // A write that cannot commit would delay a stop.
        if !view.has_ready_majority() || !self.proposals.is_empty() {
            return;
        }
        let write = changes.encode_to_vec();
        if let (Some(reply), _) = self.proposals.begin(write.len(), Error::Unknown) {
            let command = Command::new(Kind::Write, write);
            shared.inbox.push_report(Input::Command(command, None, Caller::Write(reply)));
        }
    }

    fn log_new_events<S: StateMachine>(&mut self, shared: &Shared<S>) {
        if !self.logging.is_due() {
            return;
        }
        let mut events = lock(&shared.history).after(self.last_logged, LINES_MAX);
        self.last_logged = events.last().map_or(self.last_logged, |last| last.number);
        // The beginning of a problem is a warning already.
        events.retain(|event| event.time > self.started_at && event.kind() != EventKind::ProblemBegan);
        if events.is_empty() {
            return;
        }
        let logger = shared.config.logger.clone();
        self.logging.start(move || {
            for event in events {
                slog::info!(logger, #NOTICE, "{}", event.text);
            }
        });
    }
}

fn find_changes<S: StateMachine>(view: &View, shared: &Shared<S>) -> Vec<Change> {
    let now = Now { wall: wall_clock(), elapsed: view.time };
    let mut observer = lock(&shared.observer);
    let history = lock(&shared.history);
    observer.review(view, |member| lock(&shared.meter).silence_of(member), &history, now)
}
