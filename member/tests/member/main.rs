//! Members with real threads, files and sockets. Long tests of processes start the examples, which `cargo test` builds unless it
//! is given a target.

mod addresses;
mod application;
mod availability;
mod backups;
mod calls;
mod changes;
mod clones;
mod cluster;
mod crashes;
mod database;
mod directories;
mod disks;
mod erased;
mod error_kinds;
mod leadership;
mod local;
#[cfg(feature = "tracing")]
mod logging;
mod machines;
mod membership;
mod metric_names;
mod monitoring;
mod moves;
mod opening;
mod outdated;
mod processes;
mod readiness;
mod recovery;
mod restores;
mod routes;
mod shards;
mod snapshots;
mod sqlite;
mod starting;
#[cfg(any(feature = "tls", feature = "tls-ring"))]
mod tls;
