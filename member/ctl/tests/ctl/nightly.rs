//! A job that saves a backup under the same name each night, while the cluster loses data.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use raftring_member::Member;

use crate::fixtures::{Blob, Site, has};
use crate::sharded::start;

fn read(site: &Site, file: &str) -> Vec<u8> {
    fs::read(site.path(file)).expect("a file")
}

fn write(member: &Member<Blob>, count: usize) {
    for _ in 0..count {
        member.write("a").wait().expect("a write");
    }
}

/// The first night sets the former backup aside under this number, and the second one is ordinary again.
#[track_caller]
fn assert_two_nights_keep(site: &Site, number: usize) {
    let former = read(site, "nightly");
    let aside = format!("nightly.set-aside-{number}");
    let mut files = BTreeSet::from_iter(site.files());
    files.insert(aside.clone());
    has(&site.expect(7, "backup nightly"), &aside);
    site.expect(0, "verify nightly");
    assert!(read(site, "nightly") != former);
    site.expect(0, "backup nightly");
    assert!(read(site, &aside) == former);
    assert_eq!(BTreeSet::from_iter(site.files()), files);
    for file in ["nightly", &aside] {
        assert_eq!(fs::metadata(site.path(file)).expect("a file").mode() & 0o777, 0o600);
    }
}

#[test]
fn a_new_cluster_at_the_same_url_keeps_the_backup_of_the_former_one_even_if_it_has_more_writes() {
    let site = Site::new();
    let member = site.open("first", site.config(0, 1));
    write(&member, 3);
    site.expect(0, "backup nightly");
    drop(member);
    for (number, writes) in [(1, 0), (2, 20)] {
        let member = site.open(&format!("new{number}"), site.config(0, 1));
        write(&member, writes);
        assert_two_nights_keep(&site, number);
    }
}

#[test]
fn a_cluster_that_goes_on_from_older_data_keeps_the_later_backup() {
    let site = Site::new();
    let member = site.open("data", site.config(0, 1));
    site.expect(0, "backup older");
    drop(member);
    assert!(
        Command::new("cp")
            .args(["-r", "data", "copy"])
            .current_dir(&site.root)
            .status()
            .expect("cp")
            .success()
    );
    let member = site.open("data", site.config(0, 1));
    write(&member, 20);
    site.expect(0, "backup nightly");
    drop(member);

    // The copy has the same id, and is behind. The restore and the recovery are ahead, and have new ids.
    let run_from = |directory, number| {
        let _member = site.open(directory, site.config(0, 1));
        assert_two_nights_keep(&site, number);
    };
    run_from("copy", 1);
    site.expect(0, &format!("restore --name shop older restored {}", site.url(0)));
    run_from("restored", 2);
    site.expect(0, &format!("recover --yes restored {}", site.url(0)));
    run_from("restored", 3);
}

#[test]
fn each_shard_of_the_former_backup_counts() {
    let site = Site::new();
    let member = start(&site, "data", 1, 2).remove(0);
    site.expect(0, "backup nightly");
    member.write_all();
    site.expect(0, "backup nightly");
    drop(member);
    let copy = Command::new("cp").args(["-r", "data0", "copy0"]).current_dir(&site.root).status();
    assert!(copy.expect("cp").success());

    let write_to = |prefix, shard, count| {
        let member = start(&site, prefix, 1, 2).remove(0);
        (0..count).for_each(|_| member.write(shard, "a"));
        member
    };
    let member = write_to("data", 1, 10);
    site.expect(0, "backup nightly");
    drop(member);
    let _member = write_to("copy", 0, 20);
    assert_two_nights_keep(&site, 1);
}
