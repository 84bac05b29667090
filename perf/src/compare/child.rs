//! Runs a load in a child process.

use std::env;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::suite::Case;
use crate::children;
use crate::cli::{DEFAULT_DURATION, DEFAULT_WARMUP, DriverName};
use crate::engine::{BASELINES, Baseline};
use crate::machine::Machine;
use crate::quantity::duration;
use crate::results::origin::Origin;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::rivals::{self, Rival, Source};

/// A run is killed if it takes this much longer than its warm-up and duration.
const OVERTIME_MAX: Duration = Duration::from_secs(60);

/// One run of `floor` measures several variants, each with the whole warm-up and duration. This bounds their number.
const FLOOR_VARIANTS_MAX: u32 = 10;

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

    /// A baseline of `engine`, which is a flag of this program.
    ///
    /// # Errors
    /// If the path of this program cannot be determined.
    pub fn of_engine(baseline: &Baseline) -> Result<Self> {
        Ok(Self { name: baseline.name.to_owned(), flags: vec![baseline.flag.to_owned()], ..Self::this()? })
    }

    /// The program that `--rival` names; `None` if it is optional and was not built.
    ///
    /// # Errors
    /// If there is no such program.
    pub fn find(name_or_path: &str) -> Result<Option<Self>> {
        let rival = rivals::named(name_or_path);
        let path = match rival {
            Some(rival) => Self::this()?.path.with_file_name(rival.name),
            None => PathBuf::from(name_or_path),
        };
        match rival {
            _ if path.is_file() => Ok(Some(Self::rival(&path))),
            // The build has printed why it is skipped.
            Some(Rival { source: Source::Go(_) | Source::Script(_), .. }) => Ok(None),
            Some(_) => bail!("there is no program at {}: use perf/run.sh, which builds it", path.display()),
            None => {
                let names = Vec::from_iter(rivals::RIVALS.iter().map(|rival| rival.name)).join(", ");
                bail!("there is no program at {}: give a path, or one of {names}", path.display())
            }
        }
    }

    /// A competitor, named after its file.
    fn rival(path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Self { name, path: path.to_owned(), flags: Vec::new() }
    }

    /// The same program with this I/O driver, if it is a baseline in `rivals/`. Other programs may not have the flag.
    #[must_use]
    pub fn with_driver(mut self, driver: DriverName) -> Self {
        if rivals::named(&self.name).is_some() {
            self.flags.extend(driver.flags());
        }
        self
    }

    /// The arguments for `case`, in which each flag that is fixed in this program has its fixed value.
    fn arguments(&self, case: &Case) -> Vec<String> {
        let mut arguments = [&case.flags[..], &self.flags].concat();
        for (flag, value) in rivals::named(&self.name).into_iter().flat_map(|rival| rival.fixed_flags) {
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

    /// Whether it has the subcommand of `case`. Only raftring and the baselines of `engine` have that load, and those have
    /// nothing else.
    #[must_use]
    pub fn has(&self, case: &Case) -> bool {
        if let Some(baseline) = BASELINES.iter().find(|baseline| baseline.name == self.name) {
            return case.is_compared_with(baseline);
        }
        if case.is_engine() {
            return self.name == OWN_NAME;
        }
        case.flags.first().is_none_or(|command| rivals::has_command(&self.name, command))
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
        let child = children::command(&self.path)
            .args(&arguments)
            .args(case.cores(cores))
            .arg("--json")
            .arg(&json)
            .arg("--hgrm")
            .arg(folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {}", self.path.display()))?;
        let mut reports = check(&wait_or_kill(child, time_limit(&arguments))?)?;
        // The JSON has more than the lines, but a program need not write it.
        if let Ok(file) = File::open(&json) {
            reports = serde_json::from_reader(BufReader::new(file))
                .with_context(|| format!("{} is no list of reports", json.display()))?;
        }
        // A program in another language does not note where it ran.
        for report in reports.iter_mut().filter(|report| report.origin.is_none()) {
            let origin = Origin { build: String::new(), flags: arguments.join(" "), ..machine.origin(None) };
            report.origin = Some(origin);
        }
        Ok(reports)
    }
}

/// The time after which a run with these arguments is killed.
fn time_limit(arguments: &[String]) -> Duration {
    let time = |flag: &str, default: &str| {
        let mut words = arguments.iter().flat_map(|argument| argument.splitn(2, '='));
        let given = words.find(|word| *word == flag).and_then(|_| words.next());
        // The program itself refuses an invalid time.
        duration(given.unwrap_or(default)).unwrap_or_default()
    };
    let is_floor = arguments.first().is_some_and(|command| command == "floor");
    let planned = time("--warmup", DEFAULT_WARMUP).saturating_add(time("--duration", DEFAULT_DURATION));
    planned.saturating_mul(if is_floor { FLOOR_VARIANTS_MAX } else { 1 }).saturating_add(OVERTIME_MAX)
}

/// Waits for the exit of `child` without polling, which would disturb the measurement. It kills the child after `limit`.
fn wait_or_kill(child: Child, limit: Duration) -> Result<Output> {
    let (pid, (sender, exit)) = (Pid::from_child(&child), mpsc::sync_channel(1));
    thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = exit.recv_timeout(limit) else {
        kill_process(pid, Signal::KILL).context("it did not exit in time, and cannot be killed")?;
        bail!("it did not exit within {limit:.0?}, and was killed");
    };
    output.context("cannot read its output")
}

/// Checks that the program succeeded and printed valid `RESULT` lines, and returns those.
fn check(output: &Output) -> Result<Vec<Report>> {
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{}", format!("{}: {}", output.status, said.trim()).trim_end_matches(": "));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("RESULT")).collect();
    ensure!(!lines.is_empty(), "it printed no RESULT line");
    lines.into_iter().map(|line| line.parse::<ResultLine>().map(Report::from)).collect()
}

#[cfg(test)]
mod tests {
    use raftring_testkit::wait_for;
    use rustix::process::test_kill_process;

    use super::*;
    use crate::measure::scratch::Scratch;
    use crate::results::result_line::tests::LINE;
    use crate::rivals::{RAFTHTTP, notes};

    #[test]
    fn a_baseline_gets_the_values_that_it_has_and_a_note_names_them() {
        let case = Case::new("push --spin 50us --host=core --send lent", "--warmup 0");
        let arguments = |name: &str| {
            Program::rival(Path::new(name)).with_driver(DriverName::IoUring).arguments(&case)[1..].join(" ")
        };
        assert_eq!(arguments(RAFTHTTP), "--spin never --host=thread --send owned --warmup 0 --driver=epoll");
        assert_eq!(arguments("tonic"), "--spin never --host=core --send lent --warmup 0 --driver=epoll");
        assert_eq!(arguments("mine"), "--spin 50us --host=core --send lent --warmup 0");
        assert_eq!(
            notes([OWN_NAME, "tonic", "mine", "tonic"]),
            ["tonic always uses --spin never --driver epoll"]
        );
    }

    #[test]
    fn the_time_limit_is_beyond_the_warmup_and_the_duration() {
        let seconds = |load, time| time_limit(&Case::new(load, time).flags).as_secs();
        assert_eq!(seconds("push", "--followers 3"), 65);
        assert_eq!(seconds("push", "--duration=10min --warmup 2s"), 662);
        assert_eq!(seconds("floor", "--duration 2s --warmup 0"), 80);
    }

    #[test]
    fn a_program_need_not_write_json() {
        let folder = Scratch::new(&env::temp_dir()).expect("a directory");
        let case = Case { name: "push".to_owned(), flags: vec!["-c".to_owned(), format!("echo {LINE}")] };
        let reports =
            Program::rival(Path::new("sh")).run(&case, folder.path(), &[0]).expect("it prints a line");
        assert_eq!(Vec::from_iter(reports.iter().map(Report::line)), [LINE]);
    }

    #[test]
    fn a_stopped_program_is_killed() {
        let child = children::command("sh").args(["-c", "kill -STOP $$"]).spawn().expect("it starts");
        let pid = Pid::from_child(&child);
        let error = wait_or_kill(child, Duration::from_millis(50)).expect_err("it never exits");
        assert_eq!(error.to_string(), "it did not exit within 50ms, and was killed");
        wait_for("its exit", || test_kill_process(pid).err());
    }
}
