//! Refuses the members of releases before 0.9.0, beside which this release cannot run.
//!
//! Only its [hello](Hello::is_outdated) tells such a member from one of 0.9.0, because both may state the same protocol.
//!
//! | the outdated member | this member |
//! |---|---|
//! | responds while this member starts | fails to start, so that the outdated cluster goes on |
//! | connects later | asks for its hello, and then drops its messages and requests, so that it counts as down |

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::{Cores, Direction, Event, MemberId, Transport};

use super::hello_client::HelloClient;
use super::periodic::Periodic;
use crate::error::lock;
use crate::wire::hello::{Hello, Hellos};
use crate::wire::membership::{MemberInfo, Membership};
use crate::{Config, Failure};

/// The shortest time between two rounds of questions to the peers that have connected.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Fails a start if an outdated member of the cluster with this name has responded.
pub(super) fn check_start(answers: &Hellos, name: &str) -> Result<(), Failure> {
    let mut hellos = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    match hellos.find(|hello| hello.name == name && hello.is_outdated()) {
        Some(hello) => Err(Failure::Outdated(hello.url.clone())),
        None => Ok(()),
    }
}

/// What a running member knows about the releases of its peers.
#[derive(Default)]
pub(super) struct PeerReleases {
    /// The peers that have connected since their last hello.
    unchecked: Mutex<BTreeSet<u64>>,
    outdated: Mutex<BTreeSet<u64>>,
    /// True unless `outdated` is empty. Each batch of messages looks at this flag, which needs no lock.
    has_outdated: AtomicBool,
}

impl PeerReleases {
    /// Another program may run behind each new connection.
    pub(super) fn note(&self, event: &Event) {
        if let Event::StreamUp { peer, direction: Direction::Reader, .. } = event {
            lock(&self.unchecked).insert(peer.0);
        }
    }

    pub(super) fn is_outdated(&self, peer: MemberId) -> bool {
        self.has_outdated.load(Relaxed) && lock(&self.outdated).contains(&peer.0)
    }

    /// Returns true if that has changed what is known about the peer.
    fn set_outdated(&self, peer: u64, is_outdated: bool) -> bool {
        let mut outdated = lock(&self.outdated);
        let has_changed = if is_outdated { outdated.insert(peer) } else { outdated.remove(&peer) };
        self.has_outdated.store(!outdated.is_empty(), Relaxed);
        has_changed
    }
}

/// Asks each peer that has connected for its hello.
pub(super) struct ReleaseGuard {
    rounds: Periodic,
    checker: Checker,
}

#[derive(Clone)]
struct Checker {
    releases: Arc<PeerReleases>,
    client: HelloClient,
    logger: slog::Logger,
}

impl ReleaseGuard {
    pub(super) fn new(releases: Arc<PeerReleases>, config: &Config, cores: &Cores) -> Self {
        let checker =
            Checker { releases, client: HelloClient::new(config, cores), logger: config.logger.clone() };
        Self { rounds: Periodic::new("raft-releases", ASK_INTERVAL), checker }
    }

    pub(super) fn review(&mut self, membership: &Membership, transport: &Transport) {
        // A member that joins knows the URLs of its peers only from its first snapshot on.
        if membership.members.is_empty() || !self.rounds.is_due() {
            return;
        }
        let mut unchecked = lock(&self.checker.releases.unchecked);
        unchecked.retain(|id| membership.members.contains_key(id));
        let mut due = Vec::from_iter(unchecked.iter().copied());
        drop(unchecked);
        due.retain(|id| transport.active_since(*id).is_some());
        let peers = Vec::from_iter(due.into_iter().map(|id| (id, membership.members[&id].clone())));
        if !peers.is_empty() {
            let checker = self.checker.clone();
            self.rounds.start(move || {
                for (id, member) in &peers {
                    checker.check(*id, member);
                }
            });
        }
    }
}

impl Checker {
    fn check(&self, id: u64, member: &MemberInfo) {
        // A connection that comes up during the question causes another one.
        lock(&self.releases.unchecked).remove(&id);
        let is_of_member = |hello: &Hello| member.has_url(&hello.url);
        let hello = member.urls().find_map(|url| self.client.ask(url, None).ok().filter(is_of_member));
        let Some(hello) = hello else {
            lock(&self.releases.unchecked).insert(id);
            return;
        };
        if self.releases.set_outdated(id, hello.is_outdated()) && hello.is_outdated() {
            slog::error!(
                self.logger,
                "the messages of a member are dropped: {}",
                Failure::Outdated(hello.url)
            );
        }
    }
}
