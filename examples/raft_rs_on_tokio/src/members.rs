//! Who is in the cluster, and how a new member gets in.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raft::prelude::{ConfChange, ConfChangeType, ConfState};
use raftring::Peers;
use raftring::endpoints::GetOptions;
use raftring::errors::{AskError, PeerError};
use raftring::settings::Tls;
use serde::{Deserialize, Serialize};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A new member gives up after a minute.
const QUESTIONS_MAX: usize = 300;

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Member {
    pub(crate) url: String,
    /// The random number of its data directory. A member that has lost its directory has forgotten its vote and its log, so it
    /// must not return with its old ID.
    pub(crate) directory: u64,
    pub(crate) is_learner: bool,
}

/// The addresses are replicated, so a snapshot brings them to a member that has missed a change.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Members {
    pub(crate) present: BTreeMap<u64, Member>,
    pub(crate) removed: BTreeSet<u64>,
}

/// The outcome of a request to remove a member.
pub(crate) enum Removal {
    Done,
    Unknown,
    LastVoter,
}

impl Members {
    pub(crate) fn is_empty(&self) -> bool {
        self.present.is_empty()
    }

    pub(crate) fn has_known(&self, id: u64) -> bool {
        self.present.contains_key(&id) || self.removed.contains(&id)
    }

    pub(crate) fn conf_state(&self) -> ConfState {
        let (learners, voters) = self.present.keys().partition(|id| self.present[id].is_learner);
        ConfState { voters, learners, ..ConfState::default() }
    }

    /// Returns `None` if this member can be removed.
    pub(crate) fn outcome_of_removal(&self, id: u64) -> Option<Removal> {
        if self.removed.contains(&id) {
            Some(Removal::Done)
        } else if !self.present.contains_key(&id) {
            Some(Removal::Unknown)
        } else {
            (self.conf_state().voters == [id]).then_some(Removal::LastVoter)
        }
    }

    /// Applies a committed change. Returns false if it has no effect, as when it was proposed twice.
    pub(crate) fn apply(&mut self, change: &ConfChange) -> Result<bool> {
        let id = change.node_id;
        match change.get_change_type() {
            ConfChangeType::AddLearnerNode if !self.has_known(id) => {
                self.present.insert(id, postcard::from_bytes_exact(&change.context)?);
            }
            ConfChangeType::AddNode if let Some(member) = self.present.get_mut(&id) => {
                member.is_learner = false
            }
            ConfChangeType::RemoveNode if self.outcome_of_removal(id).is_none() => {
                self.present.remove(&id);
                self.removed.insert(id);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Both calls can be repeated, so the transport is simply told the whole membership.
    pub(crate) fn tell(&self, peers: &Peers) -> Result<()> {
        let own = u64::from(peers.id());
        for (id, member) in self.present.iter().filter(|(id, _)| **id != own) {
            match peers.add_peer(*id, [&member.url]) {
                Ok(()) | Err(PeerError::Stopped) => {}
                Err(error) => return Err(error.into()),
            }
        }
        for id in self.removed.iter().filter(|id| **id != own) {
            peers.remove_peer(*id);
        }
        Ok(())
    }
}

/// Asks the seed until this member is a learner. The seed declines each question until that is committed.
pub(crate) async fn join(peers: &Peers, seed: &str, own: Member, tls: Option<Tls>) -> Result<()> {
    let id = u64::from(peers.id());
    let question = postcard::to_vec(&(id, &own))?;
    let mut options = GetOptions::default();
    options.tls = tls;
    for _ in 0..QUESTIONS_MAX {
        let answer = match raftring::ask(seed, question.clone(), &options).await {
            Err(AskError::Declined | AskError::Busy) => {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            answer => answer.with_context(|| format!("cannot join {seed}"))?,
        };
        let members: Members = postcard::from_bytes_exact(&answer)?;
        let is_own = members.present.get(&id).is_some_and(|member| member.directory == own.directory);
        ensure!(is_own, "the ID {id} was used with another directory: join with a new ID");
        return members.tell(peers);
    }
    anyhow::bail!("{seed} has not added this member: check that its cluster has a leader")
}
