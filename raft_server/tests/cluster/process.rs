//! A child process, and its log.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use raftring_testkit::Process;

/// If a test fails while it has this process, the end of the log is printed.
pub struct LoggedProcess {
    pub process: Process,
    name: String,
    log: PathBuf,
}

impl LoggedProcess {
    /// Starts it; what it says is appended to the file `log`.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Self {
        let file = File::options().create(true).append(true).open(log).expect("a log");
        let other = file.try_clone().expect("a second descriptor");
        let process = Process::spawn(command.stdin(Stdio::null()).stdout(other).stderr(file));
        Self { process, name: name.to_owned(), log: log.to_owned() }
    }

    /// The most memory that it has had resident.
    pub fn peak_memory_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).expect("it runs");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        peak.and_then(|peak| peak.trim().parse().ok()).expect("a number")
    }
}

impl Drop for LoggedProcess {
    fn drop(&mut self) {
        self.process.kill();
        if std::thread::panicking() {
            print_end(&self.name, &self.log);
        }
    }
}

/// The last lines of a log.
fn print_end(name: &str, log: &Path) {
    const LINES: usize = 60;
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().collect();
    println!("---- the end of the log of {name}");
    for line in &lines[lines.len().saturating_sub(LINES)..] {
        println!("{line}");
    }
}
