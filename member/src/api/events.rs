//! The default observer, which passes the transport's events to `Config::logger`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use raftring::{
    DialError, Event, Implausible, Level, LogLine, LogObserver, MemberId, RejectReason, TlsError,
};

use crate::config::no_observer_set;
use crate::error::lock;
use crate::stderr::NOTICE;
use crate::system::host::no_thread;
use crate::{Config, Failure, MEMBERS_MAX};

impl Config {
    /// Starts the default observer, unless the application has set another. The observer logs on its own thread, because writing
    /// to standard error can block.
    pub(crate) fn with_observer(mut self) -> Result<Self, Failure> {
        if Arc::ptr_eq(&self.observer, &no_observer_set()) {
            let logger = self.logger.clone();
            let outages = Mutex::<Outages>::default();
            let log = move |line: &LogLine<'_>| match lock(&outages).level(line.event, line.left_out) {
                Level::Error => slog::error!(logger, "{}", line),
                Level::Warn => slog::warn!(logger, "{}", line),
                // Each step of a rotation waits for this line.
                _ if matches!(line.event, Event::TlsReloaded { .. }) => {
                    slog::info!(logger, #NOTICE, "{}", line)
                }
                Level::Info | Level::Debug => slog::info!(logger, "{}", line),
            };
            let observer = LogObserver::spawn(Level::Info, log).map_err(no_thread)?;
            self.observer = Arc::new(observer);
        }
        Ok(self)
    }
}

/// The peers that were reported as unreachable since they were last active.
#[derive(Default)]
struct Outages(BTreeSet<MemberId>);

impl Outages {
    /// Returns the level at which to log an event. An event that routine operations cause is only informational. If the event is
    /// repeated a minute later, it is a warning.
    fn level(&mut self, event: &Event, repetitions: u64) -> Level {
        let is_routine = match event {
            Event::PeerActive { peer } => {
                self.0.remove(peer);
                true
            }
            Event::PeerUnreachable { error: DialError::Tls(error), .. }
                if !matches!(error, TlsError::Closed(_) | TlsError::Timeout) =>
            {
                false
            }
            // The peer may be restarting, or a member with an empty disk may be taking its place.
            Event::PeerUnreachable { peer, .. } => {
                // Removed peers never become active again, so the set needs a bound.
                if self.0.len() > MEMBERS_MAX {
                    self.0.clear();
                }
                self.0.insert(*peer)
            }
            // The rejected messages are addressed to the member that this one replaces.
            Event::Rejected { reason: RejectReason::Implausible(Implausible::To), .. } => repetitions == 0,
            // A follower that is distant or catches up is slow too, and `Member::ended` reports a removal.
            Event::FollowerSlow { .. } | Event::MemberRemoved { .. } => true,
            _ => false,
        };
        if is_routine { Level::Info } else { event.level() }
    }
}

#[cfg(test)]
mod tests {
    use raftring::MessageClass;

    use super::*;

    fn unreachable(peer: u64, error: DialError) -> Event {
        Event::PeerUnreachable { peer: MemberId(peer), url: String::new(), was_active: true, error }
    }

    #[test]
    fn an_outage_is_a_warning_once_it_lasts_and_a_refused_certificate_at_once() {
        let mut outages = Outages::default();
        let reason = RejectReason::Implausible(Implausible::To);
        let misdirected =
            || Event::Rejected { peer: MemberId(1), class: MessageClass::Vote, messages: 1, reason };
        for (event, repetitions, level) in [
            (unreachable(1, DialError::Timeout), 0, Level::Info),
            (unreachable(2, DialError::Tls(TlsError::Closed(String::new()))), 0, Level::Info),
            (unreachable(1, DialError::Timeout), 0, Level::Warn),
            (Event::PeerActive { peer: MemberId(1) }, 0, Level::Info),
            (unreachable(1, DialError::Timeout), 0, Level::Info),
            (unreachable(3, DialError::Tls(TlsError::Refused(String::new()))), 0, Level::Warn),
            (misdirected(), 0, Level::Info),
            (misdirected(), 600, Level::Warn),
            (Event::ListenerFailed { error: String::new() }, 0, Level::Error),
        ] {
            assert_eq!(outages.level(&event, repetitions), level, "{event}");
        }
        for peer in 0..1_000 {
            outages.level(&unreachable(peer, DialError::Timeout), 0);
        }
        assert!(outages.0.len() <= MEMBERS_MAX + 1);
    }
}
