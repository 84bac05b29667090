//! The shard of a key, and the limits, on which the data of an application depends.

use raftring_member::{INDEX_GAP_MIN, KEPT_ANSWER_BYTES_MAX, Layout, SHARDS_MAX};

use super::orders::open_lists;
use crate::cluster::Site;

const _: () = assert!(SHARDS_MAX >= 1_024 && INDEX_GAP_MIN >= 1 << 16 && KEPT_ANSWER_BYTES_MAX >= 64 << 10);

/// An application would no longer find its keys if they went to other shards.
#[test]
fn a_key_stays_in_its_shard() {
    let site = Site::new(1);
    let member = open_lists(&site, 0, Layout::everywhere(7));
    // These are the CRC-32 (IEEE) of the keys.
    for (key, checksum) in [("", 0), ("a", 0xe8b7_be43_u32), ("abc", 0x3524_41c2), ("123456789", 0xcbf4_3926)]
    {
        assert_eq!(u32::from(member.of(key).number()), checksum % 7, "{key:?}");
    }
}
