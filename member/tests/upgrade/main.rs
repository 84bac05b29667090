//! Members of the latest release and today's in one cluster, under writes at every member: `tests/run.sh upgrades`.

mod cluster;
mod operations;
mod output;
mod rolling_upgrade;
