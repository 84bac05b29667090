//! The leader notifies URLs that the transport no longer connects to: the URLs of removed members, and the URLs of the cluster
//! from which this one was recovered.
//!
//! A removed member usually learns of its removal when it dials another member. That fails if all members that it knows have been
//! replaced.
//!
//! During a URL change, every other member also notifies the new URL. That shows the changing member that it can be dialled
//! there.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft::StateRole;
use raftring::Cores;

use super::hello_client::HelloClient;
use super::periodic::Periodic;
use crate::Config;
use crate::cluster::location::{REACH_INTERVAL, pending_moves};
use crate::error::lock;
use crate::group::status::view::View;
use crate::wire::hello::{Hello, Identity, Notice};

/// The time between two rounds of the leader's notices.
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Notices {
    /// The leader's notices to removed members, and to the former cluster.
    rounds: Periodic,
    /// The notices to the new URLs of pending URL changes.
    url_changes: Periodic,
    sender: Arc<Notifier>,
}

struct Notifier {
    identity: Identity,
    client: HelloClient,
    logger: slog::Logger,
    /// The departed members at whose URLs a member has responded.
    notified: Mutex<BTreeSet<u64>>,
    /// The former URLs at which another cluster has responded to the last notice.
    running: Mutex<BTreeSet<String>>,
}

impl Notices {
    pub(super) fn new(config: &Config, cores: &Cores, identity: &Identity) -> Self {
        let sender = Notifier {
            identity: identity.clone(),
            client: HelloClient::new(config, cores),
            logger: config.logger.clone(),
            notified: Mutex::default(),
            running: Mutex::default(),
        };
        Self {
            rounds: Periodic::new("raft-notices", INTERVAL),
            url_changes: Periodic::new("raft-moves", REACH_INTERVAL),
            sender: Arc::new(sender),
        }
    }

    pub(super) fn send_if_due(&mut self, view: &View) {
        let changes = pending_moves(&view.membership, self.sender.identity.id);
        if !changes.is_empty() && self.url_changes.is_due() {
            let sender = Arc::clone(&self.sender);
            self.url_changes.start(move || {
                for (id, old, new) in &changes {
                    sender.notify_reached(*id, old, new);
                }
            });
        }
        if view.role != StateRole::Leader || !self.rounds.is_due() {
            return;
        }
        let membership = &view.membership;
        let mut notified = lock(&self.sender.notified);
        notified.retain(|id| membership.departed.iter().any(|departed| departed.id == *id));
        let departed: Vec<_> =
            membership.departed.iter().filter(|it| !notified.contains(&it.id)).cloned().collect();
        drop(notified);
        let is_former = |url: &&String| membership.is_recovered && membership.id_at(url).is_none();
        let former: Vec<_> = membership.allowed.iter().filter(is_former).cloned().collect();
        if !departed.is_empty() || !former.is_empty() {
            let sender = Arc::clone(&self.sender);
            self.rounds.start(move || {
                for member in &departed {
                    sender.notify_removed(member.id, &member.url);
                }
                for url in &former {
                    sender.notify_superseded(url);
                }
            });
        }
    }
}

impl Notifier {
    fn notify_removed(&self, id: u64, url: &str) {
        if self.client.ask(url, Some(&Notice::Removed(id).to_form(&self.identity))).is_ok() {
            lock(&self.notified).insert(id);
        }
    }

    /// Notifies the new URL, unless the member still runs at its old URL: it would then warn of a request in the wrong scheme.
    fn notify_reached(&self, id: u64, old: &str, new: &str) {
        if !self.client.ask(old, None).is_ok_and(|hello| hello.url == old) {
            let _ = self.client.ask(new, Some(&Notice::Reached(id).to_form(&self.identity)));
        }
    }

    fn notify_superseded(&self, url: &str) {
        let Identity { name, cluster, url: own_url, .. } = &self.identity;
        let form = Notice::Superseded(own_url.clone()).to_form(&self.identity);
        let is_former = |it: Hello| it.name == *name && it.cluster != *cluster && !it.members.is_empty();
        if !self.client.ask(url, Some(&form)).is_ok_and(is_former) {
            lock(&self.running).remove(url);
        } else if lock(&self.running).insert(url.to_owned()) {
            slog::warn!(
                self.logger,
                "{} runs in the cluster from which this one was recovered, so two clusters may serve: stop it for good",
                url
            );
        }
    }
}
