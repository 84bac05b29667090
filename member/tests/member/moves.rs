//! Members that restart at another URL with their data.

use std::fs;

use raftring_member::{Config, Failure, Member, Refusal};
use raftring_testkit::eventually;

use crate::cluster::{Site, Words, together, words};

/// The settings of a member at the URL with this number. Its list stays as it was.
fn at_url(site: &Site, number: usize) -> Config {
    let mut config = site.config(0);
    config.url = site.url(number);
    config
}

fn wait_for_voters(member: &Member<Words>, voters: &[String]) {
    eventually(|| Some(member.status()).is_some_and(|it| it.voters == voters && it.moving.is_empty()));
}

#[test]
#[ignore = "long"]
fn a_member_that_was_down_finds_all_others_and_itself_at_new_urls() {
    let site = Site::new(3);
    let [first, second, down] = together(|at| site.open(at));
    let id = down.transport().id();
    drop(down);
    assert!(matches!(site.try_open(2, at_url(&site, 12)), Err(Failure::OtherUrl(url)) if url == site.url(2)));
    assert_eq!(first.move_member(&site.url(2), &site.url(1)).wait(), Err(Refusal::UrlInUse.into()));
    (0..3).for_each(|at| first.move_member(&site.url(at), &site.url(10 + at)).wait().expect("a move"));
    assert_eq!(first.status().moving, [0, 1, 2].map(|at| (site.url(at), site.url(10 + at))));
    second.write("before").wait().expect("a write");
    drop((first, second));

    let [first, _second] = together(|at| site.try_open(at, at_url(&site, 10 + at)).expect("a member"));
    let mut config = at_url(&site, 12);
    config.members = site.urls([10]);
    let moved = site.try_open(2, config).expect("a member");
    assert_eq!((moved.transport().id(), moved.write("after").wait()), (id, Ok(2)));
    wait_for_voters(&first, &site.urls(10..13));
    eventually(|| moved.status().can_lose_voter);
    drop(moved);
    assert!(matches!(site.try_open(2, site.config(2)), Err(Failure::OtherUrl(url)) if url == site.url(12)));
}

#[test]
fn the_only_member_of_a_cluster_moves() {
    let site = Site::new(1);
    let member = site.open(0);
    member.write("kept").wait().expect("a write");
    member.move_member(&site.url(0), &site.url(5)).wait().expect("a move");
    drop(member);
    let mut config = at_url(&site, 5);
    config.members = site.urls([5]);
    for _ in 0..2 {
        let member = site.try_open(0, config.clone()).expect("a member");
        wait_for_voters(&member, &site.urls([5]));
        assert_eq!(words(&member), ["kept"]);
    }
}

#[test]
fn of_two_copies_of_a_directory_only_one_starts() {
    let site = Site::new(3);
    let [first, _second, third] = together(|at| site.open(at));
    first.move_member(&site.url(2), &site.url(12)).wait().expect("a move");
    drop(third);
    fs::create_dir(site.dir(12)).expect("a directory");
    for file in site.files(2) {
        fs::copy(&file, site.dir(12).join(file.file_name().expect("a name"))).expect("a copy");
    }
    let moved = site.try_open(12, at_url(&site, 12)).expect("a member");
    wait_for_voters(&first, &site.urls([0, 1, 12]));
    drop(moved);
    // A start waits only briefly for the others' reports. Without them the member stops once it learns of its move.
    let failure = site.try_open(2, site.config(2)).and_then(|old| old.ended().wait());
    assert!(matches!(failure, Err(Failure::Elsewhere(_) | Failure::Damaged(_))), "{failure:?}");
    assert_eq!(site.try_open(12, at_url(&site, 12)).expect("a member").write("on").wait(), Ok(1));
}
