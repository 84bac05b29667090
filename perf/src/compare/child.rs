//! Runs a load in a child process.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::suite::Case;
use crate::cli::DriverName;
use crate::machine::Machine;
use crate::results::origin::Origin;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;

/// etcd's rafthttp: the name of its program, and in `RESULT impl=`.
pub const RAFTHTTP: &str = "go-rafthttp";

/// The baselines in `rivals/`, each with the flags of which it has only one value. It refuses other values.
const FIXED_FLAGS: [(&str, &[(&str, &str)]); 4] = [
    ("tcp-monoio", &[SLEEPS]),
    ("tcp-tokio", &[SLEEPS, EPOLL]),
    ("tonic", &[SLEEPS, EPOLL]),
    (RAFTHTTP, &[SLEEPS, EPOLL, ("--host", "thread"), ("--send", "owned"), ("--receive", "owned")]),
];
const SLEEPS: (&str, &str) = ("--spin", "never");
const EPOLL: (&str, &str) = ("--driver", "epoll");

/// `None` for a program that is not in `rivals/`, such as another build of raftring-perf.
fn fixed_flags(program: &str) -> Option<&'static [(&'static str, &'static str)]> {
    FIXED_FLAGS.into_iter().find_map(|(name, flags)| (name == program).then_some(flags))
}

/// A line for each baseline among `programs`. It names the values that the baseline gets instead of those of a load.
pub fn notes<'a>(programs: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let note = |program| {
        let flags: String =
            fixed_flags(program)?.iter().map(|(flag, value)| format!(" {flag} {value}")).collect();
        Some(format!("{program} always uses{flags}"))
    };
    programs.into_iter().collect::<BTreeSet<_>>().into_iter().filter_map(note).collect()
}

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

    /// The same program with this I/O driver, if it is a baseline in `rivals/`. Other programs may not have the flag.
    #[must_use]
    pub fn with_driver(mut self, driver: DriverName) -> Self {
        if fixed_flags(&self.name).is_some() {
            self.flags.extend(driver.flags());
        }
        self
    }

    /// The arguments for `case`, in which each flag that is fixed in this program has its fixed value.
    fn arguments(&self, case: &Case) -> Vec<String> {
        let mut arguments = [&case.flags[..], &self.flags].concat();
        for (flag, value) in fixed_flags(&self.name).unwrap_or_default() {
            for at in 1..arguments.len() {
                if arguments[at - 1] == *flag {
                    arguments[at] = (*value).to_owned();
                } else if arguments[at].split_once('=').is_some_and(|(name, _)| name == *flag) {
                    arguments[at] = format!("{flag}={value}");
                }
            }
        }
        arguments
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
        let (arguments, machine) = (self.arguments(case), Machine::watch(cores));
        let output = Command::new(&self.path)
            .args(&arguments)
            .args(case.cores(cores))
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
            let origin = Origin { build: String::new(), flags: arguments.join(" "), ..machine.origin(None) };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_baseline_gets_the_values_that_it_has_and_a_note_names_them() {
        let case = Case::new("push --spin 50us --host=core --send lent", "--warmup 0");
        let arguments = |name: &str| {
            Program::rival(Path::new(name)).with_driver(DriverName::IoUring).arguments(&case)[1..].join(" ")
        };
        assert_eq!(arguments(RAFTHTTP), "--spin never --host=thread --send owned --warmup 0 --driver=epoll");
        assert_eq!(arguments("tonic"), "--spin never --host=core --send lent --warmup 0 --driver=epoll");
        assert_eq!(
            arguments("tcp-monoio"),
            "--spin never --host=core --send lent --warmup 0 --driver=io_uring"
        );
        assert_eq!(arguments("mine"), "--spin 50us --host=core --send lent --warmup 0");
        assert_eq!(
            notes([OWN_NAME, "tonic", "mine", "tonic"]),
            ["tonic always uses --spin never --driver epoll"]
        );
    }
}
