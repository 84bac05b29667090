//! What the members report to each other, and what each one concludes from those reports. The coordinator calls these modules at
//! each tick.
//!
//! | module | job |
//! |---|---|
//! | [`reporter`] | makes this member's report |
//! | [`monitor`] | adds for how long this member has not heard the others |
//! | [`failed_dials`] | finds the members that are heard, and cannot be dialled |
//! | [`member_reports`] | keeps the last report of each member |
//! | [`links`] | collects the broken links of all members |
//! | [`impaired_members`], [`silence`] | find the members that get no replicas, and those that lose theirs |
//! | [`lagging_members`] | finds the members that keep shards under-replicated for long |
//! | [`differences`] | names the replicas that differ, and the shards without a source |
//! | [`move_progress`] | finds the replica moves that make no progress |
//! | [`move_bytes`] | estimates the bytes that the moves have left, when an operator asks |
//! | [`cluster_clock`] | finds the time on which the members agree, and the wrong clocks |
//! | [`zones`] | finds out whether the cluster would survive the loss of a zone |
//! | [`readiness`] | finds out whether this member's replicas are ready |
//! | [`cluster_view`] | sums all that up for `Status`, with the list of problems |

pub(crate) mod cluster_clock;
pub(crate) mod cluster_view;
pub(crate) mod differences;
pub(crate) mod failed_dials;
pub(crate) mod impaired_members;
pub(crate) mod lagging_members;
pub(crate) mod links;
pub(crate) mod member_reports;
pub(crate) mod monitor;
pub(crate) mod move_bytes;
pub(crate) mod move_progress;
pub(crate) mod readiness;
pub(crate) mod reporter;
pub(crate) mod silence;
mod zones;
