//! Two processes that run from copies of one data directory.

use std::fs;

use raftring::{Fault, Injection};
use raftring_member::{Config, Failure, Member, Problem};
use raftring_testkit::eventually;

use crate::cluster::{Site, Words, together};

const COPY: usize = 12;

/// Returns the two other members, and the number of a follower that was stopped.
fn stop_follower(site: &Site) -> (Vec<Member<Words>>, usize) {
    let mut members = Vec::from(together::<_, 3>(|at| site.open(at)));
    members[0].write("before").wait().expect("a write");
    let leader = members[0].status().leader;
    let at = (0..3).find(|at| Some(site.url(*at)) != leader).expect("a follower");
    drop(members.remove(at));
    (members, at)
}

fn copy_directory(site: &Site, at: usize) {
    fs::create_dir(site.dir(COPY)).expect("a directory");
    for file in site.files(at) {
        fs::copy(&file, site.dir(COPY).join(file.file_name().expect("a name"))).expect("a copy");
    }
}

/// The clone has the settings of the member, and runs at an address to which their URL does not lead.
fn of_clone(site: &Site, at: usize) -> Config {
    let mut config = site.config(at);
    config.listen = site.url(COPY).trim_start_matches("http://").parse().ok();
    config
}

fn assert_is_elsewhere(result: &Result<(), Failure>, url: &str) {
    assert!(matches!(result, Err(Failure::Elsewhere(at)) if at == url), "{result:?}");
}

#[test]
fn a_clone_of_a_running_member_does_not_start() {
    let site = Site::new(3);
    let (_others, at) = stop_follower(&site);
    copy_directory(&site, at);
    let member = site.open(at);
    // A start waits only briefly for the member's answer. Without it the clone stops once it is refused.
    let failure = site.try_open(COPY, of_clone(&site, at)).and_then(|clone| clone.ended().wait());
    assert_is_elsewhere(&failure, &site.url(at));
    assert_eq!(member.write("after").wait(), Ok(2));
}

#[test]
fn a_process_that_returns_beside_its_successor_is_reported_and_stops() {
    let site = Site::new(3);
    let (others, at) = stop_follower(&site);
    let former = site.try_open(at, of_clone(&site, at)).expect("it is a restart at another address");
    former.read(|_| ()).wait().expect("it is connected");
    former.transport().inject(Injection::new(Fault::Cut)).expect("it is valid");
    eventually(|| former.status().leader.is_none());
    copy_directory(&site, at);
    let successor = site.try_open(COPY, site.config(at)).expect("a member");
    assert_eq!(successor.write("beside").wait(), Ok(2));

    former.transport().mend_all();
    assert_is_elsewhere(&former.ended().wait(), &site.url(at));
    let problem = Problem::ClonedMember(site.url(at));
    eventually(|| others.iter().any(|other| other.status().problems.contains(&problem)));
    assert_eq!(successor.write("after").wait(), Ok(3));
}
