//! Tests that run again in a process of their own.

use std::io::Write;
use std::process::Command;

/// Set in that process.
const ALONE: &str = "RAFTRING_TEST_ALONE";

/// True in a process that runs nothing but the current test. Elsewhere it starts that process, waits until the test has
/// passed there, and returns false.
pub fn is_alone() -> bool {
    if std::env::var_os(ALONE).is_some() {
        return true;
    }
    let output = again(current()).env(ALONE, "1").output().expect("a child runs");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        if line.starts_with("SKIPPED: ") {
            // Past the test harness, as `skip` wrote it.
            let _ = std::io::stderr().write_all(format!("\n{line}\n").as_bytes());
        } else {
            eprintln!("{line}");
        }
    }
    let has_run = String::from_utf8_lossy(&output.stdout).contains("1 passed");
    assert!(output.status.success() && has_run, "it failed in its own process");
    false
}

/// The name of the current test, with its modules. The harness gives it to the test's thread.
pub fn current() -> String {
    std::thread::current().name().expect("a test has a thread of its own").to_owned()
}

/// A command that runs one test of this program, and shows what it prints.
pub fn again(test: impl AsRef<str>) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("our own path"));
    command.args(["--exact", test.as_ref(), "--include-ignored", "--nocapture"]);
    command
}
