//! The service in real processes.

mod cluster;
mod crashes;
mod interface;
mod limits;
mod load;
mod migration;
mod operations;
mod rolling_upgrade;
mod stored;
