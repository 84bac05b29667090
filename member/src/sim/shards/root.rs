//! The root group, as the shards of one member reach it, and as the checks and the operator see it.

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::World;
use crate::Error;
use crate::apply::work::Caller;
use crate::error::lock;
use crate::group::ports::Input;
use crate::group::status::view::View;
use crate::pending::{Calls, Reply};
use crate::shards::root_group::RootGroup;
use crate::shards::root_state::Root;
use crate::shards::table::{Row, Table};
use crate::sim::Broken;
use crate::sim::history::check;
use crate::sim::operator::begin;
use crate::sim::world::SECOND;
use crate::wire::command::{Command, Kind};
use crate::wire::membership::Membership;

/// The operator repeats a call to the root group at most this often, once a second.
const TRIES_MAX: usize = 60;

/// Stands in for `Running<Root>`. After each event the simulator passes its inputs to the node.
#[derive(Default)]
pub(super) struct RootHandle {
    calls: Arc<Calls>,
    inputs: Mutex<Vec<Input<Root>>>,
    view: Mutex<View>,
    /// The view expires by this time.
    now: Mutex<Duration>,
}

impl RootHandle {
    pub(super) fn take_inputs(&self) -> Vec<Input<Root>> {
        mem::take(&mut lock(&self.inputs))
    }

    pub(super) fn set_time(&self, now: Duration) {
        *lock(&self.now) = now;
    }
}

impl RootGroup for RootHandle {
    fn begin_call(&self, bytes: usize) -> Option<Reply<()>> {
        self.calls.begin(bytes, Error::Unknown).0
    }

    fn push(&self, input: Input<Root>) {
        lock(&self.inputs).push(input);
    }

    fn view(&self) -> View {
        lock(&self.view).clone().at(*lock(&self.now))
    }

    fn applied(&self) -> u64 {
        lock(&self.view).progress.write_index()
    }

    fn app_version(&self) -> u32 {
        lock(&self.view).progress.app_version()
    }

    fn announce_stop(&self) {
        self.push(Input::AnnounceStop);
    }
}

/// What any member of the root group has applied. No member reads this.
pub(super) struct RootHistory {
    /// The tables in the order of their versions, from the empty one on.
    tables: Vec<Arc<Table>>,
    membership: Arc<Membership>,
}

impl Default for RootHistory {
    fn default() -> Self {
        Self { tables: vec![Arc::default()], membership: Arc::default() }
    }
}

impl RootHistory {
    pub(super) fn tables(&self) -> &[Arc<Table>] {
        &self.tables
    }

    /// The latest table.
    pub(super) fn table(&self) -> &Table {
        &self.tables[self.tables.len() - 1]
    }

    /// The latest membership.
    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    fn note_membership(&mut self, membership: &Arc<Membership>) {
        // Each removal, addition and promotion raises this value.
        let age = |it: &Membership| (it.removed.len(), it.members.len(), it.voters().count());
        if !Arc::ptr_eq(membership, &self.membership) && age(membership) > age(&self.membership) {
            self.membership = Arc::clone(membership);
        }
    }
}

impl World<'_> {
    pub(super) fn publish_root_view(&mut self, at: usize) {
        let mut view = self.process(at).view().clone();
        self.cluster.root.note_membership(&view.membership);
        let process = self.machines[at].app.process.as_ref().expect("the process runs");
        process.router.amend(&mut view, self.elapsed());
        *lock(&process.root.view) = view;
    }

    /// All members must have the same table for each version.
    pub(super) fn check_applied_tables(&mut self, at: usize) -> Result<(), Broken> {
        let Some(process) = &self.machines[at].app.process else { return Ok(()) };
        let tables = mem::take(&mut *lock(&process.applied_tables));
        for table in tables.into_iter().filter(|table| table.version > 0) {
            if table.version > self.cluster.root.table().version {
                self.check_recoveries(&table)?;
                self.cluster.root.tables.push(table);
            } else {
                let is_known = self.cluster.root.tables.iter().rev().any(|known| *known == table);
                check(is_known, || {
                    format!("two members have different tables of version {}", table.version)
                })?;
            }
        }
        Ok(())
    }

    /// Writes a table that no coordinator has planned. Returns that table, which may lose the race against another one.
    pub(super) fn propose_table(&mut self, change: impl FnOnce(&mut Table)) -> Table {
        let former = self.cluster.root.table();
        let mut next = Table { version: former.version + 1, ..former.clone() };
        change(&mut next);
        let command = Command::new(Kind::Write, next.clone().into_write(former));
        if let Some(leader) = self.leader() {
            self.input(leader, Input::Command(command, None, Caller::Write(begin().0)));
        }
        next
    }

    /// Repeats `propose_table` until a member has applied the change.
    pub(super) fn change_table(&mut self, change: impl Fn(&mut Table)) -> Result<(), Broken> {
        for _ in 0..TRIES_MAX {
            let next = self.propose_table(&change);
            let end = self.now + SECOND;
            self.run_until(|world| world.cluster.root.table().version >= next.version || world.now >= end)?;
            if self.cluster.root.tables.iter().rev().any(|table| **table == next) {
                return Ok(());
            }
        }
        Err(format!("the root group takes no table: {}", self.describe()))
    }

    pub(super) fn change_row(&mut self, shard: u16, change: impl Fn(&mut Row)) -> Result<(), Broken> {
        self.change_table(|table| change(&mut table.shards[usize::from(shard)]))
    }

    /// Makes this member the leader of the root group.
    pub(super) fn lead_root(&mut self, at: usize) -> Result<(), Broken> {
        for _ in 0..TRIES_MAX {
            let call = self.transfer(at, at);
            if self.answer_of(call)?.is_ok() {
                return Ok(());
            }
        }
        Err(format!("machine {at} does not get the leadership: {}", self.describe()))
    }
}
