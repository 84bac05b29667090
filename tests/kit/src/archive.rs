//! Archives of the data that releases have stored.

use std::path::Path;
use std::process::Command;

/// Unpacks `tests/fixtures/NAME.tar.gz` of the package in the directory `package`.
#[track_caller]
pub fn unpack_fixture(package: &str, name: &str, into: impl AsRef<Path>) {
    let archive = format!("{package}/tests/fixtures/{name}.tar.gz");
    let status = Command::new("tar").args(["-xzf", &archive]).current_dir(into).status();
    assert!(status.expect("tar is installed").success(), "{archive} cannot be unpacked");
}
