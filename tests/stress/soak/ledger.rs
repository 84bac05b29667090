//! Checks Raft messages as they arrive, because a long run has too many of them for a history.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard};

use raftring::raftpb::Message;
use raftring::{Origin, Via};

use super::load::Series;
use crate::plan::{Id, Setup};
use crate::world::World;

/// No message may be overtaken by this many of its series, because far fewer can be in flight.
const OVERTAKING_MAX: u32 = 1 << 16;

/// The state of one series. It outlives the transports at both ends.
#[derive(Default)]
struct Account {
    sent: u32,
    /// Each index that has arrived has a bit here.
    arrived: Vec<u64>,
    highest: u32,
    /// This counts only the arrivals on the series' own stream. A message may have to take another way.
    on_own_stream: u64,
    /// The last index on the current connection of each stream.
    last: HashMap<Via, u32>,
}

impl Account {
    /// Returns true if this index arrives for the first time.
    fn insert(&mut self, index: u32) -> bool {
        self.highest = self.highest.max(index);
        self.arrived.resize(self.highest as usize / 64 + 1, 0);
        let (word, bit) = (&mut self.arrived[index as usize / 64], 1 << (index % 64));
        let is_new = *word & bit == 0 && self.highest - index < OVERTAKING_MAX;
        *word |= bit;
        is_new
    }
}

pub(crate) struct Ledger {
    accounts: HashMap<Series, Mutex<Account>>,
    accepted: AtomicUsize,
    delivered: AtomicUsize,
}

impl Ledger {
    pub(crate) fn new(setup: &Setup) -> Self {
        let all = setup.pairs().flat_map(|(from, to)| Series::between(from, to));
        let accounts = all.map(|series| (series, Mutex::default())).collect();
        Self { accounts, accepted: AtomicUsize::new(0), delivered: AtomicUsize::new(0) }
    }

    fn account(&self, series: Series) -> MutexGuard<'_, Account> {
        self.accounts[&series].lock().expect("no panic")
    }

    /// Returns the index of the next message to send. The first is 1.
    pub(super) fn next_index(&self, series: Series) -> u32 {
        let mut account = self.account(series);
        account.sent += 1;
        account.sent
    }

    pub(super) fn record_accepted(&self, count: usize) {
        self.accepted.fetch_add(count, SeqCst);
    }

    /// Messages are ordered per connection, so a new one resets the order.
    pub(super) fn record_connection(&self, from: Id, to: Id, via: Via) {
        for series in Series::between(from, to) {
            self.account(series).last.remove(&via);
        }
    }

    /// Returns the rule that the message breaks, if any.
    pub(super) fn record_arrival(
        &self,
        origin: Origin,
        to: Id,
        message: &Message,
    ) -> Result<(), &'static str> {
        self.delivered.fetch_add(1, SeqCst);
        let (series, index) =
            Series::of(origin.peer.0, to, message).ok_or("a Raft message arrives whole, at its receiver")?;
        let mut account = self.account(series);
        account.on_own_stream += u64::from(origin.via == series.via());
        if !account.insert(index) {
            return Err("a Raft message arrives once");
        }
        // The pipeline posts four messages at a time, in no order.
        if origin.via != Via::Pipeline && account.last.insert(origin.via, index) >= Some(index) {
            return Err("Raft messages on one connection arrive in order");
        }
        Ok(())
    }

    /// Returns how many messages of each series have arrived on its own stream.
    pub(super) fn arrivals(&self) -> HashMap<Series, u64> {
        self.accounts.keys().map(|&series| (series, self.account(series).on_own_stream)).collect()
    }

    /// Returns a series that has had no arrival on its own stream since `before`.
    pub(super) fn first_stalled(&self, before: &HashMap<Series, u64>) -> Option<Series> {
        before.keys().copied().find(|series| self.account(*series).on_own_stream == before[series])
    }

    pub(super) fn check_totals(&self, world: &World) {
        let (delivered, accepted) = (self.delivered.load(SeqCst), self.accepted.load(SeqCst));
        let details = format!("{delivered} of {accepted} accepted messages are delivered");
        println!("{details}");
        if delivered > accepted {
            world.violate("a refused Raft message is not sent", details);
        }
    }
}

#[test]
fn an_index_is_new_once() {
    let mut account = Account::default();
    for index in [1, 2, 5, 3, OVERTAKING_MAX + 4, 6, 10 * OVERTAKING_MAX] {
        assert!(account.insert(index), "{index} is new");
        assert!(!account.insert(index), "{index} is not");
    }
    assert!(!account.insert(7), "an index that is far too late counts as known");
    assert!(account.insert(10 * OVERTAKING_MAX - 1));
}
