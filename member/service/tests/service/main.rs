//! The service in real processes.

mod cluster;
mod crashes;
mod interface;
mod limits;
mod load;
mod operations;
mod released;
