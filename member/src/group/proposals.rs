//! How commands get into the leader's log, and why they do not.

use std::time::Duration;

use prost::Message as _;
use raft::INVALID_ID;
use raftring::raft_rs;

use super::clock::{SKEW_MAX, majority_time};
use super::node::Node;
use super::peers::Reporting;
use super::reads::Reader;
use super::warnings::Warning;
use crate::limits::RECENT_TICKS;
use crate::rules::{Rule, mutant};
use crate::wire::batch::{Batch, LEADER_IS_BEHIND};
use crate::wire::command::Command;
use crate::{Refusal, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Appends the commands that no leader has, or forwards them to the leader.
    pub(super) fn propose_writes(&mut self) {
        let (term, leader) = (self.raft.raft.term, self.raft.raft.leader_id);
        mutant!(LossIsCertain, {
            self.writes.reach_term(term);
        });
        if leader == INVALID_ID {
            self.lagging = Some(Duration::ZERO);
        }
        if leader == INVALID_ID || term != self.writes.term() || self.is_behind() {
            return;
        }
        let may_pack = self.membership.protocol() >= 2;
        if !self.is_leader() {
            if !self.has_caught_up_with_leader() {
                return;
            }
            if let Some((number, batch)) = self.writes.next_request(may_pack) {
                self.network.forward(leader, number, batch);
            }
            return;
        }
        while self.is_open() {
            let commands = self.writes.next_commands(may_pack);
            let count = commands.iter().map(Command::count).sum::<u64>() as usize;
            if count == 0 || !self.append(commands) {
                return;
            }
            self.writes.appended(count);
        }
    }

    /// A follower that was down or cut off may need a snapshot, which would leave the outcome of its forwarded writes unknown.
    /// So they wait for a read.
    fn has_caught_up_with_leader(&mut self) -> bool {
        let Some(read_until) = &mut self.lagging else { return true };
        if self.now.elapsed >= *read_until && !self.writes.is_empty() {
            *read_until = self.now.elapsed + self.timeout;
            self.reads.add(Reader::CatchUp, *read_until);
        }
        false
    }

    /// Returns the response, which is empty if this leader has the batch in its log, from this request or an earlier one.
    pub(super) fn accept_batch(&mut self, from: u64, batch: Batch) -> Option<&'static str> {
        let is_for_this_term = batch.id.term == self.raft.raft.term || !Rule::BatchBelongsToTerm.holds();
        let peer = self.peers.get(&from).filter(|_| self.is_leader() && is_for_this_term)?;
        if batch.id <= peer.accepted && Rule::BatchIsAcceptedOnce.holds() {
            return Some("");
        }
        if batch.id <= peer.rejected {
            return Some(LEADER_IS_BEHIND);
        }
        // Earlier releases would send the same batch again.
        if self.is_behind() && matches!(peer.contact.status, Reporting::Reported(_)) {
            self.peers.entry(from).or_default().rejected = batch.id;
            return Some(LEADER_IS_BEHIND);
        }
        if batch.commands.is_empty() || !self.append(batch.commands) {
            return None;
        }
        self.peers.entry(from).or_default().accepted = batch.id;
        self.saves.tell_when_committed(from, self.raft.raft.raft_log.last_index());
        Some("")
    }

    fn is_open(&self) -> bool {
        self.membership.is_bootstrapped() && !self.is_behind() && self.raft.raft.lead_transferee.is_none()
    }

    /// Appends all commands to the log of this leader, or none.
    fn append(&mut self, mut commands: Vec<Command>) -> bool {
        let Some(time) = self.is_open().then(|| self.stamp()).flatten() else { return false };
        let action = self.judge(&mut commands);
        let entries = commands.into_iter().map(|command| Command { time, ..command }.encode_to_vec());
        let is_appended = raft_rs::propose_all(&mut self.raft, entries).is_ok();
        if let Some(action) = action.filter(|_| is_appended) {
            self.act(action);
        }
        is_appended
    }

    /// `None` until a majority has responded to a heartbeat of this leader.
    fn stamp(&mut self) -> Option<u64> {
        let now = self.now;
        let clock_of = |id| match self.contact(id).filter(|_| id != self.id()).map(|it| (it.status, it.clock))
        {
            Some((Reporting::Reported(_), clock)) if Rule::ClockIsChecked.holds() => Some(clock.at(now)),
            Some((Reporting::Unknown, _)) => None,
            _ => Some(now.wall),
        };
        let voters = || self.membership.voters();
        let mut time = majority_time(voters().filter_map(clock_of).collect(), voters().count())?;
        let seconds = |micros| micros / 1_000_000;
        match now.wall.abs_diff(time) {
            ..=SKEW_MAX => time = now.wall,
            // The responses may have waited in the inbox, until the first repeated heartbeat brought later ones.
            skew if skew <= 2 * self.tick.as_micros() as u64 => {}
            skew => self.warnings.log(Warning::ClockDiffers, now, || {
                format!(
                    "this leader's clock is {} s from the majority's, and is not used: set the clocks",
                    seconds(skew)
                )
            }),
        }
        self.clock.observe(self.progress.time(), now);
        let stamp = self.clock.stamp(time, now);
        if stamp > time.saturating_add(SKEW_MAX) {
            self.warnings.log(Warning::TimeIsAhead, now, || {
                format!(
                    "`Entry::time` is {} s ahead of the clocks, which have stepped back",
                    seconds(stamp - time)
                )
            });
        }
        Some(stamp)
    }

    /// Why a call that the leader has not got, or a read that it has not confirmed, has waited in vain.
    pub(super) fn obstacle(&self) -> Refusal {
        let raft = &self.raft.raft;
        let is_reachable = |id: &u64| self.was_heard_within(*id, RECENT_TICKS);
        let has_leader = match self.is_leader() {
            true => {
                self.membership.voters().filter(is_reachable).count() > self.membership.voters().count() / 2
            }
            false => is_reachable(&raft.leader_id),
        };
        if let Some(cause) = self.checkpoints.failure().filter(|_| self.is_log_full()) {
            Refusal::Snapshot(cause.to_owned())
        } else if self.is_behind() {
            Refusal::Behind
        } else if !has_leader {
            Refusal::NoLeader
        } else if raft.raft_log.last_term() < raft.term
            || self.lagging.is_some() && self.writes.term() == raft.term
        {
            Refusal::CatchingUp
        } else {
            Refusal::NoCommit
        }
    }
}
