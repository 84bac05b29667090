//! When a member that uses etcd's streams offers a link again, and when it reports that it has none.
//!
//! A failed hello may be a transient network problem, or a proxy that never forwards a hello. So the member
//! requests a stream first, and retries the link on another connection. A failed retry does not disturb the
//! stream.

use std::time::{Duration, Instant};

use thiserror::Error;

/// The pause before the first retry. It doubles with each retry.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The pause after a response that a proxy has changed.
const PROXY_PAUSE: Duration = Duration::from_secs(60);

/// A stream is reported if no link has replaced it after this time.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// Why a peer is connected by etcd's streams instead of a link.
#[derive(Clone, Copy, Debug, Eq, Error, Hash, PartialEq)]
#[non_exhaustive]
pub enum NoLinkReason {
    /// The peer responded to the offer with an etcd stream. No link is offered until the stream closes.
    #[error("the peer is etcd, does not use links, or is behind an HTTP proxy")]
    NotConfirmed,
    /// The peer has confirmed the offer, and a proxy has changed the response.
    #[error("an HTTP proxy is in between; let it forward TCP")]
    Proxied,
    /// The peer has confirmed the offer, and then the connection broke or timed out.
    #[error(
        "the link handshake fails; check the network, the load of the peer, and that proxies forward TCP"
    )]
    HelloFailed,
}

/// The outcome of the offers for one kind of link since such a link was last up.
#[derive(Debug, Default)]
pub(crate) struct Fallback {
    reason: Option<NoLinkReason>,
    needs_stream: bool,
    pause: Duration,
    retry_at: Option<Instant>,
    report_at: Option<Instant>,
    reported: Option<NoLinkReason>,
}

impl Fallback {
    /// Whether a member without a connection offers a link.
    pub(crate) const fn offers(&self) -> bool {
        !self.needs_stream
    }

    /// An offer has not led to a link.
    pub(crate) fn handle_failure(&mut self, reason: NoLinkReason, now: Instant) {
        self.reason = Some(reason);
        self.needs_stream = reason != NoLinkReason::NotConfirmed;
        let pause = if reason == NoLinkReason::Proxied { PROXY_PAUSE } else { self.pause.max(PAUSE_MIN) };
        self.retry_at = Some(now + pause);
    }

    /// A retry has got a stream. Its server closes the old stream, so that stream lasts only if the response was changed on its way.
    pub(crate) fn handle_unconfirmed_retry(&mut self, now: Instant) {
        self.handle_failure(NoLinkReason::Proxied, now);
        self.needs_stream = false;
    }

    /// A request for a stream has timed out. The server delays streams that were replaced too often, but not links.
    pub(crate) const fn handle_stream_timeout(&mut self) {
        self.needs_stream = false;
    }

    /// True if a retry begins now. Call it while a stream is up and no retry is in progress.
    pub(crate) fn poll_retry(&mut self, now: Instant) -> bool {
        // A server that does not confirm the offer would replace the stream.
        let is_due =
            self.reason != Some(NoLinkReason::NotConfirmed) && self.retry_at.is_none_or(|at| at <= now);
        if is_due {
            self.pause = (self.pause.max(PAUSE_MIN) * 2).min(PAUSE_MAX);
            self.retry_at = Some(now + self.pause);
        }
        is_due
    }

    /// True if the stream has lasted so long that its reason was reported.
    #[cfg(feature = "io")]
    pub(crate) const fn is_reported(&self) -> bool {
        self.reported.is_some()
    }

    /// The reason to report, once. Call it while a stream is up.
    pub(crate) fn poll_report(&mut self, now: Instant) -> Option<NoLinkReason> {
        let reason = self.reason.filter(|_| self.reason != self.reported)?;
        if now < *self.report_at.get_or_insert(now + REPORT_DELAY) {
            return None;
        }
        (self.reported, self.report_at) = (Some(reason), None);
        Some(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of retries and reports in milliseconds, if all offers fail for one reason.
    fn fail_for(reason: NoLinkReason, millis: u64) -> (Vec<u64>, Vec<u64>) {
        let (mut fallback, start) = (Fallback::default(), Instant::now());
        let (mut retries, mut reports) = (Vec::new(), Vec::new());
        fallback.handle_failure(reason, start);
        for at in (0..millis).step_by(50) {
            let now = start + Duration::from_millis(at);
            if fallback.poll_retry(now) {
                retries.push(at);
                fallback.handle_failure(reason, now);
            }
            reports.extend(fallback.poll_report(now).map(|_| at));
        }
        assert_eq!(fallback.offers(), reason == NoLinkReason::NotConfirmed);
        fallback.handle_stream_timeout();
        assert!(fallback.offers());
        (retries, reports)
    }

    #[test]
    fn retries_back_off_and_each_reason_is_reported_once() {
        let retries = vec![250, 750, 1_750, 3_750, 7_750, 11_750, 15_750];
        assert_eq!(fail_for(NoLinkReason::HelloFailed, 16_000), (retries, vec![5_000]));
        assert_eq!(fail_for(NoLinkReason::Proxied, 130_000), (vec![60_000, 120_000], vec![5_000]));
        assert_eq!(fail_for(NoLinkReason::NotConfirmed, 130_000), (vec![], vec![5_000]));
    }

    #[test]
    fn retries_go_on_if_the_old_stream_outlasts_an_unconfirmed_one() {
        let (mut fallback, start) = (Fallback::default(), Instant::now());
        fallback.handle_failure(NoLinkReason::NotConfirmed, start);
        fallback.handle_unconfirmed_retry(start);
        assert!(fallback.offers());
        assert!(!fallback.poll_retry(start + PROXY_PAUSE / 2));
        assert!(fallback.poll_retry(start + PROXY_PAUSE));
    }
}
