//! Metrics: etcd's `etcd_network_*` ("Metrics" in [the protocol](crate::manual::protocol)), raftring's own, and the counters behind them.
//!
//! [`Transport::metrics_text`](crate::Transport::metrics_text) returns them in the Prometheus text format,
//! [`metrics_of`](crate::metrics_of) as [`Families`]. Any thread may read them. An application adds its own with
//! [`Metrics::add_families`].
//!
//! ```text
//!   core, sender: one relaxed add per flush, read or batch --> PeerMetrics <-- read by a scrape
//!   when a peer starts: its counters are looked up once    --> Metrics::of
//! ```
//!
//! Counting takes no lock and allocates nothing on the message path.

mod family;
mod member;
mod number;
mod peer;
mod registry;
mod stage;
mod traffic;

pub use family::{Families, Family, Kind, Sample, TEXT_CONTENT_TYPE, Value};
pub use member::{MemberMetrics, MemberState};
pub use number::{Counter, Histogram};
pub(crate) use peer::{Dropped, PeerMetrics};
pub use registry::Metrics;
pub(crate) use stage::Stages;
pub use stage::{Latencies, Latency, RoundTrips, Stage};
pub(crate) use traffic::{AppendMeter, Compressed, FlushCounts, Follower};
