//! Changes of a group's members, and of the versions that they run.
//!
//! | module | job |
//! |---|---|
//! | [`changes`] | takes the next step of a change, at the leader |
//! | [`conf_change_requests`] | repeats the calls that remove a member or change its URL |
//! | [`conf_change_checks`] | decides those calls, at the leader |
//! | [`url_changes`] | gives a member another URL |
//! | [`placement`] | brings the replicas of a shard to where the table wants them |
//! | [`app_versions`] | switches to a later version of the application |

pub(crate) mod app_versions;
pub(crate) mod changes;
pub(crate) mod conf_change_checks;
pub(crate) mod conf_change_requests;
pub(crate) mod placement;
pub(crate) mod url_changes;
