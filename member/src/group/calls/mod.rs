//! The application's calls, from their arrival at a node until their answers.
//!
//! | module | job |
//! |---|---|
//! | [`writes`] | keeps the commands that wait here, and sends them again after a loss |
//! | [`batch_outcome`] | interprets the transport's result of a forwarded batch |
//! | [`window`] | limits a leader's uncommitted entries |
//! | [`clock`] | stamps writes with their time |
//! | [`submitter`] | repeats a submitted write until its outcome is certain |
//! | [`reads`] | serves linearizable reads by the leader's commit index |
//! | [`read_rounds`] | confirms reads without the raft thread |
//! | [`shared_reads`] | shares those reads between the threads |
//! | [`backups`] | keeps the reads that wait for a snapshot |
//! | [`waits`] | keeps the callers that wait for a leadership to begin or end |
//! | [`timeouts`] | has the deadlines of calls |

pub(crate) mod backups;
pub(crate) mod batch_outcome;
pub(crate) mod clock;
pub(crate) mod read_rounds;
pub(crate) mod reads;
pub(crate) mod shared_reads;
pub(crate) mod submitter;
pub(crate) mod timeouts;
pub(crate) mod waits;
pub(crate) mod window;
pub(crate) mod writes;
