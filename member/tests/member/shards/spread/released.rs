//! The files of a cluster with two spread shards, in their first format. `released/spread-1.tar.gz` must never change.
//!
//! Members with [`List`] and [`config`] wrote it. Each step wrote its name to both shards:
//!
//! 1. `first`, as number 1 of the client, with three members. Both shards take a snapshot for `backup`.
//! 2. `second`, after a replica has moved to a fourth member. `data-0` to `data-3` are the directories of the stopped members.
//!
//! `part-0` and `part-1` are the directories of two members after `restore_part`, before their first start.

use std::fs::File;
use std::path::Path;

use raftring_member::{ClientId, Config, Error, Layout, Shards, restore_part};

use super::wait_for_even_at;
use crate::cluster::{Site, together};
use crate::shards::released::unpack;
use crate::shards::{List, assert_all_have, configure, health, write_to_all};

const ARCHIVE: &str = "spread-1.tar.gz";
const CLIENT: ClientId = ClientId(9);
const LOCAL: [&[u16]; 4] = [&[0], &[0, 1], &[0, 1], &[1]];

const DATA_HOST: &str = "127.0.59.6";
const PART_HOST: &str = "127.0.59.7";

fn urls(host: &str, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("http://{host}:{}", 23_800 + at)).collect()
}

fn config(urls: &[String], at: usize) -> Config {
    let mut config = Config::new("words", &urls[at], urls);
    configure(&mut config);
    config.log_bytes = 64 << 10;
    config.zone = Some(format!("zone-{}", at % 3));
    config
}

fn open(root: &Path, name: &str, urls: &[String], at: usize) -> Shards<List> {
    let dir = root.join(format!("{name}-{at}"));
    Shards::open(dir, config(urls, at), Layout::spread(2, 3), |_, _| Ok(List::default())).expect("a member")
}

/// Each shard has exactly these words, knows the client, and takes a write.
fn check(members: &[Shards<List>], words: &str) {
    wait_for_even_at(members);
    for shard in members[0].all() {
        assert_eq!(shard.write_once(CLIENT, 1, "again").wait(), Err(Error::AppliedBefore));
    }
    write_to_all(&members[0], "new");
    members.iter().for_each(|member| assert_all_have(member, &format!("{words} new")));
}

#[test]
fn the_data_directories_of_the_first_format_open_with_their_placement() {
    let root = unpack(ARCHIVE);
    let members = together::<_, 4>(|at| open(root.path(), "data", &urls(DATA_HOST, 4), at));
    check(&members, "first second");
    assert_eq!(members.each_ref().map(|member| health(member).local), LOCAL);
}

#[test]
fn the_restored_parts_of_the_first_format_become_a_cluster() {
    let root = unpack(ARCHIVE);
    check(&together::<_, 2>(|at| open(root.path(), "part", &urls(PART_HOST, 2), at)), "first");
}

#[test]
fn the_backup_of_the_first_format_is_restored_in_parts() {
    let root = unpack(ARCHIVE);
    // The third member has no shard to restore.
    let urls = Site::new(3).urls(0..3);
    let members = together::<_, 3>(|at| {
        let backup = File::open(root.path().join("backup")).expect("a file");
        restore_part(root.path().join(format!("new-{at}")), &config(&urls, at), backup).expect("a part");
        open(root.path(), "new", &urls, at)
    });
    check(&members, "first");
}
