//! Reads the command in an entry, and refuses what this release could not apply.

use bytes::Bytes;
use prost::Message as _;

use super::command::{Command, Kind};
use super::pack;
use crate::limits::{INDEX_MAX, PROTOCOL};
use crate::wal::record::StoredEntry;
use crate::{Failure, WRITE_BYTES_MAX};

impl Command {
    /// Returns the command in an entry, or `None` for a configuration change and for the empty first entry of a leader.
    pub(crate) fn of_entry(entry: &StoredEntry) -> Result<Option<Self>, Failure> {
        if entry.is_change || entry.data.is_empty() {
            return Ok(None);
        }
        Self::read(entry.index, entry.data.clone()).map(Some)
    }

    /// Reads the data of the entry at `index`.
    pub(crate) fn read(index: u64, data: Bytes) -> Result<Self, Failure> {
        Self::decode(data)
            .ok()
            .filter(Self::is_valid)
            .ok_or_else(|| Failure::Format(format!("entry {index}")))
    }

    pub(super) fn is_valid(&self) -> bool {
        self.data.len() <= WRITE_BYTES_MAX
            && self.app_version <= u16::MAX.into()
            && match self.kind() {
                Kind::Invalid => false,
                Kind::Upgrade => self.number <= PROTOCOL.into(),
                Kind::AppUpgrade => self.number <= u16::MAX.into(),
                Kind::Pack => pack::is_valid(self),
                Kind::Gap => (1..INDEX_MAX).contains(&self.number),
                _ => true,
            }
    }
}
