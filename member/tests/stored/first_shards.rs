//! The data directory and the backup of a member with two shards, in their first format.
//!
//! The only member of a cluster wrote `shards-1.tar.gz`, with [`config`]. Each step wrote the [`words`] of its number to both shards:
//!
//! 1. The first client writes number 7. Both shards take a snapshot for `backup`.
//! 2. The member restarts afterwards, which moves these writes from the journal to the shards' own logs.
//! 3. The second client writes number 1. These writes are only in the journal. `data` is a copy of the running member's directory.

use std::fs::File;

use raftring_member::{ClientId, Config, Error, Layout, Shards, restore};
use raftring_testkit::{PATIENCE, own_host};
use tempfile::TempDir;

use crate::words::{Words, text_of};
use crate::{retry, unpack};

/// Each client with the number of its last write. The backup has only the first.
const CLIENTS: [(ClientId, u64); 2] = [(ClientId(5), 7), (ClientId(9), 1)];
const BACKUP_INDEX: u64 = 22;

const ARCHIVE: &str = "shards-1";
const URL: &str = "http://127.0.59.5:23800";

fn config(url: &str) -> Config {
    let mut config = Config::new("words", url, [url]);
    config.timeout = PATIENCE;
    config.log_bytes = 64 << 10;
    config
}

fn words(step: usize, shard: u16) -> impl Iterator<Item = String> {
    (0..20).map(move |number| format!("{step}-{shard}-{number}"))
}

fn open(root: &TempDir, url: &str, name: &str) -> Shards<Words> {
    let new = |_, _: &_| Ok(Words::default());
    Shards::open(root.path().join(name), config(url), Layout::everywhere(2), new).expect("a member")
}

/// Each shard has exactly the words of so many steps, knows these clients, and takes a write.
fn check(member: &Shards<Words>, steps: usize, clients: &[(ClientId, u64)]) {
    for shard in member.all() {
        let expected = Vec::from_iter((1..=steps).flat_map(|step| words(step, shard.number())));
        assert_eq!(text_of(&shard), expected.join(" "));
        for (client, number) in clients {
            assert_eq!(shard.write_once(*client, *number, "again").wait(), Err(Error::AppliedBefore));
        }
        let (client, number) = clients[0];
        assert_eq!(
            shard.write_once(client, number + 1, "new").wait(),
            Ok((expected.len() + 1).to_string().into())
        );
    }
    assert!(retry(|| member.new_client()) > CLIENTS[1].0);
}

#[test]
fn the_data_directory_of_the_first_format_opens_whole() {
    let root = unpack(ARCHIVE);
    check(&open(&root, URL, "data"), 3, &CLIENTS);
}

#[test]
fn the_backup_of_the_first_format_is_restored() {
    let root = unpack(ARCHIVE);
    let url = format!("http://{}:23800", own_host());
    let backup = File::open(root.path().join("backup")).expect("a file");
    assert_eq!(restore(root.path().join("restored"), &config(&url), backup).expect("a backup"), BACKUP_INDEX);
    check(&open(&root, &url, "restored"), 1, &CLIENTS[..1]);
}
