//! Builds programs in the checkout from which `perf/run.sh` has started this one.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use crate::children;
use crate::output::complain;

/// `perf/run.sh` sets this variable to the root of the checkout. Without it, nothing is built.
pub const VARIABLE: &str = "RAFTRING_PERF_CHECKOUT";

/// The sources, and where their programs go.
pub struct Checkout {
    /// The root of the workspace.
    pub root: PathBuf,
    /// cargo's target directory.
    pub target: PathBuf,
    /// cargo's profile: `release` or `lto`.
    pub profile: String,
}

impl Checkout {
    /// Returns `None` unless `perf/run.sh` has started this program. Others are built with the profile of this one.
    pub fn of_script() -> Result<Option<Self>> {
        let Some(root) = env::var_os(VARIABLE) else { return Ok(None) };
        let program = env::current_exe().context("cannot find this program")?;
        let directory = program.parent().and_then(|directory| directory.parent().zip(directory.file_name()));
        let (target, profile) = directory.context("this program is not in a target directory")?;
        Ok(Some(Self { root: root.into(), target: target.into(), profile: profile.to_string_lossy().into() }))
    }

    /// The path of a program that was built here.
    #[must_use]
    pub fn program(&self, name: &str) -> PathBuf {
        self.target.join(&self.profile).join(name)
    }

    /// Runs `cargo build` with these further arguments.
    pub fn build(&self, arguments: &[impl AsRef<str>]) -> Result<()> {
        let mut cargo = children::command("cargo");
        cargo.current_dir(&self.root).args(["build", "--profile", &self.profile]);
        run(cargo.args(arguments.iter().map(AsRef::as_ref)))
    }

    /// Builds a package of the Go module in the directory `module`, and returns the path of the program `name`.
    pub fn build_go(&self, name: &str, module: &str, package: &str) -> Result<PathBuf> {
        let program = self.program(name);
        let mut go = children::command("go");
        go.current_dir(self.root.join(module)).args(["build", "-trimpath", "-o"]).arg(&program).arg(package);
        run(&mut go).with_context(|| format!("cannot build {name}"))?;
        Ok(program)
    }

    /// Like [`Self::build_go`], for a baseline that a comparison can do without.
    #[must_use]
    pub fn build_optional_go(&self, name: &str, module: &str, package: &str) -> Option<PathBuf> {
        self.build_go(name, module, package).inspect_err(|error| self.skip(name, error)).ok()
    }

    /// Builds such a baseline with the script `build.sh` in `directory`.
    pub fn build_optional_by_script(&self, name: &str, directory: &str) {
        let directory = self.root.join(directory);
        let mut script = children::command(directory.join("build.sh"));
        if let Err(error) = run(script.current_dir(directory).arg(self.program(name))) {
            self.skip(name, &error);
        }
    }

    /// Prints why a baseline was not built, and deletes an earlier build.
    fn skip(&self, name: &str, error: &anyhow::Error) {
        complain("raftring-perf", format_args!("{name} is SKIPPED: {error:#}"));
        let _ = fs::remove_file(self.program(name));
    }
}

/// Runs a compiler, which prints its own errors.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let tool = command.get_program().display().to_string();
    let status = command.status().with_context(|| format!("cannot start {tool}, which must be installed"))?;
    ensure!(status.success(), "{tool} has failed: see its error above");
    Ok(())
}
