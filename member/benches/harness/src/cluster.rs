//! Starts, asks and kills the processes of one system on loopback.
//!
//! Each process runs in its own directory, reads a request a line, and exits at the end of its input. The programs are
//! `member/benches/load` and `member/benches/go-libraries`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{self, Path, PathBuf};
use std::process::{Child, ChildStdin, Stdio};
use std::str::FromStr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

use raftring_perf::signals;

/// Attempts to find a port.
const BINDS_MAX: usize = 100;

/// The file with the standard error of a process, in its directory.
const LOG: &str = "stderr";

/// An error quotes the last lines that the process has logged.
const QUOTED_LINES: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct Settings {
    /// The limit for a response, and for [`Cluster::wait_until`].
    pub(super) timeout: Duration,
    pub(super) poll_pause: Duration,
    /// The processes log to our standard error, and not to files.
    pub(super) shows_logs: bool,
}

/// Dropping it kills the processes and deletes their directories.
pub(super) struct Cluster {
    program: PathBuf,
    dir: PathBuf,
    settings: Settings,
    /// A member keeps its address when it restarts.
    addresses: BTreeMap<usize, String>,
    running: BTreeMap<usize, Process>,
}

/// Dropping it kills the process, and waits for its exit.
struct Process {
    child: RefCell<Child>,
    requests: ChildStdin,
    responses: Receiver<String>,
}

/// A line of words, most of which are `NAME=VALUE`.
#[derive(Debug)]
pub(super) struct Response(pub(super) String);

impl Cluster {
    /// Chooses addresses for the initial members, in the order of their numbers. It starts no process.
    pub(super) fn new(program: &Path, members: usize, dir: PathBuf, settings: Settings) -> Result<Self> {
        let sorted: BTreeSet<_> = (0..members).map(|_| free_address()).collect::<Result<_>>()?;
        let addresses = sorted.into_iter().enumerate().collect();
        // The program runs in another directory.
        let program = path::absolute(program)?;
        Ok(Self { program, dir, settings, addresses, running: BTreeMap::new() })
    }

    /// Chooses an address for a member that joins, unless it has one.
    pub(super) fn add_address(&mut self, member: usize) -> Result<()> {
        self.addresses.entry(member).or_insert(free_address()?);
        Ok(())
    }

    /// The addresses of these members, with spaces between them.
    pub(super) fn addresses(&self, members: impl IntoIterator<Item = usize>) -> String {
        members.into_iter().map(|member| self.addresses[&member].as_str()).collect::<Vec<_>>().join(" ")
    }

    /// Starts the process with the words of `arguments`. The first request to it waits for its start.
    pub(super) fn start(&mut self, member: usize, arguments: &str) -> Result<()> {
        let dir = self.dir(member);
        fs::create_dir_all(&dir)?;
        let mut command = raftring_perf::children::command(&self.program);
        command.args(arguments.split(' ')).current_dir(&dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        if !self.settings.shows_logs {
            command.stderr(File::create(dir.join(LOG))?);
        }
        let mut child =
            command.spawn().with_context(|| format!("cannot start {}", self.program.display()))?;
        let (requests, output) = child.stdin.take().zip(child.stdout.take()).context("it has no pipes")?;
        let (sender, responses) = mpsc::sync_channel(1);
        thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        self.running.insert(member, Process { child: RefCell::new(child), requests, responses });
        Ok(())
    }

    /// Sends SIGKILL, and waits for the exit.
    pub(super) fn kill(&mut self, member: usize) {
        self.running.remove(&member);
    }

    /// The members that run, in ascending order.
    pub(super) fn members(&self) -> Vec<usize> {
        self.running.keys().copied().collect()
    }

    pub(super) fn dir(&self, member: usize) -> PathBuf {
        self.dir.join(member.to_string())
    }

    pub(super) fn pid(&self, member: usize) -> u32 {
        self.running[&member].child.borrow().id()
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.running.values().map(|process| process.child.borrow().id())
    }

    pub(super) fn ask(&self, member: usize, request: &str) -> Result<Response> {
        self.send(member, request);
        self.receive(member, Duration::ZERO)
    }

    /// Asks one member after another.
    pub(super) fn ask_all(&self, request: &str) -> Result<Vec<Response>> {
        self.running.keys().map(|member| self.ask(*member, request)).collect()
    }

    pub(super) fn send(&self, member: usize, request: &str) {
        // If the process has exited, `receive` reports why.
        let _ = (&self.running[&member].requests).write_all(format!("{request}\n").as_bytes());
    }

    /// Waits for a response that is due after `delay`.
    pub(super) fn receive(&self, member: usize, delay: Duration) -> Result<Response> {
        let began = Instant::now();
        while began.elapsed() < delay + self.settings.timeout {
            signals::check()?;
            match self.running[&member].responses.recv_timeout(signals::CHECK_INTERVAL) {
                Ok(line) => return Ok(Response(line)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(self.failure(member, &self.exit(member))),
            }
        }
        Err(self.failure(member, "does not respond"))
    }

    /// Describes the exit of a process that has closed its output. The exit status can follow a moment later.
    fn exit(&self, member: usize) -> String {
        let status = || Ok(self.running[&member].child.borrow_mut().try_wait()?);
        match self.wait_until("it does not exit", status, Option::is_some) {
            Ok(Some(status)) => format!("has exited ({status})"),
            _ => "has closed its output".to_owned(),
        }
    }

    /// An error that names the process and quotes its log.
    fn failure(&self, member: usize, what: &str) -> anyhow::Error {
        let (pid, log) = (self.pid(member), self.log(member));
        let separator = if log.is_empty() { "" } else { ": " };
        anyhow!("member {member} (pid {pid}) {what}{separator}{log}")
    }

    /// Repeats `sample` until its result `holds`, and returns that result.
    pub(super) fn wait_until<T: Debug>(
        &self,
        failure: &str,
        sample: impl Fn() -> Result<T>,
        holds: impl Fn(&T) -> bool,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            let found = sample()?;
            if holds(&found) {
                return Ok(found);
            }
            ensure!(began.elapsed() < self.settings.timeout, "{failure}: {found:?}");
            thread::sleep(self.settings.poll_pause);
        }
    }

    /// Waits until the disk has nothing left to write.
    pub(super) fn sync(&self) -> Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.dir)?)?)
    }

    /// The last lines that the member has logged.
    fn log(&self, member: usize) -> String {
        let Ok(log) = fs::read_to_string(self.dir(member).join(LOG)) else {
            return format!("see the log of member {member} above");
        };
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // All processes get the signal at once, so that none warns of the others.
        for process in self.running.values_mut() {
            let _ = process.child.get_mut().kill();
        }
        self.running.clear();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.get_mut().kill();
        let _ = self.child.get_mut().wait();
    }
}

impl Response {
    pub(super) fn field<T: FromStr>(&self, name: &str) -> Result<T> {
        let value = self.0.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        value
            .and_then(|value| value.parse().ok())
            .with_context(|| format!("no valid {name}= in {:?}", self.0))
    }

    /// The values of a field that has commas between them.
    pub(super) fn list<T: FromStr>(&self, name: &str) -> Result<Vec<T>> {
        let text: String = self.field(name)?;
        let values = text.split_terminator(',').map(|value| value.parse().ok());
        values.collect::<Option<_>>().with_context(|| format!("{name}= has an invalid value"))
    }

    /// The rest of the line after `about=`.
    pub(super) fn about(&self) -> Option<String> {
        self.0.split_once("about=").map(|(_, about)| about.to_owned())
    }

    pub(super) fn expect(&self, line: &str) -> Result<()> {
        ensure!(self.0 == line, "unexpected response: {}", self.0);
        Ok(())
    }
}

/// True if the members have `total` of something, and their `counts` differ by at most one.
pub(super) fn is_even(counts: impl ExactSizeIterator<Item = usize> + Clone, total: usize) -> bool {
    let share = total / counts.len()..=total.div_ceil(counts.len());
    counts.clone().all(|count| share.contains(&count)) && counts.sum::<usize>() == total
}

/// An address that no earlier call has returned. The kernel may choose a port again before its process listens on it.
fn free_address() -> Result<String> {
    static USED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    for _ in 0..BINDS_MAX {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        if USED.lock().unwrap_or_else(PoisonError::into_inner).insert(address.port()) {
            return Ok(address.to_string());
        }
    }
    Err(anyhow!("there is no free port on 127.0.0.1"))
}
