//! The loop of one raft-rs member. Its messages travel as encoded bytes, so any fork of raft-rs will do.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::prelude::{
    ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType, RawNode, SnapshotStatus,
};
use raftring::{Input, Peers, Priority, Responder, TokioInputs, UnreachableReason};
use tokio::sync::oneshot;

use crate::store::{State, Store};
use crate::{Outcome, wire};

/// What clients ask of a member. A proposal can be lost, so they repeat it until they read its effect.
pub(crate) enum Command {
    Insert(String),
    Remove(u64),
    Read(oneshot::Sender<State>),
}

pub(crate) struct Engine {
    pub(crate) node: RawNode<Store>,
    pub(crate) peers: Peers,
    /// The peers that have removed this member, or take another process for it.
    pub(crate) refused_by: BTreeSet<u64>,
}

/// What Raft must learn about a message. A report steps the node, which raft-rs forbids between `ready` and `advance`.
enum Report {
    SnapshotSent(u64),
    Loss(u64, Priority),
}

impl Engine {
    /// Runs until the transport is stopped, and returns what a durable member would have on its disk.
    pub(crate) async fn run(mut self, mut inputs: TokioInputs<Command>) -> Outcome<Store> {
        let mut ticks = tokio::time::interval(Duration::from_millis(50));
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    self.node.tick();
                }
                count = inputs.recv_many(&mut batch, 256) => if count == 0 {
                    return Ok(std::mem::take(self.node.mut_store()));
                },
            }
            for input in batch.drain(..) {
                if let Err(error) = self.handle(input) {
                    eprintln!("member {} ignores an input: {error}", self.peers.id());
                }
            }
            while self.node.has_ready() {
                self.handle_ready()?;
            }
        }
    }

    fn handle(&mut self, input: Input<Command>) -> Outcome {
        match input {
            Input::Message { bytes, .. } => self.node.step(wire::decode(&bytes)?)?,
            Input::Loss { peer, priority } => self.report_loss(peer.into(), priority),
            Input::Question { body, responder, .. } => self.answer(&body, responder)?,
            // This may be a leader that has joined while this member was away.
            Input::Unknown { member, urls } => self.peers.add_peer(member, urls)?,
            Input::Removed { by: peer }
            | Input::Unreachable { peer, reason: UnreachableReason::DuplicateId } => {
                self.note_refusal(peer.into())
            }
            Input::Unreachable { peer, reason } => {
                eprintln!("member {} misses {peer}: {reason}", self.peers.id())
            }
            Input::Connected { peer, .. } => _ = self.refused_by.remove(&peer.into()),
            Input::Local(Command::Insert(word)) => self.node.propose(Vec::new(), word.into())?,
            Input::Local(Command::Remove(id)) => self.propose_change(id, None)?,
            Input::Local(Command::Read(client)) => _ = client.send(self.node.store().state.clone()),
            _ => {}
        }
        Ok(())
    }

    /// One peer may lag or be misconfigured, so only a majority of the members stops this one.
    fn note_refusal(&mut self, by: u64) {
        self.refused_by.insert(by);
        let members = &self.node.store().state.urls;
        let refusals = members.keys().filter(|id| self.refused_by.contains(id)).count();
        if 2 * refusals > members.len() {
            self.peers.stop();
        }
    }

    /// A member wants to join, or has moved. It asks until its URL is committed.
    fn answer(&mut self, question: &[u8], responder: Responder) -> Outcome {
        let (id, url): (u64, &str) = postcard::from_bytes(question)?;
        let state = &self.node.store().state;
        if state.urls.get(&id).is_some_and(|known| known == url) {
            responder.respond(postcard::to_vec(&state.urls)?);
        } else if !state.removed.contains(&id) {
            // The call checks the ID and the URL, and a member that has moved may be needed for the commit.
            self.peers.add_peer(id, [url])?;
            self.propose_change(id, Some(url))?;
        }
        Ok(())
    }

    /// Without a URL, the member is removed. `apply_change` makes the real `ConfChange` from the context.
    fn propose_change(&mut self, id: u64, url: Option<&str>) -> Outcome {
        Ok(self.node.propose_conf_change(postcard::to_vec(&(id, url))?, ConfChange::default())?)
    }

    fn send(&self, messages: Vec<Message>, reports: &mut Vec<Report>) -> Outcome {
        for message in messages {
            let kind = message.get_msg_type();
            let priority = match kind {
                MessageType::MsgAppend | MessageType::MsgPropose | MessageType::MsgSnapshot => Priority::Bulk,
                _ => Priority::Urgent,
            };
            match self.peers.try_send(message.to, priority, wire::encode(&message)?) {
                // Raft's next probe follows the snapshot on its link, and finds out whether that has arrived.
                Ok(()) if kind == MessageType::MsgSnapshot => reports.push(Report::SnapshotSent(message.to)),
                Ok(()) => {}
                Err(_) => reports.push(Report::Loss(message.to, priority)),
            }
        }
        Ok(())
    }

    fn report_loss(&mut self, peer: u64, priority: Priority) {
        self.node.report_unreachable(peer);
        if priority == Priority::Bulk {
            self.node.report_snapshot(peer, SnapshotStatus::Failure);
        }
    }

    fn handle_ready(&mut self) -> Outcome {
        let mut ready = self.node.ready();
        let mut reports = Vec::new();
        self.send(ready.take_messages(), &mut reports)?;
        // A durable member calls `self.peers.flush()` here, so that the followers write while it does.
        let log = self.node.store().log.clone();
        if !ready.snapshot().is_empty() {
            let store = self.node.mut_store();
            store.state = postcard::from_bytes(&ready.snapshot().data)?;
            store.applied = ready.snapshot().get_metadata().index;
            log.wl().apply_snapshot(ready.snapshot().clone())?;
            self.update_peers()?;
        }
        log.wl().append(ready.entries())?;
        if let Some(hard_state) = ready.hs() {
            log.wl().set_hardstate(hard_state.clone());
        }
        self.send(ready.take_persisted_messages(), &mut reports)?;
        self.apply(ready.take_committed_entries())?;
        let mut rest = self.node.advance(ready);
        if let Some(commit) = rest.commit_index() {
            log.wl().mut_hard_state().commit = commit;
        }
        self.send(rest.take_messages(), &mut reports)?;
        self.apply(rest.take_committed_entries())?;
        self.node.advance_apply();
        for report in reports {
            match report {
                Report::SnapshotSent(peer) => self.node.report_snapshot(peer, SnapshotStatus::Finish),
                Report::Loss(peer, priority) => self.report_loss(peer, priority),
            }
        }
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Outcome {
        for entry in entries {
            if entry.get_entry_type() == EntryType::EntryConfChange {
                self.apply_change(&entry)?;
            } else if !entry.data.is_empty() {
                self.node.mut_store().state.words.insert(String::from_utf8_lossy(&entry.data).into());
            }
            self.node.mut_store().applied = entry.index;
        }
        Ok(())
    }

    fn apply_change(&mut self, entry: &Entry) -> Outcome {
        let (node_id, url): (u64, Option<String>) = postcard::from_bytes(&entry.context)?;
        let mut change = ConfChange { node_id, ..ConfChange::default() };
        change.set_change_type(if url.is_some() {
            ConfChangeType::AddNode
        } else {
            ConfChangeType::RemoveNode
        });
        let voters = self.node.apply_conf_change(&change)?;
        let Store { log, state, .. } = self.node.mut_store();
        log.wl().set_conf_state(voters);
        if let Some(url) = url {
            state.urls.insert(node_id, url);
        } else {
            state.urls.remove(&node_id);
            state.removed.insert(node_id);
        }
        self.update_peers()
    }

    /// Both calls can be repeated, so the transport is simply told the whole membership.
    pub(crate) fn update_peers(&self) -> Outcome {
        let state = &self.node.store().state;
        if state.removed.contains(&self.node.raft.id) {
            self.peers.stop();
        }
        for (id, url) in state.urls.iter().filter(|(id, _)| **id != self.node.raft.id) {
            match self.peers.add_peer(*id, [url]) {
                Ok(()) | Err(raftring::errors::PeerError::Stopped) => {}
                Err(error) => return Err(error.into()),
            }
        }
        for id in &state.removed {
            self.peers.remove_peer(*id);
        }
        Ok(())
    }
}
