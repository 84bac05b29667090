//! The backups of the [clusters](crate::clusters).

use raftring_member::Failure;
use raftring_member::offline::{fill_backup, restore, restore_part};

use crate::clusters::{Cluster, EVERYWHERE, RELEASES, SPREAD, since};

#[test]
fn a_backup_without_shards_is_restored() {
    for release in RELEASES {
        let cluster = Cluster::for_restore(release, "single", 1);
        restore(cluster.directory(0), &cluster.config(0), cluster.open("backup")).expect("a backup");
        cluster.check_members("backup.txt");
    }
}

#[test]
fn a_backup_of_all_shards_is_restored() {
    for release in RELEASES {
        let cluster = Cluster::for_restore(release, "everywhere", 1);
        restore(cluster.directory(0), &cluster.shards_config(0), cluster.open("backup")).expect("a backup");
        cluster.check_shards(EVERYWHERE, "backup.txt");
    }
}

#[test]
#[ignore = "long"]
fn the_parts_of_a_backup_are_restored() {
    for release in RELEASES {
        let cluster = Cluster::for_restore(release, "moving", 3);
        for at in 0..3 {
            let part = cluster.open(&format!("part-{at}"));
            restore_part(cluster.directory(at), &cluster.shards_config(at), part).expect("a part");
        }
        cluster.check_shards(SPREAD, "backup.txt");
    }
}

#[test]
fn a_partial_backup_is_filled_and_restored() {
    for release in since("0.5.0") {
        let cluster = Cluster::for_restore(release, "everywhere", 1);
        let config = cluster.shards_config(0);
        let refusal = restore(cluster.directory(0), &config, cluster.open("partial"));
        assert!(matches!(refusal, Err(Failure::Backup(_))), "{refusal:?}");

        let backup = fill_backup(cluster.open("partial"), cluster.open("backup"), None).expect("two backups");
        assert_eq!(Vec::from_iter(backup.filled().iter().map(|filled| filled.shard)), [2]);
        restore(cluster.directory(0), &config, backup).expect("a backup");
        cluster.check_shards(EVERYWHERE, "partial.txt");
    }
}
