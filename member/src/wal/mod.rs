//! The write-ahead log: entries and hard states in segment files. The log knows indexes, terms and bytes, but not their meaning.

pub(crate) mod entries;
pub(crate) mod format1;
pub(crate) mod frame;
pub(crate) mod manifest;
pub(crate) mod record;
pub(crate) mod scan;
pub(crate) mod segments;
pub(crate) mod writer;

#[cfg(test)]
mod tests;
