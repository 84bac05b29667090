//! Bootstraps a new cluster.
//!
//! etcd members create the first entries of the log themselves, and raft servers could do the same. But the
//! database of an etcd member may come from a backup (`etcdctl snapshot restore`), and its log does not say
//! so: a raft server that has the first entries would continue without that data. So a raft server starts
//! without a log, and gets entries or a snapshot from the leader. Raft servers bootstrap the cluster
//! themselves only if they are the majority and no etcd member responds.

use std::time::{Duration, Instant};

use anyhow::Result;
use raft::INVALID_ID;
use raft::eraftpb::{self, MessageType};

use super::Node;
use super::members::Kind;
use crate::etcd::member::Member;
use crate::logging;
use crate::member_client::Versions;
use crate::state::State;

/// How many election timeouts to wait for members that do not respond.
const ELECTIONS: u32 = 3;

/// The bootstrap state of a member of a new cluster that has no entry yet.
pub(super) struct Founding {
    /// All initial members.
    pub(super) members: Vec<Member>,
    since: Instant,
    /// The wait has been logged.
    is_logged: bool,
}

impl Founding {
    pub(super) fn new(members: Vec<Member>, since: Instant) -> Self {
        Self { members, since, is_logged: false }
    }
}

impl Node {
    /// `None` once this member has entries.
    pub(super) fn founding(&self) -> Option<&Founding> {
        let is_without_log = self.state.applied() == 0 && self.raft.raft.raft_log.last_index() == 0;
        self.founding.as_ref().filter(|_| is_without_log)
    }

    /// Whether this is an initial member of a cluster that has not elected a leader yet.
    pub(super) fn awaits_cluster(&self) -> bool {
        /// The term of the first entries.
        const FIRST_TERM: u64 = 1;
        self.founding.is_some() && self.raft.raft.term <= FIRST_TERM
    }

    /// Called after members have reported their kinds.
    pub(super) fn begin_cluster_if_due(&mut self, versions: &Versions, now: Instant) -> Result<()> {
        let wait = self.election_timeout() * ELECTIONS;
        let kinds = self.others().map(|member| self.kinds.get(&member.id).copied());
        let kinds: Vec<_> = kinds.collect();
        let Some(founding) = self.founding() else { return Ok(()) };
        let waited = now - founding.since;
        if self.leader() != INVALID_ID {
            return Ok(());
        }
        if !may_begin(&kinds, waited, wait) {
            if let Some(founding) = self.founding.as_mut().filter(|it| waited >= wait && !it.is_logged) {
                founding.is_logged = true;
                logging::warn(
                    "the cluster has no leader yet: start the other members, and etcd members first",
                );
            }
            return Ok(());
        }
        logging::info("this member bootstraps the cluster");
        let is_first = versions.iter().all(|(id, answer)| answer.awaits_cluster() && self.id < *id);
        self.receive_first_entries(&State::bootstrap(&founding.members))?;
        if is_first {
            // There is no leader yet, and no other member campaigns now, so no member has to wait for an
            // election timeout.
            self.raft.campaign()?;
            self.handle_ready()?;
        }
        Ok(())
    }

    /// Steps raft as if a leader had sent the entries, which are the same for all members and committed.
    fn receive_first_entries(&mut self, entries: &[eraftpb::Entry]) -> Result<()> {
        let message = eraftpb::Message {
            msg_type: MessageType::MsgAppend,
            from: INVALID_ID,
            to: self.id,
            term: self.raft.raft.term.max(1),
            commit: entries.len() as u64,
            entries: entries.into(),
            ..eraftpb::Message::default()
        };
        self.raft.raft.step(message)?;
        self.raft.raft.msgs.retain(|message| message.to != INVALID_ID);
        self.handle_ready()
    }
}

/// `kinds` are the kinds of the other members, `None` for a member that has not responded.
fn may_begin(kinds: &[Option<Kind>], waited: Duration, wait: Duration) -> bool {
    let ours = 1 + kinds.iter().filter(|kind| **kind == Some(Kind::Ours)).count();
    let unknown = kinds.iter().filter(|kind| kind.is_none()).count();
    let has_etcd = kinds.iter().any(|kind| matches!(kind, Some(Kind::Etcd(_))));
    ours > kinds.len().div_ceil(2) && !has_etcd && (unknown == 0 || waited >= wait)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::releases::Release;

    #[test]
    fn raft_servers_begin_a_cluster_only_without_etcd_members() {
        let etcd = Some(Kind::Etcd(Release::parse("3.7.4").expect("a release")));
        let (ours, wait) = (Some(Kind::Ours), Duration::from_secs(3));
        for (kinds, at_once, later) in [
            (&[][..], true, true),
            (&[ours], true, true),
            (&[None], false, false),
            (&[ours, ours], true, true),
            (&[ours, None], false, true),
            (&[None, None], false, false),
            (&[ours, etcd], false, false),
            (&[ours, ours, None], false, true),
            (&[ours, None, None], false, false),
            (&[ours, ours, ours, etcd], false, false),
        ] {
            let may = [Duration::ZERO, wait].map(|waited| may_begin(kinds, waited, wait));
            assert_eq!(may, [at_once, later], "{kinds:?}");
        }
    }
}
