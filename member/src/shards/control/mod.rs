//! What changes the [table](super::table). The supervisor's thread runs all of this.
//!
//! | module | job |
//! |---|---|
//! | [`supervisor`] | runs the coordinator, carries out its directives, and ends a stop |
//! | [`coordinator`] | creates replicas, sends the reports, and proposes the next table |
//! | [`context`] | has what the other modules read at a tick |
//! | [`planner`] | plans replica moves and the order of leaders |
//! | [`edits`] | repeats each call that changes the table until it has its effect |
//! | [`removals`], [`loss_declaration`] | remove a member that runs, and one that is lost |
//! | [`recovery`], [`evidence`] | continue a shard without its majority, once that is known to be lost |
//! | [`comparison`], [`verdicts`], [`sources`] | find the replicas that differ, and decide which ones may be copied |
//! | [`rebuild`] | decides whether a replica may be given up and copied again |

mod comparison;
pub(crate) mod context;
pub(crate) mod coordinator;
pub(crate) mod edits;
pub(crate) mod evidence;
pub(crate) mod loss_declaration;
pub(crate) mod planner;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod removals;
pub(crate) mod sources;
pub(crate) mod supervisor;
pub(crate) mod verdicts;
