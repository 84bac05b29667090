//! Real builds of 0.2.0 to 0.6.0 beside today's: `tests/run.sh old_upgrades`. CI has only the fixtures of these releases.

mod before_0_4;
mod released_0_4;
mod released_0_5;
mod released_0_6;
mod shard_formats;

use raftring_testkit::release::{V0_2, V0_3, V0_4, V0_5};

use crate::builds;
use crate::cluster::Cluster;
use crate::cluster::Kind::WithoutShards;
use crate::rolling::start;

const RELEASES: [&str; 4] = [V0_2, V0_3, V0_4, V0_5];

/// Goal: no running member of the release can make up for what today's code fails to read from its data directory.
#[test]
#[ignore = "long"]
fn all_members_of_a_release_are_killed_and_start_as_todays() {
    for (old, new) in RELEASES.into_iter().filter_map(builds) {
        let mut cluster = start(WithoutShards, &old);
        cluster.kill_all();
        cluster.launch_all(&new);
        cluster.check();
    }
}

#[test]
#[ignore = "long"]
fn members_of_a_release_and_todays_bootstrap_a_cluster() {
    for (old, new) in RELEASES.into_iter().filter_map(builds) {
        Cluster::start(WithoutShards, &[&old, &new, &new]).check();
        Cluster::start(WithoutShards, &[&new, &old, &old]).check();
    }
}
