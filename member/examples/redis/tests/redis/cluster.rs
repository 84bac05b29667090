//! Processes of the example, and their clients.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use raftring_testkit::{Need, PATIENCE, Process, own_host, skip, wait_until};
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-redis");
const TOKEN: &str = "the-token-of-the-tests";

pub(crate) fn has_redis_tools() -> bool {
    let is_installed = Command::new("redis-cli").arg("--version").output().is_ok();
    if !is_installed {
        skip(Need::RedisTools, "no redis-cli (Debian: apt-get install redis-tools)");
    }
    is_installed
}

pub(crate) fn ctl_program() -> PathBuf {
    let path = Path::new(PROGRAM).with_file_name("raftring-ctl");
    assert!(path.exists(), "raftring-ctl is not built: run `cargo build -p raftring-ctl` first");
    path
}

/// Returns the output of a command that must succeed.
#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The files in a directory and below it.
pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

fn encode(request: &str) -> String {
    let words = Vec::from_iter(request.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
    format!("*{}\r\n{}", words.len(), words.concat())
}

/// The addresses and directories of a cluster. Members are numbered from 0.
pub(crate) struct Cluster {
    host: String,
    initial_members: usize,
    pub(crate) shards: u16,
    root: TempDir,
}

impl Cluster {
    pub(crate) fn new(initial_members: usize, shards: u16) -> Self {
        Self {
            host: own_host().to_string(),
            initial_members,
            shards,
            root: TempDir::new().expect("a directory"),
        }
    }

    pub(crate) fn url(&self, at: usize) -> String {
        format!("http://{}:238{at}", self.host)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// The size of the files of a member's database.
    pub(crate) fn database_bytes(&self, at: usize) -> u64 {
        files_in(&self.path(&format!("{at}/database"))).iter().flat_map(fs::metadata).map(|it| it.len()).sum()
    }

    pub(crate) fn command(&self, at: usize) -> Command {
        self.command_of(Path::new(PROGRAM), at)
    }

    pub(crate) fn command_of(&self, program: &Path, at: usize) -> Command {
        let members = Vec::from_iter((0..self.initial_members).map(|at| self.url(at)));
        let mut command = Command::new(program);
        command
            .env("KV_CLUSTER", "redis")
            .env("KV_DIR", self.path(&at.to_string()))
            .env("KV_URL", self.url(at))
            .env("KV_MEMBERS", members.join(","))
            .env("KV_CLIENT_LISTEN", format!("{}:638{at}", self.host))
            .env("KV_SHARDS", self.shards.to_string())
            .env("KV_TIMEOUT_MS", PATIENCE.as_millis().to_string())
            .env("RAFTRING_TOKEN", TOKEN);
        command
    }

    /// Returns when these members serve clients.
    pub(crate) fn start<const N: usize>(&self, members: [usize; N]) -> [Process; N] {
        self.start_program(Path::new(PROGRAM), members)
    }

    /// Like `start`, with the build of any release.
    pub(crate) fn start_program<const N: usize>(&self, program: &Path, members: [usize; N]) -> [Process; N] {
        let processes = members.map(|at| Process::spawn(&mut self.command_of(program, at)));
        for at in members {
            wait_until("the client port", || self.connect(at).is_some());
            assert_eq!(self.exchange(at, "PING;"), "+PONG\r\n");
        }
        processes
    }

    pub(crate) fn connect(&self, at: usize) -> Option<TcpStream> {
        let socket = TcpStream::connect(format!("{}:638{at}", self.host)).ok()?;
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Some(socket)
    }

    /// Sends all requests before it reads any reply. Each ends with a semicolon, and one space separates its words.
    pub(crate) fn exchange(&self, at: usize, requests: &str) -> String {
        self.exchange_raw(at, &String::from_iter(requests.split_terminator(';').map(encode)))
    }

    /// Sends these bytes, and returns all replies.
    pub(crate) fn exchange_raw(&self, at: usize, requests: &str) -> String {
        let mut socket = self.connect(at).expect("it listens");
        socket.write_all(requests.as_bytes()).expect("it reads all requests");
        socket.shutdown(Shutdown::Write).expect("it is connected");
        let mut replies = String::new();
        socket.read_to_string(&mut replies).expect("it closes the connection");
        replies
    }

    /// Runs `redis-cli` or `redis-benchmark`.
    #[track_caller]
    pub(crate) fn redis(&self, program: &str, at: usize, arguments: &str) -> String {
        let address = ["-h", &self.host, "-p", &format!("638{at}")];
        output_of(Command::new(program).args(address).args(arguments.split(' ')))
    }

    #[track_caller]
    pub(crate) fn ctl(&self, arguments: &str) -> String {
        output_of(&mut self.ctl_command(&ctl_program(), 0, arguments))
    }

    /// The `raftring-ctl` of any release, with this member as its endpoint.
    pub(crate) fn ctl_command(&self, program: &Path, at: usize, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.env("RAFTRING_ENDPOINTS", self.url(at)).env("RAFTRING_TOKEN", TOKEN).current_dir(&self.root);
        command.args(arguments.split(' '));
        command
    }
}
