//! Builds what a measurement needs beyond the build of `perf/run.sh`, and starts it.
//!
//! A build can replace this program, for example by one with TLS. So a new process measures, which builds nothing.

use std::env;
use std::ffi::OsString;
use std::io::{Write, stderr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process;

use anyhow::{Context, Result};
use raftring::{Cores, CoresConfig};

use crate::checkout::{self, Checkout};
use crate::cli::{self, Command, DriverName, LoadArgs, Suite};
use crate::engine;
use crate::measure::plan::LeaderKind;
use crate::results::export::Files;
use crate::rivals::{self, PLAIN_TCP, Rival, Source, TUNED_TCP};

/// `perf/run.sh` builds these packages. Later builds name them too, so that cargo selects the same features and reuses its work.
const PACKAGES: [&str; 2] = ["--package=raftring-perf", "--package=raftring-perf-tcp"];

/// `perf/run.sh` builds the rivals of the overview together with this program, which is faster than a second build.
const BUILT_BY_SCRIPT: [&str; 2] = [PLAIN_TCP, TUNED_TCP];

/// The program that has the commands `member` and `spread`, and its package.
const MEMBER_HARNESS: &str = "raftring-member-perf";

/// What a measurement needs.
pub struct Needs {
    /// TLS takes longer to build than all the rest, so only its loads get it.
    has_tls: bool,
    /// The codec of raft-rs is slow to build too.
    has_raft_rs: bool,
    rivals: Vec<&'static Rival>,
    driver: DriverName,
    /// Flags for the files of a single run, where its command line names none.
    default_files: Vec<OsString>,
}

impl Needs {
    /// Returns `None` for a command that does not measure in this program.
    #[must_use]
    pub fn of(command: &Command) -> Option<Self> {
        let plain = Self {
            has_tls: false,
            has_raft_rs: false,
            rivals: Vec::new(),
            driver: DriverName::Auto,
            default_files: Vec::new(),
        };
        let single = |name, load: &LoadArgs| Self {
            has_tls: load.tls,
            has_raft_rs: false,
            rivals: Vec::new(),
            driver: load.driver,
            default_files: default_files(name, &load.files, load.hgrm.as_ref()),
        };
        Some(match command {
            Command::Push(args) => single("push", &args.load),
            Command::Rtt(args) => single("rtt", args),
            Command::Load(args) => {
                Self { has_raft_rs: args.leader == LeaderKind::RaftRs, ..single("load", &args.load) }
            }
            Command::Floor(args) => Self { has_tls: false, ..single("floor", &args.load) },
            Command::Engine(args) => {
                let default_files = default_files(engine::COMMAND, &args.files, args.hgrm.as_ref());
                Self { driver: args.driver, default_files, ..plain }
            }
            Command::Snapshot(args) => Self { has_tls: args.tls, ..plain },
            Command::Follow(args) => {
                let is_wanted =
                    |name: &&str| args.rivals.is_empty() || args.rivals.iter().any(|it| it == name);
                let rivals = rivals::with_remote_followers().filter(is_wanted).filter_map(rivals::named);
                // Any leader may ask for TLS.
                Self { has_tls: true, rivals: rivals.collect(), driver: args.driver, ..plain }
            }
            Command::Comparison(comparison) => {
                let (suite, args) = comparison.parts();
                let has_tls = match suite {
                    Suite::Load(flags) => flags.iter().any(|flag| flag == "--tls"),
                    _ => suite == Suite::Tls,
                };
                let names_raft_rs =
                    |flag: &String| flag.to_lowercase().trim_start_matches("--leader=") == "raft-rs";
                let has_raft_rs = matches!(suite, Suite::Load(flags) if flags.iter().any(names_raft_rs));
                let rivals = args.rivals_of(suite).into_iter().filter_map(rivals::named);
                Self { has_tls, has_raft_rs, rivals: rivals.collect(), driver: args.driver, ..plain }
            }
            _ => return None,
        })
    }

    /// Builds the programs, and replaces this process by raftring-perf with the same command. It returns only an error.
    pub fn build_and_start(&self, checkout: &Checkout) -> Result<()> {
        let mut is_built = !self.has_tls && !self.has_raft_rs && checkout.profile == "release";
        let mut arguments = Vec::from_iter(PACKAGES.map(str::to_owned));
        arguments.push("--bin=raftring-perf".to_owned());
        arguments.extend((!self.has_tls).then(|| "--no-default-features".to_owned()));
        arguments.extend(self.has_raft_rs.then(|| "--features=raftring-perf/raft-rs".to_owned()));
        for Rival { name, source, .. } in &self.rivals {
            match source {
                Source::Cargo(package) => {
                    is_built &= BUILT_BY_SCRIPT.contains(name);
                    arguments.extend([format!("--package={package}"), format!("--bin={name}")]);
                }
                Source::Go(module) => drop(checkout.build_optional_go(name, module, ".")),
                Source::Script(directory) => checkout.build_optional_by_script(name, directory),
            }
        }
        if !is_built {
            checkout.build(&arguments)?;
        }
        // A closed output does not end a measurement.
        let _ = writeln!(stderr(), "{}", describe_driver(self.driver)?);
        let mut program = process::Command::new(checkout.program("raftring-perf"));
        program.args(command_line()).args(&self.default_files).env_remove(checkout::VARIABLE);
        Err(program.exec()).context("cannot start raftring-perf again")
    }
}

fn default_files(command: &str, files: &Files, hgrm: Option<&PathBuf>) -> Vec<OsString> {
    let mut flags = Vec::new();
    if files.json.is_none() {
        flags.extend(["--json".into(), cli::results().join(format!("{command}.json")).into()]);
    }
    if hgrm.is_none() {
        flags.extend(["--hgrm".into(), cli::results().into()]);
    }
    flags
}

/// The arguments of this process without `--lto`, which only selects a build.
fn command_line() -> impl Iterator<Item = OsString> {
    env::args_os().skip(1).skip_while(|argument| argument == "--lto")
}

/// Returns a line on the I/O driver that works on this machine, and fails if the wanted one does not.
pub fn describe_driver(wanted: DriverName) -> Result<String> {
    let mut config = CoresConfig::here(1);
    config.driver = wanted.driver();
    let cores = Cores::start(&config)?;
    let advice = cores.driver_advice().map_or(String::new(), |why| format!(": {why}"));
    Ok(format!("driver: {:?}{advice}", cores.driver()))
}

/// Replaces this process by the member's harness, which builds its own loads. It returns only an error.
pub fn start_member_harness(checkout: Option<&Checkout>) -> Result<()> {
    let program = match checkout {
        Some(checkout) => {
            let harness = ["--package", MEMBER_HARNESS, "--bin", MEMBER_HARNESS, "--no-default-features"];
            checkout.build(&[&PACKAGES[..], &harness].concat())?;
            checkout.program(MEMBER_HARNESS)
        }
        None => env::current_exe()?.with_file_name(MEMBER_HARNESS),
    };
    let error = process::Command::new(&program).args(command_line()).exec();
    Err(error)
        .with_context(|| format!("cannot start {}: use perf/run.sh, which builds it", program.display()))
}
