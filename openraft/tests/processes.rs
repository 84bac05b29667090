//! `examples/three_processes.rs` under load, while its members are killed and restarted.

#[path = "../examples/three_processes.rs"]
#[expect(dead_code, reason = "`main` is that of the example")]
mod program;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The arguments of a member, separated by spaces.
const ARGUMENTS: &str = "RAFTRING_TEST_MEMBER";

const PATIENCE: Duration = Duration::from_secs(60);

/// Acknowledged writes before each kill, and after the last one.
const WRITES: u64 = 100;

/// The test program is also the program of its members.
#[test]
fn member() {
    if let Ok(arguments) = std::env::var(ARGUMENTS) {
        program::run(&arguments.split(' ').map(str::to_owned).collect::<Vec<_>>())
            .expect("it runs until it is killed");
    }
}

struct Cluster {
    folder: PathBuf,
    members: BTreeMap<u64, Child>,
}

/// An address of this test alone, whatever else runs on the machine.
fn address(id: u64) -> String {
    let process = std::process::id();
    format!("127.{}.{}.{id}:5000", 1 + process / 250 % 250, 1 + process % 250)
}

impl Cluster {
    fn start(&mut self, id: u64) {
        let file = self.folder.join(format!("{id}.redb"));
        let arguments = format!("{id} {} {}", address(id), file.display());
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        let child = command.args(["--exact", "member", "--nocapture"]).env(ARGUMENTS, arguments).spawn();
        self.members.insert(id, child.expect("it starts"));
    }

    /// Ends a member without a warning.
    fn kill(&mut self, id: u64) {
        let mut member = self.members.remove(&id).expect("it runs");
        member.kill().expect("it is a child");
        member.wait().expect("it has ended");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in self.members.values_mut() {
            let _ = member.kill();
            let _ = member.wait();
        }
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// One request; returns the status, the `Location` and the body of the response.
fn http(address: &str, request: &str, body: &str) -> io::Result<(u16, String, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE / 3))?;
    let len = body.len();
    write!(
        stream,
        "{request} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {len}\r\n\r\n{body}"
    )?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status =
        head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
    let location = head.lines().find_map(|line| line.strip_prefix("Location: http://")).unwrap_or_default();
    Ok((status, location.split('/').next().unwrap_or_default().to_owned(), body.to_owned()))
}

/// What the writers share.
#[derive(Default)]
struct Load {
    acknowledged: AtomicU64,
    is_over: AtomicBool,
}

impl Load {
    /// Waits for [`WRITES`] more writes, however slowly they come.
    fn wait_for_writes(&self) {
        let acknowledged = || self.acknowledged.load(Ordering::Relaxed);
        let goal = acknowledged() + WRITES;
        while acknowledged() < goal {
            let before = acknowledged();
            wait_until("a write is acknowledged", || acknowledged() > before);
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

/// Writes until told to stop, and returns the last number that was acknowledged for each key.
fn write(writer: usize, load: &Load) -> BTreeMap<String, u64> {
    let (mut acknowledged, mut to) = (BTreeMap::new(), address(1));
    for number in 0_u64.. {
        let key = format!("{writer}-{}", number % 100);
        let mut turn = 0;
        loop {
            if load.is_over.load(Ordering::Relaxed) {
                return acknowledged;
            }
            match http(&to, &format!("PUT /map/{key}"), &number.to_string()) {
                Ok((200, ..)) => break,
                Ok((307, leader, _)) => to = leader,
                _ => {
                    turn += 1;
                    to = address(turn % 3 + 1);
                    thread::sleep(Duration::from_millis(20));
                }
            }
        }
        acknowledged.insert(key, number);
        load.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    acknowledged
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "{what}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn leader() -> Option<u64> {
    let told = (1..=3).filter_map(|id| http(&address(id), "GET /leader", "").ok()?.2.trim().parse().ok());
    let told: Vec<u64> = told.collect();
    (told.len() == 3 && told[0] > 0 && told.iter().all(|id| *id == told[0])).then(|| told[0])
}

#[test]
fn no_acknowledged_write_is_lost_when_members_are_killed() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("processes-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let mut cluster = Cluster { folder, members: BTreeMap::new() };
    (1..=3).for_each(|id| cluster.start(id));
    let nodes = (1..=3).map(|id| format!("{id}={}", address(id))).collect::<Vec<_>>().join(" ");
    wait_until("the cluster forms", || {
        // A request that has timed out may have formed it.
        matches!(http(&address(1), "POST /cluster", &nodes), Ok((200, ..))) || leader().is_some()
    });
    let load = Load::default();
    let acknowledged: Vec<_> = thread::scope(|scope| {
        let stop = StopOnDrop(&load);
        let writers: Vec<_> = (0..4)
            .map(|writer| {
                scope.spawn({
                    let load = &load;
                    move || write(writer, load)
                })
            })
            .collect();
        // Twice the leader, and once a follower.
        for round in 0..3 {
            load.wait_for_writes();
            let mut killed = None;
            wait_until("all members agree on a leader", || {
                killed = leader();
                killed.is_some()
            });
            let killed = killed.expect("it was found");
            let killed = if round == 1 { killed % 3 + 1 } else { killed };
            cluster.kill(killed);
            thread::sleep(Duration::from_millis(300));
            cluster.start(killed);
        }
        wait_until("all members are back", || leader().is_some());
        load.wait_for_writes();
        drop(stop);
        writers.into_iter().map(|writer| writer.join().expect("no panic")).collect()
    });
    let last: u64 = acknowledged.iter().flat_map(BTreeMap::values).max().copied().unwrap_or_default();
    assert!(last > 20, "the members were under load: {last}");
    let check = |id| {
        for (key, number) in acknowledged.iter().flatten() {
            // The last write of each writer may have been applied without an acknowledgement.
            wait_until(&format!("member {id} has {key}={number}"), || {
                let found = http(&address(id), &format!("GET /map/{key}"), "");
                found.is_ok_and(|(_, _, found)| found.parse::<u64>().is_ok_and(|found| found >= *number))
            });
        }
    };
    (1..=3).for_each(check);
    // What a member has served it serves again, without the others.
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start(1);
    check(1);
}
