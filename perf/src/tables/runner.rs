//! Runs the benchmarks of the tables, and reads their saved results.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::checkout::Checkout;
use crate::children;
use crate::compare::figures;
use crate::output::complain;
use crate::results::measurements::{self, Measurements};
use crate::results::report::Report;
use crate::results::saved;
use crate::signals;

/// Builds and runs the programs. Each run has a name, under which its output and its results are kept.
pub(super) struct Runner<'a> {
    pub(super) checkout: &'a Checkout,
    pub(super) rounds: u16,
    pub(super) results: &'a Path,
}

impl Runner<'_> {
    /// Runs a comparison of `perf/run.sh`, with these rivals and further flags.
    pub(super) fn suite(
        &self,
        name: &str,
        command: &str,
        rivals: &[&str],
        flags: &str,
    ) -> Result<Vec<Measurements>> {
        Ok(saved::by_load(&self.reports(name, command, rivals, flags)?).iter().map(figures::of).collect())
    }

    /// Like [`Self::suite`], but returns the single runs.
    pub(super) fn reports(
        &self,
        name: &str,
        command: &str,
        rivals: &[&str],
        flags: &str,
    ) -> Result<Vec<Report>> {
        let directory = self.results.join(name);
        let mut script = children::command(self.checkout.root.join("perf/run.sh"));
        script.args((self.checkout.profile == "lto").then_some("--lto")).arg(command);
        script.args(rivals.iter().map(|rival| format!("--rival={rival}")));
        script.arg("--results").arg(&directory).arg(format!("--rounds={}", self.rounds));
        self.run(name, script.args(flags.split_whitespace()))?;
        saved::read(&directory)
    }

    /// Compares raftring with these rivals under one load.
    pub(super) fn load(&self, name: &str, rivals: &[&str], load: &str) -> Result<Measurements> {
        let flags = format!("-- {load} --duration 1s --warmup 250ms");
        self.suite(name, "compare", rivals, &flags)?.pop().context("it has saved no load")
    }

    /// Runs a program of the package raftring-engines, which needs this feature.
    pub(super) fn engine(
        &self,
        name: &str,
        program: &str,
        feature: &str,
        arguments: &[&str],
    ) -> Result<Vec<Measurements>> {
        self.checkout.build(&["--package=raftring-engines", "--features", feature, "--bin", program])?;
        let json = self.results.join(format!("{name}.json"));
        let mut command = children::command(self.checkout.program(program));
        command.args(arguments).arg("--json").arg(&json).arg(format!("--rounds={}", self.rounds));
        self.run(name, &mut command)?;
        measurements::read(&json)
    }

    fn run(&self, name: &str, command: &mut Command) -> Result<()> {
        complain("raftring-perf", format_args!("measuring {name}"));
        let path = self.results.join(format!("{name}.txt"));
        let file = fs::create_dir_all(self.results).and_then(|()| File::create(&path));
        let file = file.with_context(|| format!("cannot write {}", path.display()))?;
        let status = signals::run_child(command.stdout(file))?;
        ensure!(
            status.success(),
            "{name} has failed with {status}: see the error above, and {}",
            path.display()
        );
        Ok(())
    }
}

/// The measurements with this title.
pub(super) fn find<'a>(all: &'a [Measurements], title: &str) -> Result<&'a Measurements> {
    all.iter().find(|it| it.title == title).with_context(|| format!("`{title}` was not measured"))
}
