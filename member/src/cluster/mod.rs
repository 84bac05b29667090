//! How a member gets into a cluster: by its own log, a bootstrap, a join, a restore or a recovery. All file access goes through
//! the trait `Dir`, so the simulator runs this code.

pub(crate) mod admission;
pub(crate) mod backup_part;
pub(crate) mod discovery;
pub(crate) mod gap;
pub(crate) mod listing;
pub(crate) mod location;
pub(crate) mod open;
pub(crate) mod progress;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod twins;
