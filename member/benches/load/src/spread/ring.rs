//! The state of a spread shard: a ring of the last written bytes, and a record of which writes it has applied.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Write};
use std::sync::Arc;

use raftring_member::{Entry, Sharded, StateMachine};
use serde::{Deserialize, Serialize};

/// A copy for a snapshot shares the pages that have not changed.
const PAGE_BYTES: usize = 64 << 10;

#[derive(Clone)]
pub(super) struct Ring {
    pages: Vec<Arc<Vec<u8>>>,
    ledger: Ledger,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Ledger {
    written_bytes: usize,
    pub(super) writers: BTreeMap<u64, Applied>,
}

/// Each writer numbers its writes to a shard from 0.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Applied {
    pub(super) next: u64,
    pub(super) skipped: BTreeSet<u64>,
    pub(super) doubled: BTreeSet<u64>,
}

/// The answer to any query.
#[derive(Deserialize, Serialize)]
pub(super) struct Digest {
    checksum: u32,
    pub(super) ledger: Ledger,
}

pub(super) fn encode_write(writer: u64, number: u64, bytes: usize) -> Vec<u8> {
    let mut data = vec![number as u8; bytes];
    data[..16].copy_from_slice([writer, number].map(u64::to_le_bytes).as_flattened());
    data
}

impl Ring {
    pub(super) fn new(bytes: usize) -> Self {
        let zeros = Arc::new(vec![0; PAGE_BYTES]);
        Self { pages: vec![zeros; bytes.div_ceil(PAGE_BYTES)], ledger: Ledger::default() }
    }
}

impl StateMachine for Ring {
    type Answer = Vec<u8>;

    fn apply(&mut self, Entry { mut data, .. }: Entry<'_>) -> Vec<u8> {
        let [writer, number] = [0, 1].map(|at| u64::from_le_bytes(data.as_chunks().0[at]));
        let applied = self.ledger.writers.entry(writer).or_default();
        if number >= applied.next {
            applied.skipped.extend(applied.next..number);
            applied.next = number + 1;
        } else if !applied.skipped.remove(&number) {
            applied.doubled.insert(number);
        }
        while !data.is_empty() {
            let at = self.ledger.written_bytes % (self.pages.len() * PAGE_BYTES);
            let room = &mut Arc::make_mut(&mut self.pages[at / PAGE_BYTES])[at % PAGE_BYTES..];
            self.ledger.written_bytes += io::Read::read(&mut data, room).expect("it reads from memory");
        }
        Vec::new()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.pages.iter().try_for_each(|page| to.write_all(page))?;
        Ok(serde_json::to_writer(to, &self.ledger)?)
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        self.pages.iter_mut().try_for_each(|page| from.read_exact(Arc::make_mut(page).as_mut_slice()))?;
        Ok(Self { ledger: serde_json::from_reader(from)?, ..self })
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

impl Sharded for Ring {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        let mut hasher = crc32fast::Hasher::new();
        self.pages.iter().for_each(|page| hasher.update(page));
        serde_json::to_vec(&Digest { checksum: hasher.finalize(), ledger: self.ledger.clone() })
            .expect("it is plain data")
    }
}
