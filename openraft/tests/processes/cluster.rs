//! Members in separate processes, and their clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use raftring_testkit::{PATIENCE, ProcessCluster, example, own_host, release, wait_for};

/// The arguments of a member, one in each line.
pub(crate) const ARGUMENTS: &str = "RAFTRING_TEST_MEMBER";

/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(40);

/// The version of openraft.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Version {
    V09,
    V010,
    V010WithPreVotes,
    /// The program of the latest release of raftring with this name.
    Released(&'static str),
}

/// Sends requests to the members on one host.
#[derive(Clone)]
pub(crate) struct Client(Ipv4Addr);

impl Client {
    pub(crate) fn address(&self, id: usize) -> String {
        format!("{}:{}", self.0, 5000 + id)
    }

    /// Returns the status and the body of the response.
    fn http(&self, id: usize, request: &str, body: &str) -> io::Result<(u16, String)> {
        let mut stream = TcpStream::connect(self.address(id))?;
        stream.set_read_timeout(Some(PATIENCE / 6))?;
        let len = body.len();
        let head =
            format!("{request} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {len}\r\n\r\n");
        stream.write_all((head + body).as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.ok_or(io::ErrorKind::InvalidData)?, body.to_owned()))
    }

    /// The body of the response, if the request has succeeded.
    pub(crate) fn ask(&self, id: usize, request: &str, body: &str) -> Option<String> {
        self.http(id, request, body).ok().and_then(|(status, body)| (status == 200).then_some(body))
    }

    /// A number in the status of a member.
    pub(crate) fn status(&self, id: usize, name: &str) -> Option<usize> {
        let status = self.ask(id, "GET /status", "")?;
        status.split_whitespace().find_map(|field| field.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
    }
}

pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) members: ProcessCluster,
    /// The version with which each member was last started.
    pub(crate) versions: BTreeMap<usize, Version>,
    /// The name of the cluster.
    pub(crate) name: &'static str,
}

impl Cluster {
    /// Bootstraps a cluster of the members 1 to 3.
    pub(crate) fn new(version: Version) -> Self {
        let host = own_host();
        let mut cluster = Self {
            client: Client(host),
            members: ProcessCluster::new(host),
            versions: BTreeMap::new(),
            name: "map",
        };
        (1..=3).for_each(|id| cluster.start(id, version));
        let nodes: String = (1..=3).map(|id| format!("{id}={} ", cluster.client.address(id))).collect();
        wait_for("the cluster forms", || {
            cluster.client.ask(1, "POST /cluster", &nodes);
            cluster.agreed_leader()
        });
        cluster
    }

    pub(crate) fn file(&self, id: usize) -> PathBuf {
        self.members.path(&format!("{id}.redb"))
    }

    /// Starts a member. Its file is created only before its first start.
    pub(crate) fn start(&mut self, id: usize, version: Version) {
        let (file, member) = (self.file(id).display().to_string(), id.to_string());
        if self.versions.insert(id, version).is_none() {
            let create: &[&str] = match version {
                // The programs of 0.10.0 store their IDs at the first start.
                Version::Released(_) => &["create", &file],
                _ => &["create", self.name, &member, &file],
            };
            assert!(Self::command(version, create).status().expect("it starts").success());
        }
        let arguments = [self.name, &member, &self.client.address(id), &file];
        self.members.spawn(id, &mut Self::command(version, &arguments));
    }

    fn command(version: Version, arguments: &[&str]) -> Command {
        let mut command = Command::new("bash");
        // A write beyond the limit on the size of files fails without a signal, as on a full disk.
        // `cat` writes the log, because it has no such limit.
        command.args(["-c", r#"trap '' XFSZ; exec "$@" 2> >(cat >&2)"#, "bash"]).stdout(Stdio::null());
        if version == Version::V09 {
            command.arg(example("member_09")).args(arguments);
        } else if let Version::Released(name) = version {
            command.arg(release::program(name).expect("it is built")).args(arguments);
        } else {
            command.arg(std::env::current_exe().expect("this program"));
            command.args(["--exact", "member", "--nocapture"]).env(ARGUMENTS, arguments.join("\n"));
        }
        if version == Version::V010WithPreVotes {
            command.env("PRE_VOTE", "1");
        }
        command
    }

    /// Kills a member. It must not have exited or panicked before.
    pub(crate) fn kill(&mut self, id: usize) {
        self.members.kill(id);
        assert!(!self.members.log(id).contains("panicked"), "member {id} with {:?}", self.versions[&id]);
    }

    fn agreed_leader(&self) -> Option<usize> {
        let running = self.members.running();
        let named = running.iter().map(|id| self.client.status(*id, "leader"));
        let named: BTreeSet<usize> = named.collect::<Option<_>>()?;
        named.first().copied().filter(|leader| named.len() == 1 && running.contains(leader))
    }

    /// Waits until all members that run follow one of them.
    pub(crate) fn leader(&self) -> usize {
        wait_for("all members agree on a leader", || self.agreed_leader())
    }

    /// Repeats a request until a leader has done it.
    pub(crate) fn change(&self, request: &str, body: &str) {
        wait_for(request, || {
            self.members.running().iter().find_map(|id| self.client.ask(*id, request, body))
        });
    }

    /// Runs `work` while clients write, and checks that each member then has every acknowledged write.
    pub(crate) fn under_load(&mut self, load: Load, work: impl FnOnce(&mut Self, &Load)) -> Writes {
        let client = self.client.clone();
        let writes = thread::scope(|scope| {
            let (load, client, stop) = (&load, &client, StopOnDrop(&load));
            let writers: Vec<_> = (1..=3).map(|id| scope.spawn(move || write(id, client, load))).collect();
            load.wait_for_writes();
            work(self, load);
            load.wait_for_writes();
            drop(stop);
            let writes = writers.into_iter().map(|writer| writer.join().expect("no panic"));
            writes.fold(Writes::default(), |mut all, mut more| {
                all.keys.append(&mut more.keys);
                Writes { keys: all.keys, longest_pause: all.longest_pause.max(more.longest_pause) }
            })
        });
        for id in self.members.running() {
            self.check(id, &writes);
        }
        writes
    }

    /// Waits until a member has these writes.
    pub(crate) fn check(&self, id: usize, writes: &Writes) {
        wait_for(format!("member {id} has all acknowledged writes"), || {
            let map = self.client.ask(id, "GET /map", "")?;
            let found: BTreeSet<_> = map.lines().collect();
            writes.keys.iter().all(|key| found.contains(&*format!("{key}={key}"))).then_some(())
        });
    }
}

/// What the writers share.
#[derive(Default)]
pub(crate) struct Load {
    /// The acknowledged writes of each client between two steps of a test.
    step: u64,
    /// The pause of a client after each.
    pause: Duration,
    /// Of each client.
    acknowledged: [AtomicU64; 3],
    is_over: AtomicBool,
}

impl Load {
    /// Writes are in flight at any time.
    pub(crate) fn heavy() -> Self {
        Self { step: 14, ..Self::default() }
    }

    /// For tests with many steps: a write costs each member milliseconds of CPU time in a debug build.
    pub(crate) fn light() -> Self {
        Self { step: 2, pause: Duration::from_millis(80), ..Self::default() }
    }

    /// Waits for further writes of each client, however slowly they come. So no pause of a client spans two steps.
    pub(crate) fn wait_for_writes(&self) {
        let goals = self.acknowledged.each_ref().map(|count| count.load(Ordering::Relaxed) + self.step);
        for (count, goal) in self.acknowledged.iter().zip(goals) {
            let acknowledged = || count.load(Ordering::Relaxed);
            while acknowledged() < goal {
                let before = acknowledged();
                wait_for("a write is acknowledged", || (acknowledged() > before).then_some(()));
            }
        }
    }
}

/// Stops the writers, also if the test fails.
struct StopOnDrop<'a>(&'a Load);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

/// Acknowledged writes. Each has its own key, which is also its value.
#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) keys: Vec<String>,
    pub(crate) longest_pause: Duration,
}

/// Writes at one member after the other, and reads some writes at the next one.
fn write(writer: usize, client: &Client, load: &Load) -> Writes {
    let (mut writes, mut last, mut at) = (Writes::default(), Instant::now(), writer);
    while !load.is_over.load(Ordering::Relaxed) {
        let key = format!("{writer}-{}", writes.keys.len());
        let written = client.ask(at, &format!("PUT /map/{key}"), &key);
        at = at % 3 + 1;
        if written.is_some() {
            writes.longest_pause = writes.longest_pause.max(last.elapsed());
            last = Instant::now();
            if writes.keys.len().is_multiple_of(4) {
                let read = client.http(at, &format!("GET /map/{key}"), "");
                assert!(!matches!(read, Ok((404, _))), "member {at} has not seen the write of {key}");
            }
            writes.keys.push(key);
            load.acknowledged[writer - 1].fetch_add(1, Ordering::Relaxed);
        }
        thread::sleep(if written.is_some() { load.pause } else { PAUSE });
    }
    writes
}
