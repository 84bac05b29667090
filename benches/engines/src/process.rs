//! A benchmark starts itself as a child process. The child gets its task in a variable, and both ends exchange lines of JSON.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde::{Serialize, de::DeserializeOwned};

const TASK_VARIABLE: &str = "RAFTRING_ENGINES_TASK";

/// A child process, which is killed when this value is dropped.
pub struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

/// Returns the task of this process, if it is a child.
pub fn task<T: DeserializeOwned>() -> Result<Option<T>> {
    Ok(env::var(TASK_VARIABLE).ok().map(|task| serde_json::from_str(&task)).transpose()?)
}

/// Sends a response to the parent process.
pub fn respond(response: &impl Serialize) {
    println!("{}", serde_json::json!(response));
}

impl Process {
    /// Starts a command that runs this program.
    pub fn start(command: &mut Command, task: &impl Serialize) -> Result<Self> {
        command.env(TASK_VARIABLE, serde_json::to_string(task)?).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child =
            command.spawn().with_context(|| format!("cannot start {:?}", command.get_program()))?;
        let output = BufReader::new(child.stdout.take().context("the output is piped")?);
        Ok(Self { child, output })
    }

    /// Writes a request to the standard input of the child.
    pub fn send(&mut self, request: &impl Serialize) -> Result<()> {
        let input = self.child.stdin.as_mut().context("the input is piped")?;
        Ok(writeln!(input, "{}", serde_json::to_string(request)?)?)
    }

    /// Waits for the next response of the child.
    pub fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "a child process has exited");
        Ok(serde_json::from_str(&line)?)
    }

    /// Returns the CPU time of all threads of the child.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let mut nanos = 0;
        for thread in fs::read_dir(format!("/proc/{}/task", self.child.id()))? {
            let stat = fs::read_to_string(thread?.path().join("schedstat"))?;
            nanos += stat.split_whitespace().next().context("schedstat is empty")?.parse::<u64>()?;
        }
        Ok(nanos as f64 / 1e9)
    }

    /// Returns the resident memory of the child.
    pub fn memory_mib(&self) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
        Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
