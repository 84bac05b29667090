//! Applies committed entries, and responds to the clients that proposed them.

use std::time::Instant;

use anyhow::{Context, Result, bail};
use raft::eraftpb::Entry;

use super::Node;
use super::requests::Proposer;
use crate::etcd::peer;
use crate::inbox::{Refusal, Written};
use crate::state::{Applied, Obstacle, Reply};

impl Node {
    pub(super) fn apply_all(&mut self, entries: &[Entry]) -> Result<()> {
        let now = Instant::now();
        for entry in entries {
            if entry.term > self.state.applied_term() {
                self.refuse_lost_proposals(entry.term);
            }
            let index = entry.index;
            let mut applied = self.state.apply(entry, self.releases.at(index, now));
            if let Some(Obstacle::Releases(_)) = applied.obstacle
                && !self.releases.are_known(index, now)
            {
                self.ask_for_releases()?;
                applied = self.state.apply(entry, self.releases.at(index, Instant::now()));
            }
            if let Some(obstacle) = applied.obstacle {
                bail!("entry {index} {obstacle}");
            }
            self.applied(applied).with_context(|| format!("entry {index}"))?;
        }
        if self.is_leader() && self.lead.is_none() && self.state.applied_term() == self.raft.raft.term {
            self.begin_to_lead();
        }
        Ok(())
    }

    fn applied(&mut self, applied: Applied) -> Result<()> {
        if let Some(change) = applied.conf_change {
            // `State` has checked it by etcd's rules, as all members do.
            self.raft.apply_conf_change(&change).context("a change of the members")?;
        }
        if let Some(change) = applied.membership {
            self.member_changed(change);
        }
        if let Some(lead) = &mut self.lead {
            match applied.reply {
                Reply::Granted { lease, ttl_s } => lead.leases.granted(lease, ttl_s, Instant::now()),
                Reply::Revoked { lease } => lead.leases.revoked(lease),
                _ => {}
            }
        }
        if let Some(proposal) = applied.request_id.and_then(|id| self.proposals.remove(&id)) {
            match proposal.proposer {
                Proposer::Client(reply) => drop(reply.send(written(&applied.reply))),
                Proposer::Promotion(reply) => reply.answer(peer::promoted(&applied.reply, &self.view())),
            }
        }
        Ok(())
    }
}

fn written(reply: &Reply) -> Result<Written, Refusal> {
    match *reply {
        Reply::Put { revision, .. } => Ok(Written { revision, deleted: 0 }),
        Reply::Deleted { revision, deleted } => Ok(Written { revision, deleted }),
        Reply::Refused(refusal) => Err(Refusal::Denied(refusal)),
        _ => Err(Refusal::Lost),
    }
}
