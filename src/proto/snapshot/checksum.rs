//! The checksum of a whole database. See [the protocol](crate::manual::protocol), "Extensions between raftring members".
//!
//! It is XXH3, and no CRC. Many databases end with their own CRC-32, or have one after each record. All versions of such a file have
//! the same CRC-32, and so does each mix of their records.

use xxhash_rust::xxh3::Xxh3Default;

use super::SnapshotIdentity;
use crate::proto::handshake::extra_header::{add_header, header_of};
use crate::proto::http::head::WholeHead;

const HEADER: &str = "X-Raftring-Snapshot-Checksum";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Checksum(u64);

impl Checksum {
    /// Adds the header to the complete head of a request.
    pub(crate) fn add_to(self, head: &mut Vec<u8>) {
        add_header(head, HEADER, format_args!("{:016x}", self.0));
    }

    /// Returns `None` for the requests of etcd and of 0.10.0, and for a source without a tag.
    pub(crate) fn of_request(head: WholeHead<'_>) -> Option<Self> {
        u64::from_str_radix(header_of(head, HEADER)?, 16).ok().map(Self)
    }

    /// The identity under which a receiver keeps the part of a snapshot with this checksum.
    ///
    /// A source whose bytes have changed thus finds no part. Nor does it find one at a member of 0.10.0, which would not verify the
    /// checksum, and which keeps its parts under the snapshot's own identity.
    pub(crate) fn identify_part(self, snapshot: SnapshotIdentity) -> SnapshotIdentity {
        SnapshotIdentity::new(snapshot.size(), &self.0.to_be_bytes(), snapshot.to_string().as_bytes())
    }
}

/// Computes a [`Checksum`]. The state is boxed, because it has half a kilobyte and is moved often.
#[derive(Default)]
pub(crate) struct Hasher(Box<Xxh3Default>);

impl Hasher {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The checksum of the bytes so far.
    pub(crate) fn checksum(&self) -> Checksum {
        Checksum(self.0.digest())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(bytes: &[u8]) -> Checksum {
        let mut hasher = Hasher::default();
        hasher.update(bytes);
        hasher.checksum()
    }

    #[test]
    fn the_header_has_the_xxh3_of_the_database() {
        let mut head = b"POST / HTTP/1.1\r\n\r\n".to_vec();
        checksum(b"").add_to(&mut head);
        assert_eq!(head, b"POST / HTTP/1.1\r\nX-Raftring-Snapshot-Checksum: 2d06800538d394c2\r\n\r\n");
    }

    #[test]
    fn files_that_end_with_their_own_crc_have_different_checksums() {
        let [old, new] = [b"old", b"new"].map(|it| [&it[..], &crc32fast::hash(it).to_le_bytes()].concat());
        assert_eq!(crc32fast::hash(&old), crc32fast::hash(&new));
        assert_ne!(checksum(&old), checksum(&new));
    }
}
