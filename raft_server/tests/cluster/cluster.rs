//! Some members of one cluster.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::address;
use crate::certificates::Certificates;
use crate::door::Door;
use crate::etcdctl::etcdctl;
use crate::member::{Kind, Member};
use crate::stage::{self, Stage};
use crate::status::Status;
use crate::wait::{until, until_so};

/// A busy machine or a slow disk may delay a member for longer than a transfer lasts, but not often.
const TRANSFERS_FAILED_MAX: u32 = 3;

/// Flags where no election has to be quick: whoever leads goes on leading, even if the machine holds it up
/// for a second or two.
pub const PATIENT: [&str; 2] = ["--election-timeout", "3000"];

pub struct Cluster {
    // Members go before their folder, and before the next test's come.
    pub members: Vec<Member>,
    /// How often leadership has not moved when asked to.
    transfers_failed: u32,
    folder: TempDir,
    _stage: Stage,
}

impl Cluster {
    /// Nobody is started yet. Every flag is given to every member. It has the machine for itself.
    pub fn new(kinds: &[Kind], flags: &[&str]) -> Self {
        Self::new_on(stage::alone(), kinds, flags)
    }

    pub fn new_on(stage: Stage, kinds: &[Kind], flags: &[&str]) -> Self {
        let folder = tempfile::Builder::new().prefix("raftring-cluster-").tempdir().expect("a folder");
        let mut cluster = Self { members: Vec::new(), transfers_failed: 0, folder, _stage: stage };
        for kind in kinds {
            cluster.add(*kind, flags);
        }
        cluster.introduce();
        cluster
    }

    /// One more, which knows of no other yet.
    pub fn add(&mut self, kind: Kind, flags: &[&str]) -> &mut Member {
        let name = format!("m{}", self.members.len());
        let mut member = Member::new(&name, kind, address::two_free(address::own()), self.folder.path());
        member.flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        self.members.push(member);
        self.members.last_mut().expect("just added")
    }

    /// Tells all of all.
    pub fn introduce(&mut self) {
        let pairs: Vec<_> =
            self.members.iter().map(|member| format!("{}={}", member.name, member.peer_url())).collect();
        for member in &mut self.members {
            member.cluster = pairs.join(",");
        }
    }

    /// The environment of all names a proxy at which nothing listens.
    pub fn set_dead_proxy(&mut self) {
        let proxy = format!("http://{}:1", address::own());
        for member in &mut self.members {
            let names = ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];
            member.environment.extend(names.map(|name| (name, proxy.clone())));
        }
    }

    /// All run, and all know the leader.
    pub fn start(kinds: &[Kind], flags: &[&str]) -> Self {
        Self::start_on(stage::alone(), kinds, flags)
    }

    pub fn start_on(stage: Stage, kinds: &[Kind], flags: &[&str]) -> Self {
        let mut cluster = Self::new_on(stage, kinds, flags);
        cluster.start_all();
        cluster.wait_for_leader();
        cluster
    }

    /// A certificate that is valid for all members.
    pub fn certify(&self) -> Arc<Certificates> {
        Certificates::new(self.folder(), self.members.iter().map(|member| member.peer.ip()))
    }

    /// Where everything of it is.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn start_all(&mut self) {
        self.members.iter_mut().for_each(Member::start);
    }

    /// SIGKILL to all that run, before the first of them is gone.
    pub fn kill_all(&mut self) {
        for member in self.running() {
            self[member].signal(Signal::KILL);
        }
        self.members.iter_mut().for_each(Member::kill);
    }

    pub fn doors(&self) -> Vec<Door> {
        self.members.iter().map(Member::door).collect()
    }

    /// Indices of the members of this kind.
    pub fn of(&self, kind: Kind) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self[member].kind == kind).collect()
    }

    /// Indices of those that run.
    pub fn running(&mut self) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self[member].is_running()).collect()
    }

    /// Of these members; `None` if one of them does not answer.
    pub fn statuses(&self, members: &[usize]) -> Option<Vec<Status>> {
        members.iter().map(|&member| self[member].door().status().ok()).collect()
    }

    pub fn id(&self, member: usize) -> u64 {
        until("an id", || self[member].door().status().ok()).id
    }

    /// Asks whoever leads, an etcd by `etcdctl move-leader` and one of ours by `POST /leader/<id>`, until
    /// this one does and all that run know it.
    ///
    /// # Panics
    /// If that fails more than [`TRANSFERS_FAILED_MAX`] times in this cluster.
    pub fn move_leader(&mut self, to: usize) {
        let id = format!("{:x}", self.id(to));
        let mut leader = self.wait_for_leader();
        while leader != to {
            let moved = match self[leader].kind {
                Kind::Etcd => etcdctl(&self[leader], &["move-leader", &id]),
                Kind::Raftring => self[leader].door().post(&format!("/leader/{id}")).map_err(|why| why.0),
            };
            leader = self.wait_for_leader();
            if moved.is_err() || leader != to {
                println!("{} was to lead: {moved:?}", self[to].name);
                self.transfers_failed += 1;
                assert!(self.transfers_failed <= TRANSFERS_FAILED_MAX, "leadership does not move");
            }
        }
    }

    /// Runs `check` with the leader. If it fails and there was an election meanwhile, it runs again.
    pub fn under_one_leader(&mut self, check: impl Fn(&Self, usize)) {
        let running = self.running();
        let term = |member: usize| self[member].door().status().map(|status| status.term);
        until_so("a check without an election", || {
            let before = term(self.wait_for_leader_among(&running));
            let leader = self.wait_for_leader_among(&running);
            let Err(panic) = catch_unwind(AssertUnwindSafe(|| check(self, leader))) else { return true };
            if term(self.wait_for_leader_among(&running)) == before {
                resume_unwind(panic);
            }
            false
        });
    }

    /// Until all that run say that this is the cluster's version, which is that of the lowest release among the etcd
    /// members.
    pub fn wait_for_version(&mut self, version: &str) {
        let decided = format!("\"etcdcluster\":\"{version}\"");
        for member in self.running() {
            let for_peers = Door::new(self[member].kind, self[member].peer);
            until_so(format!("{decided} of {}", self[member].name), || {
                for_peers.page("/version").is_ok_and(|said| said.contains(&decided))
            });
        }
    }

    // ---- waiting -------------------------------------------------------------------------------

    /// Until this member has applied the name and the client URLs of every member.
    pub fn wait_until_published(&self, member: usize) {
        let for_peers = Door::new(self[member].kind, self[member].peer);
        until_so("the names of all members", || {
            let list = for_peers.page("/members");
            list.is_ok_and(|list| list.matches("\"hasRun\":true").count() == self.members.len())
        });
    }

    /// The leader whom all running members agree on, and whom all of them follow.
    pub fn wait_for_leader(&mut self) -> usize {
        let running = self.running();
        self.wait_for_leader_among(&running)
    }

    /// Whom these agree on, and who is one of them; the others may believe what they like.
    pub fn wait_for_leader_among(&self, members: &[usize]) -> usize {
        until("a leader whom all know", || self.leader_among(members))
    }

    fn leader_among(&self, members: &[usize]) -> Option<usize> {
        let statuses = self.statuses(members)?;
        let beliefs: BTreeSet<_> = statuses.iter().map(|status| (status.leader, status.term)).collect();
        let (leader, _) = *beliefs.first().filter(|_| beliefs.len() == 1)?;
        let at = statuses.iter().position(|status| status.id == leader && status.leads())?;
        Some(members[at])
    }

    /// What all that run say at a moment when they have applied the same and nothing is in flight. Another entry may
    /// follow at any time: a member that came back tells of itself by one.
    pub fn wait_until_level(&mut self) -> Vec<Status> {
        let running = self.running();
        until("members that applied the same", || {
            let statuses = self.statuses(&running)?;
            let levels: BTreeSet<_> = statuses.iter().map(|status| (status.applied, status.commit)).collect();
            let (applied, commit) = *levels.first().filter(|_| levels.len() == 1)?;
            (applied == commit).then_some(statuses)
        })
    }

    /// The index of the last entry.
    ///
    /// # Panics
    /// If two of ours that run applied different entries, or hold different keys.
    pub fn assert_digests_agree(&mut self) -> u64 {
        let (running, level) = (self.running(), self.wait_until_level());
        let ours = running.iter().zip(&level).filter(|&(&member, _)| self[member].kind == Kind::Raftring);
        let ours: Vec<_> = ours.map(|(_, status)| status).collect();
        for status in &ours {
            assert_eq!(status.log.as_ref().map(|log| log.to), Some(status.applied), "{status:?}");
            assert_eq!((&status.log, &status.kv_digest), (&ours[0].log, &ours[0].kv_digest));
        }
        level[0].applied
    }
}

impl Index<usize> for Cluster {
    type Output = Member;

    fn index(&self, member: usize) -> &Member {
        &self.members[member]
    }
}

impl IndexMut<usize> for Cluster {
    fn index_mut(&mut self, member: usize) -> &mut Member {
        &mut self.members[member]
    }
}
