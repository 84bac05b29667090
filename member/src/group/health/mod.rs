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

pub(crate) mod disk_probes;
pub(crate) mod impairment;
pub(crate) mod readiness;
pub(crate) mod slow_members;
pub(crate) mod state_watch;
pub(crate) mod tracker;
