//! The state machine of a simulated shard: a list whose answers are bytes.

use std::io::{self, BufRead, Write};

use crate::sim::history::List;
use crate::{Entry, FrozenView, Sharded, StateMachine};

/// The flag makes each answer longer by one byte, which the clients ignore.
pub(crate) struct ShardList(pub(super) List, pub(super) bool);

pub(super) fn number_in(answer: &[u8]) -> usize {
    usize::from_le_bytes(*answer.first_chunk().expect("a number"))
}

impl StateMachine for ShardList {
    /// The position of the write.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        let mut answer = self.0.apply(write).to_le_bytes().to_vec();
        answer.extend(self.1.then_some(0));
        answer
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.0.restore(from).map(|list| Self(list, self.1))
    }

    fn copy(&self) -> Option<Self> {
        self.0.copy().map(|list| Self(list, self.1))
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        self.0.frozen_view()
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.0.sync_applied()
    }

    fn applied(&self) -> u64 {
        self.0.applied()
    }
}

impl Sharded for ShardList {
    /// The number of writes.
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.writes.len().to_le_bytes().into()
    }
}
