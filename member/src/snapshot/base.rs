//! What a member keeps in the manifest of its log.

use std::io;

use bytes::Bytes;
use prost::Message as _;

use super::checkpoint::{Checkpoint, SnapshotMeta};
use super::snapshot_file;
use crate::Failure;
use crate::disk::Dir;
use crate::limits::PROTOCOL;
use crate::wal::manifest::{self, Base};
use crate::wire::hello::Identity;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MemberBase {
    #[prost(message, required, tag = "1")]
    pub(crate) identity: Identity,
    #[prost(message, required, tag = "2")]
    pub(crate) checkpoint: Checkpoint,
}

/// The base in a log of format 1. There each checkpoint has a snapshot file, and only that file has the checkpoint's head.
#[derive(prost::Message)]
struct Format1Base {
    #[prost(message, required, tag = "1")]
    identity: Identity,
    #[prost(message, required, tag = "2")]
    snapshot: SnapshotMeta,
}

impl Base for MemberBase {
    fn id(&self) -> u64 {
        self.identity.id
    }

    fn last_entry(&self) -> (u64, u64) {
        (self.checkpoint.snapshot.index, self.checkpoint.snapshot.term)
    }

    fn is_of_later_release(&self) -> bool {
        self.checkpoint.snapshot.membership.needs > PROTOCOL
    }

    fn is_written_seldom(&self) -> bool {
        self.identity.shard.is_some()
    }

    fn remove_old_files(&self, dir: &impl Dir) -> io::Result<()> {
        let own = self.checkpoint.snapshot.index;
        let has_file = self.checkpoint.file_bytes.is_some();
        snapshot_file::remove_where(dir, |index| index < own || index == own && !has_file)
    }

    fn from_format_1(dir: &impl Dir, bytes: Bytes) -> Result<Self, Failure> {
        let damaged = |_| Failure::Damaged(format!("{} is damaged", manifest::NAME));
        let Format1Base { identity, snapshot } = Format1Base::decode(bytes).map_err(damaged)?;
        if snapshot.index == 0 {
            return Ok(Self { identity, checkpoint: Checkpoint::default() });
        }
        snapshot_file::verify(dir, snapshot.index)?;
        Ok(Self { identity, checkpoint: snapshot_file::checkpoint(dir, snapshot)? })
    }
}
