//! A member process runs one replica of each group, and responds to the requests of its parent.

use std::cell::RefCell;
use std::io::stdin;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raft::eraftpb::{Entry, HardState, Message, Snapshot};
use raft::storage::MemStorage;
use raft::{Config, RawNode, StateRole};
use raftring::raft_rs::{Inbox, Member, Members, StepError, from_raft_rs, propose};
use raftring::{Group, GroupId};
use raftring_engines::latency::percentiles_us;
use raftring_engines::process::respond;
use serde::{Deserialize, Serialize};

use crate::network::{Inboxes, Kind, Network};
use crate::{Case, PROCESSES, TICK};

#[derive(Deserialize, Serialize)]
pub(crate) struct Task {
    pub(crate) process: u64,
    pub(crate) kind: Kind,
    pub(crate) case: Case,
    pub(crate) addresses: Vec<SocketAddr>,
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Request {
    Status,
    Begin,
    End,
}

/// The response to [`Request::Status`] counts replicas.
#[derive(Deserialize, Serialize)]
pub(crate) struct Status {
    pub(crate) leaders: usize,
    pub(crate) quiescent: usize,
}

/// The response to [`Request::End`] covers the writes since [`Request::Begin`].
#[derive(Deserialize, Serialize)]
pub(crate) struct Writes {
    pub(crate) count: usize,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
}

impl Task {
    pub(crate) fn address(&self, process: u64) -> SocketAddr {
        self.addresses[process as usize - 1]
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = u64> {
        (1..=PROCESSES).filter(|other| *other != self.process)
    }
}

/// The id of a group's replica on one of the processes.
const fn replica(group: u64, process: u64) -> u64 {
    10 * group + process
}

struct Replica {
    id: u64,
    node: RawNode<MemStorage>,
    group: Option<Group>,
    network: Rc<RefCell<Network>>,
    inbox: Arc<Inbox<()>>,
    writes: bool,
    /// When the write in flight was proposed.
    proposed_at: Option<Instant>,
    latencies: Rc<RefCell<Vec<Duration>>>,
}

impl Member for Replica {
    type Storage = MemStorage;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }

    fn send(&mut self, messages: Vec<Message>) {
        match (&mut *self.network.borrow_mut(), &self.group) {
            (Network::Raftring { outbox, .. }, Some(group)) => {
                outbox.add(&mut self.node, group, messages).expect("settings that etcd has");
            }
            (Network::Tonic(connections), _) => {
                for message in messages {
                    let mut message = from_raft_rs(message).expect("settings that etcd has");
                    // raft-rs does not use this field.
                    message.vote = Some(self.id);
                    let (messages, _) =
                        connections.get_mut(&(message.to() % 10)).expect("one for each process");
                    messages.push(message);
                }
            }
            _ => unreachable!("raftring has groups"),
        }
    }

    fn install(&mut self, _: &Snapshot, _: Option<&HardState>) -> Result<(), StepError> {
        unreachable!("no log is compacted")
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, _: bool) -> Result<(), StepError> {
        let mut log = self.node.store().wl();
        state.into_iter().for_each(|state| log.set_hardstate(state.clone()));
        log.append(entries).map_err(StepError::Raft)
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        if entries.iter().any(|entry| !entry.data.is_empty())
            && let Some(since) = self.proposed_at.take()
        {
            self.latencies.borrow_mut().push(since.elapsed());
            let _ = self.inbox.push((), 0);
        }
        Ok(())
    }
}

impl Replica {
    fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Writes 64 bytes, if it leads and no write is in flight.
    fn write(&mut self) {
        let is_free = self.writes && self.proposed_at.is_none() && self.is_leader();
        if is_free && propose(&mut self.node, vec![], vec![7; 64]).is_ok() {
            self.proposed_at = Some(Instant::now());
        }
    }
}

pub(crate) fn run(task: &Task) -> Result<()> {
    let mut members = Members::<Replica, ()>::new(TICK);
    let inboxes: Inboxes =
        Arc::new((1..=task.case.groups).map(|id| (id, members.inbox(GroupId(id)))).collect());
    let network = Rc::new(RefCell::new(Network::connect(task, &inboxes)?));
    let latencies = Rc::<RefCell<Vec<Duration>>>::default();
    for id in 1..=task.case.groups {
        let (own, inbox) = (replica(id, task.process), Arc::clone(&inboxes[&id]));
        let group = match &*network.borrow() {
            Network::Raftring { transport, .. } => Some(transport.open_group(id, own, inbox.clone())?),
            Network::Tonic(_) => None,
        };
        if let Some(group) = &group {
            task.others().for_each(|other| group.add_replica(replica(id, other), other));
        }
        let voters: Vec<_> = (1..=PROCESSES).map(|process| replica(id, process)).collect();
        let log = MemStorage::new_with_conf_state((voters, vec![]));
        let (heartbeat_tick, election_tick) = (task.case.heartbeat_ticks, 5 * task.case.heartbeat_ticks);
        let config = Config {
            election_tick,
            heartbeat_tick,
            pre_vote: true,
            check_quorum: true,
            // Followers learn the commit index from the next append or heartbeat, which halves the messages of a write.
            skip_bcast_commit: true,
            ..Config::new(own)
        };
        let mut node = RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))?;
        if id % PROCESSES + 1 == task.process {
            node.campaign()?;
        }
        let replica = Replica {
            id,
            node,
            group,
            network: Rc::clone(&network),
            inbox: Arc::clone(&inbox),
            writes: id <= task.case.writers,
            proposed_at: None,
            latencies: Rc::clone(&latencies),
        };
        members.insert(GroupId(id), replica, inbox);
    }

    let (lines, next_line) = channel();
    thread::spawn(move || stdin().lines().map_while(Result::ok).try_for_each(|line| lines.send(line)));
    loop {
        let stopped = members.turn(|| network.borrow_mut().send(), |member, ()| member.write());
        ensure!(stopped.is_empty(), "a member has stopped");
        network.borrow_mut().send();
        let request = match next_line.try_recv() {
            Ok(line) => serde_json::from_str(&line)?,
            Err(TryRecvError::Empty) => continue,
            Err(TryRecvError::Disconnected) => return Ok(()),
        };
        match request {
            Request::Status => {
                let leaders = members.iter_mut().filter(|(_, member)| member.is_leader()).count();
                respond(&Status { leaders, quiescent: members.asleep() });
            }
            Request::Begin => {
                latencies.borrow_mut().clear();
                (1..=task.case.writers).for_each(|id| _ = inboxes[&id].push((), 0));
                respond(&());
            }
            Request::End => {
                let mut latencies = latencies.take();
                let [p50_us, p99_us] = percentiles_us(&mut latencies, [50, 99]);
                respond(&Writes { count: latencies.len(), p50_us, p99_us });
            }
        }
    }
}
