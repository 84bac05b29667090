//! The write-ahead log: entries and hard states in segment files. It knows indexes, terms and bytes, and not what they mean.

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
