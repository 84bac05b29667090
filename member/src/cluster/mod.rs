//! How a member gets into a cluster: by its own log, a bootstrap, a join, a restore or a recovery. Files are behind a trait.

pub(crate) mod admission;
pub(crate) mod discovery;
pub(crate) mod gap;
pub(crate) mod listing;
pub(crate) mod location;
pub(crate) mod open;
pub(crate) mod progress;
pub(crate) mod recover;
pub(crate) mod restore;
