//! Child processes.

use std::fmt::{self, Display, Formatter};
use std::io::{self, BufRead, BufReader, Write};
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{Receiver, channel};
use std::{env, fs, thread};

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::wait_for;

/// Returns the path of an example that cargo has built together with this test.
#[track_caller]
pub fn example(name: &str) -> PathBuf {
    built(&format!("examples/{name}"), "--examples")
}

/// Returns the path of the `raftring-ctl` that cargo has built together with this test.
#[track_caller]
pub fn todays_ctl() -> PathBuf {
    built("raftring-ctl", "-p raftring-ctl")
}

/// Another program of the workspace, which must be built with these flags.
#[track_caller]
pub fn built(name: &str, cargo_flags: &str) -> PathBuf {
    let test = env::current_exe().expect("the path of this test");
    // The test is somewhere below the directory of the profile. cargo does not promise how deep.
    let path = test.ancestors().map(|directory| directory.join(name)).find(|path| path.is_file());
    let Some(path) = path else { panic!("{name} is not built: run `cargo build {cargo_flags}` first") };
    path
}

/// A child process, which gets SIGKILL when it is dropped. It displays as its command line.
#[derive(Debug)]
pub struct Process {
    child: Child,
    command_line: String,
}

impl Process {
    /// Starts the command, with the input and the outputs that are set there.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        let command_line = format!("{command:?}");
        match command.spawn() {
            Ok(child) => Self { child, command_line },
            Err(error) => panic!("{command_line} does not start: {error}"),
        }
    }

    /// Returns the lines of its output, which must be a pipe. A thread reads them, so the process never waits for the test.
    pub fn take_lines(&mut self) -> Receiver<String> {
        let output = BufReader::new(self.child.stdout.take().expect("the output is a pipe"));
        let (sender, lines) = channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        lines
    }

    /// Writes a line to its input, which must be a pipe. That fails if the process has exited.
    pub fn tell(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.child.stdin.as_mut().expect("the input is a pipe"), "{line}")
    }

    /// Closes its input.
    pub fn close_input(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Sends a signal.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it has not been waited for");
    }

    /// Sends SIGKILL, and returns when the process is gone.
    pub fn kill(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Returns a number from one of its files in `/proc`, such as `VmHWM:` from `status`.
    #[track_caller]
    pub fn figure(&self, file: &str, name: &str) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.child.id())).expect("it runs");
        let rest = text.lines().find_map(|line| line.strip_prefix(name)).expect("a line");
        rest.split_whitespace().next().and_then(|number| number.parse().ok()).expect("a number")
    }

    /// Returns `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is our child")
    }

    /// Waits until it exits.
    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        wait_for(format!("the exit of {self}"), || self.exit_status())
    }
}

impl Display for Process {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.command_line)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_process_answers_and_is_gone_when_it_is_dropped() {
        let mut cat = Process::spawn(Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()));
        let lines = cat.take_lines();
        cat.tell("hello").expect("it runs");
        assert_eq!(lines.recv().as_deref(), Ok("hello"));
        let directory = format!("/proc/{}", cat.id());
        drop(cat);
        assert!(!Path::new(&directory).exists());
    }
}
