//! The loop of one raft-rs member: its inputs, and its duties at each tick. raftring runs its rounds, with the steps in `round.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::mem;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use prost::Message as _;
use raft::prelude::{ConfChange, ConfChangeType, Message, RawNode};
use raft::{ProgressState, StateRole, Storage};
use raftring::errors::UnreachableReason;
use raftring::peer_requests::Responder;
use raftring::raft_rs::{self, Failover, Mail, Proposals};
use raftring::raftpb::{self, MessageType};
use raftring::snapshots::ReceivedFile;
use raftring::{Input, MemberId, Peers, TokioInputs};
use tokio::sync::oneshot;
use tokio::task::block_in_place;
use tokio::time::MissedTickBehavior;

use crate::clients::{self, Call};
use crate::join;
use crate::members::{Member, Removal};
use crate::snapshot::Transfer;
use crate::store::Store;

const TICK: Duration = Duration::from_millis(100);

/// The log keeps so many applied entries.
const KEPT: u64 = 500;

/// It keeps up to so many for a follower that catches up, while that follower is not silent for longer than this.
const KEPT_MAX: u64 = 1_000_000;
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A learner becomes a voter when it lacks at most so many entries, and has not been silent for longer than this.
const PROMOTED_LAG_MAX: u64 = 100;
const PROMOTED_SILENCE_MAX: Duration = Duration::from_millis(500);

pub(crate) struct Engine {
    pub(crate) node: RawNode<Store>,
    pub(crate) peers: Peers,
    /// The messages and reports that the node gets before its next round.
    pub(crate) mail: Mail<()>,
    /// The clients that wait for their entries.
    pub(crate) clients: Proposals<oneshot::Sender<Option<Vec<u8>>>>,
    /// The clients that wait for the removal of a member, in the order of their requests.
    removals: Vec<(u64, oneshot::Sender<Removal>)>,
    pub(crate) transfers: BTreeMap<u64, Transfer>,
    /// The directory for their files.
    pub(crate) outgoing: PathBuf,
    /// The file of the snapshot in `mail`.
    pub(crate) incoming: Option<ReceivedFile>,
    failover: Failover,
    heard_at: BTreeMap<u64, Instant>,
    /// The peers that have removed this member, or take another process for it.
    refused_by: BTreeSet<u64>,
}

impl Engine {
    pub(crate) fn new(peers: Peers, store: Store, outgoing: &Path) -> Result<Self> {
        // A crash may have left files there.
        let _ = fs::remove_dir_all(outgoing);
        DirBuilder::new().mode(0o700).create(outgoing)?;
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
            mail: Mail::default(),
            clients: Proposals::new(clients::TIMEOUT),
            removals: Vec::new(),
            transfers: BTreeMap::new(),
            outgoing: outgoing.to_owned(),
            incoming: None,
            failover: Failover::default(),
            heard_at: BTreeMap::new(),
            refused_by: BTreeSet::new(),
        })
    }

    /// Runs until `termination` is ready, this member is removed, or its disk fails.
    pub(crate) async fn run(
        mut self,
        mut inputs: TokioInputs<Call>,
        mut termination: impl Future<Output = ()> + Unpin,
    ) -> Result<()> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        let mut is_stopping = false;
        loop {
            self.run_rounds()?;
            self.answer_removals();
            if self.is_removed() {
                eprintln!("this member was removed, or another process has taken its place");
                return Ok(());
            }
            if is_stopping && self.node.raft.lead_transferee.is_none() {
                return Ok(());
            }
            tokio::select! {
                _ = ticks.tick() => self.tick()?,
                count = inputs.recv_many(&mut batch, 256) => ensure!(count > 0, "the transport has stopped"),
                () = &mut termination, if !is_stopping => {
                    is_stopping = true;
                    raft_rs::transfer_leadership(&mut self.node);
                }
            }
            for input in batch.drain(..) {
                if let Input::File { from, message, file } = input {
                    self.receive_snapshot(from, &message, file)?;
                } else if let Err(error) = self.handle(input) {
                    eprintln!("an input is ignored: {error}");
                }
            }
        }
    }

    fn run_rounds(&mut self) -> Result<()> {
        let mut mail = mem::take(&mut self.mail);
        raft_rs::receive(self, &mut mail)?;
        while self.node.has_ready() {
            raft_rs::round(self)?;
            // This member has closed its links to a removed leader, so that leader's request to take over may be lost.
            let leader = self.node.raft.leader_id;
            if self.node.store().members().removed.contains(&leader) {
                self.failover.forget_leader(&mut self.node, leader);
            }
        }
        Ok(())
    }

    /// One peer may lag or be misconfigured, so it takes a majority of the members to stop this one, or one voter and the log.
    ///
    /// The log alone is not enough: until a voter knows of the removal, the others may need this member's vote.
    fn is_removed(&self) -> bool {
        let members = self.node.store().members();
        if members.is_empty() {
            // Before its first snapshot, this member has nothing that the others need.
            return !self.refused_by.is_empty();
        }
        let refusing = || members.present.iter().filter(|(id, _)| self.refused_by.contains(id));
        let is_confirmed =
            members.removed.contains(&self.node.raft.id) && refusing().any(|(_, it)| !it.is_learner);
        is_confirmed || 2 * refusing().count() > members.present.len()
    }

    fn handle(&mut self, input: Input<Call>) -> Result<()> {
        match input {
            Input::Message { from, bytes, .. } => {
                let message = self.decode(from, &bytes)?;
                ensure!(!message.is(MessageType::MsgSnap), "a snapshot lacks its file");
                self.mail.messages.push(message);
            }
            Input::Loss { peer, .. } => _ = self.mail.unreachable.insert(peer),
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

    /// raftring checks a message in its own type, before raft-rs gets it.
    fn decode(&mut self, from: MemberId, bytes: &[u8]) -> Result<raftpb::Message> {
        self.heard_at.insert(from.into(), Instant::now());
        Ok(raft_rs::from_raft_rs(Message::decode(bytes)?)?)
    }

    /// The file is confirmed once its state is on the disk, or Raft has found that this member does not need it.
    fn receive_snapshot(&mut self, from: MemberId, message: &[u8], file: ReceivedFile) -> Result<()> {
        match self.decode(from, message) {
            Ok(message) => {
                self.mail.messages.push(message);
                self.incoming = Some(file);
                self.run_rounds()?;
                self.incoming.take().into_iter().for_each(ReceivedFile::confirm);
            }
            Err(error) => eprintln!("a snapshot is declined: {error}"),
        }
        Ok(())
    }

    fn serve(&mut self, call: Call) -> Result<()> {
        match call {
            // A refused proposal drops the client, which then gets its response.
            Call::Propose(operation, client) => {
                _ = self.clients.propose(&mut self.node, postcard::to_vec(&operation)?, client);
            }
            Call::Remove(id, client) if self.is_needed_for_a_majority(id) => {
                _ = client.send(Removal::NoMajority)
            }
            Call::Remove(id, client) => self.removals.push((id, client)),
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
        let ((id, member), wanted) = join::decode::<(u64, Member)>(question)?;
        let (members, cluster) = (self.node.store().members(), self.node.store().cluster());
        if members.has_known(id) || wanted.is_some_and(|wanted| wanted.name != cluster.name) {
            responder.respond(postcard::to_vec(&(members, cluster))?);
        } else {
            // This call checks the ID and the URL, before they are in the log.
            self.peers.add_peer(id, [&member.url])?;
            self.propose_change(ConfChangeType::AddLearnerNode, id, postcard::to_vec(&member)?);
        }
        Ok(())
    }

    /// raft-rs takes one change at a time and drops the others, so each caller repeats its change until it is applied.
    ///
    /// This log has raft-rs's own numbers for the kinds of changes. raftring's `propose_conf_change` would write those of etcd.
    fn propose_change(&mut self, kind: ConfChangeType, node_id: u64, context: Vec<u8>) {
        if !self.node.raft.has_pending_conf() {
            let change = ConfChange { change_type: kind.into(), node_id, context, id: 0 };
            let _ = self.node.propose_conf_change(Vec::new(), change);
        }
    }

    /// True if this voter's removal would leave a cluster that cannot commit, and so cannot remove its dead members either.
    fn is_needed_for_a_majority(&self, removed: u64) -> bool {
        let members = self.node.store().members();
        let voters = members.conf_state().voters;
        let is_reachable =
            |id: &&u64| **id == self.node.raft.id || self.peers.transport().active_since(**id).is_some();
        let reachable = voters.iter().filter(|id| **id != removed).filter(is_reachable).count();
        members.outcome_of_removal(removed).is_none()
            && voters.contains(&removed)
            && 2 * reachable < voters.len()
    }

    fn answer_removals(&mut self) {
        for (id, client) in mem::take(&mut self.removals) {
            match self.node.store().members().outcome_of_removal(id) {
                Some(outcome) => _ = client.send(outcome),
                None if client.is_closed() => {}
                None => self.removals.push((id, client)),
            }
        }
    }

    fn tick(&mut self) -> Result<()> {
        self.failover.before_tick(&mut self.node);
        raft_rs::tick(self)?;
        self.clients.expire();
        self.check_transfers();
        if let Some((id, _)) = self.removals.first() {
            self.propose_change(ConfChangeType::RemoveNode, *id, Vec::new());
        } else if let Some(id) = self.learner_to_promote() {
            self.propose_change(ConfChangeType::AddNode, id, Vec::new());
        }
        self.report_lags();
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
        for (to, mut transfer) in mem::take(&mut self.transfers) {
            if let Some(status) = transfer.status() {
                self.node.report_snapshot(to, status);
            } else if self.followers().any(|(id, _)| id == to) {
                self.transfers.insert(to, transfer);
            }
        }
    }

    fn was_heard_within(&self, id: u64, time: Duration) -> bool {
        self.heard_at.get(&id).is_some_and(|at| at.elapsed() < time)
    }

    /// The state of its progress does not matter: after a snapshot, raft-rs stays in `Probe` until the next write.
    fn learner_to_promote(&self) -> Option<u64> {
        let raft = &self.node.raft;
        let is_ready = |(id, progress): &(u64, &raft::Progress)| {
            let is_learner = raft.prs().conf().learners().contains(id);
            let has_caught_up =
                progress.matched > 0 && progress.matched + PROMOTED_LAG_MAX >= raft.raft_log.committed;
            is_learner && has_caught_up && self.was_heard_within(*id, PROMOTED_SILENCE_MAX)
        };
        self.followers().find(is_ready).map(|(id, _)| id)
    }

    /// A follower needs the entries that follow its snapshot. Without them it would get one snapshot after another.
    fn last_needless_index(&self) -> u64 {
        let alive = self.followers().filter(|(id, _)| self.was_heard_within(*id, SILENCE_MAX));
        let positions = alive.map(|(_, progress)| match progress.state {
            ProgressState::Snapshot => progress.pending_snapshot,
            ProgressState::Probe => progress.next_idx - 1,
            ProgressState::Replicate => progress.matched,
        });
        let applied = self.node.store().applied();
        positions.fold(applied.saturating_sub(KEPT), u64::min).max(applied.saturating_sub(KEPT_MAX))
    }

    fn report_lags(&self) {
        let last = self.node.raft.raft_log.last_index();
        let lags = self.followers().map(|(id, progress)| (id, last.saturating_sub(progress.matched)));
        self.peers.transport().metrics().member.report_lags(lags);
    }
}
