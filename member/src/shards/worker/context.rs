//! What the shards of one worker share: the member's settings, the latest table and reports, the journal's
//! queue, and the outputs.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use super::barrier::{JournalQueue, WriteBarrier};
use super::traffic::Outputs;
use crate::group::time::Now;
use crate::shards::health::member_reports::MemberReports;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::storage::journal::ShardRecord;
use crate::shards::table::Table;
use crate::wire::health::LeaderFitness;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::wire::relay::{RelayHead, RelayRequest, RelayedCall, Route};
use crate::{Config, Sharded};

pub(crate) struct WorkerContext<S: Sharded> {
    config: Config,
    member_id: MemberId,
    registry: Arc<ReplicaRegistry>,
    journal: Rc<RefCell<JournalQueue>>,
    connected: ConnectedMembers,
    table: Arc<Table>,
    /// [`Table::is_departing`] of `table`, for this member.
    is_departing: bool,
    reports: Arc<MemberReports>,
    /// The fitness that has arrived since the last tick.
    next_fitness: Option<LeaderFitness>,
    /// The fitness that the nodes get at this tick.
    tick_fitness: Option<LeaderFitness>,
    is_stopping: bool,
    /// This process's incarnation: the wall clock at startup. A leader compares batch numbers only within one incarnation.
    incarnation: u64,
    /// The number of the last batch that this worker has relayed, for any shard.
    last_relayed: u64,
    outputs: Outputs<S>,
}

/// The members with which the transport had a connection at the last tick. Only the worker's context changes the list.
pub(super) struct ConnectedMembers(Rc<RefCell<Vec<MemberId>>>);

impl ConnectedMembers {
    pub(super) fn contains(&self, member: MemberId) -> bool {
        self.0.borrow().contains(&member)
    }
}

impl<S: Sharded> WorkerContext<S> {
    pub(super) fn new(
        config: &Config,
        member_id: MemberId,
        registry: Arc<ReplicaRegistry>,
        now: Now,
    ) -> Self {
        Self {
            config: config.clone(),
            member_id,
            registry,
            journal: Rc::default(),
            connected: ConnectedMembers(Rc::default()),
            table: Arc::default(),
            is_departing: false,
            reports: Arc::default(),
            next_fitness: None,
            tick_fitness: None,
            is_stopping: false,
            incarnation: now.wall,
            last_relayed: 0,
            outputs: Outputs {
                routes: Vec::new(),
                messages: Vec::new(),
                forwards: Vec::new(),
                relays: Vec::new(),
                work: Vec::new(),
                log_jobs: Vec::new(),
                batch: None,
                closed: Vec::new(),
            },
        }
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) const fn member_id(&self) -> MemberId {
        self.member_id
    }

    pub(super) const fn registry(&self) -> &Arc<ReplicaRegistry> {
        &self.registry
    }

    pub(super) const fn outputs(&mut self) -> &mut Outputs<S> {
        &mut self.outputs
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    /// Returns the former table.
    pub(super) fn replace_table(&mut self, table: Arc<Table>) -> Arc<Table> {
        self.is_departing = table.is_departing(self.member_id);
        mem::replace(&mut self.table, table)
    }

    pub(crate) const fn is_departing(&self) -> bool {
        self.is_departing
    }

    pub(crate) fn reports(&self) -> &MemberReports {
        &self.reports
    }

    pub(super) fn set_reports(&mut self, reports: Arc<MemberReports>, fitness: LeaderFitness) {
        self.reports = reports;
        self.next_fitness = Some(fitness);
    }

    pub(super) const fn tick_fitness(&self) -> Option<LeaderFitness> {
        self.tick_fitness
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// The member stops. That is never undone.
    pub(super) const fn begin_stop(&mut self) {
        self.is_stopping = true;
    }

    pub(super) fn connected_members(&self) -> ConnectedMembers {
        ConnectedMembers(Rc::clone(&self.connected.0))
    }

    pub(super) fn tick(&mut self, is_connected: impl Fn(MemberId) -> bool) {
        self.tick_fitness = self.next_fitness.take();
        let members = self.table.members.iter().chain(&self.table.leaving).copied();
        *self.connected.0.borrow_mut() = members.filter(|member| is_connected(*member)).collect();
        self.journal.borrow_mut().tick();
    }

    // The journal.

    /// A write barrier whose records go to this worker's batches.
    pub(super) fn new_barrier<T>(&self, shard: u16, replica: ReplicaId) -> WriteBarrier<T> {
        WriteBarrier::new(shard, replica, Rc::clone(&self.journal))
    }

    pub(super) fn journal_hangs(&self) -> bool {
        self.journal.borrow().hangs()
    }

    /// Adds the records of this turn to the outputs, as one batch for the journal.
    pub(super) fn submit_batch(&mut self) {
        let Some((number, records)) = self.journal.borrow_mut().take_batch() else { return };
        assert!(self.outputs.batch.is_none(), "the batch of an earlier turn has not gone to the journal");
        self.registry.disk().note_queued(records.iter().map(ShardRecord::bytes).sum());
        self.outputs.batch = Some((number, records));
    }

    /// The batches up to this one are durable. Calls `wake` with each shard that has records in them.
    pub(super) fn note_durable(&self, batch: u64, mut wake: impl FnMut(u16)) {
        let mut journal = self.journal.borrow_mut();
        journal.note_durable(batch);
        while let Some(shard) = journal.pop_woken() {
            wake(shard);
        }
    }

    // Relayed calls.

    /// The number that `relay` gives to the next batch.
    pub(crate) const fn next_relay_number(&self) -> u64 {
        self.last_relayed + 1
    }

    /// Adds a batch of calls for a shard's leader to the outputs.
    pub(crate) fn relay(&mut self, shard: u16, route: Route, has_queries: bool, calls: Vec<RelayedCall>) {
        self.last_relayed = self.next_relay_number();
        self.registry.metrics().work.count_relayed(calls.len() as u64);
        let head = RelayHead {
            shard: shard.into(),
            term: route.term,
            start: self.incarnation,
            number: self.last_relayed,
            has_queries,
        };
        self.outputs.relays.push((route.member_id(), RelayRequest { head, calls }));
    }
}
