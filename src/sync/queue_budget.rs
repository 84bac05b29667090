//! Limits the payload bytes in all send queues. A leader's queues refer to the same payloads: each payload
//! counts from when it enters the first queue until it has left the last queue.

use std::collections::hash_map::Entry;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::rank::Rank;
use crate::primitives::atomic::{AtomicUsize, Ordering};
use crate::primitives::{Mutex, MutexGuard};
use crate::rules::Rule;

/// An item of a send queue.
pub trait Weighed {
    /// The item's variable-size parts. They must stay at the same address while the item is queued.
    fn payloads(&self) -> impl Iterator<Item = &[u8]>;

    /// Total bytes of the payloads.
    fn weight(&self) -> usize {
        self.payloads().map(<[u8]>::len).sum()
    }

    /// The item's priority when space runs out.
    fn rank(&self) -> Rank {
        Rank::Vital
    }

    /// Which of several users of the queue the item belongs to. Only user 0 may take more than half of the
    /// remaining space.
    fn user(&self) -> u64 {
        0
    }

    /// True if a later item may replace this one while it is queued.
    fn may_absorb(&self) -> bool {
        false
    }

    /// Merges the `later` item into this item; false if that is impossible. The payloads must not change.
    fn absorb(&mut self, _later: &Self) -> bool {
        false
    }
}

/// Payloads of at least 1 KiB are counted once. For smaller payloads a locked lookup would cost more than it
/// saves: a queue of 4,096 of them holds at most 4 MiB.
pub const SHARED_BYTES_MIN: usize = 1 << 10;

/// The number of tables of shared payloads. Each has its own lock, so threads rarely contend.
const TABLES: usize = 16;

/// An empty table keeps capacity for this many payloads and frees the rest.
const TABLE_PAYLOADS_KEPT: usize = 64;

/// Address and length of a payload. Payloads that differ in either are counted separately.
type PayloadKey = (usize, usize);

/// How many queued items refer to each payload. Attackers do not choose addresses, so a fast hash is enough.
type Table = FxHashMap<PayloadKey, usize>;

/// Counts and limits the payload bytes of any number of queues together.
#[derive(Debug)]
pub struct QueueBudget {
    bytes_max: usize,
    bytes: AtomicUsize,
    peers: AtomicUsize,
    tables: [Mutex<Table>; TABLES],
}

impl QueueBudget {
    /// Lower ranks may use only a [share](Rank) of `bytes_max`. Each queue may also hold one item of any
    /// size.
    pub fn new(bytes_max: usize) -> Self {
        let tables = std::array::from_fn(|_| Mutex::new(Table::default()));
        Self { bytes_max, bytes: AtomicUsize::new(0), peers: AtomicUsize::new(0), tables }
    }

    pub(crate) fn add_peer(&self) {
        self.peers.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn remove_peer(&self) {
        let before = self.peers.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(before > 0, "each peer leaves once");
    }

    /// Returns the limit on all bytes for a queue that has `queued` bytes. Three quarters of the budget are divided among the peers, and a queue
    /// that has more than one part leaves the parts of the others free. So peers that do not read cannot starve one that does.
    fn limit(&self, rank: Rank, queued: usize) -> usize {
        let share = rank.share(self.bytes_max);
        let peers = self.peers.load(Ordering::Relaxed).max(1);
        let part = share / 4 * 3 / peers;
        debug_assert!(part * peers <= share, "the parts of all peers fit into the budget");
        if queued < part || !Rule::PeersKeepPartOfBudget.holds() { share } else { share - part * (peers - 1) }
    }

    /// Payload bytes in all queues now, each shared payload counted once.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts an item that is being queued; false if that would exceed the limit. `queued` are the bytes in the
    /// item's queue, or `None` if that is empty, which disables the limit.
    pub(crate) fn enter(&self, item: &impl Weighed, queued: Option<usize>) -> bool {
        let bytes_max = queued.map_or(usize::MAX, |queued| self.limit(item.rank(), queued));
        let mut entered = 0;
        let mut enter = |payload| {
            let fits = self.enter_shared(payload, bytes_max);
            entered += usize::from(fits);
            fits
        };
        let fits = shared(item).all(&mut enter) && self.reserve(small_bytes(item), bytes_max);
        if !fits {
            shared(item).take(entered).for_each(|payload| self.leave_shared(payload));
        }
        fits
    }

    /// Stops counting an item's shared payloads. Returns the bytes of its small payloads, for
    /// [`QueueBudget::release`].
    pub(crate) fn leave(&self, item: &impl Weighed) -> usize {
        shared(item).for_each(|payload| self.leave_shared(payload));
        small_bytes(item)
    }

    pub(crate) fn release(&self, bytes: usize) {
        if bytes > 0 {
            let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            debug_assert!(before >= bytes, "only reserved bytes are released");
        }
    }

    fn reserve(&self, bytes: usize, bytes_max: usize) -> bool {
        let fits = |held: usize| held.checked_add(bytes).filter(|&sum| sum <= bytes_max);
        bytes == 0 || self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok()
    }

    fn enter_shared(&self, payload: &[u8], bytes_max: usize) -> bool {
        match self.table(payload).entry(key(payload)) {
            Entry::Occupied(mut queues) => {
                *queues.get_mut() += 1;
                true
            }
            Entry::Vacant(vacant) => {
                let fits = self.reserve(payload.len(), bytes_max);
                if fits {
                    vacant.insert(1);
                }
                fits
            }
        }
    }

    fn leave_shared(&self, payload: &[u8]) {
        let mut table = self.table(payload);
        debug_assert!(table.contains_key(&key(payload)), "a payload keeps its address while it is queued");
        let Entry::Occupied(mut queues) = table.entry(key(payload)) else { return };
        *queues.get_mut() -= 1;
        if *queues.get() == 0 {
            queues.remove();
            self.release(payload.len());
            if table.is_empty() {
                table.shrink_to(TABLE_PAYLOADS_KEPT);
            }
        }
    }

    fn table(&self, payload: &[u8]) -> MutexGuard<'_, Table> {
        // Well-mixed bits that the tables themselves hardly use.
        let spread = FxBuildHasher.hash_one(key(payload)) >> 20;
        self.tables[spread as usize % TABLES].lock()
    }
}

fn key(payload: &[u8]) -> PayloadKey {
    (payload.as_ptr().addr(), payload.len())
}

fn shared(item: &impl Weighed) -> impl Iterator<Item = &[u8]> {
    item.payloads().filter(|payload| payload.len() >= SHARED_BYTES_MIN)
}

fn small_bytes(item: &impl Weighed) -> usize {
    item.payloads().map(<[u8]>::len).filter(|&bytes| bytes < SHARED_BYTES_MIN).sum()
}

/// An item that is a single payload.
#[cfg(test)]
impl Weighed for &[u8] {
    fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(*self)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    const LARGE: usize = SHARED_BYTES_MIN;

    /// An item with several payloads, like a message.
    struct Item<'a>(Vec<&'a [u8]>);

    impl Weighed for Item<'_> {
        fn payloads(&self) -> impl Iterator<Item = &[u8]> {
            self.0.iter().copied()
        }
    }

    fn leave(budget: &QueueBudget, item: &impl Weighed) {
        budget.release(budget.leave(item));
    }

    #[test]
    fn a_large_payload_counts_once_and_small_ones_every_time() {
        let (budget, large, small) = (QueueBudget::new(usize::MAX), [1; LARGE], [2; LARGE - 1]);
        let item = Item(vec![&large, &small, &large]);
        assert_eq!(item.weight(), 3 * LARGE - 1);
        assert!(budget.enter(&item, Some(0)));
        assert!(budget.enter(&item, Some(0)));
        assert_eq!(budget.bytes(), LARGE + 2 * (LARGE - 1));
        leave(&budget, &item);
        assert_eq!(budget.bytes(), LARGE + LARGE - 1);
        leave(&budget, &item);
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn payloads_are_identified_by_address_and_length() {
        let (budget, [memory, other]) = (QueueBudget::new(usize::MAX), [[1; 2 * LARGE]; 2]);
        for (payload, bytes) in [
            (&memory[..], 2 * LARGE),
            (&memory[..LARGE], 3 * LARGE),
            (&memory[LARGE..], 4 * LARGE),
            (&other[LARGE..], 5 * LARGE),
        ] {
            assert!(budget.enter(&payload, Some(0)));
            assert_eq!(budget.bytes(), bytes);
        }
    }

    #[test]
    fn an_item_beyond_the_limit_is_rejected_and_not_counted() {
        let (budget, one, two) = (QueueBudget::new(2 * LARGE), [1; LARGE], [2; LARGE]);
        assert!(budget.enter(&&one[..], Some(0)));
        let too_large = Item(vec![&one, &two, &[3]]);
        assert!(!budget.enter(&too_large, Some(0)));
        assert_eq!(budget.bytes(), LARGE);
        assert!(budget.enter(&too_large, None), "its queue is empty");
        assert_eq!(budget.bytes(), 2 * LARGE + 1);
        assert!(
            budget.enter(&Item(vec![&one, &two]), Some(0)),
            "payloads that are queued already add nothing"
        );
        assert!(budget.enter(&Item(vec![]), Some(0)), "nor does an empty item");
        assert!(!budget.enter(&Item(vec![&[4]]), Some(0)));
        for item in [too_large, Item(vec![&one, &two]), Item(vec![&one])] {
            leave(&budget, &item);
        }
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn an_emptied_table_frees_its_memory() {
        let (budget, memory) = (QueueBudget::new(usize::MAX), vec![1; 10_000 + LARGE]);
        let payloads = || (0..10_000).map(|at| &memory[at..at + LARGE]);
        payloads().for_each(|payload| assert!(budget.enter(&payload, Some(0))));
        payloads().for_each(|payload| leave(&budget, &payload));
        assert_eq!(budget.bytes(), 0);
        for table in &budget.tables {
            let capacity = table.lock().capacity();
            assert!(capacity <= 2 * TABLE_PAYLOADS_KEPT, "{capacity}");
        }
    }
}
