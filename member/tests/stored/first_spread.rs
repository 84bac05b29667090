//! The files of a cluster with two spread shards, in their first format.
//!
//! Members with [`config`] wrote `spread-1.tar.gz`. Each step wrote its name to both shards:
//!
//! 1. `first`, as number 1 of the client, with three members. Both shards take a snapshot for `backup`.
//! 2. `second`, after a replica has moved to a fourth member. `data-0` to `data-3` are the directories of the stopped members.
//!
//! `part-0` and `part-1` are the directories of two members after `restore_part`, before their first start.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use raftring_member::{ClientId, Config, Error, Layout, Shards, restore_part};
use raftring_testkit::{PATIENCE, own_host};

use crate::words::{Words, text_of};
use crate::{retry, settle, unpack};

const ARCHIVE: &str = "spread-1";
const CLIENT: ClientId = ClientId(9);
const LOCAL: [&[u16]; 4] = [&[0], &[0, 1], &[0, 1], &[1]];

const DATA_HOST: &str = "127.0.59.6";
const PART_HOST: &str = "127.0.59.7";

fn urls(host: &str, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("http://{host}:{}", 23_800 + at)).collect()
}

fn config(urls: &[String], at: usize) -> Config {
    let mut config = Config::new("words", &urls[at], urls);
    config.timeout = PATIENCE;
    config.election_timeout = Duration::from_millis(500);
    config.log_bytes = 64 << 10;
    config.zone = Some(format!("zone-{}", at % 3));
    config
}

/// Starts a member for each URL, in the directories `NAME-0`, `NAME-1` and so on.
fn start(root: &Path, name: &str, urls: &[String]) -> Vec<Shards<Words>> {
    let start = |at| {
        let directory = root.join(format!("{name}-{at}"));
        Shards::start(directory, config(urls, at), Layout::spread(2, 3), |_, _| Ok(Words::default()))
    };
    let starts = Vec::from_iter((0..urls.len()).map(start));
    starts.into_iter().map(|start| start.wait().expect("a member")).collect()
}

/// Each shard has exactly these words, knows the client, and takes a write.
fn check(members: &[Shards<Words>], words: &str) {
    settle(members);
    for shard in members[0].all() {
        assert_eq!(shard.write_once(CLIENT, 1, "again").wait(), Err(Error::AppliedBefore));
        retry(|| shard.submit("new"));
    }
    for shard in members.iter().flat_map(Shards::all) {
        assert_eq!(text_of(&shard), format!("{words} new"));
    }
}

#[test]
fn the_data_directories_of_the_first_format_open_with_their_placement() {
    let root = unpack(ARCHIVE);
    let members = start(root.path(), "data", &urls(DATA_HOST, 4));
    check(&members, "first second");
    assert_eq!(
        Vec::from_iter(members.iter().map(|it| it.status().shards.expect("it has shards").local)),
        LOCAL
    );
}

#[test]
fn the_restored_parts_of_the_first_format_become_a_cluster() {
    let root = unpack(ARCHIVE);
    check(&start(root.path(), "part", &urls(PART_HOST, 2)), "first");
}

#[test]
fn the_backup_of_the_first_format_is_restored_in_parts() {
    let root = unpack(ARCHIVE);
    // The third member has no shard to restore.
    let urls = urls(&own_host().to_string(), 3);
    for at in 0..urls.len() {
        let backup = File::open(root.path().join("backup")).expect("a file");
        restore_part(root.path().join(format!("new-{at}")), &config(&urls, at), backup).expect("a part");
    }
    check(&start(root.path(), "new", &urls), "first");
}
