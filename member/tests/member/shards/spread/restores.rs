//! New clusters from a backup of which each member restores a part.

use raftring_member::{ClientId, Error, Failure, Layout, Shards, count_shards, restore, restore_part};
use raftring_testkit::eventually;

use super::{SPREAD, THREE_THREADS, backups, wait_for_even_at};
use crate::cluster::{Site, together};
use crate::shards::{LAYOUT, List, SHARDS, config, query, retry, try_open, write_to};

/// The backup of each shard of a new cluster, in which the client has written the number of the shard.
fn back_up(layout: Layout) -> (Vec<Vec<u8>>, ClientId) {
    let site = Site::new(1);
    let member = try_open(&site, 0, config(&site, 0), layout).expect("a member");
    let client = retry(|| member.new_client());
    member.all().for_each(|shard| write_to(vec![shard.clone()], client, &shard.number().to_string()));
    (backups(&[&member]), client)
}

fn restore_at(site: &Site, at: usize, shards: &[Vec<u8>]) -> Result<Vec<u16>, Failure> {
    restore_part(site.dir(at), &config(site, at), &*shards.concat())
}

fn check(members: &[Shards<List>], client: ClientId) {
    wait_for_even_at(members);
    for shard in members.iter().flat_map(Shards::all) {
        assert_eq!(shard.write_once(client, 1, "again").wait(), Err(Error::AppliedBefore));
        assert_eq!(query(&shard, ""), shard.number().to_string());
    }
    assert!(retry(|| members[1].new_client()) > client, "an id is given out twice");
}

#[test]
#[ignore = "long"]
fn each_member_restores_its_part_from_the_whole_backup_or_from_its_shards_alone() {
    let (shards, client) = back_up(SPREAD);
    let site = Site::new(4);
    assert_eq!(restore_at(&site, 0, &shards).expect("a part"), [0, 4]);
    assert_eq!(restore_at(&site, 1, &shards[1..6]).expect("a part"), [1, 5]);
    assert_eq!(restore_at(&site, 2, &[shards[6].clone(), shards[2].clone()]).expect("a part"), [2, 6]);
    assert_eq!(restore_at(&site, 3, &shards[3..4]).expect("a part"), [3]);
    assert_eq!(count_shards(site.dir(3)).expect("a directory"), SHARDS);
    let open = |at| try_open(&site, at, config(&site, at), THREE_THREADS).expect("a member");
    check(&together::<_, 4>(open), client);
    // The parts are not used again after a restart.
    check(&together::<_, 4>(open), client);
}

#[test]
#[ignore = "long"]
fn a_whole_backup_that_one_member_restores_spreads_over_all() {
    let (shards, client) = back_up(SPREAD);
    let site = Site::new(4);
    restore(site.dir(2), &config(&site, 2), &*shards.concat()).expect("a backup");
    check(&together::<_, 4>(|at| try_open(&site, at, config(&site, at), SPREAD).expect("a member")), client);
}

#[test]
#[ignore = "long"]
fn a_wrong_part_is_refused_and_the_restore_can_be_repeated() {
    let [shards, foreign, everywhere] = [SPREAD, SPREAD, LAYOUT].map(|layout| back_up(layout).0);
    let site = Site::new(3);
    let start = |layout| try_open(&site, 1, config(&site, 1), layout);
    let mut flipped = shards[6].clone();
    flipped[shards[6].len() - 10] ^= 1;
    for (parts, cause) in [
        (vec![&*shards[2], &shards[5]], "lacks 2 of 2 shards, such as shard 1"),
        (vec![&*shards[1]], "lacks 1 of 2 shards, such as shard 4"),
        (vec![&*shards[1], &shards[1], &shards[4]], "shard 1 twice"),
        (vec![&*shards[1], &foreign[4]], "shard 4 is of another cluster"),
        (vec![&*shards[1], &shards[4][..shards[4].len() - 1]], ""),
        (vec![&*shards[1], &shards[4], &flipped], ""),
        (Vec::new(), ""),
    ] {
        let result = restore_at(&site, 1, &[parts.concat()]);
        assert!(matches!(&result, Err(Failure::Backup(text)) if text.contains(cause)), "{cause}: {result:?}");
        assert!(matches!(start(SPREAD), Err(Failure::Unrestored)), "{cause}");
    }
    assert!(matches!(restore_at(&site, 1, &everywhere), Err(Failure::Layout(_))));
    assert_eq!(restore_at(&site, 1, &shards).expect("a part"), [1, 4]);
    assert!(matches!(restore_at(&site, 1, &foreign), Err(Failure::NotEmpty)));
    assert!(matches!(start(Layout::spread(SHARDS, 5)), Err(Failure::Layout(_))));
}

#[test]
#[ignore = "long"]
fn a_cluster_waits_for_a_missing_or_foreign_part_and_starts_with_the_right_one() {
    let (shards, client) = back_up(SPREAD);
    let site = Site::new(3);
    let start = |at| Shards::start(site.dir(at), config(&site, at), SPREAD, |_, _| Ok(List::default()));
    for at in [0, 1] {
        restore_at(&site, at, &shards).expect("a part");
    }
    for (cause, next) in
        [("has restored shard 2", back_up(SPREAD).0), ("a backup of another cluster", shards)]
    {
        let starts = [0, 1, 2].map(start);
        eventually(|| starts[2].watch().progress().to_string().contains(cause));
        starts.map(|start| start.cancel()).into_iter().for_each(|end| _ = end.wait());
        std::fs::remove_dir_all(site.dir(2)).expect("its directory");
        restore_at(&site, 2, &next).expect("a part");
    }
    check(&[0, 1, 2].map(start).map(|start| start.wait().expect("a member")), client);
}
