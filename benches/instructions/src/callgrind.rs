//! Runs a server under callgrind, and reads what it has executed for each message.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader};
use std::process::{self, Child, Command, Stdio};
use std::{env, fs, thread};

use anyhow::{Context as _, Result, ensure};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};
use tempfile::TempDir;

/// The first argument of the server's process.
pub(crate) const SERVE: &str = "--serve";

const MESSAGES: u64 = 8_000;

/// An instruction that runs less often belongs to the start or to a timer, whose share would depend on the machine's speed.
const EXECUTIONS_MIN: u64 = MESSAGES / 20;

const CACHE_LINE_BYTES: u64 = 64;

const PR_GET_AUXV: u64 = 0x4155_5856;

pub(crate) struct Server {
    process: Child,
    output: TempDir,
    pub(crate) port: u16,
}

/// The threads that count.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Threads {
    All,
    /// The core of an engine has no part in a message. Without io_uring its epoll still wakes it now and then.
    Main,
}

pub(crate) struct Profile {
    /// The instructions of each function for one message, the most first.
    pub(crate) functions: Vec<(f64, String)>,
    pub(crate) code_bytes: u64,
}

/// valgrind cannot run io_uring, and lets `PR_GET_AUXV` name a vDSO that it has removed. The servers inherit this filter.
pub(crate) fn refuse_unsupported_calls() -> Result<()> {
    let is_auxv = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?;
    let calls =
        [(libc::SYS_io_uring_setup, Vec::new()), (libc::SYS_prctl, vec![SeccompRule::new(vec![is_auxv])?])];
    let refusal = SeccompAction::Errno(libc::ENOSYS as u32);
    let filter =
        SeccompFilter::new(calls.into(), SeccompAction::Allow, refusal, env::consts::ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}

/// The server exits when its input is closed, and callgrind then writes the counts.
pub(crate) fn exit_with_parent() {
    thread::spawn(|| {
        let _ = io::stdin().read_line(&mut String::new());
        process::exit(0);
    });
}

impl Server {
    pub(crate) fn start(design: &str, client_port: u16) -> Result<Self> {
        let output = TempDir::new()?;
        let mut process = Command::new("valgrind")
            .args(["--quiet", "--tool=callgrind", "--dump-instr=yes", "--dump-line=no"])
            .args(["--compress-pos=no", "--compress-strings=no", "--separate-threads=yes"])
            .arg(format!("--callgrind-out-file={}/thread", output.path().display()))
            .arg(env::current_exe()?)
            .args([SERVE, design, &client_port.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("valgrind does not start: install it")?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().context("the server has no output")?).read_line(&mut line)?;
        Ok(Self { process, output, port: line.trim().parse().context("the server has not started")? })
    }

    /// Calls `exchange` with the number of each message.
    pub(crate) fn exchange_all(&self, mut exchange: impl FnMut(u64) -> Result<()>) -> Result<()> {
        for number in 0..MESSAGES {
            while self.is_running()? {
                thread::sleep(std::time::Duration::from_micros(20));
            }
            exchange(number)?;
        }
        Ok(())
    }

    fn is_running(&self) -> Result<bool> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.process.id()))?.flatten();
        Ok(threads.flat_map(|it| fs::read_to_string(it.path().join("stat"))).any(|it| it.contains(") R ")))
    }

    pub(crate) fn finish(mut self, threads: Threads) -> Result<Profile> {
        ensure!(self.process.wait()?.success(), "the server has failed");
        let mut text = String::new();
        for file in fs::read_dir(self.output.path())?.flatten() {
            if threads == Threads::All || file.file_name() == "thread-01" {
                text += &fs::read_to_string(file.path())?;
            }
        }
        let mut functions = BTreeMap::<_, f64>::new();
        let mut cache_lines = BTreeSet::new();
        for ((object, address), (function, executions)) in parse(&text)? {
            if executions >= EXECUTIONS_MIN && !object.contains("/ld-") {
                *functions.entry(function).or_default() += executions as f64 / MESSAGES as f64;
                cache_lines.insert((object, address / CACHE_LINE_BYTES));
            }
        }
        let mut functions =
            Vec::from_iter(functions.into_iter().map(|(name, count)| (count, name.to_owned())));
        functions.sort_by(|one, other| other.0.total_cmp(&one.0));
        ensure!(!functions.is_empty(), "callgrind has counted nothing");
        Ok(Profile { functions, code_bytes: cache_lines.len() as u64 * CACHE_LINE_BYTES })
    }
}

/// The function and the executions of each instruction, by its object file and its address.
type Executions<'a> = BTreeMap<(&'a str, u64), (&'a str, u64)>;

fn parse(text: &str) -> Result<Executions<'_>> {
    let mut executions = Executions::new();
    let mut object = "";
    let mut function = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        match line.split_once(['=', ' ']) {
            Some(("ob", name)) => object = name,
            Some(("fn", name)) => function = name,
            // The next line has the cost of the callee, which is listed by itself too.
            Some(("calls", _)) => _ = lines.next(),
            Some((address, count)) if address.starts_with("0x") => {
                let place = (object, u64::from_str_radix(&address[2..], 16)?);
                executions.entry(place).or_insert((function, 0)).1 += count.parse::<u64>()?;
            }
            _ => {}
        }
    }
    Ok(executions)
}
