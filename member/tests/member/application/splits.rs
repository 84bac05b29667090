//! A backup that is restored into more shards, or with shards of an older backup.

use std::io::{self, BufRead, Cursor, Read, Write};
use std::path::Path;

use raftring_member::{
    Config, Entry, Failure, Layout, Sharded, Shards, StateMachine, fill_backup, restore, restore_part,
    split_backup, verify_backup,
};
use raftring_testkit::eventually;

use super::{Counters, start_sharded, text};
use crate::cluster::{Site, together};
use crate::erased::ErasedShard;

const KEYS: usize = 200;
const SPLIT: Layout = Layout::spread(32, 3);

/// Returns a backup of 8 spread shards with one write for each key.
pub(super) fn backup() -> Cursor<Vec<u8>> {
    let cluster = start_sharded(1, Layout::spread(8, 3));
    let member = cluster.member(0);
    let writes = Vec::from_iter((0..KEYS).map(|key| member.of(key.to_string()).submit(key.to_string())));
    assert!(writes.into_iter().all(|write| write.wait().is_ok()));
    let mut bytes = Vec::new();
    for replica in member.all().filter_map(|shard| shard.local()) {
        replica.backup().wait().expect("a backup").read_to_end(&mut bytes).expect("its bytes");
    }
    Cursor::new(bytes)
}

/// The election timeout is the default. With shorter ticks, 96 unoptimised replicas would leave a slow CPU no time for their work.
pub(super) fn config(site: &Site, at: usize) -> Config {
    let mut config = site.config(at);
    config.name = "local".to_owned();
    config
}

fn open(site: &Site, at: usize, state: Counters) -> Result<Shards<Counters>, Failure> {
    Shards::open(site.dir(at), config(site, at), SPLIT, move |_, _: &Path| Ok(state.clone()))
}

/// Waits for one replica after the other. On a slow CPU, there may be no moment at which none of them lags.
fn wait_for_all_replicas(members: &[Shards<Counters>]) {
    for shard in members.iter().flat_map(|member| member.all()) {
        eventually(|| shard.local().is_some() && shard.status().voters.len() == members.len());
    }
}

#[track_caller]
fn assert_each_key_is_in_its_shard(member: &Shards<Counters>) {
    let mut found = 0;
    for shard in member.all() {
        let mut keys = String::new();
        eventually(|| shard.query("").wait().map(|answer| keys = text(answer)).is_ok());
        assert!(keys.lines().all(|key| member.of(key).number() == shard.number()), "{shard:?} has {keys}");
        found += keys.lines().count();
    }
    assert_eq!(found, KEYS);
}

#[test]
#[ignore = "long"]
fn eight_shards_become_32_with_each_key_in_its_place_once() {
    let backup = backup();
    for is_in_parts in [false, true] {
        let site = Site::new(3);
        let split = || split_backup(backup.clone(), 32).expect("a multiple");
        if is_in_parts {
            for at in 0..3 {
                restore_part(site.dir(at), &config(&site, at), split()).expect("a part");
            }
        } else {
            restore(site.dir(0), &config(&site, 0), split()).expect("a backup");
        }
        let members = together::<_, 3>(|at| open(&site, at, Counters::default()).expect("a member"));
        wait_for_all_replicas(&members);
        // The other replicas have got their state from the restored ones.
        members[0].stop().wait().expect("a stop");
        assert_each_key_is_in_its_shard(&members[1]);
        assert_eq!(members[2].of("7").submit("7").wait().map(text), Ok("2".to_owned()));
    }
}

/// It has no `retain`.
struct Indivisible;

impl StateMachine for Indivisible {
    type Answer = Vec<u8>;

    fn apply(&mut self, _: Entry<'_>) -> Vec<u8> {
        Vec::new()
    }

    fn save(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(self, _: &mut dyn BufRead) -> io::Result<Self> {
        Ok(self)
    }
}

impl Sharded for Indivisible {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }
}

#[test]
#[ignore = "long"]
fn the_keys_are_dropped_at_the_first_start_whose_program_can_do_that() {
    let site = Site::new(1);
    restore(site.dir(0), &config(&site, 0), split_backup(backup(), 32).expect("a multiple"))
        .expect("a backup");
    let indivisible = |_, _: &Path| Ok(ErasedShard::shard(Indivisible));
    let refused = Shards::open(site.dir(0), config(&site, 0), SPLIT, indivisible).expect_err("no `retain`");
    assert!(matches!(&refused, Failure::Layout(cause) if cause.contains("`Sharded::retain`")), "{refused}");
    let interrupted =
        open(&site, 0, Counters { is_interrupted: true, ..Counters::default() }).expect("a member");
    eventually(|| interrupted.status().shards.is_some_and(|health| health.failed.len() == 32));
    drop(interrupted);
    for _ in 0..2 {
        assert_each_key_is_in_its_shard(&open(&site, 0, Counters::default()).expect("a member"));
    }
}

#[test]
fn only_a_whole_backup_is_split_and_only_into_a_multiple() {
    let backup = backup().into_inner();
    for shards in [0, 4, 12, 2_048] {
        assert!(
            matches!(split_backup(Cursor::new(&backup), shards).err(), Some(Failure::Layout(_))),
            "{shards}"
        );
    }
    let verify = |bytes: &[u8]| verify_backup("local", split_backup(Cursor::new(bytes), 16)?);
    assert!(verify(&backup).is_ok());
    assert!(verify(&backup.repeat(2)).is_err());
    for at in (0..backup.len()).step_by(37) {
        let mut changed = backup.clone();
        changed[at] ^= 1;
        assert!(verify(&changed).is_err() && verify(&backup[..at]).is_err(), "byte {at}");
    }
}

#[test]
fn a_backup_is_filled_only_from_an_older_one_of_its_cluster() {
    let cluster = start_sharded(1, Layout::spread(3, 3));
    let member = cluster.member(0);
    let write_and_save = || {
        Vec::from_iter(member.all().map(|shard| {
            shard.submit("key").wait().expect("a write");
            let mut backup = shard.local().expect("a replica").backup().wait().expect("a backup");
            let mut bytes = Vec::new();
            backup.read_to_end(&mut bytes).expect("its bytes");
            bytes
        }))
    };
    let old = write_and_save();
    let new = write_and_save();
    let fill = |backup: &[Vec<u8>], older: &[Vec<u8>], shards| {
        fill_backup(Cursor::new(backup.concat()), Cursor::new(older.concat()), shards)
    };

    // An idle shard has the same index in both backups, and two parts have no shard in common.
    for older in [&old[..], &new, &old[2..]] {
        for (shards, expected) in [(None, &[2][..]), (Some(6), &[2, 5])] {
            let filled = fill(&new[..2], older, shards).expect("the right order");
            assert_eq!(Vec::from_iter(filled.filled().iter().map(|filled| filled.shard)), expected);
            assert!(filled.filled().iter().all(|filled| filled.index > 0 && filled.last_write.is_some()));
            verify_backup("local", filled).expect("a whole backup");
        }
    }

    let mixed = [new[0].clone(), old[1].clone()];
    let mut split = Vec::new();
    split_backup(Cursor::new(old.concat()), 6)
        .expect("a multiple")
        .read_to_end(&mut split)
        .expect("its bytes");
    let other = start_sharded(1, Layout::spread(3, 3));
    let mut foreign = Vec::new();
    let replica = other.member(0).all().nth(2).and_then(|shard| shard.local()).expect("a replica");
    replica.backup().wait().expect("a backup").read_to_end(&mut foreign).expect("its bytes");
    for (backup, older, cause) in [
        (&old[..], &new[..2], "ahead in shard 0"),
        (&mixed, &new, "ahead in shard 1"),
        (&new, &old, "supplies no shard"),
        (&new, &new[..2], "supplies no shard"),
        (&new[..2], &[split], "two clusters"),
        (&new[..2], &[foreign], "two clusters"),
        (&new[..2], &[], "the older backup: it is truncated"),
    ] {
        let refused = fill(backup, older, None).expect_err(cause);
        assert!(matches!(&refused, Failure::Backup(text) if text.contains(cause)), "{refused}");
    }
}
