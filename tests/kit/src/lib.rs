//! Fixtures for the tests of all packages.
//!
//! Tests run side by side, as threads of one process or as many processes. With these fixtures they share no port,
//! leave no process behind, and wait for conditions instead of for a time.

mod address;
mod archive;
mod claim;
mod cluster;
mod ctl;
pub mod json;
mod limits;
mod log;
mod modes;
mod namespace;
pub mod own_process;
mod process;
pub mod release;
// The unit tests in the package of raftring include this file too, and a package cannot have files of another one.
#[path = "../../common/skip.rs"]
mod skip;
mod wait;

pub use address::{free_port, own_host};
pub use archive::unpack_fixture;
pub use claim::{Claim, take_turn};
pub use cluster::ProcessCluster;
pub use ctl::{Ctl, TOKEN};
pub use limits::{Start, start_under_each_limit_of_descriptors, start_under_each_limit_of_threads};
pub use log::Log;
pub use modes::{assert_private, mode, set_mode};
pub use namespace::{is_isolated, replace_file, run_isolated};
pub use process::{Process, built, example, todays_ctl};
pub use skip::{Need, skip};
pub use wait::{PATIENCE, eventually, wait_for, wait_until, wait_within};

/// The Grafana dashboard of the manual, for tests that are copied out of the repository.
pub const DASHBOARD: &str = include_str!("../../../docs/dashboard.json");
