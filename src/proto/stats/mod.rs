//! etcd's `v2stats`: latencies of a leader's appends, and rates of a server's sent and received appends. See
//! [the protocol](crate::manual::protocol), "The sending end", "Pipeline: responses", "Transport" and "Metrics".

pub(crate) mod follower;
mod server;

pub use follower::{FollowerStats, LeaderStats};
pub use server::{Appends, RaftState, ServerStats};
pub(crate) use server::{Leadership, Rate};
