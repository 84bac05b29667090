//! Why a peer is not connected, and how often that is reported to an engine.

use std::time::{Duration, Instant};

/// While a peer stays away, each of its reasons is reported once in this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Why a peer is not connected. `Config::observer` gets the details of each failed dial.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum UnreachableReason {
    /// The connection was refused or broke, or there is no route.
    #[error("it accepts no connection: check that it runs, and its URL")]
    Down,
    /// Nothing has answered within `Config::dial_timeout`.
    #[error("it does not answer: check its machine, and the network")]
    Timeout,
    /// Its host name has no address.
    #[error("its host name cannot be resolved: check its URL")]
    Unresolved,
    /// It has not called `add_peer` for this member. That is usual for a moment while members start or join.
    #[error(
        "it has not added this member yet, as is usual during a join: if that lasts, call `add_peer` there"
    )]
    NotAdded,
    /// It has another cluster ID.
    #[error("it belongs to another cluster: check its URL, and the cluster ID of both")]
    WrongCluster,
    /// A member with another ID listens at its URL.
    #[error("another member listens at its URL: check its ID and its URL")]
    WrongMember,
    /// One of the two has refused the certificate of the other.
    #[error("a certificate was refused: the observers of both members log why")]
    Certificate,
    /// Only one of the two uses TLS, or their settings have nothing in common.
    #[error("TLS fails: check the scheme of its URL, and the TLS settings of both")]
    Tls,
    /// Something other than a compatible member listens at its URL.
    #[error("no compatible member listens at its URL: check the port")]
    Incompatible,
    /// It takes another process for this member, usually the one that answers at the member's URL.
    #[error("it has chosen another process with this member's ID: stop this one, or give the peer its URL")]
    DuplicateId,
    /// For 5 s it has been connected only by etcd's streams. `Event::NoLink` has the cause.
    #[error(
        "it has no link, which an engine's messages need: let proxies forward TCP, and turn its `links` on"
    )]
    NoLink,
    /// It is connected, and takes only Raft messages.
    #[error("it runs no engine: start all members in the same way")]
    NoEngine,
    /// This process lacks a thread, a descriptor or memory, or cannot use the peer's address.
    #[error("this process cannot dial it: the observer logs what it lacks")]
    CannotDial,
}

/// The report to an engine about a failed dial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Setback {
    Unreachable(UnreachableReason),
    Removed,
}

/// The recent reports about one peer.
#[derive(Debug, Default)]
pub(crate) struct Setbacks(Vec<(Setback, Instant)>);

impl Setbacks {
    /// Returns true if this is to be reported now.
    pub(crate) fn poll_report(&mut self, setback: Setback, now: Instant) -> bool {
        self.0.retain(|(_, at)| now < *at + REPORT_INTERVAL);
        let is_due = self.0.iter().all(|(reported, _)| *reported != setback);
        if is_due {
            self.0.push((setback, now));
        }
        is_due
    }
}
