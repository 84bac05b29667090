//! The metrics of a transport: looks up the metrics of a member, and exports all as [`Families`]. Label
//! cardinality is bounded ("Input that etcd does not survive" in [the protocol](crate::manual::protocol)).

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::family::{Families, Kind, Value};
use super::member::MemberMetrics;
use super::number::Counter;
use super::peer::PeerMetrics;
use super::traffic::{Compressed, Flushes, REASONS, Server};
use crate::event::RejectReason;
use crate::id::{MemberId, in_order};
use crate::proto::codec::StreamKind;
use crate::sync::RwLock;

/// How many members get their own label values. A removed member keeps its values until another member needs the room. A typical cluster has up to seven members, and the largest tested cluster a thousand.
const MEMBERS_MAX: usize = 1024;

/// How many ids get their own label values, among the ids that only remote senders have named in `from` or
/// `X-Server-From`. This is separate from [`MEMBERS_MAX`], so that unknown senders cannot use up the members'
/// share.
const FOREIGN_IDS_MAX: usize = 64;

/// The metrics of a transport by member, behind [`Transport::metrics`](crate::Transport::metrics).
///
/// Ids beyond [the limits](crate::manual::limits) are counted together, with the label value `other`.
#[derive(Debug, Default)]
pub struct Metrics {
    ids: RwLock<Ids>,
    /// Id 0, the sender of stream heartbeats.
    id_zero: Arc<PeerMetrics>,
    other: Arc<PeerMetrics>,
    compressed_to_other: Arc<Compressed>,
    address: Arc<PeerMetrics>,
    unknown_sender: Arc<PeerMetrics>,
    flushes: [Flushes; 2],
    pub(crate) tls_failures: Counter,
    /// Appends sent and received, for `Transport::server_stats`.
    pub(crate) server: Server,
    /// Where the raft member on this transport records its term, indexes and latencies.
    pub member: MemberMetrics,
    exporters: RwLock<Vec<Exporter>>,
}

/// A function of the application that appends its own metrics.
struct Exporter(Box<Export>);

type Export = dyn Fn(&mut Families, MemberId) + Send + Sync;

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Exporter")
    }
}

#[derive(Debug, Default)]
struct Known {
    metrics: Arc<PeerMetrics>,
    compressed: Arc<Compressed>,
    /// The application has added this id; it was not only named by remote senders.
    is_member: bool,
}

/// The ids that have their own label values.
#[derive(Debug, Default)]
struct Ids {
    known: FxHashMap<MemberId, Known>,
    /// So many of them are members.
    members: usize,
    /// The members of which a peer or a remote has ended since they were last added.
    ended: BTreeSet<MemberId>,
}

impl Ids {
    /// Returns false if there is no room for another id of this kind.
    fn make_room(&mut self, is_member: bool) -> bool {
        if !is_member {
            return self.known.len() - self.members < FOREIGN_IDS_MAX;
        }
        // A peer or a remote holds its metrics until its last task has ended.
        let is_unused = |id: &MemberId| Arc::strong_count(&self.known[id].metrics) == 1;
        if self.members == MEMBERS_MAX
            && let Some(removed) = self.ended.iter().copied().find(is_unused)
        {
            self.ended.remove(&removed);
            self.known.remove(&removed);
            self.members -= 1;
        }
        self.members < MEMBERS_MAX
    }
}

impl Metrics {
    /// Exports further metrics with those of the transport, from now on.
    ///
    /// Each scrape calls `export` with the transport's id. It may run on an I/O thread, so it must not block. Nor may it use
    /// these `Metrics`, or own the transport.
    pub fn add_families(&self, export: impl Fn(&mut Families, MemberId) + Send + Sync + 'static) {
        self.exporters.write().push(Exporter(Box::new(export)));
    }

    /// Returns the metrics of an id that may be unknown. It takes a lock, so keep the result instead of calling this
    /// for each message.
    pub(crate) fn of(&self, id: MemberId) -> Arc<PeerMetrics> {
        if id == MemberId(0) {
            return Arc::clone(&self.id_zero);
        }
        if let Some(known) = self.ids.read().known.get(&id) {
            return Arc::clone(&known.metrics);
        }
        self.add(id, false)
    }

    /// Returns the metrics of a member that the application has added.
    pub(crate) fn of_member(&self, id: MemberId) -> Arc<PeerMetrics> {
        self.add(id, true)
    }

    /// A peer or a remote has ended. Another member may get its label values as soon as nothing uses them.
    pub(crate) fn note_ended(&self, id: MemberId) {
        let mut ids = self.ids.write();
        if ids.known.get(&id).is_some_and(|known| known.is_member) {
            ids.ended.insert(id);
        }
    }

    /// Call this after [`Metrics::of`] or [`Metrics::of_member`].
    pub(crate) fn compressed(&self, id: MemberId) -> Arc<Compressed> {
        Arc::clone(
            self.ids.read().known.get(&id).map_or(&self.compressed_to_other, |known| &known.compressed),
        )
    }

    /// Gives an id its own label values, unless the limit for its kind is reached.
    fn add(&self, id: MemberId, is_member: bool) -> Arc<PeerMetrics> {
        let mut ids = self.ids.write();
        let is_new = ids.known.get(&id).is_none_or(|known| is_member && !known.is_member);
        if is_new && !ids.make_room(is_member) {
            return Arc::clone(ids.known.get(&id).map_or(&self.other, |known| &known.metrics));
        }
        ids.members += usize::from(is_new && is_member);
        ids.ended.remove(&id);
        let known = ids.known.entry(id).or_default();
        known.is_member |= is_member;
        Arc::clone(&known.metrics)
    }

    /// Returns the metrics of id 0, the sender of stream heartbeats.
    pub(crate) const fn id_zero(&self) -> &Arc<PeerMetrics> {
        &self.id_zero
    }

    /// Returns the metrics of all ids beyond the limits, with the label `other`.
    pub(crate) const fn other(&self) -> &Arc<PeerMetrics> {
        &self.other
    }

    /// Returns the metrics of request bodies that are not valid messages, with the label `address`. etcd has a label
    /// value for each address and port instead.
    pub(crate) const fn address(&self) -> &Arc<PeerMetrics> {
        &self.address
    }

    /// Returns the metrics of snapshots that were refused before their sender was known, with etcd's label
    /// `UNKNOWN_SNAPSHOT_SENDER`.
    pub(crate) const fn unknown_sender(&self) -> &Arc<PeerMetrics> {
        &self.unknown_sender
    }

    /// Returns the flushes of all streams of this kind.
    pub(crate) const fn flushes(&self, kind: StreamKind) -> &Flushes {
        &self.flushes[kind as usize]
    }

    /// Returns all metrics with their label values: first the ids, in order, then the special labels.
    fn labels(&self) -> Vec<(String, Arc<PeerMetrics>)> {
        let ids = self.ids.read();
        let named = in_order(&ids.known).map(|(id, known)| (id, &known.metrics));
        let named = [(MemberId(0), &self.id_zero)]
            .into_iter()
            .chain(named)
            .map(|(id, metrics)| (id.to_string(), Arc::clone(metrics)));
        let others = [
            ("other", &self.other),
            ("address", &self.address),
            ("UNKNOWN_SNAPSHOT_SENDER", &self.unknown_sender),
        ];
        named.chain(others.map(|(label, metrics)| (label.to_owned(), Arc::clone(metrics)))).collect()
    }

    /// Returns the metrics of all members, for the transport of the member `local`.
    pub fn families(&self, local: MemberId) -> Families {
        let (mut families, members) = (Families::default(), self.labels());
        for metric in PeerMetrics::EXPORTED {
            families.begin(metric.kind, metric.name, metric.labels, metric.help);
            for (member, metrics) in &members {
                match (metric.value)(metrics) {
                    Some(value) if metric.labels.len() == 2 => families.sample([&local, member], value),
                    Some(value) => families.sample([member], value),
                    None => {}
                }
            }
        }
        let (to, help) = (&["Local", "To", "Reason", "Class"], "Messages that were dropped instead of sent.");
        families.begin(Kind::Counter, "raftring_dropped_messages_total", to, help);
        for (member, metrics) in &members {
            for (reason, class, count) in metrics.dropped.counts() {
                let reason = reason.name();
                families.sample([&local, member, &reason, &class.name()], Value::Count(count));
            }
        }
        let (from, help) =
            (&["Local", "From", "Reason", "Class"], "Received messages not passed to the application.");
        families.begin(Kind::Counter, "raftring_rejected_messages_total", from, help);
        for (member, metrics) in &members {
            for (reason, class, count) in metrics.rejected.each() {
                let reason = RejectReason::ALL[reason].name();
                families.sample([&local, member, &reason, &class.name()], Value::Count(count));
            }
        }
        self.traffic(&mut families, local);
        self.compression(&mut families, local);
        self.member.export(&mut families, local);
        for Exporter(export) in self.exporters.read().iter() {
            export(&mut families, local);
        }
        families
    }

    fn compression(&self, families: &mut Families, local: MemberId) {
        let ids = self.ids.read();
        let mut peers =
            Vec::from_iter(in_order(&ids.known).map(|(id, known)| (id.to_string(), known.compressed.get())));
        peers.push(("other".to_owned(), self.compressed_to_other.get()));
        peers.retain(|(_, [before, _])| *before > 0);
        let counters = [
            ("raftring_compression_input_bytes_total", "Bytes for a peer with compression, before it."),
            ("raftring_compression_output_bytes_total", "The same bytes, as they were sent."),
        ];
        for (side, (name, help)) in counters.into_iter().enumerate() {
            families.begin(Kind::Counter, name, &["Local", "To"], help);
            for (peer, bytes) in &peers {
                families.sample([&local, peer], Value::Count(bytes[side]));
            }
        }
    }

    fn traffic(&self, families: &mut Families, local: MemberId) {
        let streams = StreamKind::ALL.map(|kind| (kind.path_element(), self.flushes(kind)));
        let labels = &["Local", "Stream", "Reason"];
        families.begin(Kind::Counter, "raftring_flushes_total", labels, "Writes to streams, by reason.");
        for (stream, flushes) in streams {
            for (reason, name) in REASONS.iter().enumerate() {
                families.sample([&local, &stream, name], Value::Count(flushes.of_reason(reason)));
            }
        }
        let labels = &["Local", "Stream"];
        families.begin(Kind::Histogram, "raftring_flush_messages", labels, "Messages per write to a stream.");
        for (stream, flushes) in streams {
            let buckets = flushes.cumulative().map(|(bound, count)| (bound as f64, count)).collect();
            let (sum, count) = (flushes.messages() as f64, flushes.count());
            families.sample([&local, &stream], Value::Histogram { buckets, sum, count });
        }
        let (sent, received) = (self.server.sent().count(), self.server.received().count());
        for (name, help, count) in [
            ("raftring_sent_appends_total", "MsgApp sent.", sent),
            ("raftring_received_appends_total", "MsgApp received.", received),
            ("raftring_tls_failures_total", "Failed TLS handshakes of clients.", self.tls_failures.get()),
        ] {
            families.begin(Kind::Counter, name, &["Local"], help);
            families.sample([&local], Value::Count(count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Metrics {
        /// How many members and other ids have their own metrics.
        fn known(&self) -> (usize, usize) {
            let ids = self.ids.read();
            let members = ids.known.values().filter(|known| known.is_member).count();
            assert_eq!(members, ids.members);
            (members, ids.known.len() - members)
        }
    }

    #[test]
    fn unknown_ids_cannot_use_up_the_label_values_of_members() {
        let metrics = Metrics::default();
        for id in 1..=3 * FOREIGN_IDS_MAX as u64 {
            metrics.of(MemberId(id)).received_bytes.add(1);
        }
        assert_eq!(metrics.known().1, FOREIGN_IDS_MAX);
        assert_eq!(metrics.other().received_bytes.get(), 2 * FOREIGN_IDS_MAX as u64);
        for id in 1..=2 * MEMBERS_MAX as u64 {
            metrics.of_member(MemberId(id)).sent_bytes.add(1);
        }
        assert_eq!(metrics.known(), (MEMBERS_MAX, 0));
        assert_eq!(metrics.other().sent_bytes.get(), MEMBERS_MAX as u64);
    }

    #[test]
    fn an_unknown_id_keeps_its_metrics_when_it_becomes_a_member() {
        let metrics = Metrics::default();
        metrics.of(MemberId(7)).received_bytes.add(5);
        assert_eq!(metrics.of_member(MemberId(7)).received_bytes.get(), 5);
        assert!(Arc::ptr_eq(&metrics.of(MemberId(7)), &metrics.of_member(MemberId(7))));
        assert_eq!(metrics.known().1, 0);
    }

    #[test]
    fn added_families_are_exported_with_the_id_of_the_transport() {
        let metrics = Metrics::default();
        for name in ["shop_orders", "shop_returns"] {
            metrics.add_families(move |families, local| {
                families.begin(Kind::Gauge, name, &["Local"], "How many are open.");
                families.sample([&local], Value::Level(3.0));
            });
        }
        let text = metrics.families(MemberId(0x1a)).to_text();
        assert!(text.contains("\nshop_orders{Local=\"1a\"} 3\n"), "{text}");
        assert!(text.contains("\nshop_returns{Local=\"1a\"} 3\n"), "{text}");
    }

    #[test]
    fn id_0_has_metrics_of_its_own() {
        let metrics = Metrics::default();
        metrics.of(MemberId(0)).received_bytes.add(30);
        assert_eq!(metrics.of(MemberId(0)).received_bytes.get(), 30);
        assert_eq!(metrics.known().1, 0);
    }
}
