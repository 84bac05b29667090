//! A cluster of servers, and its clients.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use raftring_testkit::{ProcessCluster, own_host, wait_for, wait_until, wait_within};

pub(crate) const SERVER: &str = env!("CARGO_BIN_EXE_raft-rs-on-tokio");
pub(crate) const NAME: &str = "test";

/// The server keeps so many entries.
const KEPT: u64 = 500;

/// The HTTP port of one member.
#[derive(Clone)]
pub(crate) struct Client(String);

impl Client {
    /// Returns the status and the body of the response.
    pub(crate) fn request(&self, request: &str, body: &[u8]) -> io::Result<(u16, String)> {
        let mut socket = TcpStream::connect(&self.0)?;
        let head = format!("{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        socket.write_all(&[head.as_bytes(), body].concat())?;
        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        Ok((status, body.to_owned()))
    }

    /// Returns the body of a response with status 200.
    pub(crate) fn call(&self, request: &str, body: &[u8]) -> Option<String> {
        self.request(request, body).ok().filter(|(status, _)| *status == 200).map(|(_, body)| body)
    }

    /// Returns the first status that is not 503, which leaves the outcome open.
    pub(crate) fn outcome(&self, request: &str) -> u16 {
        wait_for(request, || {
            self.request(request, b"").ok().map(|(status, _)| status).filter(|it| *it != 503)
        })
    }

    pub(crate) fn until_done(&self, request: &str, body: &[u8]) -> String {
        wait_for(request, || self.call(request, body))
    }

    pub(crate) fn status(&self, name: &str) -> String {
        let status = self.until_done("GET /status", b"");
        status.lines().find_map(|line| line.strip_prefix(name)).expect("a line").trim().to_owned()
    }

    pub(crate) fn number(&self, name: &str) -> u64 {
        self.status(name).parse().expect("a number")
    }
}

/// A member's ID is its number in the cluster.
pub(crate) struct Cluster(pub(crate) ProcessCluster);

impl Cluster {
    pub(crate) fn new() -> Self {
        Self(ProcessCluster::new(own_host()))
    }

    pub(crate) fn client(&self, id: usize) -> Client {
        Client(format!("{}:808{id}", self.0.host()))
    }

    /// The flags that both the creation and each start of a member have.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>, cluster: &str, id: usize) -> Command {
        let mut command = Command::new(program);
        command.args(["--cluster", cluster, "--id", &id.to_string(), "--url", &self.0.url(id)]);
        command.arg("--directory").arg(self.0.directory(id));
        command
    }

    pub(crate) fn create(&self) -> Output {
        self.command(SERVER, NAME, 1).arg("--create").output().expect("it starts")
    }

    pub(crate) fn start_with(&mut self, mut command: Command, id: usize) {
        command.args(["--clients", &self.client(id).0]);
        self.0.spawn(id, &mut command);
    }

    /// The members after the first one join through member `seed`, unless they have joined before.
    pub(crate) fn start_through(&mut self, id: usize, seed: usize) {
        let mut command = self.command(SERVER, NAME, id);
        if id != 1 {
            command.args(["--join", &self.0.url(seed)]);
        }
        self.start_with(command, id);
    }

    pub(crate) fn start(&mut self, id: usize) {
        self.start_through(id, 1);
    }

    /// No client writes meanwhile. Each member joins through the one before it, which usually is a follower.
    pub(crate) fn with_voters(count: usize) -> Self {
        let mut cluster = Self::new();
        assert!(cluster.create().status.success());
        for id in 1..=count {
            cluster.start_through(id, id - 1);
            cluster.wait_for_voters(id);
        }
        cluster
    }

    /// Waits until the last of the members from 1 on knows that all of them are voters.
    pub(crate) fn wait_for_voters(&self, count: usize) {
        let voters = format!("{:?}", Vec::from_iter(1..=count));
        wait_within(Duration::from_secs(300), &voters, || self.client(count).status("voters") == voters);
    }

    /// Returns a member that takes itself for the leader.
    pub(crate) fn leader(&self) -> usize {
        let leads = |id: &usize| self.client(*id).number("leader") == *id as u64;
        wait_for("a leader", || self.0.running().into_iter().find(leads))
    }

    /// Starts a member that must refuse to run, with this text in its message.
    #[track_caller]
    pub(crate) fn assert_refused(&mut self, command: Command, id: usize, text: &str) {
        let before = self.count_lines(id, text);
        self.start_with(command, id);
        assert_eq!(self.0.wait(id).code(), Some(1));
        assert_eq!(self.count_lines(id, text), before + 1, "{text}");
    }

    /// Runs `work` while clients write to this member. Then all acknowledged writes must be there.
    pub(crate) fn under_writes(&mut self, id: usize, work: impl FnOnce(&mut Self)) {
        let client = self.client(id);
        let is_over = AtomicBool::new(false);
        let next = AtomicU64::new(0);
        let write = || {
            let mut acknowledged = Vec::new();
            while !is_over.load(Relaxed) {
                let number = next.fetch_add(1, Relaxed);
                acknowledged.extend(client.call(&format!("PUT /keys/{number}"), b"small").map(|_| number));
                thread::sleep(Duration::from_millis(5));
            }
            acknowledged
        };
        let acknowledged: Vec<u64> = thread::scope(|scope| {
            let writers = [(); 8].map(|()| scope.spawn(write));
            let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(self)));
            is_over.store(true, Relaxed);
            worked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            writers.into_iter().flat_map(|writer| writer.join().expect("no panic")).collect()
        });
        let last = self.client(*self.0.running().last().expect("a member"));
        for number in acknowledged.iter().step_by(acknowledged.len() / 50 + 1) {
            assert_eq!(last.until_done(&format!("GET /keys/{number}"), b""), "small");
        }
        self.wait_for_equal_maps();
    }

    pub(crate) fn wait_for_equal_maps(&self) {
        wait_until("all members have the same map", || {
            let digest = |id| self.client(id).until_done("GET /digest", b"");
            let digests = Vec::from_iter(self.0.running().into_iter().map(digest));
            digests.iter().all(|digest| *digest == digests[0])
        });
    }

    pub(crate) fn wait_for_compaction(&self) {
        wait_until("the log is compacted", || self.client(1).number("first") > KEPT / 2);
    }

    pub(crate) fn count_lines(&self, id: usize, text: &str) -> usize {
        self.0.log(id).lines().filter(|line| line.contains(text)).count()
    }
}
