//! When a cluster switches to this release's protocol. After that, members of earlier releases cannot join.

use std::time::Duration;

use prost::Message as _;
use raftring::raft_rs;

use super::node::Node;
use super::peers::Reporting;
use super::warnings::Warning;
use crate::StateMachine;
use crate::rules::Rule;
use crate::wire::command::{Command, Kind};
use crate::wire::hello::Joiner;

/// A member that replaces a lost disk is no member for a moment. It asks to join several times within this time.
const JOIN_TIME: Duration = Duration::from_secs(10);

impl<S: StateMachine> Node<S> {
    /// At the leader, proposes the switch once all members have reported that they can follow it.
    pub(super) fn upgrade_if_due(&mut self) {
        let speaks_it = |id: &u64| {
            let status = self.contact(*id).map(|contact| contact.status);
            *id == self.id()
                || matches!(status, Some(Reporting::Reported(report)) if report.protocol >= self.protocol)
        };
        let is_due = self.is_leader()
            && self.membership.protocol() < self.protocol
            && self.membership.is_bootstrapped()
            && self.now.elapsed >= self.upgrade_after
            && !self.raft.raft.has_pending_conf()
            && (self.membership.members.keys().all(speaks_it) || !Rule::AllSpeakProtocol.holds());
        let upgrade = Command { number: self.protocol.into(), ..Command::new(Kind::Upgrade, "") };
        if is_due && raft_rs::propose_all(&mut self.raft, [upgrade.encode_to_vec()]).is_ok() {
            // No member is admitted until the switch is applied.
            self.hold_changes();
        }
    }

    /// Every member hears each request to join, so the next leader knows of it, too.
    pub(super) fn is_compatible(&mut self, joiner: &Joiner) -> bool {
        let (speaks, needs) = (joiner.protocol, self.membership.protocol());
        if speaks < self.protocol {
            self.upgrade_after = self.now.elapsed + JOIN_TIME;
        }
        if speaks < needs {
            let text = || {
                format!(
                    "{} speaks protocol {speaks}, and cannot join a cluster with {needs}: upgrade it",
                    joiner.url
                )
            };
            self.warnings.log(Warning::JoinerIsOutdated, self.now, text);
        }
        // A leader of protocol 1 would promote a read replica.
        speaks >= needs && (joiner.votes || needs >= 2) || !Rule::JoinerSpeaksProtocol.holds()
    }
}
