//! Layouts and settings that are refused.

use std::time::Duration;

use raftring_member::{Config, Failure, Layout, Refusal, SHARDS_MAX};

use super::SPREAD;
use crate::cluster::{Site, together};
use crate::shards::{LAYOUT, SHARDS, assert_all_have, config, open, shard, try_open, write_to_all};

#[track_caller]
fn assert_refused(site: &Site, at: usize, layout: Layout, cause: &str) {
    let result = try_open(site, at, config(site, at), layout);
    assert!(matches!(&result, Err(Failure::Layout(text)) if text.contains(cause)), "{layout:?}: {result:?}");
}

#[test]
fn invalid_layouts_and_settings_are_refused() {
    let site = Site::new(1);
    for replicas in [0, 1, 2, 4, 9] {
        assert_refused(&site, 0, Layout::spread(SHARDS, replicas), "give 3, 5 or 7");
    }
    for shards in [0, SHARDS_MAX + 1] {
        assert_refused(&site, 0, Layout::spread(shards, 3), "give 1 to 1024");
    }
    let refused_setting = |change: fn(&mut Config)| {
        let mut config = config(&site, 0);
        change(&mut config);
        match try_open(&site, 0, config, SPREAD) {
            Err(Failure::Config { setting, .. }) => setting,
            result => panic!("{result:?}"),
        }
    };
    assert_eq!(refused_setting(|config| config.zone = Some(String::new())), "zone");
    assert_eq!(refused_setting(|config| config.replace_after = config.election_timeout), "replace_after");
    assert_eq!(refused_setting(|config| config.move_bytes_per_second = 0), "move_bytes_per_second");
}

#[test]
#[ignore = "long"]
fn a_cluster_and_a_directory_refuse_another_layout() {
    let site = Site::new(2);
    let open = |at| try_open(&site, at, config(&site, at), SPREAD).expect("a member");
    let [first, second] = together(open);
    write_to_all(&first, "word");
    drop(second);
    // Member 1 has a directory, and member 2 would join.
    for at in [1, 2] {
        assert_refused(&site, at, LAYOUT, "`Layout::spread(7, 3)`");
        assert_refused(&site, at, Layout::spread(SHARDS, 5), "`Layout::spread(7, 3)`");
        assert_refused(&site, at, Layout::spread(SHARDS + 1, 3), "7 shards");
    }
    assert_all_have(&open(1), "word");
}

#[test]
fn shards_that_are_everywhere_refuse_the_calls_and_the_layout_of_spread_ones() {
    let site = Site::new(1);
    let member = open(&site, 0);
    assert_eq!(member.suspend_moves(Duration::from_secs(1)).wait(), Err(Refusal::NotSpread.into()));
    assert_eq!(shard(&member, 0).recover().wait(), Err(Refusal::NotLost.into()));
    drop(member);
    assert_refused(&site, 0, SPREAD, "`Layout::everywhere(7)`");
}
