//! A map on three raft-rs members in one process, over sockets: writes, adds a fourth member, stops the
//! leader, and continues with three. An application with `raft = "0.7"` uses the feature `raft-rs-any-codec`;
//! in this repository run:
//!
//!     cargo run --example three_nodes
//!
//! With `-p raftring`, or in the published package, add `--features raft-rs-any-codec,raft/protobuf-codec`.

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::{array, collections::BTreeMap, error::Error, net::TcpListener, sync::Arc, time::Duration};

use raft::eraftpb::{Entry, EntryType, HardState, Message, MessageType, Snapshot};
use raft::{RawNode, storage::MemStorage};
use raftring::raft_rs::{
    Inbox, Member, Proposals, apply_conf_change, conf_change, propose_conf_change, run, send,
};
use raftring::raftpb::{ConfChange, ConfChangeType};
use raftring::{ClusterId, Config, Cores, CoresConfig, Level, Listen, LogObserver, StopOnDrop, Transport};

type Failure = Box<dyn Error + Send + Sync>;
type Task = Box<dyn FnOnce(&mut Replica) + Send>; // runs on the replica's thread

/// A member: its raft node, and its copy of the map.
struct Replica {
    node: RawNode<MemStorage>, // `MemStorage` takes the place of a disk
    transport: StopOnDrop,
    proposals: Proposals<Sender<()>>,
    map: BTreeMap<String, String>,
}

impl Member for Replica {
    type Storage = MemStorage;
    type Error = Failure;

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }
    fn send(&mut self, mut messages: Vec<Message>) {
        for message in messages.iter_mut().filter(|it| it.get_msg_type() == MessageType::MsgSnapshot) {
            message.set_snapshot(self.snapshot()); // `MemStorage` makes one without the map
        }
        send(&mut self.node, &self.transport, messages).expect("settings that etcd has");
    }
    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, _sync: bool) -> Result<(), Failure> {
        let mut disk = self.node.store().wl();
        if let Some(state) = state {
            disk.set_hardstate(state.clone());
        }
        Ok(disk.append(entries)?)
    }
    fn install(&mut self, snapshot: &Snapshot, _: Option<&HardState>) -> Result<(), Failure> {
        self.map = serde_json::from_slice(snapshot.get_data())?;
        Ok(self.node.store().wl().apply_snapshot(snapshot.clone())?)
    }
    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        for entry in entries {
            if entry.get_entry_type() != EntryType::EntryNormal {
                let members = apply_conf_change(&mut self.node, &entry)?;
                self.node.store().wl().set_conf_state(members);
                self.connect(&entry)?;
            } else if let Some((key, value)) = std::str::from_utf8(&entry.data)?.split_once('=') {
                self.map.insert(key.to_owned(), value.to_owned());
            }
            if let Some(client) = self.proposals.applied(&entry) {
                let _ = client.send(()); // it may have given up
            }
        }
        Ok(())
    }
    fn ticked(&mut self) {
        self.proposals.expire();
    }
}

impl Replica {
    /// The map and the members after the last applied entry.
    fn snapshot(&self) -> Snapshot {
        let (mut snapshot, raft) = (Snapshot::default(), &self.node.raft);
        snapshot.set_data(serde_json::to_string(&self.map).expect("strings").into());
        let metadata = snapshot.mut_metadata();
        metadata.index = raft.raft_log.applied;
        metadata.term = raft.raft_log.term(metadata.index).expect("it is in the log");
        metadata.set_conf_state(raft.prs().conf().to_conf_state());
        snapshot
    }
    /// Connects this member to those that a change adds.
    fn connect(&self, entry: &Entry) -> Result<(), Failure> {
        let change = conf_change(entry)?.unwrap_or_default();
        let others = change.get_changes().iter().filter(|step| step.node_id != self.node.raft.id);
        let url = std::str::from_utf8(change.get_context())?;
        Ok(others.map(|step| step.node_id).try_for_each(|id| self.transport.add_peer(id, [url]))?)
    }
}

/// The log of a first member. It begins with a snapshot that names them all, so that a later member learns of them.
fn first_log(members: u64) -> MemStorage {
    let (mut snapshot, log) = (Snapshot::default(), MemStorage::new());
    (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (1, 1);
    snapshot.mut_metadata().mut_conf_state().voters = (1..=members).collect();
    log.wl().apply_snapshot(snapshot).expect("it is the first");
    log
}

type Running = (Arc<Inbox<Task>>, JoinHandle<Result<(), Failure>>);

/// Starts member `id` of a cluster with these URLs, whose ids begin with 1. A later member has an empty log.
fn start(
    id: u64,
    port: TcpListener,
    urls: &[String],
    disk: MemStorage,
    cores: &Cores,
) -> Result<Running, Failure> {
    let inbox = Arc::new(Inbox::<Task>::new());
    let cluster = std::env::var("CLUSTER_NAME").unwrap_or_else(|_| env!("CARGO_PKG_NAME").to_owned());
    let mut config = Config::new(id, ClusterId::from_name(&cluster));
    config.listen = Listen::Listener(port);
    config.observer = Arc::new(LogObserver::spawn(Level::Warn, |line| eprintln!("{line}"))?);
    let transport = Transport::start(config, cores, inbox.clone())?.stop_on_drop();
    let mut others = (1..).zip(urls).filter(|(peer, _)| *peer != id);
    others.try_for_each(|(peer, url)| transport.add_peer(peer, [url]))?;

    let config = raft::Config { check_quorum: true, pre_vote: true, ..raft::Config::new(id) };
    let config = raft::Config { max_size_per_msg: 1 << 20, ..config }; // the writes of a turn share a message
    let node = RawNode::new(&config, disk, &slog::Logger::root(slog::Discard, slog::o!()))?;
    let proposals = Proposals::new(Duration::from_secs(1));
    let mut replica = Replica { node, transport, proposals, map: BTreeMap::new() };
    let tasks = inbox.clone();
    let thread = thread::spawn(move || {
        run(&mut replica, &tasks, Duration::from_millis(10), |replica, task| task(replica))
    });
    Ok((inbox, thread))
}

/// Runs a task on a member's thread. Returns `None` if the member has stopped.
fn ask<T: Send + 'static>(
    member: &Running,
    task: impl FnOnce(&mut Replica) -> T + Send + 'static,
) -> Option<T> {
    let (answer, answered) = channel();
    member.0.push(Box::new(move |replica| drop(answer.send(task(replica)))), 0).ok()?;
    answered.recv().ok()
}

/// Writes through a member. Returns true once it has applied the write. False means that the write was refused, or that
/// its outcome is unknown: it may still be applied.
fn put(member: &Running, key: &str, value: &str) -> bool {
    let (data, (client, applied)) = (format!("{key}={value}").into_bytes(), channel());
    ask(member, |replica| replica.proposals.propose(&mut replica.node, data, client).is_ok());
    applied.recv().is_ok()
}

/// Adds a voter, which the leader sends a snapshot.
fn add(member: &Running, id: u64, url: &str) {
    let (r#type, context) = (Some(ConfChangeType::ConfChangeAddNode as i32), Some(url.to_owned().into()));
    let change = ConfChange { r#type, node_id: Some(id), context, ..ConfChange::default() };
    let is_member = move |replica: &mut Replica| replica.node.raft.prs().get(id).is_some();
    while ask(member, is_member) == Some(false) {
        let change = change.clone();
        ask(member, |replica| propose_conf_change(&mut replica.node, change)); // may be refused
        thread::sleep(Duration::from_millis(50));
    }
}

fn main() -> Result<(), Failure> {
    let cores = Cores::start(&CoresConfig::default())?;
    let ports: [_; 4] = array::from_fn(|_| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let urls = ports.each_ref().map(|port| format!("http://{}", port.local_addr().expect("it is bound")));
    let mut ports = (1..).zip(ports);
    let first = ports.by_ref().take(3).map(|(id, port)| start(id, port, &urls[..3], first_log(3), &cores));
    let mut members = first.collect::<Result<Vec<_>, _>>()?;
    for number in 1..=600 {
        while !put(&members[number % members.len()], &format!("key {number}"), "value") {
            thread::sleep(Duration::from_millis(10)); // no leader has been elected yet
        }
        if number == 300 {
            let (id, port) = ports.next().expect("the fourth");
            members.push(start(id, port, &urls, MemStorage::new(), &cores)?);
            add(&members[0], id, &urls[3]);
            while !put(&members[3], "joined", "value") {} // it has the map
            let leader = ask(&members[0], |replica| replica.node.raft.leader_id).filter(|id| *id > 0);
            let (inbox, thread) = members.remove(leader.ok_or("there is no leader")? as usize - 1);
            inbox.close();
            thread.join().expect("no panic")?;
            println!("300 writes on three members; added a fourth, and stopped the leader");
        }
    }
    let maps = members.iter().map(|member| {
        while !put(member, "last", "value") {} // it has applied all writes before this one
        ask(member, |replica| replica.map.clone()).expect("it runs")
    });
    let maps: Vec<_> = maps.collect();
    assert!(maps.iter().all(|map| *map == maps[0]) && maps[0].len() == 602);
    println!("300 more writes on the other three, whose maps are equal");
    Ok(())
}
