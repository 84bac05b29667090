//! `perf/run.sh servers`: builds whole servers, and has `rivals/go-writes` measure them.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::checkout::{self, Checkout};
use crate::children;
use crate::output::{Output, complain};
use crate::results::measurements;
use crate::{cli, signals};

/// The module of the load generator, which also has etcd as a dependency.
const GO_WRITES: &str = "perf/rivals/go-writes";

/// The flags of servers.
#[derive(Args, Clone, Debug)]
pub struct ServersArgs {
    /// Add raftring-member and openraft behind HTTP, with all clients at the leader.
    #[arg(long)]
    member: bool,
    /// Make each fsync 1 ms slower, and leave etcd out.
    #[arg(long)]
    slow_disk: bool,
    /// Flags of the load generator, such as --clients 16,128 or --rounds 1. `-- --help` lists them.
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    flags: Vec<OsString>,
}

/// Prints a `RESULT` line for each run, and then a table for each number of clients.
pub fn run(args: &ServersArgs, checkout: &Checkout) -> Result<()> {
    let mut generator = children::command(checkout.build_go("go-writes", GO_WRITES, ".")?);
    checkout.build(&["--package=raft_server"])?;
    generator.arg(server("--http=raftring", &checkout.program("raft_server")));
    if args.member {
        checkout.build(&["--package=raftring-member-bench"])?;
        generator.arg(server("--http=member", &checkout.program("member-server")));
        generator.arg(server("--http=openraft", &checkout.program("openraft-server")));
        generator.args(["--leader-only", "--clients=1,16,128"]);
    }
    if args.slow_disk {
        let library = checkout.program("slow_sync.so");
        let source = checkout.root.join("perf/slow_sync.c");
        checkout::run(
            children::command("cc").args(["-std=c23", "-shared", "-fPIC", "-o"]).args([&library, &source]),
        )?;
        generator.arg("--slow-sync").arg(library);
        complain(
            "raftring-perf",
            "etcd calls the kernel without libc and would not notice the slow disk, so it is SKIPPED",
        );
    } else {
        let latest = checkout.build_optional_go("etcd-3.7", GO_WRITES, "go.etcd.io/etcd/server/v3");
        generator.args(latest.map(|program| server("--etcd=etcd-3.7", &program)));
        // Beside three servers, one etcd is enough.
        if !args.member {
            generator.args(installed_etcd().map(|version| format!("--etcd=etcd-{version}=etcd")));
        }
    }
    let results = cli::results().join("servers.json");
    // The file of an earlier run would pass for that of a failed one.
    let _ = fs::remove_file(&results);
    generator.arg("--dir").arg(checkout.target.join("go-writes-data")).arg("--json").arg(&results);
    signals::deferring(|| measure(generator.args(&args.flags), &results))
}

fn server(flag_and_name: &str, program: &Path) -> String {
    format!("{flag_and_name}={}", program.display())
}

/// The version of the etcd in `PATH`.
fn installed_etcd() -> Option<String> {
    let Ok(output) = children::command("etcd").arg("--version").output() else {
        complain(
            "raftring-perf",
            "no etcd is installed, so it is SKIPPED (Debian: apt-get install etcd-server)",
        );
        return None;
    };
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .find_map(|line| Some(line.strip_prefix("etcd Version: ")?.to_owned()))
}

fn measure(generator: &mut Command, results: &Path) -> Result<()> {
    let status = signals::run_child(generator)?;
    let mut out = Output::standard();
    if results.exists() {
        measurements::print_file(&mut out, results)?;
    }
    ensure!(status.success(), "go-writes has failed: see its error above");
    out.end()
}
