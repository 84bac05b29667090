//! Who is in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use raft::prelude::{ConfChange, ConfChangeType, ConfState};
use raftring::Peers;
use raftring::errors::PeerError;
use serde::{Deserialize, Serialize};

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
    /// Too few of the other voters are reachable.
    NoMajority,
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

    /// Fails if the cluster knows this ID with another directory or URL.
    pub(crate) fn check_own(&self, id: u64, own: &Member) -> Result<()> {
        let Some(Member { url, directory, .. }) = self.present.get(&id) else { return Ok(()) };
        ensure!(
            *directory == own.directory,
            "the ID {id} was used with another directory: join with a new ID"
        );
        ensure!(
            *url == own.url,
            "the others dial member {id} at {url}: give that as --url, or join with a new ID"
        );
        Ok(())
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
