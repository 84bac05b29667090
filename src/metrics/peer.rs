//! The metrics of one member.

use std::sync::OnceLock;

use super::family::{Kind, Value};
use super::number::{Counter, Gauge, Histogram, ROUND_TRIP_SECONDS, SNAPSHOT_SECONDS};
use crate::event::{DropReason, RejectReason};
use crate::raftpb::MessageClass;

/// A metric of each member, as it is exported. [`Value`]s that were never set are omitted, as in etcd.
pub(super) struct Exported {
    pub(super) name: &'static str,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
    pub(super) kind: Kind,
    pub(super) value: fn(&PeerMetrics) -> Option<Value>,
}

/// Defines a field for each metric, with its first value, exported name, labels and help text.
macro_rules! peer_metrics {
    ($(
        $(#[$note:meta])*
        $field:ident: $type:ty = $new:expr, $name:literal $labels:tt $help:literal;
    )*) => {
        /// The metrics for one value of the labels `To`, `From` or `Remote`. Byte counts cover the protobuf
        /// messages, without framing. The metrics are kept when the peer is removed, as in etcd.
        #[derive(Debug)]
        pub struct PeerMetrics {
            $(#[doc = concat!("`", $name, "`: ", $help)] $(#[$note])* pub $field: $type,)*
            /// `raftring_dropped_messages_total`: messages that were not sent.
            pub dropped: Dropped,
            /// `raftring_rejected_messages_total`: messages that were not passed to the application.
            pub rejected: Rejected,
        }

        impl PeerMetrics {
            pub(super) const EXPORTED: &[Exported] = &[$(Exported {
                name: $name,
                labels: &$labels,
                help: $help,
                kind: <$type>::KIND,
                value: |metrics| metrics.$field.value(),
            },)*];

            /// Creates metrics at zero.
            pub const fn new() -> Self {
                Self { $($field: $new,)* dropped: Dropped::new(), rejected: Rejected::new() }
            }
        }
    };
}

peer_metrics! {
    active: Gauge = Gauge::new(),
        "etcd_network_active_peers" ["Local", "Remote"] "1 while the member is active, else 0.";
    disconnected: Counter = Counter::new(),
        "etcd_network_disconnected_peers_total" ["Local", "Remote"] "How often members became inactive.";
    /// Counted when a stream is flushed, and when a POST succeeds.
    sent_bytes: Counter = Counter::new(),
        "etcd_network_peer_sent_bytes_total" ["To"] "Bytes of raft messages sent.";
    /// Counted by the message's `from`, which is 0 for stream heartbeats.
    received_bytes: Counter = Counter::new(),
        "etcd_network_peer_received_bytes_total" ["From"] "Bytes of raft messages received.";
    /// Full queues, and failed writes, stream heartbeats and POSTs.
    sent_failures: Counter = Counter::new(),
        "etcd_network_peer_sent_failures_total" ["To"] "Messages, writes and POSTs that failed.";
    /// Dropped because the application had not accepted earlier messages.
    received_failures: Counter = Counter::new(),
        "etcd_network_peer_received_failures_total" ["From"] "Received messages that were dropped.";
    snapshot_send_success: Counter = Counter::new(),
        "etcd_network_snapshot_send_success" ["To"] "Snapshots sent.";
    snapshot_send_failures: Counter = Counter::new(),
        "etcd_network_snapshot_send_failures" ["To"] "Snapshots that could not be sent.";
    snapshot_send_inflights: Gauge = Gauge::new(),
        "etcd_network_snapshot_send_inflights_total" ["To"] "Snapshots being sent.";
    /// Only successful transfers are observed.
    snapshot_send_seconds: Histogram<10> = Histogram::new(&SNAPSHOT_SECONDS),
        "etcd_network_snapshot_send_total_duration_seconds" ["To"] "Time to send a snapshot.";
    snapshot_receive_success: Counter = Counter::new(),
        "etcd_network_snapshot_receive_success" ["From"] "Snapshots received.";
    snapshot_receive_failures: Counter = Counter::new(),
        "etcd_network_snapshot_receive_failures" ["From"] "Incoming snapshots that failed.";
    snapshot_receive_inflights: Gauge = Gauge::new(),
        "etcd_network_snapshot_receive_inflights_total" ["From"] "Snapshots being received.";
    /// Only successful transfers are observed.
    snapshot_receive_seconds: Histogram<10> = Histogram::new(&SNAPSHOT_SECONDS),
        "etcd_network_snapshot_receive_total_duration_seconds" ["From"] "Time to receive a snapshot.";
    /// Covers both probers, with one observation per check of the monitor.
    round_trip_seconds: Histogram<16> = Histogram::new(&ROUND_TRIP_SECONDS),
        "etcd_network_peer_round_trip_time_seconds" ["To"] "Smoothed round-trip time of probes.";
    /// Samples at most ten appends a second.
    append_answer_seconds: Histogram<16> = Histogram::new(&ROUND_TRIP_SECONDS),
        "raftring_append_answer_seconds" ["Local", "To"] "Time from an append to the follower's ack.";
}

impl Default for PeerMetrics {
    fn default() -> Self {
        Self::new()
    }
}

/// A counter for each reason and class. They are allocated at the first count, because most members never need them.
#[derive(Debug, Default)]
pub struct ByReason<const REASONS: usize>(OnceLock<Box<[ByClass; REASONS]>>);

type ByClass = [Counter; MessageClass::ALL.len()];

/// Counts of messages to a member that were dropped.
pub(crate) type Dropped = ByReason<{ DropReason::ALL.len() }>;

/// Counts of messages from a member that were not passed to the application.
pub(crate) type Rejected = ByReason<{ RejectReason::ALL.len() }>;

impl<const REASONS: usize> ByReason<REASONS> {
    /// Creates counters at zero.
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Iterates over the counters that are not zero: the index of the reason in its list `ALL`, the class, and the count.
    pub fn each(&self) -> impl Iterator<Item = (usize, MessageClass, u64)> {
        let rows = self.0.get().into_iter().flat_map(|rows| rows.iter());
        rows.enumerate().flat_map(|(reason, classes)| {
            let counts = MessageClass::ALL.into_iter().zip(classes);
            counts.map(move |(class, count)| (reason, class, count.get())).filter(|(.., count)| *count > 0)
        })
    }

    fn add(&self, reason: usize, class: MessageClass, messages: usize) {
        let at_zero = || Box::new([const { [const { Counter::new() }; MessageClass::ALL.len()] }; REASONS]);
        self.0.get_or_init(at_zero)[reason][class.index()].add(messages as u64);
    }
}

impl Dropped {
    /// Like [`ByReason::each`], with the reasons themselves.
    pub fn counts(&self) -> impl Iterator<Item = (DropReason, MessageClass, u64)> {
        self.each().map(|(reason, class, count)| (DropReason::ALL[reason], class, count))
    }

    /// Counts dropped messages.
    pub fn count(&self, reason: DropReason, class: MessageClass, messages: usize) {
        self.add(reason.index(), class, messages);
    }
}

impl Rejected {
    /// Counts rejected messages.
    pub fn count(&self, reason: RejectReason, class: MessageClass, messages: usize) {
        self.add(reason.index(), class, messages);
    }
}
