//! A model of the root group, and the thread that runs the coordinator beside it.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::StateRole;

use super::losses::Permit;
use super::process::{LogTask, Thread};
use super::world::{URLS, World};
use crate::Failure;
use crate::group::view::View;
use crate::shards::coordinator::Directive;
use crate::shards::health::awaited;
use crate::shards::table::{Row, Table};
use crate::shards::traffic::WorkerInput;
use crate::sim::Broken;
use crate::sim::faults::End;
use crate::wire::membership::Membership;

pub(super) struct RootModel {
    pub(super) cluster: u64,
    /// Each state that it has had.
    pub(super) states: Vec<(Arc<Table>, Membership)>,
    /// It places no shards before it has so many members.
    initial_members: usize,
    /// This machine leads whenever it reaches a majority.
    pub(super) preferred_leader: usize,
}

impl RootModel {
    pub(super) fn new(cluster: u64, initial_members: usize) -> Self {
        Self { cluster, states: vec![Default::default()], initial_members, preferred_leader: 0 }
    }

    pub(super) fn table(&self) -> &Table {
        &self.states[self.states.len() - 1].0
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.states[self.states.len() - 1].1
    }

    pub(super) fn change_row(&mut self, shard: u16, change: impl FnOnce(&mut Row)) {
        self.change_table(|table| change(&mut table.shards[usize::from(shard)]));
    }

    pub(super) fn change_table(&mut self, change: impl FnOnce(&mut Table)) {
        self.change(|table, _| {
            let table = Arc::make_mut(table);
            table.version += 1;
            change(table);
        });
    }

    pub(super) fn change(&mut self, change: impl FnOnce(&mut Arc<Table>, &mut Membership)) {
        let (mut table, mut membership) = self.states[self.states.len() - 1].clone();
        change(&mut table, &mut membership);
        if membership.members.len() >= self.initial_members {
            self.initial_members = 0;
        }
        self.states.push((table, membership));
    }
}

impl World<'_> {
    /// The voters that run and reach this machine.
    fn voters_linked_to(&self, at: usize) -> Vec<u64> {
        let linked = self.processes().filter(|(other, _)| self.are_linked(at, *other)).map(|(_, it)| it.id);
        linked.filter(|id| self.root.membership().is_voter(*id)).collect()
    }

    /// The machine and the id of a voter that reaches a majority.
    fn root_leader(&self) -> Option<(usize, u64)> {
        let membership = self.root.membership();
        let can_lead = |(at, id): &(usize, u64)| {
            membership.is_voter(*id) && 2 * self.voters_linked_to(*at).len() > membership.voters().count()
        };
        let members = self.processes().map(|(at, process)| (at, process.id));
        let preferred = members.clone().filter(|(at, _)| *at == self.root.preferred_leader);
        preferred.chain(members).find(can_lead)
    }

    /// The voters that the leader reaches.
    fn connected_members(&self) -> Vec<u64> {
        self.root_leader().map(|(at, _)| self.voters_linked_to(at)).unwrap_or_default()
    }

    /// The id of the leader, if this machine reaches it.
    fn leader_known_to(&self, at: usize) -> Option<u64> {
        self.root_leader().filter(|(leader, _)| self.are_linked(at, *leader)).map(|(_, id)| id)
    }

    /// True if the root group can commit, also without this member.
    fn has_majority_without(&self, absent: Option<u64>) -> bool {
        let (connected, voters) = (self.connected_members(), || self.root.membership().voters());
        let stays = |id: &u64| Some(*id) != absent;
        let is_majority = |of: usize, count: usize| 2 * count > of;
        is_majority(voters().count(), connected.len())
            && is_majority(voters().filter(stays).count(), connected.iter().copied().filter(stays).count())
    }

    /// For a machine without a root log. Returns its id if it is admitted. It replaces a member that had its URL.
    pub(super) fn join_root(&mut self, at: usize) -> Option<u64> {
        let former = self.root.membership().id_at(URLS[at]);
        if self.root.initial_members == 0
            && !(self.leader_known_to(at).is_some() && self.has_majority_without(former))
        {
            return None;
        }
        let id = self.next_number();
        former.into_iter().for_each(|former| self.root.change(|_, members| members.remove(former)));
        self.root.change(|_, members| {
            members.add(id, URLS[at]);
            members.promote(id);
        });
        Some(id)
    }

    /// What `system` does at each tick, apart from the raft threads.
    pub(super) fn tick(&mut self, at: usize) -> Result<Result<(), Failure>, Broken> {
        if self.now < self.machines[at].paused_until {
            return Ok(Ok(()));
        }
        self.process(at).is_log_tick_due = true;
        self.wake(at, Thread::Logs);
        let (id, connected) = (self.process(at).id, self.connected_members());
        let leader = self.leader_known_to(at);
        let has_leader = leader.is_some();
        if has_leader && self.root.membership().removed.contains(&id) {
            self.process(at).coordinator.note_removed();
            self.tally.removals += 1;
            self.machines[at].is_off = true;
            if self.losses.permit == Permit::Lossy {
                self.end(at, End::Kill);
                self.salvage_removed(at, id)?;
            }
            self.end(at, End::LostDisk);
            return Ok(Ok(()));
        }
        let (seen, last) = (self.process(at).seen, self.root.states.len() - 1);
        let next = if has_leader && self.random(4) > 0 { last } else { seen };
        let (table, membership) = self.root.states[next].clone();
        if next != seen {
            self.process(at).seen = next;
            self.broadcast(at, || WorkerInput::Table(Arc::clone(&table)));
        }

        let leader = leader.unwrap_or(raft::INVALID_ID);
        let ready = membership.voters().zip(0..).filter(|(id, _)| has_leader && connected.contains(id));
        let ready_voters = ready.map(|(_, at)| 1 << at).sum();
        let role = if leader == id && self.root.initial_members == 0 && next == last {
            StateRole::Leader
        } else {
            StateRole::Follower
        };
        let (time, tick) = (self.clocks().elapsed, self.machines[at].config.tick());
        let root =
            View { membership: membership.into(), role, leader, ready_voters, time, tick, ..View::default() };
        if self.process(at).is_recovery_due {
            self.process(at).is_recovery_due = !self.recover_without_reason(at);
        }
        let members = root.membership.members.iter();
        let links = BTreeMap::from_iter(members.map(|(id, it)| (*id, self.connectivity(at, *id, &it.url))));
        let (now, machine) = (self.clocks(), &mut self.machines[at]);
        let process = machine.process.as_mut().expect("it runs");
        let (cluster_health, directives) =
            match process.coordinator.tick(&table, &root, &process.registry, |id| links[&id], now) {
                Ok(ticked) => ticked,
                Err(failure) => return Ok(Err(failure)),
            };
        process.awaited = awaited(&machine.config, id, &process.registry, &table, &root.membership).0;
        process.cluster_health = cluster_health.clone();
        if self.is_spread() {
            self.broadcast(at, || WorkerInput::Reports(Arc::clone(&cluster_health.reports)));
        }
        for directive in directives {
            match directive {
                Directive::Propose(write) => {
                    if let Some(next) = self.root.table().after_write(&write).filter(|_| has_leader) {
                        self.check_recoveries(&next)?;
                        self.root.change(|table, _| *table = next.into());
                    }
                }
                Directive::Remove(id, url) => {
                    let member = self.root.membership().id_at(&url).filter(|member| *member == id);
                    if let Some(member) = member.filter(|_| has_leader && self.has_majority_without(member)) {
                        self.root.change(|_, members| members.remove(member));
                    }
                }
                Directive::Create(bases) => self.add_log_task(at, LogTask::Create(bases)),
                Directive::ForgetPart => self.add_log_task(at, LogTask::ForgetPart),
                Directive::Report(report) => self.send_report(at, &report),
            }
        }
        Ok(Ok(()))
    }
}
