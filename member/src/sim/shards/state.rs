//! The state machine of a simulated shard: a list whose answers are bytes, and whose right state the simulator knows.
//!
//! A buggy program leaves a *flaw* in the list, which each later write inherits. So the flaw is in the files and the snapshots of
//! that replica and of all its copies, and shows in their answers unless it is the hidden one.

use std::io::{self, BufRead, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::sim::history::List;
use crate::{Entry, FrozenView, Sharded, StateMachine};

/// The flaw is stored in these highest bits of each write's term.
const FLAW_SHIFT: u32 = 60;

/// Only a digest shows this flaw.
pub(super) const HIDDEN_FLAW: u8 = 15;

/// A write of this length counts as one that frees space.
pub(super) const FREEING_BYTES: usize = 19;

/// The number is the flaw that the program adds to the state, or 0.
pub(crate) struct ShardList(pub(super) List, pub(super) u8);

pub(super) fn number_in(answer: &[u8]) -> usize {
    usize::from_le_bytes(*answer.first_chunk().expect("a number"))
}

/// True for the answer of a write to a flawed state.
pub(super) const fn is_flawed_answer(answer: &[u8]) -> bool {
    answer.len() > size_of::<usize>()
}

impl List {
    pub(super) fn flaw(&self) -> u8 {
        self.writes.last().map_or(0, |[.., term]| (term >> FLAW_SHIFT) as u8)
    }

    /// The state that a right program would have.
    pub(super) fn without_flaw(&self) -> Self {
        let mut right = self.reopen();
        for [.., term] in &mut right.writes {
            *term &= (1 << FLAW_SHIFT) - 1;
        }
        right
    }
}

impl StateMachine for ShardList {
    /// The position of the write, and then the flaw if there is one.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        let flaw = self.0.flaw().max(self.1);
        let mut answer = self.0.apply_with(write, u64::from(flaw) << FLAW_SHIFT).to_le_bytes().to_vec();
        answer.extend((1..HIDDEN_FLAW).contains(&flaw).then_some(flaw));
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
    fn frees_space(write: &[u8]) -> bool {
        write.len() == FREEING_BYTES
    }

    /// The number of writes.
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.writes.len().to_le_bytes().into()
    }

    /// A query with any bytes asks for the microseconds since the last write, which is the age of a lease that it has granted.
    fn query_at(&self, query: &[u8], now: SystemTime) -> Vec<u8> {
        let Some([_, _, granted, _]) = self.0.writes.last().filter(|_| !query.is_empty()) else {
            return self.query(query);
        };
        let now = now.duration_since(UNIX_EPOCH).expect("after 1970").as_micros() as u64;
        (now - granted).to_le_bytes().into()
    }
}
