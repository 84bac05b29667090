//! Follows the connections of each stream from turn to turn, and checks that none closes without a reason.

use std::io::ErrorKind;
use std::time::Instant;

use raftring::internals::simulation::{StreamState, now};
use raftring::proto::handshake::DialRefusal;
use raftring::proto::stream::ReadError;
use raftring::{DialError, Direction, Event};

use crate::chance::{count, ms, note};
use crate::ledger::Pair;
use crate::wire::{End, network};

/// The connections of one stream after the last turn of its core.
#[derive(Default)]
pub(crate) struct Watch {
    pub(crate) written: Option<End>,
    pub(crate) read: Option<End>,
    unread_since: Option<Instant>,
}

impl Watch {
    /// `events` are those of this stream in the last turn.
    pub(crate) fn update(&mut self, pair: Pair, state: StreamState, events: &[&Event]) {
        let [written, read] = [state.written, state.read].map(|id| id.map(End::of));
        for event in events {
            self.handle(pair, event);
        }
        for (before, after) in [(self.written, written), (self.read, read)] {
            if let Some(end) = before.filter(|_| before != after) {
                let has_reason = end.with(|it| it.may_close || it.closed_first == Some(end.other().side));
                assert!(has_reason, "{end:?} is closed, but nothing has happened to it");
            }
            if let Some(end) = after.filter(|_| before != after) {
                end.with(|connection| connection.is_established[end.side] = true);
                note(if end.is_link() { "links" } else { "streams" }, end);
                count("superseded links", usize::from(network(|it| it.supersedes_a_link(end))));
            }
        }
        self.written = written;
        self.read = read;
        self.unread_since = read.is_none().then(|| self.unread_since.unwrap_or_else(now));
        if self.unread_since.is_some_and(|since| now() >= since + ms(1_000)) {
            count("turns in a long outage", 1);
        }
    }

    fn handle(&self, pair: Pair, event: &Event) {
        match event {
            Event::StreamUp { direction: Direction::Writer, .. } => {
                for end in self.written.iter().chain(&self.read) {
                    let is_replaced =
                        Some(*end) == self.written || network(|it| it.plan.may_link(pair[0], pair[1]));
                    if is_replaced {
                        note(if end.is_link() { "replaced links" } else { "replaced streams" }, end);
                        end.with(|connection| connection.may_close = true);
                    }
                }
            }
            Event::ReaderDown { reason, .. } => {
                if let Some(end) = self.read {
                    self.check_reason(end, reason);
                }
            }
            Event::DialFailed { error: DialError::Timeout, .. } => note("dial timeouts", pair),
            Event::DialFailed { error: DialError::Refused(refusal), .. } => {
                note("refused requests", (pair, refusal));
                let is_damaged = network(|network| network.plan.close > 0.0 || network.has_corrupt(pair));
                assert!(
                    *refusal == DialRefusal::PeerDoesNotKnowUs || is_damaged,
                    "{pair:?}: refused: {refusal}"
                );
            }
            _ => {}
        }
    }

    fn check_reason(&self, end: End, error: &ReadError) {
        // An engine's link that its core closes ends with `Eof` at any byte, even if that is not decoded yet.
        let member = end.member();
        let has_reading_engine = network(|network| network.plan.faces[member].is_some());
        let was_held = *error == ReadError::Connection(ErrorKind::ConnectionAborted);
        // So does a connection whose process has exited, or seems so after a flipped bit, when another process is admitted.
        let pair = end.with(|connection| connection.members);
        let may_be_former =
            end.other().with_pipe(|pipe| pipe.has_exited) || network(|it| it.has_corrupt(pair));
        let was_displaced = may_be_former && end.is_shut_down() && *error == ReadError::Eof;
        end.other().with_pipe(|pipe| pipe.is_decoded = !has_reading_engine && !was_held && !was_displaced);
        let (what, is_explained) = match error {
            ReadError::Eof if was_displaced => ("connections of displaced processes", true),
            ReadError::Eof if has_reading_engine && end.is_shut_down() => ("closed unread links", true),
            ReadError::Eof => ("orderly ends", end.other().with_pipe(|pipe| pipe.may_end_in_order)),
            ReadError::UnexpectedEof | ReadError::Connection(_) => ("broken connections", true),
            ReadError::Silent => {
                // A silent peer also loses the stream in the other direction.
                self.written.inspect(|written| written.with(|connection| connection.may_close = true));
                ("silences", true)
            }
            ReadError::Unacknowledged => ("dead links", end.was_cut_by_others()),
            ReadError::TooSlow => ("slow frames", false),
            _ => ("broken frames", false),
        };
        note(what, (end, error));
        let is_corrupt = end.with(|connection| connection.is_corrupt);
        assert!(is_explained || is_corrupt, "{end:?} has ended with {error:?} for no reason");
    }
}
