//! Reads databases of bbolt, etcd's on-disk store, as etcd sends and stores them. There is a Rust port of
//! bbolt, but it cannot open etcd's databases: etcd on Linux keeps no freelist in the file, which the port
//! does not support.
//!
//! ```text
//!   page:    id 8, flags 2, count 2, overflow 4; then its elements. It spans 1 + overflow pages.
//!   meta:    page 0: magic 4, version 4, page size 4, flags 4, root bucket 16, free list 8, pages in use 8,
//!            transaction 8, FNV-1a of these 8. Page 1 is a copy for crashes, which a sent file does not need.
//!   branch:  count times: position of the key 4, its length 4, page 8
//!   leaf:    count times: flags 4, position of the key 4, its length 4, the value's length 4
//!   bucket:  a leaf's value with flag 1: root page 8, sequence 8; root 0: an inline page follows
//! ```
//!
//! Positions count from their element; all numbers are little-endian. The file comes from another machine,
//! so nothing in it is trusted: lengths are checked before memory is allocated, and a page that is its own
//! descendant is an error.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use fs_err::File;
use fs_err::os::unix::fs::FileExt as _;

/// A database that is open for reading.
pub(super) struct Bolt {
    file: File,
    file_bytes: u64,
    page_bytes: u64,
    pages: u64,
    root: u64,
}

const PAGE_HEAD_BYTES: usize = 16;
const META_BYTES: usize = 64;
const ELEMENT_BYTES: usize = 16;
const BUCKET_HEAD_BYTES: usize = 16;
const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

/// Limit on the size of one page with its overflow. An overflowing page holds one value, and no request to
/// etcd is as large.
const SPAN_BYTES_MAX: u64 = 512 << 20;

/// Flags of pages.
const BRANCH: u16 = 1;
const LEAF: u16 = 2;

/// Flag of a leaf's element.
const BUCKET: u32 = 1;

/// A tree with two elements per page is not deeper than this, and no bbolt page has so few.
const DEPTH_MAX: u32 = 40;

/// Called with each key, its value, and their element's flags.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8], u32) -> Result<()>;

impl Bolt {
    /// Opens a file.
    ///
    /// # Errors
    /// If the file is not a database, or is torn.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let file = File::open(path)?;
        let file_bytes = file.metadata()?.len();
        let mut page = [0; PAGE_HEAD_BYTES + META_BYTES];
        file.read_exact_at(&mut page, 0).context("not a database of bbolt")?;
        let (meta, checksum) = page[PAGE_HEAD_BYTES..].split_at(META_BYTES - 8);
        let is_meta = u32_at(meta, 0) == Some(MAGIC)
            && u32_at(meta, 4) == Some(VERSION)
            && u64_at(checksum, 0) == Some(fnv_1a(meta));
        ensure!(is_meta, "not a database of bbolt");
        let page_bytes = u64::from(u32_at(meta, 8).unwrap_or_default());
        let (root, pages) = (u64_at(meta, 16).unwrap_or_default(), u64_at(meta, 40).unwrap_or_default());
        ensure!(pages.saturating_mul(page_bytes) <= file_bytes, "the database is shorter than it says");
        Ok(Self { file, file_bytes, page_bytes, pages, root })
    }

    /// Calls `visit` with each key of a bucket and its value, in order. Returns whether the bucket exists.
    ///
    /// # Errors
    /// The errors of `visit`, or a corrupt database.
    pub(super) fn for_each(
        &self,
        bucket: &str,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<bool> {
        let mut found = None;
        self.walk(self.root, DEPTH_MAX, &mut 0, &mut |key, value, flags| {
            if flags & BUCKET != 0 && key == bucket.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        let Some(bucket) = found else { return Ok(false) };
        let visit: Visit<'_> =
            &mut |key, value, flags| if flags & BUCKET == 0 { visit(key, value) } else { Ok(()) };
        let root = u64_at(&bucket, 0).context("a bucket that is too short")?;
        if root == 0 {
            let page = bucket.get(BUCKET_HEAD_BYTES..).context("a bucket without a page")?;
            visit_leaf(page, visit)?;
        } else {
            self.walk(root, DEPTH_MAX, &mut 0, visit)?;
        }
        Ok(true)
    }

    /// `walked` counts the bytes so far, which cannot exceed the file's size.
    fn walk(&self, id: u64, depth: u32, walked: &mut u64, visit: Visit<'_>) -> Result<()> {
        ensure!(depth > 0, "the pages go round in a circle");
        let page = self.page(id)?;
        *walked += page.len() as u64;
        ensure!(*walked <= self.file_bytes, "the pages go round in a circle");
        match u16_at(&page, 8) {
            Some(LEAF) => visit_leaf(&page, visit),
            Some(BRANCH) => {
                for index in 0..count(&page)? {
                    let child = u64_at(element(&page, index)?, 8).context("a branch that is too short")?;
                    self.walk(child, depth - 1, walked, visit)?;
                }
                Ok(())
            }
            flags => bail!("page {id} has the flags {flags:?}"),
        }
    }

    fn page(&self, id: u64) -> Result<Vec<u8>> {
        ensure!(id >= 2 && id < self.pages, "there is no page {id}");
        let mut head = [0; PAGE_HEAD_BYTES];
        let at = id * self.page_bytes;
        self.file.read_exact_at(&mut head, at)?;
        ensure!(u64_at(&head, 0) == Some(id), "page {id} says that it is another");
        let overflow = u64::from(u32_at(&head, 12).unwrap_or_default());
        let bytes = (1 + overflow) * self.page_bytes;
        ensure!(bytes <= SPAN_BYTES_MAX, "page {id} has {bytes} bytes");
        ensure!(at + bytes <= self.file_bytes, "page {id} goes beyond the end");
        let mut page = vec![0; usize::try_from(bytes)?];
        self.file.read_exact_at(&mut page, at)?;
        Ok(page)
    }
}

fn visit_leaf(page: &[u8], visit: Visit<'_>) -> Result<()> {
    ensure!(u16_at(page, 8) == Some(LEAF), "a bucket's inline page is not a leaf");
    for index in 0..count(page)? {
        let element = element(page, index)?;
        let field =
            |at| u32_at(element, at).map(|number| number as usize).context("a leaf that is too short");
        let (position, key_bytes, value_bytes) = (field(4)?, field(8)?, field(12)?);
        let key_end = position.saturating_add(key_bytes);
        let key = element.get(position..key_end).context("a key beyond its page")?;
        let value_end = key_end.saturating_add(value_bytes);
        let value = element.get(key_end..value_end).context("a value beyond its page")?;
        visit(key, value, u32_at(element, 0).unwrap_or_default())?;
    }
    Ok(())
}

fn count(page: &[u8]) -> Result<usize> {
    u16_at(page, 10).map(usize::from).context("a page that is too short")
}

/// From an element to the end of its page.
fn element(page: &[u8], index: usize) -> Result<&[u8]> {
    page.get(PAGE_HEAD_BYTES + index * ELEMENT_BYTES..).context("more elements than the page has room for")
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().copied().map(u16::from_le_bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

fn fnv_1a(bytes: &[u8]) -> u64 {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, add)
}
