//! How well a node works, and how it compares with the other voters.
//!
//! | module | job |
//! |---|---|
//! | [`tracker`] | makes the health that a node reports, and decides whether the group can lose a voter |
//! | [`disk_probes`] | notices an idle disk that hangs or fails |
//! | [`state_watch`] | notices a state machine that hangs |
//! | [`readiness`] | finds out whether a replica has caught up |
//! | [`impairment`] | compares how well the voters would lead |
//! | [`slow_members`] | lists the slow members and broken links, without shards |
//!
//! # The health of a cluster
//!
//! Each member measures its own waits. They travel in three ways, and only the first one moves a leadership.
//!
//! ```text
//!  measured    pings,  fsyncs, late threads, unapplied entries          with shards: whom it hears, free space,
//!                                 |                                     hangs, lagging and failed replicas
//!                                 v                                                     |
//!                       delay (group/delay/)                                            |
//!                        |                |                                             |
//!  travels     in heartbeat responses,    in ping responses,                 in reports, to all members
//!              to each group's leader     to all members                                |
//!                        |                |                                             v
//!  decides     is another voter           is a member far slower  --------->  coordinator (shards/health/)
//!              clearly better?            than the median?                      |                 |
//!                        |                |                                     v                 v
//!  result      a leadership transfer      +---------------------------> Status::problems    replica moves
//!              (group/leadership/)                                              |
//!                                                   the log, the metrics, the history, and `raftring-ctl status`,
//!                                                   which prints the member, the slow part and the remedy
//! ```
//!
//! Heartbeat responses carry a `NodeHealth` with its `Impairment`. Each member sends all others a `PingResponse`, with its own waits and
//! those of its links. With shards it also sends them a `MemberReport`, and its supervisor gives each node a `LeaderFitness`: the member's
//! broken links and priority. The coordinator publishes a `ClusterView` to its member's other threads. A member that hears all others
//! adds a `ReportedShardHealth` to its report for a member behind a broken link.

pub(crate) mod disk_probes;
pub(crate) mod impairment;
pub(crate) mod readiness;
pub(crate) mod slow_members;
pub(crate) mod state_watch;
pub(crate) mod tracker;
