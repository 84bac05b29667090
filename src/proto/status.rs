//! Whether a peer is active, and when its failures are reported. See [the protocol](crate::manual::protocol), "Active or inactive".
//!
//! As in etcd, the reason reads `failed to <action> <peer> on <source> (<reason>)`. Actions are `dial`, `read`,
//! `write`, `heartbeat` and `post`; sources are the two streams, `pipeline` and `sendMsgSnap`.

use std::fmt;
use std::time::{Duration, Instant};

use crate::id::MemberId;

use super::stream_kind::StreamKind;

/// A peer is not reported as unreachable while members start together.
const GRACE: Duration = Duration::from_secs(5);

/// Dials fail ten times a second, and a peer is reported at most once in this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The status of one peer, shared by all connections to the peer: the success or failure of any connection
/// changes the status.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Status {
    active_since: Option<Instant>,
    was_active: bool,
    /// The first failed dial since the peer was active.
    failing_since: Option<Instant>,
    report_at: Option<Instant>,
    /// A dial has failed since the last stream came up, so the next dial would undo an activation by a post.
    needs_stream: bool,
}

/// A way of sending or receiving that succeeds or fails.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Source {
    /// A stream, in either direction.
    Stream(StreamKind),
    /// `POST /raft`.
    Pipeline,
    /// `POST /raft/snapshot`.
    Snapshot,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Action {
    /// Opening a stream to read from.
    Dial,
    Read,
    /// Writing to a stream, or a `POST /raft`.
    Write,
    Heartbeat,
    /// A `POST /raft/snapshot`.
    Post,
}

impl Status {
    /// An operation succeeded at `now`: a dial, an attach, a POST. Returns true if the peer was inactive.
    #[must_use = "a change is counted and logged"]
    pub(crate) const fn activate(&mut self, now: Instant) -> bool {
        self.was_active = true;
        self.failing_since = None;
        self.needs_stream = false;
        let was_active = self.active_since.is_some();
        if !was_active {
            self.active_since = Some(now);
        }
        !was_active
    }

    /// An operation failed; a stream that closed cleanly is not a failure, unless the redial fails. Returns
    /// true if the peer was active.
    #[must_use = "a change is counted and logged"]
    pub(crate) const fn deactivate(&mut self) -> bool {
        self.active_since.take().is_some()
    }

    /// Like [`Status::activate`], for a POST. While dials fail that changes nothing, because the peer would become active and
    /// inactive ten times a second, and its outage would never be reported.
    #[must_use = "a change is counted and logged"]
    pub(crate) const fn activate_by_post(&mut self, now: Instant) -> bool {
        !self.needs_stream && self.activate(now)
    }

    /// Like [`Status::deactivate`], for a dial.
    #[must_use = "a change is counted and logged"]
    pub(crate) const fn deactivate_by_dial(&mut self) -> bool {
        self.needs_stream = true;
        self.deactivate()
    }

    /// A dial has failed. Returns true if the peer is to be reported as unreachable: after 5 s of failures, or at once if the
    /// failure `is_lasting`.
    #[must_use]
    pub(crate) fn handle_failed_dial(&mut self, now: Instant, is_lasting: bool) -> bool {
        let since = *self.failing_since.get_or_insert(now);
        let is_outage = is_lasting || now.saturating_duration_since(since) >= GRACE;
        let is_due = is_outage && self.report_at.is_none_or(|at| at <= now);
        if is_due {
            self.report_at = Some(now + REPORT_INTERVAL);
        }
        is_due
    }

    /// Whether the peer was ever active.
    pub(crate) const fn was_active(&self) -> bool {
        self.was_active
    }

    /// Since when the peer is active; `None` if it is not.
    pub(crate) const fn active_since(&self) -> Option<Instant> {
        self.active_since
    }
}

/// The text for a failure, `failed to dial 1a2b on the urgent stream (connection refused)`.
pub(crate) fn failure_text(
    peer: MemberId,
    source: Source,
    action: Action,
    reason: &dyn fmt::Display,
) -> String {
    format!("failed to {action} {peer} on {source} ({reason})")
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stream(kind) => f.write_str(kind.name()),
            Self::Pipeline => f.write_str("pipeline"),
            Self::Snapshot => f.write_str("sendMsgSnap"),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dial => "dial",
            Self::Read => "read",
            Self::Write => "write",
            Self::Heartbeat => "heartbeat",
            Self::Post => "post",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_starts_inactive_and_only_changes_are_reported() {
        let mut status = Status::default();
        let start = Instant::now();
        assert_eq!(status.active_since(), None);
        assert!(!status.deactivate());

        assert!(status.activate(start));
        assert!(!status.activate(start + Duration::from_secs(1)));
        assert_eq!(status.active_since(), Some(start), "the time of the change");

        assert!(status.deactivate());
        assert!(!status.deactivate());
        assert_eq!(status.active_since(), None);
    }

    /// The seconds at which dials that fail every 100 ms are reported.
    fn reports(status: &mut Status, start: Instant, seconds: std::ops::Range<u64>) -> Vec<u64> {
        let times = (seconds.start * 10..seconds.end * 10).map(|tenth| Duration::from_millis(tenth * 100));
        times.filter(|&at| status.handle_failed_dial(start + at, false)).map(|at| at.as_secs()).collect()
    }

    #[test]
    fn an_outage_is_reported_after_5_s_and_then_once_a_minute() {
        let mut status = Status::default();
        let start = Instant::now();
        assert_eq!(reports(&mut status, start, 0..200), [5, 65, 125, 185]);
        assert!(!status.was_active());
    }

    #[test]
    fn a_peer_that_comes_and_goes_is_reported_once_a_minute_at_most() {
        let mut status = Status::default();
        let start = Instant::now();
        assert_eq!(reports(&mut status, start, 0..6), [5]);
        assert!(status.activate(start) && status.was_active());
        assert!(reports(&mut status, start, 6..10).is_empty(), "a restart");
        assert!(status.deactivate() && status.activate(start));
        assert_eq!(reports(&mut status, start, 10..70), [65]);
    }

    #[test]
    fn a_lasting_failure_is_reported_at_once() {
        let mut status = Status::default();
        let start = Instant::now();
        assert!(status.handle_failed_dial(start, true));
        assert!(!status.handle_failed_dial(start + Duration::from_secs(59), true));
        assert!(status.handle_failed_dial(start + Duration::from_secs(60), true));
    }

    #[test]
    fn failures_have_etcds_texts() {
        let text = |source, action| failure_text(MemberId(0x1a2b), source, action, &"gone");
        assert_eq!(
            text(Source::Stream(StreamKind::Msgapp), Action::Heartbeat),
            "failed to heartbeat 1a2b on the bulk stream (gone)"
        );
        assert_eq!(text(Source::Snapshot, Action::Post), "failed to post 1a2b on sendMsgSnap (gone)");
    }

    #[test]
    fn posts_do_not_activate_a_peer_whose_dials_fail() {
        let mut status = Status::default();
        let start = Instant::now();
        assert!(status.activate_by_post(start) && status.deactivate_by_dial());
        assert!(reports(&mut status, start, 0..3).is_empty());
        assert!(!status.activate_by_post(start));
        assert_eq!(reports(&mut status, start, 3..70), [5, 65]);
        assert!(status.activate(start) && status.deactivate());
        assert!(status.activate_by_post(start), "a stream was up since");
    }
}
