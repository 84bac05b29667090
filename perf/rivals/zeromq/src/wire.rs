//! The messages, with integers of fixed width.

use std::ops::Range;

use anyhow::{Result, ensure};
use bytes::{Buf, BufMut};
use raftring::raftpb::Message;
use raftring_perf::message::is_intact;

/// The message by which an XSUB socket subscribes to everything.
pub(crate) const SUBSCRIBE: &[u8] = &[1];

/// The first byte of an ack. XPUB takes 0 and 1 for subscriptions.
const ACK: u8 = 2;

/// Replaces the content of `out` by the index, the term, the commit index and the data of an append with one entry.
pub(crate) fn encode_append(append: &Message, out: &mut Vec<u8>) {
    out.clear();
    out.put_u64_le(append.index());
    out.put_u64_le(append.term());
    out.put_u64_le(append.commit());
    out.put_slice(append.entries[0].data());
}

/// Checks that an append follows this index, and that its entry is intact.
pub(crate) fn check_append(mut bytes: &[u8], expected: u64) -> Result<()> {
    let index = bytes.try_get_u64_le()?;
    let _term = bytes.try_get_u64_le()?;
    let _commit = bytes.try_get_u64_le()?;
    ensure!(
        index == expected,
        "a follower got the append after index {index} in place of that after {expected}"
    );
    ensure!(is_intact(bytes), "a follower got a damaged entry after index {index}");
    Ok(())
}

/// A follower's ack. The first one covers nothing, and says that the follower has subscribed.
pub(crate) struct Ack {
    pub(crate) follower: usize,
    /// Its match index before and after the read.
    pub(crate) indexes: Range<u64>,
}

impl Ack {
    pub(crate) fn encode(&self) -> [u8; 25] {
        let mut bytes = [0; _];
        let mut out = &mut bytes[..];
        out.put_u8(ACK);
        out.put_u64_le(self.follower as u64);
        out.put_u64_le(self.indexes.start);
        out.put_u64_le(self.indexes.end);
        bytes
    }

    /// Returns `None` for a subscription.
    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Option<Self>> {
        if bytes.try_get_u8()? != ACK {
            return Ok(None);
        }
        let follower = bytes.try_get_u64_le()? as usize;
        let indexes = bytes.try_get_u64_le()?..bytes.try_get_u64_le()?;
        Ok(Some(Self { follower, indexes }))
    }
}

#[cfg(test)]
mod tests {
    use raftring_perf::message::{INDEX_BASE, Messages};

    use super::*;

    #[test]
    fn a_gap_a_repeat_and_a_damaged_entry_are_noticed() {
        let mut bytes = Vec::new();
        encode_append(&Messages::of(1, 1).append(0, 5), &mut bytes);
        let accepted = [4, 5, 6].map(|number| check_append(&bytes, INDEX_BASE + number).is_ok());
        assert_eq!(accepted, [false, true, false]);
        *bytes.last_mut().expect("the entry has a byte") += 1;
        assert!(check_append(&bytes, INDEX_BASE + 5).is_err());
    }
}
