//! The processes of one system on loopback.
//!
//! Each runs as `PROGRAM KIND NUMBER ADDRESS...` in an empty directory, reads a request a line, and exits at the end of its
//! input. The programs are `member/bench/load` and `perf/rivals/go-libraries`.
//!
//! | request | response |
//! |---|---|
//! | `status` | `leads=BOOL applied=BYTES`, optionally followed by `about=TEXT` |
//! | `write`, `read` or `read+write`, then `IN_FLIGHT SIZE WARMUP_US DURATION_US` | `measuring` after the warm-up, and after the duration `calls=N elapsed_ns=N p50_ns=N p99_ns=N snapshots=N` |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::str::FromStr;
use std::sync::mpsc::{self, Receiver};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

use super::args::{Load, System};
use super::table::Run;
use crate::compare::repeat::{STOLEN_PART_MAX, stolen};
use crate::machine::{Machine, cpu_ns_of};
use crate::results::origin::OTHERS_PERCENT_MAX;

/// The limit for a response, an election, and followers that catch up.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// Attempts to find a port.
const BINDS_MAX: usize = 100;

/// An error quotes the last lines that the process has logged.
const QUOTED_LINES: usize = 5;

/// Dropping it kills the processes and deletes their directories.
pub(super) struct Cluster {
    processes: Vec<Process>,
    dir: PathBuf,
    /// The version and settings, if the program reports them.
    pub(super) about: Option<String>,
}

impl Cluster {
    /// Starts the processes, and does not wait for them.
    pub(super) fn start(system: &System, members: usize, dir: PathBuf) -> Result<Self> {
        let mut cluster = Self { processes: Vec::new(), dir, about: None };
        let addresses: Vec<_> = (0..members).map(|_| free_address()).collect::<Result<_>>()?;
        for number in 0..members {
            let mut command = Command::new(&system.program);
            command.arg(&system.kind).arg(number.to_string()).args(&addresses);
            let process = Process::start(command, &cluster.dir.join(number.to_string()));
            cluster
                .processes
                .push(process.with_context(|| format!("cannot start {}", system.program.display()))?);
        }
        Ok(cluster)
    }

    /// Waits until there is one leader, all members have applied the same writes, and the disk has nothing left to write.
    /// Returns the leader.
    pub(super) fn settle(&mut self) -> Result<usize> {
        let began = Instant::now();
        loop {
            let (mut leaders, mut applied) = (Vec::new(), Vec::<u64>::new());
            for (number, process) in self.processes.iter_mut().enumerate() {
                let status = process.request("status", PATIENCE)?;
                leaders.extend(field::<bool>(&status, "leads")?.then_some(number));
                applied.push(field(&status, "applied")?);
                self.about = status.split_once("about=").map(|(_, about)| about.to_owned());
            }
            if leaders.len() == 1 && applied.iter().all(|bytes| *bytes == applied[0]) {
                rustix::fs::syncfs(File::open(&self.dir)?)?;
                return Ok(leaders[0]);
            }
            ensure!(
                began.elapsed() < PATIENCE,
                "the members disagree: leaders {leaders:?}, applied bytes {applied:?}"
            );
            thread::sleep(POLL_PAUSE);
        }
    }

    /// Runs a load at the leader, and leaves the cluster idle.
    pub(super) fn measure(&mut self, load: Load, duration: Duration, cores: &[usize]) -> Result<Run> {
        let leader = self.settle()?;
        let run = run_load(&mut self.processes, &[leader], load, duration, cores)?;
        self.settle().map(|_| run)
    }
}

/// Runs a load in each of the `leaders` at once.
pub(super) fn run_load(
    processes: &mut [Process],
    leaders: &[usize],
    load: Load,
    duration: Duration,
    cores: &[usize],
) -> Result<Run> {
    let (warmup, size) = (duration / 10, load.size.unwrap_or(0));
    let request =
        format!("{} {} {size} {} {}", load.mode(), load.in_flight, warmup.as_micros(), duration.as_micros());
    leaders.iter().for_each(|leader| processes[*leader].send(&request));
    let responses =
        |limit| leaders.iter().map(|leader| processes[*leader].response(limit)).collect::<Result<Vec<_>>>();
    for response in responses(warmup + PATIENCE)? {
        ensure!(response == "measuring", "unexpected response: {response}");
    }
    let cpu_ns = || processes.iter().map(|process| cpu_ns_of(process.id())).sum::<u64>();
    let (cpu_before, stolen_before, machine) = (cpu_ns(), stolen(), Machine::watch(cores));
    let responses = responses(duration + PATIENCE)?;
    let (cpu_ns, stolen) =
        (cpu_ns().saturating_sub(cpu_before) as f64, stolen().saturating_sub(stolen_before));
    let all_percent = machine.origin(None).others_percent.unwrap_or(0.0);

    let run = combine(&responses)?;
    let elapsed_ns = run.samples as f64 * 1e9 / run.calls_per_s;
    // `Machine` counts running children as other programs.
    let others_percent = (all_percent - 100.0 * cpu_ns / elapsed_ns / cores.len() as f64).max(0.0);
    let stolen_part = stolen.as_nanos() as f64 / elapsed_ns;
    Ok(Run {
        cpu_us_per_call: cpu_ns / 1e3 / run.samples as f64,
        others_percent,
        is_disturbed: stolen_part >= STOLEN_PART_MAX || others_percent >= OTHERS_PERCENT_MAX,
        ..run
    })
}

/// Adds up the responses of the leaders. The p50 is the mean of theirs, weighted by calls, and the p99 is the highest.
fn combine(responses: &[String]) -> Result<Run> {
    let mut run = Run::default();
    for response in responses {
        let number = |name| field::<f64>(response, name);
        let calls = number("calls")?;
        run.calls_per_s += calls * 1e9 / number("elapsed_ns")?;
        run.samples += calls as u64;
        run.p50_us += calls * number("p50_ns")? / 1e3;
        run.p99_us = run.p99_us.max(number("p99_ns")? / 1e3);
        run.snapshots += field::<u64>(response, "snapshots")?;
    }
    Ok(Run { p50_us: run.p50_us / run.samples as f64, ..run })
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes.clear();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Dropping it kills the process, and waits for its exit.
pub(super) struct Process {
    child: Child,
    requests: ChildStdin,
    responses: Receiver<String>,
    log: PathBuf,
}

impl Process {
    pub(super) fn start(mut command: Command, dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let log = dir.join("stderr");
        command.current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        let mut child = command.spawn()?;
        let (requests, output) = child.stdin.take().zip(child.stdout.take()).context("it has no pipes")?;
        let (sender, responses) = mpsc::sync_channel(1);
        thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, requests, responses, log })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn request(&mut self, line: &str, limit: Duration) -> Result<String> {
        self.send(line);
        self.response(limit)
    }

    fn send(&mut self, line: &str) {
        // If the process has exited, `response` reports why.
        let _ = self.requests.write_all(format!("{line}\n").as_bytes());
    }

    fn response(&self, limit: Duration) -> Result<String> {
        self.responses.recv_timeout(limit).map_err(|error| {
            let what =
                if error == mpsc::RecvTimeoutError::Timeout { "does not respond" } else { "has exited" };
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            anyhow!("a process {what}: {}", lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n"))
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// An address that no earlier call has returned. The kernel may choose a port again before its process listens on it.
pub(super) fn free_address() -> Result<String> {
    static USED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    for _ in 0..BINDS_MAX {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        if USED.lock().unwrap_or_else(PoisonError::into_inner).insert(address.port()) {
            return Ok(address.to_string());
        }
    }
    Err(anyhow!("there is no free port on 127.0.0.1"))
}

pub(super) fn field<T: FromStr>(response: &str, name: &str) -> Result<T> {
    let value = response.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    value.and_then(|value| value.parse().ok()).with_context(|| format!("no valid {name}= in {response:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_of_several_leaders_add_up() {
        let responses = [
            "calls=300 elapsed_ns=1000000000 p50_ns=1000 p99_ns=9000 snapshots=1",
            "calls=100 elapsed_ns=2000000000 p50_ns=5000 p99_ns=7000 snapshots=2",
        ];
        let run = combine(&responses.map(str::to_owned)).expect("they have all fields");
        assert_eq!((run.calls_per_s, run.p50_us, run.p99_us), (350.0, 2.0, 9.0));
        assert_eq!((run.samples, run.snapshots), (400, 3));
    }
}
