//! Groups the messages of a call by their peers, in linear time, and keeps the order for each peer.

use std::borrow::Borrow;
use std::cell::Cell;
use std::mem;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::data_path::spare::with_spare;
use crate::raftpb::Message;

/// So many messages are grouped at once: 16 proposals to a thousand followers.
pub(super) const GROUPED_MAX: usize = 16_384;

/// A peer gets its messages in runs of at most this many, whose references are on the stack.
const RUN_MAX: usize = 1_024;

/// A search through so few peers is quicker than a hash.
const SEARCHED_MAX: usize = 8;

thread_local! {
    static SPARE: Cell<Grouping> = Cell::default();
}

/// The messages to one peer, by their positions in the call.
struct Chain {
    to: u64,
    first: usize,
    last: usize,
}

#[derive(Default)]
struct Grouping {
    /// In the order in which the peers first occur.
    chains: Vec<Chain>,
    /// The position in `chains` of each peer after the first [`SEARCHED_MAX`].
    later_chains: FxHashMap<u64, usize>,
    /// The memory for the references to the messages, each with the position of the next message in its chain.
    links: Vec<(usize, usize)>,
}

impl Grouping {
    /// Returns the position of this peer's chain. A new chain begins with the message at `position`.
    fn find_chain(&mut self, to: u64, position: usize) -> usize {
        let new = self.chains.len();
        let found = match self.chains.iter().take(SEARCHED_MAX).position(|chain| chain.to == to) {
            Some(found) => found,
            None if new < SEARCHED_MAX => new,
            None => *self.later_chains.entry(to).or_insert(new),
        };
        if found == new {
            self.chains.push(Chain { to, first: position, last: position });
        }
        found
    }
}

/// Empties a list, and returns it for items of another type. The standard library keeps the memory if the layouts are equal.
fn recycle<T, U>(mut list: Vec<T>) -> Vec<U> {
    list.clear();
    list.into_iter().map(|_| unreachable!("the list is empty")).collect()
}

/// Takes up to [`GROUPED_MAX`] references, and passes them to `send` peer by peer. Returns how many it has taken.
pub(super) fn for_each_run<R: Borrow<Message>>(
    batch: &mut impl Iterator<Item = R>,
    mut send: impl FnMut(&mut [R]),
) -> usize {
    with_spare(&SPARE, |grouping| {
        let mut links: Vec<(Option<R>, usize)> = recycle(mem::take(&mut grouping.links));
        let mut expected = 0;
        for (position, message) in batch.take(GROUPED_MAX).enumerate() {
            let to = message.borrow().to();
            // Each proposal usually goes to the peers in the same order.
            let is_expected = grouping.chains.get(expected).is_some_and(|chain| chain.to == to);
            let found = if is_expected { expected } else { grouping.find_chain(to, position) };
            links.push((Some(message), position));
            links[mem::replace(&mut grouping.chains[found].last, position)].1 = position;
            expected = if found + 1 < grouping.chains.len() { found + 1 } else { 0 };
        }

        let mut run = SmallVec::<R, RUN_MAX>::new();
        for chain in grouping.chains.drain(..) {
            let mut position = chain.first;
            // The last link points to itself.
            while let Some(message) = links[position].0.take() {
                if run.len() == RUN_MAX {
                    send(&mut run);
                    run.clear();
                }
                run.push(message);
                position = links[position].1;
            }
            send(&mut run);
            run.clear();
        }
        let count = links.len();
        grouping.later_chains.clear();
        grouping.links = recycle(links);
        count
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn each_peer_gets_its_messages_together_and_in_order() {
        for seed in 0..200 {
            let mut random = SmallRng::seed_from_u64(seed);
            let peers = [1, 3, SEARCHED_MAX as u64 + 1, 500][seed as usize % 4];
            let irregular = [0.0, 0.1, 1.0][seed as usize % 3];
            let messages = Vec::from_iter((0..random.random_range(0..3_000)).map(|index| {
                let to =
                    if random.random_bool(irregular) { random.random_range(0..peers) } else { index % peers };
                Message { to: Some(to), index: Some(index), ..Message::default() }
            }));
            let mut sent = Vec::new();
            let count = for_each_run(&mut messages.iter(), |run| {
                assert!(run.len() <= RUN_MAX && run.iter().all(|message| message.to == run[0].to));
                sent.extend(run.iter().map(|message| (message.to(), message.index())));
            });
            let mut wanted = Vec::from_iter(messages.iter().map(|message| (message.to(), message.index())));
            wanted.sort_by_cached_key(|(to, _)| messages.iter().position(|message| message.to() == *to));
            assert_eq!((count, sent), (messages.len(), wanted), "seed {seed}");
        }
    }

    #[test]
    fn the_memory_of_the_references_is_kept() {
        let messages = vec![Message::default(); GROUPED_MAX + 1];
        assert_eq!(for_each_run(&mut messages.iter(), |_| ()), GROUPED_MAX);
        assert_eq!(with_spare(&SPARE, |grouping| grouping.links.capacity()), GROUPED_MAX);
    }
}
