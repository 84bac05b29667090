//! The logic of one raft thread. The worker gives a turn to each of its shards that has input, and collects their outputs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftring::internals::Ticker;

use super::context::WorkerContext;
use super::shard_state::ShardState;
use super::traffic::{Outputs, ShardEvent, WorkerInput};
use crate::error::lock;
use crate::group::time::Now;
use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::shards::registry::ReplicaRegistry;
use crate::shards::storage::logs::LogReport;
use crate::wire::ids::MemberId;
use crate::{Config, Failure, Sharded};

/// A stopping member with spread shards exits after this many ticks without a relayed batch, or after an election
/// timeout. By then the other members have the reports of its successors. A write that met its closing connection
/// would have an unknown outcome.
const QUIET_TICKS: usize = 4;

pub(crate) struct Worker<S: Sharded> {
    context: WorkerContext<S>,
    /// The states are boxed, so that the map itself is small enough to stay in the CPU's cache.
    shards: BTreeMap<u16, Box<ShardState<S>>>,
    /// The shards that need a turn, each once.
    due: Vec<u16>,
    ticker: Ticker<Duration>,
    /// True if the member has announced its stop. A replica that starts later must announce it too.
    is_stop_announced: bool,
    /// The ticks since all shards have stopped.
    stopped_ticks: usize,
    /// How many of the `stopped_ticks` have passed since the last relayed batch arrived.
    quiet_ticks: usize,
    /// True once this worker's shards count in [`ReplicaRegistry::is_drained`].
    is_drained: bool,
}

impl<S: Sharded> Worker<S> {
    pub(crate) fn new(
        config: &Config,
        member_id: MemberId,
        registry: Arc<ReplicaRegistry>,
        shards: impl Iterator<Item = u16>,
        now: Now,
    ) -> Self {
        Self {
            context: WorkerContext::new(config, member_id, registry, now),
            shards: shards.map(|shard| (shard, Box::new(ShardState::new(shard)))).collect(),
            due: Vec::new(),
            ticker: Ticker::new(now.elapsed, config.tick()),
            is_stop_announced: false,
            stopped_ticks: 0,
            quiet_ticks: 0,
            is_drained: false,
        }
    }

    /// The time at which `turn` must be called even without input.
    pub(crate) const fn next_tick(&self) -> Duration {
        self.ticker.deadline()
    }

    /// True once all nodes have stopped, all their outputs have left, and all relayed calls are answered.
    pub(crate) fn has_stopped(&self) -> bool {
        let is_quiet = self.quiet_ticks >= QUIET_TICKS || self.stopped_ticks >= ELECTION_TICKS;
        self.have_shards_stopped()
            && self.context.registry().relayed_calls().is_empty()
            && (is_quiet || !self.context.config().is_spread() || !Rule::StopWaitsForRelays.holds())
    }

    fn have_shards_stopped(&self) -> bool {
        self.context.is_stopping() && self.shards.values().all(|state| state.has_stopped())
    }

    /// The caller must empty the outputs after each turn.
    pub(crate) const fn outputs(&mut self) -> &mut Outputs<S> {
        self.context.outputs()
    }

    /// Handles the inputs and the tick, if that is due. After an error the worker must be dropped.
    pub(crate) fn turn(
        &mut self,
        inputs: impl IntoIterator<Item = WorkerInput<S>>,
        now: Now,
        is_connected: impl Fn(MemberId) -> bool,
    ) -> Result<(), Failure> {
        for input in inputs {
            self.handle(input, now)?;
        }
        let late_by = now.elapsed.saturating_sub(self.next_tick());
        let has_ticked = self.ticker.take_tick(now.elapsed);
        if has_ticked {
            lock(self.context.registry().meter()).note_late_turn(late_by);
            self.tick(is_connected);
        }
        if self.context.journal_hangs() {
            self.context.registry().note_hung_journal();
        }
        for shard in self.due.drain(..) {
            let state = self.shards.get_mut(&shard).expect("only a shard of this worker is due");
            state
                .turn(&mut self.context, now, has_ticked)
                .or_else(|failure| state.fail(failure, &self.context))?;
        }
        self.context.submit_batch();
        Ok(())
    }

    fn tick(&mut self, is_connected: impl Fn(MemberId) -> bool) {
        self.context.tick(is_connected);
        if self.have_shards_stopped() {
            self.stopped_ticks += 1;
            self.quiet_ticks += 1;
        }
        if self.context.is_departing()
            && !self.is_drained
            && self.shards.values().all(|state| state.is_drained())
        {
            self.is_drained = true;
            self.context.registry().note_drained(self.shards.len());
        }
        self.visit_shards(|state| !state.is_idle());
    }

    /// Calls `visit` with each shard, and schedules a turn for those for which it returns true.
    fn visit_shards(&mut self, mut visit: impl FnMut(&mut ShardState<S>) -> bool) {
        for state in self.shards.values_mut() {
            if visit(state) {
                state.schedule(&mut self.due);
            }
        }
    }

    fn handle(&mut self, input: WorkerInput<S>, now: Now) -> Result<(), Failure> {
        match input {
            WorkerInput::Shard(shard, event) => self.handle_event(shard, event, now)?,
            WorkerInput::Durable(batch) => self.context.note_durable(batch, |shard| {
                let state = self.shards.get_mut(&shard).expect("only a shard of this worker has records");
                state.schedule(&mut self.due);
            }),
            WorkerInput::Refused(member) => self.visit_shards(|state| state.note_refused(member)),
            WorkerInput::Table(table) => {
                let Some(table) = table.upgrade() else { return Ok(()) };
                let former = self.context.replace_table(Arc::clone(&table));
                self.visit_shards(|state| state.update_table(&former, &table));
            }
            WorkerInput::Reports(reports, fitness) => {
                self.context.set_reports(reports, fitness);
                self.visit_shards(|state| state.is_relaying());
            }
            WorkerInput::AnnounceStop => {
                self.is_stop_announced = true;
                self.visit_shards(ShardState::announce_stop);
            }
            WorkerInput::Stop => {
                self.context.begin_stop();
                self.visit_shards(ShardState::begin_stop);
            }
        }
        Ok(())
    }

    fn handle_event(&mut self, shard: u16, event: ShardEvent<S>, now: Now) -> Result<(), Failure> {
        let Some(state) = self.shards.get_mut(&shard) else { return Ok(()) };
        if matches!(event, ShardEvent::RelayRequest(_)) {
            self.quiet_ticks = 0;
        }
        match event {
            ShardEvent::Start(_) if self.context.is_stopping() => {}
            ShardEvent::Start(resumed) => {
                state
                    .start(*resumed, &self.context, now)
                    .or_else(|failure| state.fail(failure, &self.context))?;
                if self.is_stop_announced {
                    state.announce_stop();
                }
            }
            ShardEvent::Failed(failure) | ShardEvent::Log(LogReport::Damaged(failure)) => {
                state.fail(failure, &self.context)?
            }
            event => state.deliver(event, &mut self.context, now),
        }
        state.schedule(&mut self.due);
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn nodes(&mut self) -> impl Iterator<Item = (u16, &mut crate::group::node::Node<S>)> {
        self.shards.iter_mut().filter_map(|(shard, state)| Some((*shard, state.node()?)))
    }
}
