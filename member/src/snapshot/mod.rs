//! Checkpoints, snapshot files and backups.

pub(crate) mod backup;
pub(crate) mod base;
pub(crate) mod checkpoint;
pub(crate) mod kept_backup;
pub(crate) mod labels;
pub(crate) mod rearrange;
pub(crate) mod snapshot_file;
