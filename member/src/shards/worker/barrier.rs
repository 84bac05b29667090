//! The write barrier of a shard: how its node meets the contract of [`Executor`](crate::group::ports::Executor) without blocking.
//!
//! The shards of a worker add their records to one [`JournalQueue`], which goes to the journal as one numbered batch after
//! each turn. When a node sets a barrier, its [`WriteBarrier`] notes the batch with the node's last record. The node goes
//! on as if that record were durable, and all its later outputs are held, in order, until the batch is durable. That
//! includes heartbeats, whose commit index may count the record, and the work for the state machine. To the other members
//! the node has merely waited for its disk.
//!
//! Votes, replaced entries and snapshots set a barrier. While a journal hangs, the oldest held outputs stay, but further views
//! and messages are dropped, because the node repeats those.
//!
//! ```text
//!   node:      send A, append with barrier, send B, apply C
//!   batch 7:           [record] ---------- fsync ----------> durable
//!   released:  A                                             B, C
//! ```
//!
//! An ordinary append sets no barrier, because only its ack must wait. The ack waits beside the queue, where later outputs can
//! overtake it, and leaves without another turn of the node. There is one such place. While it is taken, the node withholds
//! further acks itself, until the executor counts their records as durable.
//!
//! # What passes the barrier
//!
//! The node reaches the network, the log and the applier only through its executor, and a shard's executor puts every output in here.
//! So the results of writes and reads pass the barrier too: the applier gives them. A shard's `SharedReads` has no queue to the
//! applier, and returns its confirmed reads to the node. Responses to read rounds are held like other messages.
//!
//! # What does not, and why that is safe
//!
//! The node answers some callers itself. None of these answers claims that a record is durable.
//!
//! - **A refusal of a call that was never proposed**, or **an unknown outcome**, is true whatever a crash loses.
//! - **A refusal of a write that an earlier leader has lost** follows from a committed entry of a later term. A follower has that
//!   commit index from its leader, whose message passed the leader's barrier. A new leader's first append follows the barrier of
//!   its first entry, so that entry is durable here before any ack can commit it. A sole voter needs no ack, but no other replica
//!   could commit the lost write either.
//! - **The response to a forwarded batch** says only that the batch is in the leader's log, durable or not. The follower keeps
//!   the commands until it applies them or an entry of a later term.
//! - **The end of a leadership transfer, or of a wait for the loss of the leadership**, reports a role, which no crash preserves.
//! - **A backup** gets a checkpoint that the applier has made from released work, and its file is opened by a held job.
//!
//! Commands about members are also answered by the node, but only the root group has them, and that group is a `Member`.
//! The worker's own outputs bypass the barrier too, and say nothing about a replica's log: the locations of peers, requests to
//! examine a received file, and relayed calls.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::mem;
use std::rc::Rc;
use std::sync::mpsc::Sender;

use raft::eraftpb::Message;

use crate::limits::ELECTION_TICKS;
use crate::rules::Rule;
use crate::shards::storage::journal::ShardRecord;
use crate::shards::storage::logs::LogRequest;
use crate::snapshot::base::MemberBase;
use crate::wal::record::Record;
use crate::wire::ids::ReplicaId;

/// A job for the thread of the own logs. That thread keeps the order, so a snapshot file is open before a later
/// checkpoint removes it.
pub(crate) enum LogJob {
    Request(LogRequest),
    /// Sends this MsgSnap with its file.
    SendSnapshot(Box<Message>),
    /// Opens the snapshot file at this index for a backup.
    OpenSnapshot(u64, Sender<io::Result<Box<dyn Read + Send>>>),
}

/// The records of one worker on their way to the journal. Batches are numbered from 1, and become durable in that order.
#[derive(Default)]
pub(super) struct JournalQueue {
    /// The records of the open batch, whose number is `submitted + 1`.
    records: Vec<ShardRecord>,
    /// The last batch that went to the journal.
    submitted: u64,
    /// The last batch that is durable. It is at most `submitted`.
    durable: u64,
    /// The shards with records in each batch, in the order of the batches, until they are woken.
    waiters: VecDeque<Waiter>,
    /// The ticks since the journal last finished a batch of this worker, or got a batch while it had none.
    quiet_ticks: usize,
}

struct Waiter {
    batch: u64,
    shard: u16,
}

impl JournalQueue {
    const fn open_batch(&self) -> u64 {
        self.submitted + 1
    }

    /// True while the journal has a batch of this worker.
    const fn is_busy(&self) -> bool {
        self.durable < self.submitted
    }

    pub(super) const fn tick(&mut self) {
        self.quiet_ticks += 1;
    }

    /// True if the journal has had a batch for more than an election timeout, and has finished none.
    pub(super) fn hangs(&self) -> bool {
        self.is_busy() && self.quiet_ticks > ELECTION_TICKS && Rule::HungJournalYields.holds()
    }

    /// Closes the open batch if it is due, and returns its number and its records.
    ///
    /// An idle worker submits an empty batch after each election timeout. This probe lets its leaders transfer the leadership
    /// before a write finds out that the journal hangs.
    pub(super) fn take_batch(&mut self) -> Option<(u64, Vec<ShardRecord>)> {
        let is_probe_due = !self.is_busy() && self.quiet_ticks >= ELECTION_TICKS;
        if self.records.is_empty() && !is_probe_due {
            return None;
        }
        if !self.is_busy() {
            self.quiet_ticks = 0;
        }
        self.submitted += 1;
        Some((self.submitted, mem::take(&mut self.records)))
    }

    /// The journal has made the batches up to this one durable.
    pub(super) fn note_durable(&mut self, batch: u64) {
        assert!(batch > self.durable, "the durable batch goes from {} to {batch}", self.durable);
        assert!(batch <= self.submitted, "batch {batch} is durable before it was submitted");
        self.durable = batch;
        self.quiet_ticks = 0;
    }

    /// Returns the next shard whose records have become durable, and which therefore needs a turn.
    pub(super) fn pop_woken(&mut self) -> Option<u16> {
        self.waiters.pop_front_if(|waiter| waiter.batch <= self.durable).map(|waiter| waiter.shard)
    }
}

/// Passes the records of one replica to the journal, and holds its outputs of type `T` until the records before them are durable.
pub(super) struct WriteBarrier<T> {
    shard: u16,
    replica: ReplicaId,
    journal: Rc<RefCell<JournalQueue>>,
    /// The last batch with a record of this replica.
    last_batch: u64,
    /// The batch that must be durable before the next output is released. It never decreases, and is at most `last_batch`.
    awaited_batch: u64,
    held: VecDeque<HeldOutput<T>>,
    /// The acks of an asynchronous record. The outputs in `held` that could be released earlier may overtake them.
    acks: Option<HeldOutput<T>>,
    /// The batch that the last released output had awaited.
    released_batch: u64,
    /// The batch of each asynchronous record that the node does not count as persisted yet.
    uncounted: VecDeque<u64>,
    /// How many asynchronous records the node counts as persisted.
    counted: u64,
}

struct HeldOutput<T> {
    awaited_batch: u64,
    output: T,
}

impl<T> WriteBarrier<T> {
    pub(super) const fn new(shard: u16, replica: ReplicaId, journal: Rc<RefCell<JournalQueue>>) -> Self {
        Self {
            shard,
            replica,
            journal,
            last_batch: 0,
            awaited_batch: 0,
            held: VecDeque::new(),
            acks: None,
            released_batch: 0,
            uncounted: VecDeque::new(),
            counted: 0,
        }
    }

    /// Appends a record for which all later outputs wait. `installed` is the log's new base, if the record installs a snapshot.
    pub(super) fn append_with_barrier(&mut self, record: Record, installed: Option<Box<MemberBase>>) {
        let batch = self.append(record, installed);
        self.await_batch(batch);
    }

    /// Appends a record for which no output waits until the node counts it as persisted.
    pub(super) fn append_async(&mut self, record: Record) {
        let batch = self.append(record, None);
        self.uncounted.push_back(batch);
    }

    /// Returns how many asynchronous records are durable, or precede a barrier.
    pub(super) fn count_persisted(&mut self) -> u64 {
        let durable = self.durable_batch();
        self.count_up_to(durable)
    }

    /// Makes all later outputs wait for the asynchronous records so far, and returns the number of these records.
    pub(super) fn barrier_after_appends(&mut self) -> u64 {
        self.count_up_to(self.last_batch)
    }

    fn count_up_to(&mut self, last: u64) -> u64 {
        while let Some(batch) = self.uncounted.pop_front_if(|batch| *batch <= last) {
            self.counted += 1;
            self.await_batch(batch);
        }
        self.counted
    }

    /// Adds a record to the open batch, and returns the number of that batch.
    fn append(&mut self, record: Record, installed: Option<Box<MemberBase>>) -> u64 {
        let mut journal = self.journal.borrow_mut();
        let batch = journal.open_batch();
        journal.records.push(ShardRecord {
            shard: self.shard.into(),
            replica: self.replica.0,
            record,
            installed,
        });
        if self.last_batch < batch {
            self.last_batch = batch;
            journal.waiters.push_back(Waiter { batch, shard: self.shard });
        }
        batch
    }

    fn await_batch(&mut self, batch: u64) {
        // Only a batch with a record of this replica wakes its shard.
        assert!(batch <= self.last_batch, "outputs wait for batch {batch}, which has no record of theirs");
        self.awaited_batch = self.awaited_batch.max(batch);
    }

    fn durable_batch(&self) -> u64 {
        self.journal.borrow().durable
    }

    pub(super) fn hold(&mut self, output: T) {
        self.held.push_back(HeldOutput { awaited_batch: self.awaited_batch, output });
    }

    /// Holds an output that the node repeats anyway. Drops it if it would have to wait, and `held_max` outputs wait already.
    pub(super) fn hold_or_drop(&mut self, output: T, held_max: usize) {
        if self.held.len() < held_max || self.awaited_batch <= self.durable_batch() {
            self.hold(output);
        }
    }

    /// Holds an output until all records so far are durable. Later outputs do not wait for it. No other output may be held.
    pub(super) fn hold_acks(&mut self, output: T) {
        assert!(self.is_empty(), "acks would overtake an earlier output");
        self.acks = Some(HeldOutput { awaited_batch: self.last_batch, output });
    }

    /// Returns the oldest output that need not wait any more. This is the only way in which an output leaves.
    pub(super) fn release(&mut self) -> Option<T> {
        let durable = self.durable_batch();
        let are_due = |acks: &mut HeldOutput<T>| acks.awaited_batch <= durable;
        if let Some(acks) = self.acks.take_if(|acks| are_due(acks) || !Rule::AcksWaitForJournal.holds()) {
            return Some(acks.output);
        }
        let must_wait = self.held.front()?.awaited_batch > durable;
        if must_wait && Rule::OutputsWaitForJournal.holds() {
            return None;
        }
        let HeldOutput { awaited_batch, output } = self.held.pop_front()?;
        assert!(awaited_batch >= self.released_batch, "an output is released after one from a later batch");
        self.released_batch = awaited_batch;
        assert!(
            self.released_batch <= durable || !Rule::OutputsWaitForJournal.holds(),
            "an output is released before batch {awaited_batch} is durable"
        );
        Some(output)
    }

    /// The outputs that have not been released, the oldest first.
    pub(super) fn held(&self) -> impl Iterator<Item = &T> {
        self.acks.iter().chain(&self.held).map(|held| &held.output)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.acks.is_none() && self.held.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;
    use crate::rules::SWITCHED_OFF;

    type Journal = Rc<RefCell<JournalQueue>>;

    fn barrier(shard: u16, journal: &Journal) -> WriteBarrier<&'static str> {
        WriteBarrier::new(shard, ReplicaId(1), Rc::clone(journal))
    }

    fn released(barrier: &mut WriteBarrier<&'static str>) -> Vec<&'static str> {
        iter::from_fn(|| barrier.release()).collect()
    }

    /// Submits the open batch, and returns its number.
    fn submit(journal: &Journal) -> u64 {
        let (number, _) = journal.borrow_mut().take_batch().expect("a batch is due");
        number
    }

    /// Reports a batch as durable, and returns the shards that this wakes.
    fn finish(journal: &Journal, batch: u64) -> Vec<u16> {
        let mut journal = journal.borrow_mut();
        journal.note_durable(batch);
        iter::from_fn(|| journal.pop_woken()).collect()
    }

    #[test]
    fn each_output_waits_for_the_barrier_before_it_and_keeps_its_place() {
        let journal = Journal::default();
        let mut barrier = barrier(0, &journal);
        barrier.hold("before");
        barrier.append_with_barrier(Record::default(), None);
        barrier.hold("vote");
        let first = submit(&journal);
        barrier.hold("heartbeat");
        barrier.append_with_barrier(Record::default(), None);
        barrier.hold("ack");
        let second = submit(&journal);

        assert_eq!(released(&mut barrier), ["before"]);
        finish(&journal, first);
        assert_eq!(released(&mut barrier), ["vote", "heartbeat"]);
        finish(&journal, second);
        assert_eq!(released(&mut barrier), ["ack"]);
        assert!(barrier.is_empty());
    }

    #[test]
    fn an_asynchronous_record_holds_nothing_and_counts_once_it_is_durable() {
        let journal = Journal::default();
        let mut barrier = barrier(0, &journal);
        barrier.append_async(Record::default());
        let first = submit(&journal);
        barrier.append_async(Record::default());
        assert_eq!(barrier.count_persisted(), 0);
        barrier.hold("append");
        assert_eq!(released(&mut barrier), ["append"]);

        finish(&journal, first);
        assert_eq!(barrier.count_persisted(), 1);
        barrier.hold("ack");
        assert_eq!(released(&mut barrier), ["ack"]);
    }

    #[test]
    fn acks_wait_for_their_record_and_delay_no_later_output() {
        let journal = Journal::default();
        let mut barrier = barrier(0, &journal);
        barrier.append_async(Record::default());
        barrier.hold_acks("ack");
        let first = submit(&journal);
        barrier.hold("heartbeat");
        assert_eq!(released(&mut barrier), ["heartbeat"]);
        assert!(!barrier.is_empty());

        barrier.append_with_barrier(Record::default(), None);
        barrier.hold("vote");
        let second = submit(&journal);
        assert!(first < second);
        finish(&journal, second);
        assert_eq!(released(&mut barrier), ["ack", "vote"]);
    }

    #[test]
    fn records_that_are_counted_early_hold_the_later_outputs() {
        let journal = Journal::default();
        let mut barrier = barrier(0, &journal);
        barrier.append_async(Record::default());
        let first = submit(&journal);
        barrier.append_async(Record::default());
        let second = submit(&journal);
        assert_eq!(barrier.barrier_after_appends(), 2);
        barrier.hold("ack");

        finish(&journal, first);
        assert_eq!(barrier.count_persisted(), 2);
        assert!(released(&mut barrier).is_empty());
        finish(&journal, second);
        assert_eq!(released(&mut barrier), ["ack"]);
    }

    #[test]
    fn shards_share_a_batch_but_no_barrier_and_each_is_woken_once() {
        let journal = Journal::default();
        let mut voting = barrier(3, &journal);
        let mut appending = barrier(5, &journal);
        voting.append_with_barrier(Record::default(), None);
        appending.append_async(Record::default());
        appending.append_async(Record::default());
        appending.hold("append");
        assert_eq!(released(&mut appending), ["append"]);

        let (first, records) = journal.borrow_mut().take_batch().expect("there are records");
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.shard)), [3, 5, 5]);
        voting.append_async(Record::default());
        let second = submit(&journal);
        assert_eq!(finish(&journal, first), [3, 5]);
        assert_eq!(finish(&journal, second), [3]);
    }

    #[test]
    fn a_repeated_output_is_dropped_only_behind_a_full_barrier() {
        let journal = Journal::default();
        let mut barrier = barrier(0, &journal);
        barrier.hold_or_drop("first", 1);
        barrier.hold_or_drop("need not wait", 1);
        barrier.append_with_barrier(Record::default(), None);
        barrier.hold_or_drop("has room", 3);
        barrier.hold_or_drop("dropped", 3);
        barrier.hold("never dropped");
        finish(&journal, submit(&journal));
        assert_eq!(released(&mut barrier), ["first", "need not wait", "has room", "never dropped"]);
    }

    #[test]
    fn an_idle_journal_is_probed_and_hangs_if_the_probe_does_not_finish() {
        let mut journal = JournalQueue::default();
        for _ in 0..ELECTION_TICKS {
            assert!(journal.take_batch().is_none());
            journal.tick();
        }
        assert!(matches!(journal.take_batch(), Some((1, records)) if records.is_empty()));
        for _ in 0..=ELECTION_TICKS {
            assert!(!journal.hangs());
            journal.tick();
            assert!(journal.take_batch().is_none());
        }
        assert!(journal.hangs());
        journal.note_durable(1);
        assert!(!journal.hangs());
    }

    #[test]
    #[should_panic(expected = "the durable batch goes from 2 to 1")]
    fn the_durable_batch_must_grow() {
        JournalQueue { submitted: 2, durable: 2, ..JournalQueue::default() }.note_durable(1);
    }

    #[test]
    #[should_panic(expected = "batch 1 is durable before it was submitted")]
    fn the_open_batch_cannot_be_durable() {
        JournalQueue::default().note_durable(1);
    }

    #[test]
    fn without_its_rule_the_barrier_releases_early_instead_of_panicking() {
        let mut barrier = barrier(0, &Journal::default());
        barrier.append_with_barrier(Record::default(), None);
        barrier.hold("vote");
        SWITCHED_OFF.set(vec![Rule::OutputsWaitForJournal]);
        let early = released(&mut barrier);
        SWITCHED_OFF.set(Vec::new());
        assert_eq!(early, ["vote"]);
    }
}
