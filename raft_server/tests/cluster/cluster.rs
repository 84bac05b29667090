//! Some members of one cluster.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;

use raftring_testkit::{own_host, wait_for, wait_until};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::certificates::Certificates;
use crate::door::Door;
use crate::etcdctl::etcdctl;
use crate::member::{Kind, Member};
use crate::status::Status;

/// A busy machine or a slow disk may delay a member for longer than a transfer lasts, but not often.
const TRANSFERS_FAILED_MAX: u32 = 3;

/// Flags for tests that need no quick election: the leader stays, even if the machine stalls it for a second
/// or two.
pub const PATIENT: [&str; 2] = ["--election-timeout", "3000"];

pub struct Cluster {
    // Dropped before their directory.
    pub members: Vec<Member>,
    /// How often leadership has not moved when asked to.
    transfers_failed: u32,
    folder: TempDir,
}

impl Cluster {
    /// Creates the members without starting them. Every flag is given to every member.
    pub fn new(kinds: &[Kind], flags: &[&str]) -> Self {
        let folder = tempfile::Builder::new().prefix("raftring-cluster-").tempdir().expect("a folder");
        let mut cluster = Self { members: Vec::new(), transfers_failed: 0, folder };
        for kind in kinds {
            cluster.add(*kind, flags);
        }
        cluster.introduce();
        cluster
    }

    /// Adds a member, which knows no other member yet.
    pub fn add(&mut self, kind: Kind, flags: &[&str]) -> &mut Member {
        let name = format!("m{}", self.members.len());
        let mut member = Member::new(&name, kind, self.folder.path());
        member.flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        self.members.push(member);
        self.members.last_mut().expect("just added")
    }

    /// Gives every member the list of all members.
    pub fn introduce(&mut self) {
        let pairs: Vec<_> =
            self.members.iter().map(|member| format!("{}={}", member.name, member.peer_url())).collect();
        for member in &mut self.members {
            member.cluster = pairs.join(",");
        }
    }

    /// The environment of all names a proxy at which nothing listens.
    pub fn set_dead_proxy(&mut self) {
        let proxy = format!("http://{}:1", own_host());
        for member in &mut self.members {
            let names = ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];
            member.environment.extend(names.map(|name| (name, proxy.clone())));
        }
    }

    /// Starts all members, and waits until all know the leader.
    pub fn start(kinds: &[Kind], flags: &[&str]) -> Self {
        let mut cluster = Self::new(kinds, flags);
        cluster.start_all();
        cluster.wait_for_leader();
        cluster
    }

    /// A certificate that is valid for all members.
    pub fn certify(&self) -> Arc<Certificates> {
        Certificates::new(self.folder(), self.members.iter().map(|member| member.peer.ip()))
    }

    /// The directory with all files of the cluster.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn start_all(&mut self) {
        self.members.iter_mut().for_each(Member::start);
    }

    /// Sends SIGKILL to all running members at once.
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

    /// Indices of the running members.
    pub fn running(&mut self) -> Vec<usize> {
        (0..self.members.len()).filter(|&member| self[member].is_running()).collect()
    }

    /// The statuses of these members; `None` if one of them does not respond.
    pub fn statuses(&self, members: &[usize]) -> Option<Vec<Status>> {
        members.iter().map(|&member| self[member].door().status().ok()).collect()
    }

    pub fn id(&self, member: usize) -> u64 {
        wait_for("an id", || self[member].door().status().ok()).id
    }

    /// Requests a leadership transfer, from etcd with `etcdctl move-leader` and from raft_server with
    /// `POST /leader/<id>`, until member `to` is the leader and all running members know it.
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
        wait_until("a check without an election", || {
            let before = term(self.wait_for_leader_among(&running));
            let leader = self.wait_for_leader_among(&running);
            let Err(panic) = catch_unwind(AssertUnwindSafe(|| check(self, leader))) else { return true };
            if term(self.wait_for_leader_among(&running)) == before {
                resume_unwind(panic);
            }
            false
        });
    }

    /// Waits until all running members report this cluster version, which is the lowest release among the
    /// etcd members.
    pub fn wait_for_version(&mut self, version: &str) {
        let decided = format!("\"etcdcluster\":\"{version}\"");
        for member in self.running() {
            let for_peers = Door::new(self[member].kind, self[member].peer);
            wait_until(format!("{decided} of {}", self[member].name), || {
                for_peers.page("/version").is_ok_and(|said| said.contains(&decided))
            });
        }
    }

    // ---- waiting -------------------------------------------------------------------------------

    /// Waits until this member has applied the name and the client URLs of every member.
    pub fn wait_until_published(&self, member: usize) {
        let for_peers = Door::new(self[member].kind, self[member].peer);
        wait_until("the names of all members", || {
            let list = for_peers.page("/members");
            list.is_ok_and(|list| list.matches("\"hasRun\":true").count() == self.members.len())
        });
    }

    /// Waits for a leader that all running members agree on and follow.
    pub fn wait_for_leader(&mut self) -> usize {
        let running = self.running();
        self.wait_for_leader_among(&running)
    }

    /// Waits for a leader among these members that they agree on, ignoring all other members.
    pub fn wait_for_leader_among(&self, members: &[usize]) -> usize {
        wait_for("a leader whom all know", || self.leader_among(members))
    }

    fn leader_among(&self, members: &[usize]) -> Option<usize> {
        let statuses = self.statuses(members)?;
        let beliefs: BTreeSet<_> = statuses.iter().map(|status| (status.leader, status.term)).collect();
        let (leader, _) = *beliefs.first().filter(|_| beliefs.len() == 1)?;
        let at = statuses.iter().position(|status| status.id == leader && status.leads())?;
        Some(members[at])
    }

    /// The statuses of all running members at a moment when they have applied the same entries and nothing is
    /// in flight. Another entry may follow at any time: a restarted member publishes its attributes.
    pub fn wait_until_level(&mut self) -> Vec<Status> {
        let running = self.running();
        wait_for("members that applied the same", || {
            let statuses = self.statuses(&running)?;
            let levels: BTreeSet<_> = statuses.iter().map(|status| (status.applied, status.commit)).collect();
            let (applied, commit) = *levels.first().filter(|_| levels.len() == 1)?;
            (applied == commit).then_some(statuses)
        })
    }

    /// The index of the last entry.
    ///
    /// # Panics
    /// If two running raft_server members applied different entries, or hold different keys.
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
