//! The index, the term and the time of each write, in the data directories and the backup of `0.3.0.tar.gz`.
//!
//! A program built against bc0ce962 wrote it, with [`Lines`] and [`config`]:
//!
//! 1. Voters 0 and 1 bootstrap, and read replica 2 joins. A client writes number 7 in a pack.
//! 2. Each member takes a snapshot. That of member 1 is `backup`, and its state is `backup.txt`.
//! 3. Read replica 3 joins, and the leadership moves to voter 1. A second client writes number 1 in a pack. Packs of up to 1,024
//!    writes follow, and a write that is too large for a pack. The cluster allows `http://allowed:1`.
//! 4. The state is `state.txt`. The process is killed, and leaves the data directories `0` to `3`.

use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::time::UNIX_EPOCH;

use raftring_member::{ClientId, Config, Entry, Error, Member, StateMachine, inspect, recover, restore};
use raftring_testkit::{PATIENCE, own_host, wait_until};

use crate::unpack;

const ARCHIVE: &str = "0.3.0";

/// Each client with the number of its last write. The backup has only the first.
const CLIENTS: [(ClientId, u64); 2] = [(ClientId(7), 7), (ClientId(71), 1)];
const BACKUP_INDEX: u64 = 68;

/// A line for each write: its index, term, time and data.
#[derive(Default)]
struct Lines(String);

impl StateMachine for Lines {
    type Answer = u64;

    fn apply(&mut self, write: Entry<'_>) -> u64 {
        let time = write.time.duration_since(UNIX_EPOCH).expect("a later time").as_micros();
        self.0 += &format!("{} {} {time} {}\n", write.index, write.term, String::from_utf8_lossy(write.data));
        write.index
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(self.0.as_bytes())
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        io::read_to_string(from).map(Self)
    }
}

fn url(at: usize) -> String {
    format!("http://127.0.59.2:2380{at}")
}

fn config(at: usize) -> Config {
    let mut config = Config::new("lines", url(at), [url(0), url(1)]);
    (config.timeout, config.log_bytes, config.votes) = (PATIENCE, 256 << 10, at < 2);
    config
}

/// A cluster of one at a free address.
fn alone() -> Config {
    let mut config = Config::new("lines", format!("http://{}:23800", own_host()), [""; 0]);
    config.timeout = PATIENCE;
    config
}

/// The member has exactly this state, knows these clients, and takes a write with a later index.
fn check(member: &Member<Lines>, state: &str, clients: &[(ClientId, u64)]) {
    assert!(member.read(|lines| lines.0.clone()).wait().expect("a read") == state);
    for (client, number) in clients {
        assert_eq!(member.write_once(*client, *number, "again").wait(), Err(Error::AppliedBefore));
    }
    let last = state.lines().last().and_then(|line| line.split(' ').next()?.parse().ok());
    let (client, number) = clients[0];
    assert!(member.write_once(client, number + 1, "new").wait().expect("a write") > last.expect("an index"));
}

#[test]
fn the_data_directories_of_0_3_0_open_whole() {
    let root = unpack(ARCHIVE);
    let state = fs::read_to_string(root.path().join("state.txt")).expect("a file");
    let open = |at: usize| Member::open(root.path().join(at.to_string()), config(at), Lines::default());
    // Alone, so that no other member can make up for what this one fails to read.
    for at in 0..4 {
        let member = open(at).expect("a member");
        wait_until(format!("member {at} has the state"), || {
            member.read_stale(|lines| lines.0.clone()).wait().expect("a read") == state
        });
        let status = member.status();
        assert_eq!([status.voters, status.replicas], [[url(0), url(1)], [url(2), url(3)]]);
    }
    let members = [0, 1, 2, 3].map(|at| open(at).expect("a member"));
    check(&members[3], &state, &CLIENTS);
    assert_eq!(members[2].remove("http://allowed:1").wait(), Ok(()));
}

#[test]
fn a_data_directory_of_0_3_0_is_recovered() {
    let (root, config) = (unpack(ARCHIVE), alone());
    let dir = root.path().join("1");
    let found = inspect(&dir).expect("a log");
    assert_eq!((&*found.name, found.url, found.last_term, found.last_index), ("lines", url(1), 3, 21));
    assert_eq!(recover(&dir, &config.url).expect("a log").url, config.url);
    let member = Member::open(dir, config, Lines::default()).expect("a member");
    check(&member, &fs::read_to_string(root.path().join("state.txt")).expect("a file"), &CLIENTS);
}

#[test]
fn the_backup_of_0_3_0_is_restored() {
    let (root, config) = (unpack(ARCHIVE), alone());
    let (dir, backup) =
        (root.path().join("restored"), File::open(root.path().join("backup")).expect("a file"));
    assert_eq!(restore(&dir, &config, backup).expect("a backup"), BACKUP_INDEX);
    let member = Member::open(dir, config, Lines::default()).expect("a member");
    check(&member, &fs::read_to_string(root.path().join("backup.txt")).expect("a file"), &CLIENTS[..1]);
}
