//! Processes of the example, and their clients.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::Command;

use raftring_testkit::{Ctl, Need, PATIENCE, ProcessCluster, TOKEN, own_host, skip, todays_ctl, wait_until};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-redis");

pub(crate) fn has_redis_tools() -> bool {
    let is_installed = Command::new("redis-cli").arg("--version").output().is_ok();
    if !is_installed {
        skip(Need::RedisTools, "no redis-cli (Debian: apt-get install redis-tools)");
    }
    is_installed
}

/// Returns the output of a command that must succeed.
#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs `redis-cli` or `redis-benchmark` at a member of the cluster on this host.
#[track_caller]
pub(crate) fn redis_tool(program: &str, host: Ipv4Addr, at: usize, arguments: &str) -> String {
    output_of(Command::new(program).args(format!("-h {host} -p 638{at} {arguments}").split(' ')))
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

pub(crate) struct Cluster {
    local: ProcessCluster,
    initial_members: usize,
    pub(crate) shards: u16,
}

impl Cluster {
    pub(crate) fn new(initial_members: usize, shards: u16) -> Self {
        Self::on(own_host(), initial_members, shards)
    }

    pub(crate) fn on(host: Ipv4Addr, initial_members: usize, shards: u16) -> Self {
        Self { local: ProcessCluster::new(host), initial_members, shards }
    }

    /// Returns a cluster of one member, which serves clients.
    pub(crate) fn of_one(shards: u16) -> Self {
        let mut cluster = Self::new(1, shards);
        cluster.start(&[0]);
        cluster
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
            .env("KV_DIR", self.directory(at))
            .env("KV_URL", self.url(at))
            .env("KV_MEMBERS", members.join(","))
            .env("KV_CLIENT_LISTEN", format!("{}:638{at}", self.host()))
            .env("KV_SHARDS", self.shards.to_string())
            .env("KV_TIMEOUT_MS", PATIENCE.as_millis().to_string())
            .env("RAFTRING_TOKEN", TOKEN);
        command
    }

    /// Returns when these members serve clients.
    pub(crate) fn start(&mut self, members: &[usize]) {
        self.start_program(Path::new(PROGRAM), members);
    }

    /// Like `start`, with the build of any release.
    pub(crate) fn start_program(&mut self, program: &Path, members: &[usize]) {
        for &at in members {
            let mut command = self.command_of(program, at);
            self.spawn(at, &mut command);
        }
        for &at in members {
            self.wait_for_clients(at);
        }
    }

    /// Returns when a member that was started serves clients.
    pub(crate) fn wait_for_clients(&mut self, at: usize) {
        wait_until("the client port", || {
            self.assert_runs(at);
            self.connect(at).is_some()
        });
        assert_eq!(self.exchange(at, "PING;"), "+PONG\r\n");
    }

    pub(crate) fn connect(&self, at: usize) -> Option<TcpStream> {
        let socket = TcpStream::connect(format!("{}:638{at}", self.host())).ok()?;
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

    /// Runs today's `raftring-ctl` once. The command must succeed.
    #[track_caller]
    pub(crate) fn ctl(&self, arguments: &str) -> String {
        output_of(&mut Ctl::new(&todays_ctl(), self, 0).command(&Vec::from_iter(arguments.split(' '))))
    }
}

impl Deref for Cluster {
    type Target = ProcessCluster;

    fn deref(&self) -> &ProcessCluster {
        &self.local
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut ProcessCluster {
        &mut self.local
    }
}
