//! The service in real processes.

mod cluster;
mod crashes;
mod interface;
mod load;
mod operations;
#[path = "../../../../tests/common/skip.rs"]
mod skip;
