//! The members of a group, and the clients of its leader.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use raft::eraftpb::{Entry, Message as RaftMessage};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use raftring::raft_rs::{propose, step};
use raftring::raftpb::Message;
use raftring::{MemberId, Origin, Raft, SnapshotStatus, available_cpus};
use raftring_perf::inbox::Inbox;

use crate::log::{Log, Medium};
use crate::transport::{Sender, Start, Stop};

/// The member that leads. Only its clock ticks, so a busy machine starts no election.
pub(crate) const LEADER: u64 = 1;

/// The leader is on the first CPU, and the followers are on the others.
const CPUS: usize = 2;

const TICK: Duration = Duration::from_millis(50);
const WRITE_BYTES: usize = 64;

/// A group that needs longer has failed.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Group {
    stop_transports: Stop,
    members: Vec<Arc<Member>>,
    threads: Vec<JoinHandle<()>>,
    progress: Arc<Progress>,
}

/// What the leader has applied.
#[derive(Default)]
struct Progress {
    writes: AtomicU64,
    is_over: AtomicBool,
}

pub(crate) struct Member {
    pub(crate) id: u64,
    node: Mutex<Node>,
    /// Messages for the member's own thread, if it has one.
    inbox: Option<Inbox<Message>>,
    progress: Arc<Progress>,
}

struct Node {
    raw: RawNode<MemStorage>,
    log: Log,
    sender: Option<Sender>,
    clients: usize,
    /// Writes of clients that were not applied yet.
    proposed: usize,
    /// The last index of the writes of each turn that are not applied yet, and when they were proposed.
    turns: VecDeque<(u64, Instant)>,
    /// One for the writes of each turn.
    latencies: Vec<Duration>,
}

impl Group {
    pub(crate) fn start(followers: usize, clients: usize, start: Start, medium: Medium) -> Result<Self> {
        let progress = Arc::<Progress>::default();
        let count = followers as u64 + 1;
        let member = |id| Member::new(id, count, clients, medium, &progress).map(Arc::new);
        let members = (1..=count).map(member).collect::<Result<Vec<_>>>()?;
        let stop_transports = start(&Vec::from_iter(available_cpus().into_iter().take(CPUS)), &members)?;
        let own_thread = |member: &Arc<Member>| {
            let member = Arc::clone(member);
            thread::spawn(move || member.run())
        };
        let mut threads: Vec<_> = members.iter().filter(|it| it.inbox.is_some()).map(own_thread).collect();
        let leader = Arc::clone(&members[0]);
        threads.push(thread::spawn(move || leader.tick()));
        let group = Self { stop_transports, members, threads, progress };
        // Every follower is up to date before anything is measured.
        group.wait_until(|| group.writes() >= 4 * clients as u64);
        group.wait_until(|| group.members[0].lock().has_all_followers());
        Ok(group)
    }

    /// Returns the number of writes that the leader has applied.
    pub(crate) fn writes(&self) -> u64 {
        self.progress.writes.load(Ordering::Relaxed)
    }

    /// Returns the latencies since the last call.
    pub(crate) fn take_latencies(&self) -> Vec<Duration> {
        mem::take(&mut self.members[0].lock().latencies)
    }

    fn wait_until(&self, is_done: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_MAX;
        while !is_done() {
            assert!(Instant::now() < deadline, "the group does not make progress");
            thread::sleep(TICK);
        }
    }

    /// Fails if a follower was left behind in a measurement, because the transport has then done less work.
    pub(crate) fn stop(self, was_measured: bool) -> Result<()> {
        if !was_measured {
            // The few writes of a test may end before a follower has had the CPU.
            let (_, commit) = self.members[0].lock().slowest_and_commit();
            self.wait_until(|| self.members[0].lock().slowest_and_commit().0 >= commit);
        }
        let (slowest, commit) = self.members[0].lock().slowest_and_commit();
        let is_same_work = slowest >= commit - commit / 20 || self.members[0].lock().has_all_followers();
        self.progress.is_over.store(true, Ordering::SeqCst);
        self.members.iter().filter_map(|member| member.inbox.as_ref()).for_each(Inbox::close);
        for thread in self.threads {
            thread.join().map_err(|_| anyhow!("a member panicked"))?;
        }
        (self.stop_transports)()?;
        // A member and its transport refer to each other, which would keep the log and its file.
        self.members.iter().for_each(|member| member.lock().sender = None);
        ensure!(is_same_work || !was_measured, "a follower has only {slowest} of {commit} entries");
        Ok(())
    }
}

impl Member {
    fn new(id: u64, members: u64, clients: usize, medium: Medium, progress: &Arc<Progress>) -> Result<Self> {
        let log = Log::open(members, medium)?;
        let config = Config { max_size_per_msg: 1 << 20, skip_bcast_commit: true, ..Config::new(id) };
        let raw = RawNode::new(&config, log.storage.clone(), &slog::Logger::root(slog::Discard, slog::o!()))?;
        Ok(Self {
            id,
            node: Mutex::new(Node {
                raw,
                log,
                sender: None,
                clients,
                proposed: 0,
                turns: VecDeque::new(),
                latencies: Vec::new(),
            }),
            inbox: (medium == Medium::Disk).then(Inbox::default),
            progress: Arc::clone(progress),
        })
    }

    /// Sets what it sends with, before it gets the first message.
    pub(crate) fn connect(&self, sender: Sender) {
        self.lock().sender = Some(sender);
    }

    /// Called by the transport.
    pub(crate) fn receive(&self, messages: impl IntoIterator<Item = Message>) {
        match &self.inbox {
            Some(inbox) => inbox.put(messages),
            None => self.step(messages),
        }
    }

    /// The member's own thread.
    fn run(&self) {
        let mut messages = Vec::new();
        while self.inbox.as_ref().is_some_and(|inbox| inbox.take(&mut messages)) {
            self.step(messages.drain(..));
        }
    }

    fn tick(&self) {
        while !self.progress.is_over.load(Ordering::SeqCst) {
            let mut node = self.lock();
            if node.raw.raft.state == StateRole::Leader {
                node.raw.tick();
            } else {
                node.raw.campaign().expect("a member may always campaign");
            }
            self.advance(&mut node);
            drop(node);
            thread::sleep(TICK);
        }
    }

    fn step(&self, messages: impl IntoIterator<Item = Message>) {
        let mut node = self.lock();
        for message in messages {
            step(&mut node.raw, message).expect("a message of raft-rs");
        }
        self.advance(&mut node);
    }

    /// Does what raft-rs has ready. Clients whose writes are applied write again.
    fn advance(&self, node: &mut Node) {
        loop {
            node.propose(self.progress.is_over.load(Ordering::Relaxed));
            if !node.raw.has_ready() {
                return;
            }
            let mut ready = node.raw.ready();
            node.send(ready.take_messages());
            node.log.append(ready.entries(), ready.hs(), ready.must_sync()).expect("the log is written");
            node.send(ready.take_persisted_messages());
            let committed = ready.take_committed_entries();
            let mut light = node.raw.advance_append(ready);
            node.send(light.take_messages());
            self.apply(node, &committed);
            self.apply(node, &light.take_committed_entries());
            node.raw.advance_apply();
        }
    }

    fn apply(&self, node: &mut Node, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        node.log.compact(last.index).expect("it has these entries");
        if self.id == LEADER {
            // A new leader begins with an empty entry.
            let writes = entries.iter().filter(|entry| !entry.data.is_empty()).count();
            node.proposed -= writes;
            while let Some((_, began)) = node.turns.pop_front_if(|(index, _)| *index <= last.index) {
                node.latencies.push(began.elapsed());
            }
            self.progress.writes.fetch_add(writes as u64, Ordering::Relaxed);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Node> {
        self.node.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Raft for Member {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        self.receive(messages.drain(..));
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        // A member with its own thread may wait for the disk, which the transport must not.
        if let Ok(mut node) = self.node.try_lock() {
            node.raw.report_unreachable(id.0);
        }
    }

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

impl Node {
    fn send(&mut self, messages: Vec<RaftMessage>) {
        self.sender.as_ref().expect("the member is connected").send(&mut self.raw, messages);
    }

    fn propose(&mut self, is_over: bool) {
        if is_over || self.raw.raft.state != StateRole::Leader || self.proposed == self.clients {
            return;
        }
        let began = Instant::now();
        while self.proposed < self.clients {
            propose(&mut self.raw, Vec::new(), vec![7; WRITE_BYTES]).expect("the leader accepts writes");
            self.proposed += 1;
        }
        self.turns.push_back((self.raw.raft.raft_log.last_index(), began));
    }

    /// The last entry that all members have, and the commit index.
    fn slowest_and_commit(&self) -> (u64, u64) {
        let slowest = self.raw.raft.prs().iter().map(|(_, progress)| progress.matched).min();
        (slowest.unwrap_or(0), self.raw.raft.raft_log.committed)
    }

    fn has_all_followers(&self) -> bool {
        let (slowest, commit) = self.slowest_and_commit();
        slowest + 4 * self.clients as u64 >= commit
    }
}
