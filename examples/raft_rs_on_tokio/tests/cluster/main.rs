//! Real processes of the server.
//!
//! The tests in `large` need root and a release build, and those in `rolling_upgrade` the server of the latest release. Both are
//! ignored by default.

mod cluster;
mod directories;
mod large;
mod membership;
mod rolling_upgrade;
mod stored;
