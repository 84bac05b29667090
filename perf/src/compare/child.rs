//! Runs a load in a child process.

use std::env;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::suite::Case;
use crate::machine::Machine;
use crate::results::origin::Origin;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;

/// etcd's rafthttp: the name of its program, and in `RESULT impl=`.
pub const RAFTHTTP: &str = "go-rafthttp";

/// The program whose highest rate the shares refer to: the first of `rivals` that has `load`, or else raftring.
#[must_use]
pub fn baseline<'a>(rivals: &[&'a str]) -> &'a str {
    rivals.iter().copied().find(|name| *name != RAFTHTTP).unwrap_or(OWN_NAME)
}

/// A program that takes the flags of a load and prints a `RESULT` line.
#[derive(Clone, Debug)]
pub struct Program {
    /// Its name in the tables.
    pub name: String,
    /// Its path.
    pub path: PathBuf,
    /// Flags that the other programs do not get.
    pub flags: Vec<String>,
}

impl Program {
    /// This one.
    ///
    /// # Errors
    /// If the path of this program cannot be determined.
    pub fn this() -> Result<Self> {
        let path = env::current_exe().context("cannot find this program")?;
        Ok(Self { name: OWN_NAME.to_owned(), path, flags: Vec::new() })
    }

    /// A competitor, named after its file.
    #[must_use]
    pub fn rival(path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Self { name, path: path.to_owned(), flags: Vec::new() }
    }

    /// Whether it has the subcommand of `case`. The program for etcd's rafthttp has no `load`.
    #[must_use]
    pub fn has(&self, case: &Case) -> bool {
        self.name != RAFTHTTP || case.flags.first().is_none_or(|command| command != "load")
    }

    /// Runs `case` and returns what it reported; its files go to `folder`.
    pub fn run(&self, case: &Case, folder: &Path, cores: &[usize]) -> Result<Vec<Report>> {
        let json = folder.join(format!("{}-{}.json", self.name, case.file_name()));
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create the directory {}", folder.display()))?;
        // Delete a file left by an earlier comparison.
        if json.exists() {
            fs::remove_file(&json).with_context(|| format!("cannot replace {}", json.display()))?;
        }
        let machine = Machine::watch(cores);
        let output = Command::new(&self.path)
            .args(&case.flags)
            .args(case.cores(cores))
            .args(&self.flags)
            .arg("--json")
            .arg(&json)
            .arg("--hgrm")
            .arg(folder)
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("cannot start {}", self.path.display()))?;
        check(&output)?;
        let file = File::open(&json).with_context(|| format!("it left no {}", json.display()))?;
        let mut reports: Vec<Report> = serde_json::from_reader(BufReader::new(file))
            .with_context(|| format!("{} is no list of reports", json.display()))?;
        // A program in another language does not note where it ran.
        for report in reports.iter_mut().filter(|report| report.origin.is_none()) {
            let origin = Origin { build: String::new(), flags: case.flags.join(" "), ..machine.origin(None) };
            report.origin = Some(origin);
        }
        Ok(reports)
    }
}

/// Checks that the program succeeded and printed valid `RESULT` lines.
fn check(output: &Output) -> Result<()> {
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{}", format!("{}: {}", output.status, said.trim()).trim_end_matches(": "));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("RESULT")).collect();
    ensure!(!lines.is_empty(), "it printed no RESULT line");
    for line in lines {
        line.parse::<ResultLine>()?;
    }
    Ok(())
}
