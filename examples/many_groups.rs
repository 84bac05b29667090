//! Multi-raft: a thousand raft groups on three processes. The groups of a process share its links, one thread
//! and one log file. One process is killed and restarted. An application with `raft = "0.7"` uses the feature
//! `raft-rs-any-codec`; in this repository run:
//!
//!     cargo run --release --example many_groups
//!
//! With `-p raftring`, or in the published package, add `--features raft-rs-any-codec,raft/protobuf-codec`.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufRead, BufReader, Write, stdin};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use prost::Message as _;
use raft::eraftpb::{Entry, HardState, Message, Snapshot};
use raft::{RawNode, StateRole, storage::MemStorage};
use raftring::raft_rs::{Inbox, Member, Members, Outbox, entry_from_raft_rs, entry_to_raft_rs, propose};
use raftring::{
    ClusterId, Config, Cores, CoresConfig, Group, GroupId, Level, Listen, LogObserver, Transport, raftpb,
};

type Failure = Box<dyn Error + Send + Sync>;

const GROUPS: u64 = 1_000;
const PROCESSES: u64 = 3;
const TICK: Duration = Duration::from_millis(100);

/// The id of a group's replica on one of the processes.
const fn replica(group: u64, process: u64) -> u64 {
    10 * group + process
}

/// The replica of one group: its raft node, and its copy of the map.
struct Replica {
    node: RawNode<MemStorage>,
    group: Group,
    /// Shared by all replicas of the process.
    outbox: Rc<RefCell<Outbox>>,
    disk: Rc<RefCell<Disk>>,
    map: BTreeMap<String, String>,
}

impl Member for Replica {
    type Storage = MemStorage;
    type Error = Failure;

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }
    fn send(&mut self, messages: Vec<Message>) {
        let added = self.outbox.borrow_mut().add(&mut self.node, &self.group, messages);
        added.expect("settings that etcd has");
    }
    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, _: bool) -> Result<(), Failure> {
        self.disk.borrow_mut().write(self.group.id(), entries, state)?;
        keep(self.node.store(), entries, state)
    }
    fn install(&mut self, _: &Snapshot, _: Option<&HardState>) -> Result<(), Failure> {
        Err("a snapshot, although no replica of this example compacts its log".into())
    }
    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        for entry in entries {
            if let Some((key, value)) = std::str::from_utf8(&entry.data)?.split_once('=') {
                self.map.insert(key.to_owned(), value.to_owned());
            }
        }
        Ok(())
    }
}

fn keep(log: &MemStorage, entries: &[Entry], state: Option<&HardState>) -> Result<(), Failure> {
    let mut log = log.wl();
    if let Some(state) = state {
        log.set_hardstate(state.clone());
    }
    Ok(log.append(entries)?)
}

/// One file with the logs of all groups. Each record holds one write of one group.
struct Disk(File);

impl Disk {
    fn write(&mut self, group: GroupId, entries: &[Entry], state: Option<&HardState>) -> Result<(), Failure> {
        let record = raftpb::Message {
            index: Some(group.0),
            entries: entries.iter().cloned().map(entry_from_raft_rs).collect::<Result<_, _>>()?,
            term: state.map(|state| state.term),
            vote: state.map(|state| state.vote),
            commit: state.map(|state| state.commit),
            ..raftpb::Message::default()
        };
        Ok(self.0.write_all(&record.encode_length_delimited_to_vec())?)
    }

    /// Opens the file, and recovers the logs of the groups. The last record may be torn after a crash. It was
    /// not fsynced, so no message depends on it.
    fn open(path: &Path, logs: &HashMap<GroupId, MemStorage>) -> Result<Self, Failure> {
        let bytes = if path.exists() { std::fs::read(path)? } else { Vec::new() };
        let mut rest = &bytes[..];
        let mut whole = 0;
        while let Ok(record) = raftpb::Message::decode_length_delimited(&mut rest) {
            whole = bytes.len() - rest.len();
            let Some(log) = logs.get(&GroupId(record.index())) else { continue };
            let state = record.term.map(|term| {
                let mut state = HardState::default();
                state.set_term(term);
                state.set_vote(record.vote());
                state.set_commit(record.commit());
                state
            });
            let entries = record.entries.into_iter().map(entry_to_raft_rs).collect::<Result<Vec<_>, _>>()?;
            keep(log, &entries, state.as_ref())?;
        }
        let file = File::options().create(true).append(true).open(path)?;
        file.set_len(whole as u64)?;
        Ok(Self(file))
    }
}

/// Runs one process until stdin is closed. For each input line it prints the number of groups that it leads,
/// the number of writes that it has applied, and a hash of all maps. After `quiet` its leaders stop writing.
fn run(process: u64, folder: &Path, ports: &[String]) -> Result<(), Failure> {
    let cores = Cores::start(&CoresConfig::here(1))?;
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(process, ClusterId::from_name(&cluster));
    config.listen = Listen::Address(format!("127.0.0.1:{}", ports[process as usize - 1]).parse()?);
    config.observer = Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{}: {line}", line.level))?);
    // The transport's own raft group is not used.
    let transport = Transport::start(config, &cores, Arc::new(Inbox::<()>::new()))?.stop_on_drop();
    let others = || (1..=PROCESSES).filter(|other| *other != process);
    for other in others() {
        transport.add_peer(other, [format!("http://127.0.0.1:{}", ports[other as usize - 1])])?;
    }

    let log = |group| {
        let voters: Vec<_> = (1..=PROCESSES).map(|process| replica(group, process)).collect();
        (GroupId(group), MemStorage::new_with_conf_state((voters, vec![])))
    };
    let mut logs: HashMap<_, _> = (1..=GROUPS).map(log).collect();
    let disk = Rc::new(RefCell::new(Disk::open(&folder.join(format!("log-{process}")), &logs)?));
    let outbox = Rc::new(RefCell::new(Outbox::default()));
    let mut members = Members::<Replica, ()>::new(TICK);
    for id in 1..=GROUPS {
        let inbox = members.inbox(GroupId(id));
        let group = transport.open_group(id, replica(id, process), inbox.clone())?;
        others().for_each(|other| group.add_replica(replica(id, other), other));
        let config =
            raft::Config { check_quorum: true, pre_vote: true, ..raft::Config::new(replica(id, process)) };
        let log = logs.remove(&GroupId(id)).expect("each group has one");
        let mut node = RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))?;
        if id % PROCESSES + 1 == process {
            node.campaign()?; // so the leaders are spread
        }
        let (outbox, disk) = (Rc::clone(&outbox), Rc::clone(&disk));
        members.insert(GroupId(id), Replica { node, group, outbox, disk, map: BTreeMap::new() }, inbox);
    }

    let (commands, next_command) = channel();
    thread::spawn(move || stdin().lines().map_while(Result::ok).try_for_each(|line| commands.send(line)));
    let mut is_quiet = false;
    loop {
        let sync = || {
            outbox.borrow_mut().send(&transport); // the followers sync at the same time
            disk.borrow().0.sync_data().expect("the disk works");
        };
        if let Some((id, _, error)) = members.turn(sync, |_, ()| ()).into_iter().next() {
            return Err(format!("group {id}: {error}").into());
        }
        for (_, member) in members.iter_mut().filter(|_| !is_quiet) {
            let last = member.node.raft.raft_log.last_index();
            // One write at a time.
            if member.node.raft.state == StateRole::Leader && last == member.node.raft.raft_log.applied {
                propose(&mut member.node, vec![], format!("key {}={last}", last % 10).into())?;
            }
        }
        outbox.borrow_mut().send(&transport);
        match next_command.try_recv() {
            Ok(command) => {
                is_quiet |= command == "quiet";
                report(&mut members);
            }
            Err(std::sync::mpsc::TryRecvError::Disconnected) => return Ok(()),
            Err(std::sync::mpsc::TryRecvError::Empty) => {}
        }
    }
}

fn report(members: &mut Members<Replica, ()>) {
    let (mut leads, mut applied, mut maps) = (0, 0, BTreeMap::new());
    for (id, member) in members.iter_mut() {
        leads += u64::from(member.node.raft.state == StateRole::Leader);
        applied += member.node.raft.raft_log.applied;
        maps.insert(id, &member.map);
    }
    let mut hash = DefaultHasher::new();
    maps.hash(&mut hash);
    println!("{leads} {applied} {}", hash.finish());
}

/// A child process, as seen from the parent.
struct Process(Child, ChildStdin, BufReader<ChildStdout>);

impl Process {
    fn start(process: u64, folder: &Path, ports: &[String]) -> Result<Self, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(process.to_string()).arg(folder).args(ports);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) = (child.stdin.take().expect("piped"), child.stdout.take().expect("piped"));
        Ok(Self(child, input, BufReader::new(output)))
    }

    /// Returns the number of groups that the process leads, its applied writes, and the hash of its maps.
    fn ask(&mut self, command: &str) -> Result<[u64; 3], Failure> {
        writeln!(self.1, "{command}")?;
        let mut answer = String::new();
        self.2.read_line(&mut answer)?;
        let numbers = answer.split_whitespace().map(str::parse).collect::<Result<Vec<_>, _>>()?;
        numbers.try_into().map_err(|_| "the process has exited".into())
    }
}

/// Waits until the processes lead all groups together, and have applied this many further writes. Prints both.
fn wait(processes: &mut [Process], writes: u64, words: &str) -> Result<(), Failure> {
    let mut begin = None;
    loop {
        let answers = processes.iter_mut().map(|process| process.ask("")).collect::<Result<Vec<_>, _>>()?;
        let leads: Vec<_> = answers.iter().map(|[leads, ..]| *leads).collect();
        let applied = answers.iter().map(|[_, applied, _]| *applied).max().unwrap_or(0);
        if leads.iter().sum::<u64>() == GROUPS && applied >= *begin.get_or_insert(applied) + writes {
            println!("{words}: they lead {leads:?} groups, and have applied {applied} writes");
            return Ok(());
        }
        thread::sleep(TICK);
    }
}

/// Starts the three processes, or runs as one of them.
fn main() -> Result<(), Failure> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if let [process, folder, ports @ ..] = &arguments[..] {
        return run(process.parse()?, Path::new(folder), ports);
    }
    let folder = std::env::temp_dir().join(format!("many_groups-{}", std::process::id()));
    std::fs::create_dir(&folder)?;
    let free = (0..PROCESSES).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let ports = free.iter().map(|port| Ok(port.local_addr()?.port().to_string()));
    let ports = ports.collect::<Result<Vec<_>, Failure>>()?;
    drop(free);
    let start = |process| Process::start(process, &folder, &ports);
    let mut processes = (1..=PROCESSES).map(start).collect::<Result<Vec<_>, _>>()?;
    wait(&mut processes, 10 * GROUPS, "three processes")?;

    let mut killed = processes.pop().expect("three");
    killed.0.kill()?;
    killed.0.wait()?;
    wait(&mut processes, 10 * GROUPS, "one was killed")?;

    processes.push(start(PROCESSES)?);
    wait(&mut processes, 10 * GROUPS, "it is back")?;
    loop {
        let answers =
            processes.iter_mut().map(|process| process.ask("quiet")).collect::<Result<Vec<_>, _>>()?;
        if answers.iter().all(|[_, applied, hash]| [*applied, *hash] == answers[0][1..]) {
            break;
        }
        thread::sleep(TICK);
    }
    println!("all maps are equal");
    for Process(mut child, input, _) in processes {
        drop(input); // it ends then
        child.wait()?;
    }
    Ok(std::fs::remove_dir_all(folder)?)
}
