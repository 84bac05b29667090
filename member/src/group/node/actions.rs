//! Carries out the [`Action`]s that the parts of a node decide on.

use prost::Message as _;
use raftring::raft_rs;
use raftring::raftpb::ConfChangeType;

use super::Node;
use crate::StateMachine;
use crate::group::leadership::Step;
use crate::group::raft_state::Action;
use crate::wire::command::{Command, Kind};
use crate::wire::membership::change_of;
use crate::wire::version::PROTOCOL_OF_PACKS;

impl<S: StateMachine> Node<S> {
    pub(super) fn act(&mut self, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            self.carry_out(action);
        }
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            Action::MoveLeadership(wish) => {
                let step = self.leadership.decide(&self.state, wish);
                self.move_leadership(step);
            }
            Action::Campaign => _ = self.state.raft.campaign(),
            Action::Change(kind, id, context) => _ = self.propose_change(kind, id, &context),
            Action::Remove(id) => {
                // No member has the URL after the change, so this command only takes an `allow` back.
                let command = self.command_about(Kind::Remove, id);
                if self.propose_change(ConfChangeType::ConfChangeRemoveNode, id, "") {
                    self.propose([command]);
                }
            }
            Action::AllowAgain(id) => {
                let is_proposed = self.propose([self.command_about(Kind::Allow, id)]);
                self.state.contacts.set_new(id, !is_proposed);
            }
            Action::Upgrade => self.propose_switch(Kind::Upgrade, PROTOCOL_OF_PACKS.into()),
            Action::UpgradeApp(version) => self.propose_switch(Kind::AppUpgrade, version.into()),
            Action::HoldChanges => self.hold_changes(),
        }
    }

    /// Every transfer of a leadership passes here.
    pub(super) fn move_leadership(&mut self, steps: impl IntoIterator<Item = Step>) {
        for step in steps {
            match step {
                Step::SendHeartbeats => self.state.raft.ping(),
                Step::Transfer(id) => self.state.raft.transfer_leader(id),
                Step::Force(id) => self.state.raft.raft.send_timeout_now(id),
            }
        }
    }

    /// No member is admitted until the switch to this version is applied.
    fn propose_switch(&mut self, kind: Kind, version: u64) {
        if self.propose([Command { number: version, ..Command::new(kind, "") }]) {
            self.hold_changes();
        }
    }

    /// A command about the URL of this member.
    fn command_about(&self, kind: Kind, id: u64) -> Command {
        Command::new(kind, self.state.membership.url_of(id).to_owned())
    }

    /// Refuses membership changes until the last entry is applied. raft-rs gives a new leader the same limit.
    fn hold_changes(&mut self) {
        let raft = &mut self.state.raft.raft;
        raft.pending_conf_index = raft.raft_log.last_index();
    }

    /// Appends all commands to the log of this leader, or none. Returns true if they are appended.
    pub(super) fn propose(&mut self, commands: impl IntoIterator<Item = Command>) -> bool {
        let entries = commands.into_iter().map(|command| command.encode_to_vec());
        raft_rs::propose_all(&mut self.state.raft, entries).is_ok()
    }

    /// Returns false while another change is under way.
    fn propose_change(&mut self, kind: ConfChangeType, id: u64, context: &str) -> bool {
        let change = change_of(kind, id, context);
        let is_proposed = raft_rs::propose_conf_change(&mut self.state.raft, change).is_ok();
        if is_proposed {
            self.health_tracker.note_change_proposed();
        }
        is_proposed
    }
}
