//! Runs one load, and writes its results.
//!
//! ```text
//!   cli ──> Plan ──────────────┐
//!                              v
//!   Load (what to send, when) ─> Player (moves the messages) ─> FollowerMeter (what arrived, when)
//!     ^                                                              │
//!     └───────────── Credits (how far each follower is) <────────────┘
//! ```
//!
//! A [`player::Player`] starts a leader and its followers and sends the messages that a [`load::Load`] or an
//! [`rtt::Leader`] makes. The [`meter::Meter`] records when messages were sent and received. The load does
//! not depend on the transport, so the same plan drives raftring, and a port of it drives etcd's own rafthttp
//! (`rivals/go-rafthttp`). [`floor`] measures plain sockets as a baseline.

pub mod ack_only;
mod alarm;
pub mod batch;
pub mod causes;
pub mod certificate;
pub mod clock;
pub mod credit;
pub mod drive;
pub mod floor;
pub mod follow;
pub mod inbox;
pub mod load;
pub mod message;
pub mod meter;
pub mod outcome;
pub mod plan;
pub mod player;
mod proposer;
pub mod quorum;
pub mod raft_leader;
mod raftring_follower;
pub mod raftring_player;
pub mod remote;
mod replication;
pub mod rival;
pub mod rtt;
pub mod scratch;
pub mod snapshot;
pub mod timeline;
