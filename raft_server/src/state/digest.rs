//! Digests by which members are compared.

use prost::Message as _;
use sha1::{Digest as _, Sha1};

use crate::etcd::mvccpb::KeyValue;

/// A running digest of the applied entries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct LogDigest {
    /// The first entry in the digest.
    pub(crate) from: u64,
    /// The last entry; `from - 1` while there is none.
    pub(crate) to: u64,
    pub(crate) hash: u64,
}

impl LogDigest {
    pub(super) fn starting_at(from: u64) -> Self {
        Self { from, to: from - 1, hash: 0 }
    }

    pub(super) fn add(&mut self, index: u64, term: u64, entry_type: i32, data: &[u8]) {
        let hash = Sha1::new_with_prefix(self.hash.to_le_bytes())
            .chain_update(index.to_le_bytes())
            .chain_update(term.to_le_bytes())
            .chain_update(entry_type.to_le_bytes())
            .chain_update(data);
        self.hash = first_eight(hash);
        self.to = index;
    }
}

/// The digest of one key. The digests of all keys are summed, so that one key can change without reading the
/// others.
pub(super) fn of_key(kv: &KeyValue) -> u64 {
    first_eight(Sha1::new_with_prefix(kv.encode_to_vec()))
}

fn first_eight(hash: Sha1) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = <[u8; 20]>::from(hash.finalize());
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}
