//! A data directory in each format of the log. `log-formats.tar.gz` has them as `1` and `2`.
//!
//! Each is that of the only member of a cluster, with two writes in its snapshot, two in its log, two clients, and an allowed URL.

use std::fs;
use std::path::Path;

use raftring_member::{ClientId, Config, Error, Member};
use raftring_testkit::{PATIENCE, take_turn};

use crate::unpack;
use crate::words::Words;

const URL: &str = "http://127.0.59.1:23800";

fn check(directory: &Path) {
    let _turn = take_turn(URL);
    let mut config = Config::new("words", URL, [""; 0]);
    config.timeout = PATIENCE;
    let member = Member::open(directory, config, Words::default()).expect("a member");
    let words = member.read(|words| words.list.clone()).wait().expect("a read");
    assert_eq!(words, ["in", "the snapshot", "and in", "the log"]);
    assert_eq!(member.write_once(ClientId(3), 7, "again").wait(), Err(Error::AppliedBefore));
    assert_eq!(member.write_once(ClientId(9), 1, "again").wait(), Err(Error::AppliedBefore));
    assert_eq!(member.status().voters, [URL]);
    assert_eq!(member.remove("http://allowed:1").wait(), Ok(()));
    assert_eq!(member.allow("http://allowed:1").wait(), Ok(()));
}

#[test]
fn a_directory_of_format_1_opens_and_is_migrated() {
    let root = unpack("log-formats");
    let directory = root.path().join("1");
    check(&directory);
    assert!(fs::read(directory.join("member.wal")).expect("a manifest").starts_with(b"RAFTRWAL\x02\0\0\0"));
    // The second start reads what the first has migrated.
    check(&directory);
}

#[test]
fn a_directory_of_format_2_opens() {
    check(&unpack("log-formats").path().join("2"));
}
