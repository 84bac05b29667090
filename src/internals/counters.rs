//! The counters behind the metrics, for tests that read or set a single one.

use std::sync::Arc;

use crate::id::MemberId;
use crate::metrics::{Metrics, PeerMetrics};

/// The private methods of [`Metrics`] with these names.
#[allow(missing_docs, reason = "`Metrics` describes them")]
pub trait Counters {
    fn of(&self, id: MemberId) -> Arc<PeerMetrics>;
    fn of_member(&self, id: MemberId) -> Arc<PeerMetrics>;
    fn address(&self) -> &Arc<PeerMetrics>;
    fn unknown_sender(&self) -> &Arc<PeerMetrics>;
}

impl Counters for Metrics {
    fn of(&self, id: MemberId) -> Arc<PeerMetrics> {
        self.of(id)
    }

    fn of_member(&self, id: MemberId) -> Arc<PeerMetrics> {
        self.of_member(id)
    }

    fn address(&self) -> &Arc<PeerMetrics> {
        self.address()
    }

    fn unknown_sender(&self) -> &Arc<PeerMetrics> {
        self.unknown_sender()
    }
}
