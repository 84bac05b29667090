//! The data directories of whole [clusters](crate::clusters). No member of the release runs, so none can make up for what today's
//! code fails to read.

use std::fs;

use raftring_member::offline::{inspect, recover};
use raftring_testkit::wait_until;

use crate::clusters::{Cluster, EVERYWHERE, RELEASES, SPREAD, assert_continues};
use crate::retry;
use crate::words::{local_state, text_of};

#[test]
fn members_without_shards_start() {
    for release in RELEASES {
        Cluster::unpack(release, "single").check_members("words.txt");
    }
}

#[test]
fn the_latest_directory_without_shards_is_recovered() {
    for release in RELEASES {
        let cluster = Cluster::for_restore(release, "single", 1);
        let end_of_log =
            |directory: &_| inspect(directory).map(|it| (it.last_term, it.last_index)).expect("a log");
        let latest = ["0", "1", "2"].map(|name| cluster.path(name)).into_iter().max_by_key(end_of_log);
        fs::rename(latest.expect("a directory"), cluster.directory(0)).expect("it is ours");
        assert_eq!(recover(cluster.directory(0), &cluster.urls[0]).expect("a log").url, cluster.urls[0]);
        cluster.check_members("words.txt");
    }
}

#[test]
fn members_with_all_shards_start_and_still_hold_their_version() {
    for release in RELEASES {
        let cluster = Cluster::unpack(release, "everywhere");
        let members = cluster.check_shards(EVERYWHERE, "words.txt");
        if release == "0.4.0" {
            continue;
        }
        for shard in members[0].all() {
            let header = local_state(&shard).and_then(|state| state.header);
            assert_eq!(header.expect("a replica").app_version, 1);
        }
        wait_until("the hold shows", || members[0].status().is_app_version_held);
        assert_eq!(members[0].status().app_version, 1);
    }
}

#[test]
#[ignore = "long"]
fn a_replica_move_ends() {
    for release in RELEASES {
        let cluster = Cluster::unpack(release, "moving");
        let members = cluster.check_shards(SPREAD, "words.txt");
        wait_until("the new member has its share", || {
            members[3].all().filter_map(|it| it.local()).count() >= 2
        });
    }
}

#[test]
#[ignore = "long"]
fn a_restored_directory_becomes_a_cluster() {
    for release in RELEASES {
        Cluster::unpack(release, "restored").check_shards(EVERYWHERE, "words.txt");
    }
}

#[test]
#[ignore = "long"]
fn restored_parts_become_a_cluster() {
    for release in RELEASES {
        Cluster::unpack(release, "restored-parts").check_shards(SPREAD, "words.txt");
    }
}

#[test]
fn an_unfinished_recovery_ends() {
    let cluster = Cluster::unpack("0.4.0", "unfinished-recovery");
    let survivors = (0..cluster.urls.len()).filter(|at| cluster.directory(*at).exists());
    let members = cluster.start_shards(SPREAD, survivors);
    let shard = members[0].all().next().expect("a shard");
    assert_continues(&text_of(&shard), &cluster.lines("words.txt")[0]);
}

#[test]
fn a_pending_removal_is_shown_and_cancelled() {
    let cluster = Cluster::unpack("0.3.0-removal", "pending-removal");
    // The removal would take effect as soon as member 2 runs.
    let mut members = cluster.start_members([0, 1]);
    wait_until("the removal shows", || members[0].status().leaving == cluster.urls[1..2]);
    retry(|| members[0].cancel_removal(&cluster.urls[1]));
    members.extend(cluster.start_members([2]));
    cluster.check_running(&members, "words.txt");
    assert!(members.iter().all(|member| member.status().leaving.is_empty()));
}
