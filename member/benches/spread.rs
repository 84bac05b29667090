//! `cargo bench --package raftring-member --bench spread [-- SCENARIO]` runs `perf/run.sh spread [SCENARIO]`.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, io};

fn main() -> io::Result<()> {
    // `cargo test --all-targets` runs this too, without the flag.
    if !env::args().any(|argument| argument == "--bench") {
        return Ok(());
    }
    let arguments = env::args().skip(1).filter(|argument| argument != "--bench");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../perf/run.sh");
    Err(Command::new(script).arg("spread").args(arguments).exec())
}
