//! The loop of one raft-rs member. Its messages travel as encoded bytes, so any fork of raft-rs will do.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use prost::Message as _;
use raft::prelude::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType, RawNode, Snapshot};
use raft::{INVALID_ID, ProgressState, StateRole, Storage};
use raftring::errors::UnreachableReason;
use raftring::metrics::MemberState;
use raftring::peer_requests::Responder;
use raftring::snapshots::ReceivedFile;
use raftring::{Input, Peers, Priority, TokioInputs};
use redb::ReadableTable;
use tokio::sync::oneshot;
use tokio::task::block_in_place;
use tokio::time::MissedTickBehavior;

use crate::clients::{Call, Operation};
use crate::members::Member;
use crate::snapshot::{self, Transfer};
use crate::store::Store;

const TICK: Duration = Duration::from_millis(100);

/// The log keeps so many applied entries.
const KEPT: u64 = 500;

/// It keeps up to so many for a follower that catches up, while that follower is not silent for longer than this.
const KEPT_MAX: u64 = 1_000_000;
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A learner becomes a voter when it lacks at most so many entries.
const PROMOTED_LAG_MAX: u64 = 100;

pub(crate) struct Engine {
    node: RawNode<Store>,
    peers: Peers,
    /// The clients of this member, by the contexts of their entries.
    clients: BTreeMap<Vec<u8>, oneshot::Sender<Option<Vec<u8>>>>,
    /// It begins at a random number, so that no other process uses the same contexts.
    next_context: u128,
    transfers: BTreeMap<u64, Transfer>,
    /// The directory for their files.
    outgoing: PathBuf,
    heard_at: BTreeMap<u64, Instant>,
    /// The peers that have removed this member, or take another process for it.
    refused_by: BTreeSet<u64>,
    /// The peers that a message has not reached. raft-rs takes no report between `ready` and `advance`.
    unreachable: BTreeSet<u64>,
}

impl Engine {
    pub(crate) fn new(peers: Peers, store: Store, outgoing: &Path) -> Result<Self> {
        // A crash may have left files there.
        let _ = fs::remove_dir_all(outgoing);
        fs::create_dir(outgoing)?;
        store.members().tell(&peers)?;
        let config = raft::Config {
            applied: store.applied(),
            pre_vote: true,
            check_quorum: true,
            max_size_per_msg: 1 << 20,
            max_committed_size_per_ready: 16 << 20,
            ..raft::Config::new(peers.id().into())
        };
        Ok(Self {
            node: RawNode::new(&config, store, &slog::Logger::root(slog::Discard, slog::o!()))?,
            peers,
            clients: BTreeMap::new(),
            next_context: u128::from(RandomState::new().hash_one(())) << 64,
            transfers: BTreeMap::new(),
            outgoing: outgoing.to_owned(),
            heard_at: BTreeMap::new(),
            refused_by: BTreeSet::new(),
            unreachable: BTreeSet::new(),
        })
    }

    /// Runs until this member is removed, or its disk fails.
    pub(crate) async fn run(mut self, mut inputs: TokioInputs<Call>) -> Result<()> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        while !self.is_removed() {
            tokio::select! {
                _ = ticks.tick() => self.tick()?,
                count = inputs.recv_many(&mut batch, 256) => ensure!(count > 0, "the transport has stopped"),
            }
            for input in batch.drain(..) {
                if let Input::File { from, message, file } = input {
                    self.receive_snapshot(from.into(), &message, file)?;
                } else if let Err(error) = self.handle(input) {
                    eprintln!("an input is ignored: {error}");
                }
            }
            self.handle_ready(None)?;
        }
        eprintln!("this member was removed, or another process has taken its place");
        Ok(())
    }

    /// One peer may lag or be misconfigured, so only the log or a majority of the members stops this one.
    fn is_removed(&self) -> bool {
        let members = self.node.store().members();
        let refusals = members.present.keys().filter(|id| self.refused_by.contains(id)).count();
        members.removed.contains(&self.node.raft.id) || 2 * refusals > members.present.len()
    }

    fn handle(&mut self, input: Input<Call>) -> Result<()> {
        match input {
            Input::Message { from, bytes, .. } => {
                let message = Message::decode(bytes)?;
                ensure!(message.snapshot.is_none(), "a snapshot lacks its file");
                self.step(from.into(), message)?;
            }
            Input::Loss { peer, .. } => self.node.report_unreachable(peer.into()),
            Input::Question { body, responder, .. } => self.answer(&body, responder)?,
            // This may be a leader that has joined while this member was away.
            Input::Unknown { member, urls } => self.peers.add_peer(member, urls)?,
            Input::Removed { by: peer }
            | Input::Unreachable { peer, reason: UnreachableReason::DuplicateId } => {
                self.refused_by.insert(peer.into());
            }
            Input::Connected { peer, .. } => _ = self.refused_by.remove(&peer.into()),
            Input::Local(call) => self.serve(call)?,
            // The observer logs why a peer is unreachable.
            _ => {}
        }
        Ok(())
    }

    fn step(&mut self, from: u64, message: Message) -> Result<()> {
        ensure!(MessageType::is_valid(message.msg_type), "a message has an unknown type");
        self.heard_at.insert(from, Instant::now());
        Ok(self.node.step(message)?)
    }

    /// The file is confirmed once its state is on the disk, or Raft has found that this member does not need it.
    fn receive_snapshot(&mut self, from: u64, message: &[u8], file: ReceivedFile) -> Result<()> {
        if let Err(error) = Message::decode(message).map_err(Into::into).and_then(|it| self.step(from, it)) {
            eprintln!("a snapshot is declined: {error}");
            return Ok(());
        }
        self.handle_ready(Some(file.path()))?;
        file.confirm();
        Ok(())
    }

    fn serve(&mut self, call: Call) -> Result<()> {
        match call {
            Call::Propose(operation, client) => {
                self.next_context += 1;
                let context = self.next_context.to_le_bytes().to_vec();
                if self.node.propose(context.clone(), postcard::to_vec(&operation)?).is_ok() {
                    self.clients.insert(context, client);
                }
            }
            Call::Remove(id, client) => {
                if self.propose_change(ConfChangeType::RemoveNode, id, Vec::new()) {
                    let _ = client.send(());
                }
            }
            Call::Status(client) => {
                let (raft, store) = (&self.node.raft, self.node.store());
                let members = store.members().conf_state();
                let lines = [
                    format!("leader {}\n", raft.leader_id),
                    format!("term {}\n", raft.term),
                    format!("first {}\n", store.first_index()?),
                    format!("applied {}\n", store.applied()),
                    format!("voters {:?}\n", members.voters),
                    format!("learners {:?}\n", members.learners),
                ];
                let _ = client.send((lines.concat(), store.view()?));
            }
        }
        Ok(())
    }

    /// A new member asks until the cluster knows its ID. Dropping the responder declines the question.
    fn answer(&mut self, question: &[u8], responder: Responder) -> Result<()> {
        let (id, member): (u64, Member) = postcard::from_bytes(question)?;
        let members = self.node.store().members();
        if members.has_known(id) {
            responder.respond(postcard::to_vec(members)?);
        } else {
            // This call checks the ID and the URL, before they are in the log.
            self.peers.add_peer(id, [&member.url])?;
            self.propose_change(ConfChangeType::AddLearnerNode, id, postcard::to_vec(&member)?);
        }
        Ok(())
    }

    /// Returns false if there is no leader.
    fn propose_change(&mut self, kind: ConfChangeType, node_id: u64, context: Vec<u8>) -> bool {
        let change = ConfChange { change_type: kind.into(), node_id, context, id: 0 };
        self.node.propose_conf_change(Vec::new(), change).is_ok()
    }

    fn tick(&mut self) -> Result<()> {
        self.node.tick();
        self.clients.retain(|_, client| !client.is_closed());
        self.check_transfers();
        self.promote_a_learner();
        self.report_metrics();
        let index = self.last_needless_index();
        block_in_place(|| self.node.mut_store().compact(index))
    }

    /// The progress of each follower, while this member leads.
    fn followers(&self) -> impl Iterator<Item = (u64, &raft::Progress)> {
        let raft = &self.node.raft;
        let all = raft.prs().iter().map(|(id, progress)| (*id, progress));
        all.filter(|(id, _)| raft.state == StateRole::Leader && *id != raft.id)
    }

    /// Raft learns the outcome of a snapshot only when its transfer has ended. The transfers of a former leader are cancelled.
    fn check_transfers(&mut self) {
        for (to, mut transfer) in std::mem::take(&mut self.transfers) {
            if let Some(status) = transfer.status() {
                self.node.report_snapshot(to, status);
            } else if self.followers().any(|(id, _)| id == to) {
                self.transfers.insert(to, transfer);
            }
        }
    }

    fn promote_a_learner(&mut self) {
        let raft = &self.node.raft;
        let learners = self.node.store().members().conf_state().learners;
        let is_ready = |(id, progress): &(u64, &raft::Progress)| {
            let has_caught_up = progress.matched + PROMOTED_LAG_MAX >= raft.raft_log.committed;
            learners.contains(id) && progress.state == ProgressState::Replicate && has_caught_up
        };
        let ready = self.followers().find(is_ready).filter(|_| !raft.has_pending_conf());
        if let Some((id, _)) = ready {
            self.propose_change(ConfChangeType::AddNode, id, Vec::new());
        }
    }

    /// A follower needs the entries that follow its snapshot. Without them it would get one snapshot after another.
    fn last_needless_index(&self) -> u64 {
        let is_alive = |id: &u64| self.heard_at.get(id).is_some_and(|at| at.elapsed() < SILENCE_MAX);
        let positions =
            self.followers().filter(|(id, _)| is_alive(id)).map(|(_, progress)| match progress.state {
                ProgressState::Snapshot => progress.pending_snapshot,
                ProgressState::Probe => progress.next_idx - 1,
                ProgressState::Replicate => progress.matched,
            });
        let applied = self.node.store().applied();
        positions.fold(applied.saturating_sub(KEPT), u64::min).max(applied.saturating_sub(KEPT_MAX))
    }

    fn report_metrics(&self) {
        let raft = &self.node.raft;
        let metrics = &self.peers.transport().metrics().member;
        metrics.count_tick();
        metrics.report(MemberState {
            term: raft.term,
            has_leader: raft.leader_id != INVALID_ID,
            is_leader: raft.state == StateRole::Leader,
            commit_index: raft.raft_log.committed,
            applied_index: self.node.store().applied(),
        });
        let last = raft.raft_log.last_index();
        metrics.report_lags(self.followers().map(|(id, progress)| (id, last - progress.matched)));
    }

    fn send(&mut self, messages: Vec<Message>) -> Result<()> {
        for message in messages {
            let priority = match message.get_msg_type() {
                MessageType::MsgSnapshot => {
                    self.send_snapshot(message)?;
                    continue;
                }
                MessageType::MsgAppend | MessageType::MsgPropose => Priority::Bulk,
                _ => Priority::Urgent,
            };
            if self.peers.try_send(message.to, priority, message.encode_to_vec()).is_err() {
                self.unreachable.insert(message.to);
            }
        }
        Ok(())
    }

    /// The message and the view must be of the same index, so both are taken now.
    fn send_snapshot(&mut self, mut message: Message) -> Result<()> {
        let (to, store) = (message.to, self.node.store());
        message.snapshot = Some(store.snapshot(0, to)?);
        let bytes = message.encode_to_vec().into();
        let transfer = Transfer::start(self.peers.clone(), to, bytes, store.view()?, self.outgoing.clone());
        self.transfers.insert(to, transfer);
        Ok(())
    }

    /// `file` has the state of the snapshot that was just stepped.
    fn handle_ready(&mut self, file: Option<&Path>) -> Result<()> {
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            self.send(ready.take_messages())?;
            if !ready.snapshot().is_empty() {
                self.install(ready.snapshot(), file.context("a snapshot has no file")?)?;
            }
            if ready.must_sync() {
                self.save(ready.entries(), ready.hs())?;
            }
            self.send(ready.take_persisted_messages())?;
            self.apply(&ready.take_committed_entries())?;
            let mut rest = self.node.advance(ready);
            self.send(rest.take_messages())?;
            self.apply(&rest.take_committed_entries())?;
            self.node.advance_apply();
            for peer in std::mem::take(&mut self.unreachable) {
                self.node.report_unreachable(peer);
            }
        }
        Ok(())
    }

    fn save(&mut self, entries: &[Entry], state: Option<&raft::prelude::HardState>) -> Result<()> {
        // The followers write their logs while this member does.
        self.peers.flush();
        let began = Instant::now();
        block_in_place(|| self.node.mut_store().save(entries, state))?;
        self.peers.transport().metrics().member.observe_sync(began.elapsed());
        Ok(())
    }

    fn install(&mut self, snapshot: &Snapshot, file: &Path) -> Result<()> {
        let members = postcard::from_bytes(&snapshot.data)?;
        let store = self.node.mut_store();
        block_in_place(|| store.install(snapshot.get_metadata(), members, |map| snapshot::read(file, map)))?;
        store.members().tell(&self.peers)
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<()> {
        let Some(last) = entries.last() else { return Ok(()) };
        let mut changes = Vec::new();
        let store = self.node.mut_store();
        block_in_place(|| {
            store.apply(last.index, |map, members| {
                for entry in entries.iter().filter(|entry| !entry.data.is_empty()) {
                    if entry.get_entry_type() == EntryType::EntryConfChange {
                        let change = ConfChange::decode(&entry.data[..])?;
                        changes.extend(members.apply(&change)?.then_some(change));
                        continue;
                    }
                    let value = match postcard::from_bytes(&entry.data)? {
                        Operation::Put(key, value) => map.insert(&*key, &value[..]).map(|_| None)?,
                        Operation::Get(key) => map.get(&*key)?.map(|value| value.value().to_vec()),
                    };
                    if let Some(client) = self.clients.remove(&entry.context) {
                        let _ = client.send(value);
                    }
                }
                Ok(())
            })
        })?;
        for change in &changes {
            self.node.apply_conf_change(change)?;
            self.node.store().members().tell(&self.peers)?;
        }
        Ok(())
    }
}
