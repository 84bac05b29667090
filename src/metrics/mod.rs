//! Metrics: etcd's `etcd_network_*` ("Metrics" in [the protocol](crate::manual::protocol)), raftring's own, and the counters behind them.
//!
//! [`Transport::metrics_text`](crate::Transport::metrics_text) returns them in the Prometheus text format,
//! [`metrics_of`](crate::metrics_of) as [`Families`]. Any thread may read them.
//!
//! ```text
//!   core, sender: one relaxed add per flush, read or batch --> PeerMetrics <-- read by a scrape
//!   when a peer starts: its counters are looked up once    --> Metrics::of
//! ```
//!
//! Counting takes no lock and allocates nothing on the message path.

mod family;
mod health;
mod member;
mod number;
mod peer;
mod registry;
mod stage;
mod traffic;
mod work;

pub use family::{Families, Family, Kind, Sample, TEXT_CONTENT_TYPE, Value};
#[doc(hidden)]
pub use health::{ListedMember, ShardCounts, SpreadCounts};
#[doc(hidden)]
pub use member::MemberStorage;
pub use member::{MemberMetrics, MemberState};
pub use number::{Counter, Gauge, Histogram, ROUND_TRIP_SECONDS, SNAPSHOT_SECONDS};
pub use peer::{ByReason, Dropped, PeerMetrics, Rejected};
pub use registry::{FOREIGN_IDS_MAX, MEMBERS_MAX, Metrics};
#[doc(hidden)]
pub use stage::Stages;
pub use stage::{Latencies, Latency, RoundTrips, Stage};
#[doc(hidden)]
pub(crate) use traffic::Compressed;
pub(crate) use traffic::FlushCounts;
pub use traffic::Follower;
pub use traffic::{AppendMeter, FLUSH_MESSAGES, Flushes, Server};
#[doc(hidden)]
pub use work::{CallKind, CallOutcome, WorkLevels, WorkMetrics};
