//! Identifies a snapshot, so that an interrupted transfer can be resumed. Both ends must be raftring; etcd ignores the
//! headers and does not have the path. See [the protocol](crate::manual::protocol), "Extensions between raftring members".
//!
//! ```text
//!   sender                                                        receiver
//!   POST /raft/snapshot            identity and checksum     ──▶  interrupted: keeps what it received
//!   GET /raft/snapshot/partial     the identity of the part  ──▶  204, X-Raftring-Snapshot-Offset: n
//!   POST /raft/snapshot            also the offset; the           continues if it has exactly n bytes,
//!     envelope, then the database from byte n on             ──▶  otherwise returns 409 and deletes them
//! ```

use std::fmt;

use sha1_smol::Sha1;

/// Length of the tag. SHA-1 is used to distinguish snapshots, not for security.
const TAG_BYTES: usize = 20;

/// Identity of a snapshot: the size of its database, and a hash of its message and the source's tag.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct SnapshotIdentity {
    size: u64,
    tag: [u8; TAG_BYTES],
}

impl SnapshotIdentity {
    /// The identity of a database of `size` bytes, whose contents `source_tag` identifies; `envelope` is the
    /// message as sent.
    pub fn new(size: u64, source_tag: &[u8], envelope: &[u8]) -> Self {
        let mut hash = Sha1::new();
        hash.update(&(source_tag.len() as u64).to_be_bytes());
        hash.update(source_tag);
        hash.update(envelope);
        Self { size, tag: hash.digest().bytes() }
    }

    /// The size of the database.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Parses the header's value; `None` if it is invalid. Each identity has one spelling.
    pub fn parse(text: &str) -> Option<Self> {
        let (size, digits) = text.split_once('-')?;
        let size = u64::from_str_radix(size, 16).ok()?;
        let mut tag = [0; TAG_BYTES];
        for (place, byte) in tag.iter_mut().enumerate() {
            *byte = u8::from_str_radix(digits.get(2 * place..2 * place + 2)?, 16).ok()?;
        }
        Some(Self { size, tag }).filter(|identity| identity.to_string() == text)
    }
}

impl fmt::Display for SnapshotIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-", self.size)?;
        self.tag.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Parses the value of `X-Raftring-Snapshot-Offset`; `None` if it is not a number.
pub(crate) fn parse_offset(text: &str) -> Option<u64> {
    // `u64::from_str` accepts a leading `+`.
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_identity_is_parsed() {
        let identity = SnapshotIdentity::new(0x1_0000_0000, b"tag", b"message");
        let text = identity.to_string();
        assert_eq!(SnapshotIdentity::parse(&text), Some(identity));
        assert!(text.starts_with("100000000-"));
        for bad in ["", "-", "1-", "1", "+1-00", &text[1..].replace('-', "_"), &format!("{text}0"), "g-00"] {
            assert_eq!(SnapshotIdentity::parse(bad), None, "{bad}");
        }
        assert_eq!(SnapshotIdentity::parse(&text.replace("100000000", "+10000000")), None);
        assert_eq!(SnapshotIdentity::parse(&text.to_uppercase()), None, "one spelling");
    }

    #[test]
    fn any_difference_changes_the_identity() {
        let identity = SnapshotIdentity::new(1, b"ab", b"c");
        assert_ne!(identity, SnapshotIdentity::new(2, b"ab", b"c"));
        assert_ne!(identity, SnapshotIdentity::new(1, b"a", b"bc"));
        assert_ne!(identity, SnapshotIdentity::new(1, b"ab", b"d"));
    }

    #[test]
    fn an_offset_consists_of_digits() {
        assert_eq!(parse_offset("0"), Some(0));
        assert_eq!(parse_offset("18446744073709551615"), Some(u64::MAX));
        for bad in ["", "-1", "+1", "1 ", "0x1", "18446744073709551616"] {
            assert_eq!(parse_offset(bad), None, "{bad}");
        }
    }
}
