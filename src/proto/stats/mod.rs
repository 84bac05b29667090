//! etcd's `v2stats`: latencies of a leader's appends, and rates of a server's sent and received appends. See
//! [the protocol](crate::manual::protocol), "The sending end", "Pipeline: responses", "Transport" and "Metrics".

mod follower;
mod server;

pub use follower::{FollowerStats, LeaderStats, MINIMUM_START};
pub use server::{Appends, Leadership, RaftState, Rate, ServerStats};
