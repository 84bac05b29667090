//! A `RawNode` of raft-rs, as published. It begins as a leader whose followers are all in step, and is never ticked.

use std::slice;
use std::sync::Mutex;

use anyhow::Result;
use raft::eraftpb::{self, Snapshot};
use raft::storage::MemStorage;
use raft::{Config, NO_LIMIT, RawNode, Storage as _};
use raftring::Transport;
use raftring::internals::{SharedAppends, take_shared};
use raftring::raft_rs::{self, from_raft_rs};
use raftring::raftpb::Message;

use super::{RaftLeader, SendMessages};
use crate::measure::message::{INDEX_BASE, Messages, TERM, member_id};
use crate::measure::meter::lock;
use crate::measure::plan::Plan;

type Node = RawNode<MemStorage>;

pub(super) struct RaftRs {
    node: Mutex<Node>,
    payload: Vec<u8>,
    entries_per_proposal: u64,
    /// The log is compacted when it has so many applied entries. No follower needs them, because each was sent all entries.
    applied_max: u64,
}

impl RaftRs {
    pub(super) fn new(plan: &Plan) -> Self {
        let entries_per_proposal = plan.entries_per_message as u64;
        let leader = Self {
            node: Mutex::new(elect(plan).expect("the log and the configuration are valid")),
            payload: Messages::new(plan).entry(0).data().to_vec(),
            entries_per_proposal,
            applied_max: plan.uncommitted_max() as u64 * entries_per_proposal,
        };
        leader.handle_ready(|_, _| Ok(())).expect("memory takes the leader's first entry");
        leader
    }

    fn handle_ready(
        &self,
        mut send: impl FnMut(&mut Node, Vec<eraftpb::Message>) -> Result<()>,
    ) -> Result<()> {
        let node = &mut *lock(&self.node);
        let mut ready = node.ready();
        // A leader has no messages that wait for its log.
        send(node, ready.take_messages())?;
        node.store().wl().append(ready.entries())?;
        let messages = node.advance(ready).take_messages();
        if !messages.is_empty() {
            send(node, messages)?;
        }
        node.advance_apply();
        let applied = node.raft.raft_log.applied;
        if applied >= node.store().first_index()? + self.applied_max {
            node.store().wl().compact(applied)?;
        }
        Ok(())
    }
}

/// Returns a leader whose empty first entry has the index [`INDEX_BASE`], and is acked by all followers.
fn elect(plan: &Plan) -> Result<Node> {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = INDEX_BASE - 1;
    metadata.term = TERM - 1;
    metadata.mut_conf_state().voters = (0..=plan.followers).map(member_id).collect();
    let storage = MemStorage::new();
    storage.wl().apply_snapshot(snapshot)?;
    let config = Config {
        applied: INDEX_BASE - 1,
        // The load's own limits apply, as with the synthetic leader.
        max_size_per_msg: NO_LIMIT,
        max_inflight_msgs: plan.lag_max() + 1,
        // The next append carries the commit index.
        skip_bcast_commit: true,
        ..Config::new(member_id(0))
    };
    let mut node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
    node.raft.become_candidate();
    node.raft.become_leader();
    for (_, progress) in node.raft.mut_prs().iter_mut().filter(|(id, _)| **id != config.id) {
        progress.maybe_update(INDEX_BASE);
        progress.become_replicate();
    }
    Ok(node)
}

fn send_each(messages: Vec<eraftpb::Message>, send: SendMessages<'_>) -> Result<()> {
    for message in messages {
        send(None, slice::from_ref(&from_raft_rs(message)?));
    }
    Ok(())
}

impl RaftLeader for RaftRs {
    fn propose(&self, proposals: u64) -> Result<()> {
        let entries = (0..proposals * self.entries_per_proposal).map(|_| self.payload.clone());
        Ok(raft_rs::propose_all(&mut lock(&self.node), entries)?)
    }

    fn step(&self, ack: &Message) -> Result<()> {
        Ok(raft_rs::step(&mut lock(&self.node), ack.clone())?)
    }

    fn pause(&self, id: u64) {
        if let Some(progress) = lock(&self.node).raft.mut_prs().get_mut(id) {
            // raft-rs now waits for the end of a snapshot, which never comes.
            progress.become_snapshot(u64::MAX);
        }
    }

    fn send(&self, transport: &Transport) -> Result<()> {
        self.handle_ready(|node, messages| Ok(raft_rs::send(node, transport, messages).map(drop)?))
    }

    fn send_copies(&self, send: SendMessages<'_>) -> Result<()> {
        self.handle_ready(|_, messages| send_each(messages, send))
    }

    fn send_shared(&self, send: SendMessages<'_>) -> Result<()> {
        self.handle_ready(|node, mut messages| {
            for SharedAppends { to, appends } in take_shared(node, &mut messages) {
                let appends = appends.into_iter().map(from_raft_rs).collect::<Result<Vec<_>, _>>()?;
                send(Some(&to), &appends);
            }
            send_each(messages, send)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::plan::tests::proposals;

    #[test]
    fn followers_share_an_append_only_if_the_player_asks_for_it() {
        let plan = proposals(1_000);
        let round = |leader: &RaftRs, shares: bool| {
            leader.propose(5).expect("it leads");
            let mut sent = Vec::new();
            let mut send = |to: Option<&[u64]>, appends: &[Message]| {
                sent.extend(
                    appends
                        .iter()
                        .map(|it| (to.map(<[u64]>::len), it.index() - INDEX_BASE, it.entries.len())),
                );
            };
            if shares { leader.send_shared(&mut send) } else { leader.send_copies(&mut send) }
                .expect("it sends");
            sent
        };
        let [copying, sharing] = [(); 2].map(|()| RaftRs::new(&plan));
        assert_eq!([round(&copying, false), round(&sharing, true)], [[(None, 0, 5); 3]; 2]);
        assert_eq!(round(&copying, false), [(None, 5, 5); 3]);
        assert_eq!(round(&sharing, true), [(Some(3), 5, 5)]);
        sharing.pause(member_id(1));
        assert_eq!(round(&sharing, true), [(Some(2), 10, 5)]);
    }

    #[test]
    fn acks_commit_entries_and_the_log_is_compacted() {
        let plan = Plan { proposal_window: Some(4), ..proposals(1_000) };
        let (leader, messages) = (RaftRs::new(&plan), Messages::new(&plan));
        for _ in 0..10 {
            leader.propose(3).expect("it leads");
            let mut appends = Vec::new();
            leader.send_copies(&mut |_, sent| appends.extend_from_slice(sent)).expect("it sends");
            messages.answers(&appends).for_each(|ack| leader.step(&ack).expect("it is an ack"));
        }
        let node = lock(&leader.node);
        assert_eq!(node.raft.raft_log.committed, INDEX_BASE + 30);
        assert!(node.store().first_index().expect("it is in memory") > INDEX_BASE + 20);
    }
}
