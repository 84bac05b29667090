//! Prints what a test has counted.

use std::io::Write;

/// Writes a line past the test harness, which would swallow what a passing test prints.
pub fn tell(counted: impl AsRef<str>) {
    let thread = std::thread::current();
    let line = format!("{}: {}\n", thread.name().unwrap_or("a test"), counted.as_ref());
    // A closed stdout is not an error.
    let _ = std::io::stdout().write_all(line.as_bytes());
}
