//! Backups of all shards, and new clusters from them.

use std::io::Read;

use raftring_member::{Error, Failure, Layout, Shards, restore};
use raftring_testkit::eventually;

use super::{
    LAYOUT, List, SHARDS, THREE_THREADS, assert_all_have, config, is_healthy, open, query, retry, start,
    try_open, write_to_all,
};
use crate::cluster::{Site, together};

/// One for each shard.
fn backups(member: &Shards<List>) -> Vec<Vec<u8>> {
    let of = |replica: raftring_member::Replica<List>| {
        let mut bytes = Vec::new();
        retry(|| replica.backup()).read_to_end(&mut bytes).expect("a whole backup");
        bytes
    };
    member.all().filter_map(|shard| shard.local()).map(of).collect()
}

#[test]
#[ignore = "long"]
fn backups_in_any_order_become_a_cluster_at_other_urls_whose_clients_go_on() {
    let old = start(3, THREE_THREADS);
    let client = retry(|| old.member(0).new_client());
    for shard in old.member(0).all() {
        shard.write_once(client, 5, format!("in-{}", shard.number())).wait().expect("a write");
    }
    let mut parts = backups(old.member(1));
    parts.reverse();
    parts.rotate_left(3);
    write_to_all(old.member(0), "later");
    let late_client = retry(|| old.member(0).new_client());
    let highest = old.member(0).all().map(|shard| shard.status().applied).max().expect("a shard");
    drop(old);

    let site = Site::new(3);
    let config = |at| {
        let mut config = config(&site, at);
        config.name = "local".to_owned();
        config
    };
    let index = restore(site.dir(1), &config(1), &*parts.concat()).expect("a backup");
    assert!((1..=highest).contains(&index), "{index} of {highest}");
    let members = together::<_, 3>(|at| try_open(&site, at, config(at), THREE_THREADS).expect("a member"));
    eventually(|| members.iter().all(|member| is_healthy(member, &site.urls(0..3))));
    members[1].stop().wait().expect("a stop");
    for shard in members[2].all() {
        assert_eq!(shard.write_once(client, 5, "again").wait(), Err(Error::AppliedBefore));
        assert_eq!(shard.write_once(client, 6, "next").wait(), Ok(b"2".into()));
        assert_eq!(query(&shard, ""), format!("in-{} next", shard.number()));
        eventually(|| shard.status().applied > highest);
    }
    assert!(retry(|| members[0].new_client()) > late_client, "an id is given out twice");
}

#[test]
fn an_incomplete_or_mixed_backup_is_refused_and_the_restore_can_be_repeated() {
    let site = Site::new(1);
    let [parts, foreign] = [0, 1].map(|dir| {
        let member = try_open(&site, dir, config(&site, 0), LAYOUT).expect("a member");
        write_to_all(&member, &format!("of-{dir}"));
        backups(&member)
    });
    let (whole, last) = (parts.concat(), usize::from(SHARDS) - 1);
    let but_last = parts[..last].concat();
    let mut flipped = whole.clone();
    flipped[whole.len() - 10] ^= 1;
    let restore = |bytes: &[u8]| restore(site.dir(2), &config(&site, 0), bytes);
    let start = |layout| try_open(&site, 2, config(&site, 0), layout);
    for (bytes, cause) in [
        (but_last.clone(), "lacks 1 of 7 shards, such as shard 6"),
        (parts[3].clone(), "lacks 6 of 7 shards, such as shard 0"),
        ([&*but_last, &parts[2]].concat(), "shard 2 twice"),
        ([&*but_last, &foreign[last]].concat(), "shard 6 is of another cluster"),
        ([&*whole, &parts[0]].concat(), "other bytes follow"),
        (whole[..whole.len() - 1].to_vec(), ""),
        (whole[..but_last.len() + 5].to_vec(), ""),
        (flipped, ""),
    ] {
        let result = restore(&bytes);
        assert!(matches!(&result, Err(Failure::Backup(text)) if text.contains(cause)), "{cause}: {result:?}");
        assert!(matches!(start(LAYOUT), Err(Failure::Unrestored)), "{cause}");
        assert!(matches!(site.try_open(2, site.config(0)), Err(Failure::Unrestored)), "{cause}");
    }
    restore(&whole).expect("a whole backup");
    assert!(matches!(restore(&foreign.concat()), Err(Failure::NotEmpty)));
    assert!(matches!(start(Layout::everywhere(SHARDS + 1)), Err(Failure::Layout(_))));
    assert_all_have(&start(LAYOUT).expect("a member"), "of-0");

    let result = raftring_member::restore(site.dir(0), &config(&site, 0), &*foreign.concat());
    assert!(matches!(result, Err(Failure::NotEmpty)), "{result:?}");
    assert_all_have(&open(&site, 0), "of-0");
}
