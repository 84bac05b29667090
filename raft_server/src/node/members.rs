//! The members of the cluster: their connections, their kinds and releases, and what this member publishes.

use std::mem;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use raftring::MemberId;

use super::Node;
use crate::etcd::member::Member;
use crate::etcd::peer::versions::to_propose;
use crate::etcd::releases::Release;
use crate::etcd::request;
use crate::etcd::version::ClusterVersion;
use crate::inbox::Task;
use crate::logging;
use crate::member_client::{VersionAnswer, Versions};
use crate::state::{ADVICE, MembershipChange};
use crate::tls::{NO_PEER_CERTIFICATE, needs_certificate};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// A raft server, which reads our snapshots.
    Ours,
    /// An etcd member of this release, which cannot read our snapshots.
    Etcd(Release),
}

/// A learner that this member has added or changed, or refused because of `--max-learners`. That limit is not in the log,
/// and members that differ in their learners would count different quorums later.
pub(super) struct Learner {
    /// The entry that adds the learner.
    entry: u64,
    since: Instant,
}

/// The time that another member gets to apply an entry that it knows to be committed.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// The interval between two requests for the versions of the other members, as in etcd.
const VERSION_INTERVAL: Duration = Duration::from_secs(4);

/// That interval while the kind of a member is not known, or a learner is being compared.
const VERSION_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The kind of a member that has responded.
pub(super) fn kind(answer: &VersionAnswer) -> Kind {
    let release = Release::parse(&answer.etcdserver);
    let oldest = Release { version: ClusterVersion::OLDEST, patch: 0 };
    if answer.raft_server.is_some() { Kind::Ours } else { Kind::Etcd(release.unwrap_or(oldest)) }
}

/// `here` and `there` are a learner as this member and as another member know it.
fn disagreement(id: u64, here: Option<&Member>, there: Option<&Member>) -> String {
    let (has, lacks) = match (here, there) {
        (Some(here), Some(_)) => {
            let (here, there) =
                if here.is_learner { ("a learner", "a voter") } else { ("a voter", "a learner") };
            return format!("member {id:x} is {here} for this member and {there} for another one; {ADVICE}");
        }
        (Some(_), None) => ("this member", "another one"),
        (None, _) => ("another member", "this one"),
    };
    format!(
        "{has} has the learner {id:x}, and {lacks} has refused it: start this member with the --max-learners of the \
         others"
    )
}

impl Node {
    /// The other members; in a new cluster, the other initial members.
    pub(super) fn others(&self) -> impl Iterator<Item = &Member> {
        let first = self.founding().into_iter().flat_map(|founding| &founding.members);
        self.state.members().chain(first).filter(|member| member.id != self.id)
    }

    // ---- connections ---------------------------------------------------------------------------

    /// Adds all members to the transport, at startup and after a snapshot.
    pub(super) fn set_peers(&mut self) {
        self.inbox.add_removed(self.state.removed().map(MemberId));
        if self.state.is_removed(self.id) {
            self.leave(Instant::now());
        }
        for id in self.state.removed() {
            drop(self.transport.remove_peer(id));
        }
        self.others().for_each(|member| self.set_peer(member));
    }

    fn set_peer(&self, Member { id, peer_urls, .. }: &Member) {
        // An existing peer keeps its URLs when it is added.
        let added = self.transport.add_peer(*id, peer_urls);
        if let Err(error) = added.and_then(|()| self.transport.update_peer(*id, peer_urls)) {
            let cause = match peer_urls.iter().find(|url| needs_certificate(url)) {
                Some(url) if !self.flags.tls.has_peer_certificate() => {
                    format!("{url}: {NO_PEER_CERTIFICATE}")
                }
                _ => error.to_string(),
            };
            logging::warn(format!("member {id:x} cannot be reached: {cause}"));
        }
    }

    pub(super) fn member_changed(&mut self, change: MembershipChange) {
        let now = Instant::now();
        self.next_version_check = now;
        let learner = match &change {
            MembershipChange::Added(member) if member.is_learner => Some(member.id),
            // Whether a learner stays a learner depends on the release.
            MembershipChange::Updated(member) => Some(member.id),
            MembershipChange::TooManyLearners(id) => Some(*id),
            _ => None,
        };
        if let Some(id) = learner {
            self.learners.insert(id, Learner { entry: self.state.applied(), since: now });
        }
        match change {
            MembershipChange::Added(member) if member.id != self.id => {
                logging::info(format!("member {:x} at {:?}", member.id, member.peer_urls));
                self.set_peer(&member);
            }
            MembershipChange::Updated(member) if member.id != self.id => {
                logging::info(format!("member {:x} is at {:?} now", member.id, member.peer_urls));
                self.set_peer(&member);
            }
            MembershipChange::Removed(id) => {
                self.inbox.add_removed([MemberId(id)]);
                self.kinds.remove(&id);
                self.learners.remove(&id);
                drop(self.transport.remove_peer(id));
                logging::info(format!("member {id:x} was removed"));
                if id == self.id {
                    self.leave(now);
                }
            }
            MembershipChange::Promoted(id) => logging::info(format!("member {id:x} votes now")),
            _ => {}
        }
    }

    // ---- versions ------------------------------------------------------------------------------

    pub(super) fn check_versions_if_due(&mut self, now: Instant) -> Result<()> {
        if now < self.next_version_check {
            return Ok(());
        }
        let members: Vec<_> = self.others().map(|member| (member.id, member.peer_urls.clone())).collect();
        let all_known =
            members.iter().all(|(id, _)| self.kinds.contains_key(id)) && self.founding().is_none();
        let has_learners = !self.learners.is_empty();
        self.next_version_check =
            now + if all_known && !has_learners { VERSION_INTERVAL } else { VERSION_INTERVAL_MIN };
        if members.is_empty() {
            self.begin_cluster_if_due(&Versions::new(), now)?;
            self.propose_version(&Versions::new());
        } else {
            let client = self.client.clone();
            self.version_worker.run(move || Ok(client.versions(members, has_learners)), Task::Versions);
        }
        Ok(())
    }

    pub(super) fn versions_received(&mut self, versions: &Versions, now: Instant) -> Result<()> {
        let before = self.release();
        for (id, answer) in versions {
            self.kinds.insert(*id, kind(answer));
            if let Some(own) = answer.raft_server.as_ref().filter(|_| *id == self.leader()) {
                self.leader_needs = Some((*id, own.needed_beyond.unwrap_or(u64::MAX)));
            }
        }
        let readers = self.kinds.iter().filter(|(_, kind)| **kind == Kind::Ours).map(|(id, _)| *id);
        self.raft.mut_store().set_readers(readers.collect());
        self.spare_messages();
        if let Some(release) = self.release().filter(|release| Some(*release) != before) {
            logging::info(format!("this member emulates etcd {release}"));
        }
        self.releases_told(now)?;
        self.begin_cluster_if_due(versions, now)?;
        self.propose_version(versions);
        self.compare_learners(versions, now)
    }

    /// The etcd release that this member emulates, and whose format its entries have: `--etcd-version`, or
    /// the lowest among the etcd members. `None` while a member that has not responded yet may have any
    /// release.
    pub(super) fn release(&self) -> Option<ClusterVersion> {
        if self.flags.etcd_version.is_some() {
            return self.flags.etcd_version;
        }
        let kinds: Vec<_> = self.others().map(|member| self.kinds.get(&member.id)).collect();
        let all_known = kinds.iter().all(Option::is_some);
        let releases = kinds.into_iter().flatten().filter_map(|kind| match kind {
            Kind::Etcd(release) => Some(release.version),
            Kind::Ours => None,
        });
        // Without an etcd member this is the cluster version, and in a new cluster the oldest supported
        // release.
        let decided = self.state.cluster_version();
        let decided = decided.filter(|decided| all_known || decided.proposes_v3_membership());
        let release = releases.min().or(decided).or_else(|| all_known.then_some(ClusterVersion::OLDEST))?;
        Some(release.clamp(ClusterVersion::OLDEST, ClusterVersion::NEWEST))
    }

    /// Compares our learners with the learners of the etcd members or, if none has responded, of the other
    /// members.
    fn compare_learners(&mut self, versions: &Versions, now: Instant) -> Result<()> {
        let is_etcd = |id: &u64| matches!(self.kinds.get(id), Some(Kind::Etcd(_)));
        let answers = versions.iter().filter_map(|(id, answer)| Some((id, answer.members.as_ref()?)));
        let (etcds, others): (Vec<_>, Vec<_>) = answers.partition(|(id, _)| is_etcd(id));
        let asked = if etcds.is_empty() { others } else { etcds };
        if asked.is_empty() {
            return Ok(());
        }
        for (id, learner) in mem::take(&mut self.learners) {
            let here = self.state.member(id);
            let there: Vec<&Member> = asked
                .iter()
                .filter_map(|(_, members)| members.iter().find(|member| member.id == id))
                .collect();
            let is_late = now > learner.since + APPLIED_WITHIN;
            let (is_same, is_up_to_date) = match here {
                None => (there.is_empty(), false),
                Some(here) => {
                    let mut same =
                        there.iter().filter(|there| there.is_learner == here.is_learner).peekable();
                    (same.peek().is_some(), same.any(|there| there.peer_urls == here.peer_urls))
                }
            };
            // Another member may be behind, but it cannot have a member that was refused.
            if !is_same && (is_late || here.is_none()) {
                bail!("entry {}: {}", learner.entry, disagreement(id, here, there.first().copied()));
            }
            if !is_late && !is_up_to_date {
                self.learners.insert(id, learner);
            }
        }
        Ok(())
    }

    /// A leader raises the cluster version as far as all members support.
    fn propose_version(&mut self, versions: &Versions) {
        let Some(own) = self.release().filter(|_| self.lead.is_some()) else { return };
        let release = |id| ClusterVersion::parse(&versions.get(&id)?.etcdserver);
        if let Some(version) = to_propose(&self.state, self.id, own, release) {
            let id = self.ids.next_id();
            self.propose_own(request::cluster_version(id, version, own));
        }
    }

    /// Publishes the name and the client URLs of this member until the log has them.
    pub(super) fn publish_if_due(&mut self, now: Instant) {
        let is_due = now >= self.next_publish && self.can_propose();
        let is_published = |member: &Member| member.has_run && member.attributes == self.attributes;
        if !is_due || self.state.member(self.id).is_none_or(is_published) {
            return;
        }
        let Some(release) = self.release() else { return };
        self.next_publish = now + self.election_timeout() * 2;
        let request_id = self.ids.next_id();
        self.propose_own(request::publish(request_id, self.id, &self.attributes, release));
    }
}
