//! The rows and the writes of 0.5.0. Change this test only by adding.

use crate::cluster::Cluster;
use crate::mixed::{Rows, directories, key_of, read_database};

#[test]
fn the_rows_and_the_writes_keep_their_bytes() {
    let mut cluster = Cluster::of_one(1);
    let replies = cluster.exchange(0, "SET a xy;SET b z NX EX 100000;INCRBY c 7;DEL d;");
    assert_eq!(replies, "+OK\r\n+OK\r\n:7\r\n:0\r\n");
    cluster.stop(0);

    let log = cluster.ctl("log 0 --shard 0 --json");
    for write in [
        r"\u0000\u0001a\u0002xy\u0000\u0000",
        "000162017a0101a08d06",
        r"\u0002\u0001c\u000e",
        r"\u0001\u0001d",
    ] {
        assert!(log.contains(&format!("\"{write}\"")), "no {write} in:\n{log}");
    }

    // A snapshot syncs the rows.
    cluster.start(&[0]);
    cluster.ctl("snapshot");
    cluster.kill(0);
    let key = key_of(&directories(&cluster, 0, "shard-0-")[0]);
    let mut rows = read_database(&cluster, 0).remove(&key).expect("rows");
    let mut take = |name: &[u8]| rows.remove(name).unwrap_or_else(|| panic!("no row {name:x?} in {rows:x?}"));
    // The empty name has the index of the last write. The others are the low half of the XXH3 of the key, and the key.
    let applied = u64::from_be_bytes(take(b"").try_into().expect("an index"));
    assert!((4..1 << 32).contains(&applied), "{applied}");
    assert_eq!(take(b"\x1e\x96\x4e\x1fa"), b"\x02xy\0");
    assert_eq!(take(b"\x46\xb9\xf8\x1bc"), b"\x017\0");
    // The expiry follows, as the varints of seconds and nanoseconds.
    assert!(take(b"\x44\xd8\x84\x3fb").starts_with(b"\x01z\x01"));
    assert_eq!(rows, Rows::new());
}
