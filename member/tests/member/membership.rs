//! Members that join, leave and lose their disks.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use raftring_member::raftring::Event;
use raftring_testkit::{PATIENCE, eventually};

use raftring_member::{Config, Failure, Member, Refusal};

use crate::cluster::{Log, Site, Words, metric, together, words};
use crate::erased::Erased;
use crate::snapshots::{Database, Saves};

#[test]
#[ignore = "long"]
fn a_member_joins_loses_its_disk_comes_back_and_is_removed() {
    let site = Site::new(3);
    let [one, two, three] = together(|at| site.open(at));
    assert_eq!(one.status().voters, site.urls(0..3));
    let written: Vec<_> = (0..300).map(|number| number.to_string()).collect();
    written.iter().for_each(|word| _ = one.write(&**word).wait().expect("a write"));

    let other_spelling = site.url(1).to_uppercase() + "/";
    let four = site.try_open(3, Config::new("words", site.url(3), [&other_spelling])).expect("a member");
    assert_eq!(four.status().voters, site.urls(0..4));

    let former_id = one.transport().id();
    site.lose(0, one);
    let one = site.open(0);
    assert!(words(&one) == written && one.transport().id() != former_id);

    assert_eq!(one.remove(&other_spelling).wait(), Ok(()));
    assert!(matches!(two.ended().wait(), Err(Failure::Removed)));
    // It may not have applied its own removal, and then learns of it again.
    assert!(matches!(
        site.try_open(1, site.config(1)).and_then(|it| it.ended().wait()),
        Err(Failure::Removed)
    ));
    site.lose(3, four);
    assert_eq!(three.remove(&site.url(3)).wait(), Ok(()));
    assert_eq!((three.status().voters, words(&three)), (site.urls([0, 2]), written));
}

#[test]
fn a_leader_removes_itself_but_the_last_voter_does_not() {
    let site = Site::new(2);
    let [one, two] = together(|at| site.open(at));
    assert_eq!(one.remove(&site.url(0)).wait(), Ok(()));
    assert!(matches!(one.ended().wait(), Err(Failure::Removed)));
    drop(two);
    let two = site.open(1);
    assert_eq!(two.remove(&site.url(1)).wait(), Err(Refusal::LastVoter.into()));
    assert_eq!(two.remove(&site.url(0)).wait(), Err(Refusal::NotAMember.into()));
    assert!(two.remove("nowhere").wait().is_err_and(|error| error.to_string().contains("like http://")));
    assert_eq!(two.write("alone").wait(), Ok(1));
}

#[test]
#[ignore = "long"]
fn a_removal_that_would_leave_no_majority_is_refused_and_has_no_later_effect() {
    let site = Site::new(3);
    drop(together::<_, 3>(|at| site.open(at)));
    let mut config = site.config(0);
    config.timeout = Duration::from_secs(1);
    let (one, two) = (site.try_open(0, config).expect("a member"), site.open(1));
    eventually(|| one.remove(&site.url(1)).wait() == Err(Refusal::NoMajorityWithout.into()));
    assert_eq!(two.remove(&site.url(2)).wait(), Ok(()));
    assert_eq!(two.cancel_removal(&site.url(1)).wait(), Ok(()));
    assert_eq!(two.cancel_removal(&site.url(2)).wait(), Err(Refusal::NotAMember.into()));
    // A pending removal would follow within a heartbeat or two.
    let ticks = || metric(&two, "ticks_total").expect("a counter");
    let later = ticks() + 10;
    eventually(|| ticks() > later && two.write("").wait().is_ok());
    assert_eq!((two.status().voters, two.status().leaving), (site.urls(0..2), Vec::new()));
}

#[test]
#[ignore = "long"]
fn a_removed_member_is_notified_although_it_knows_no_present_member() {
    let site = Site::new(3);
    let [one, two, lost] = together(|at| site.open(at));
    drop(lost);
    assert_eq!(one.remove(&site.url(2)).wait(), Ok(()));
    let later = [3, 4].map(|at| site.try_open(at, Config::new("words", site.url(at), site.urls([0, 1]))));
    let [three, _four] = later.map(|member| member.expect("a member"));
    for (at, former) in [one, two].into_iter().enumerate() {
        eventually(|| three.remove(&site.url(at)).wait().is_ok() || !former.status().is_running);
    }
    let ended = site
        .try_open(2, site.config(2))
        .and_then(|lost| lost.ended().wait_timeout(PATIENCE).expect("it stops"));
    assert!(matches!(ended, Err(Failure::Removed)));
}

#[test]
fn a_read_replica_whose_first_start_fails_needs_no_second_allow() {
    let site = Site::new(2);
    let database = Database::default();
    let config = |at| {
        let mut config = site.config(at);
        config.require_allow = true;
        config.votes = at < 2;
        config
    };
    let open = |at| {
        Member::open(site.dir(at), config(at), Erased::new(database.with_other_rows())).expect("a member")
    };
    let [one, _two] = together(open);
    database.set(Saves::Fails);
    eventually(|| {
        assert_eq!(one.allow(&site.url(2)).wait(), Ok(()));
        let term = one.status().term;
        let first = Member::start(site.dir(2), config(2), Erased::new(database.with_other_rows()));
        eventually(|| one.status().replicas == site.urls([2]));
        assert!(first.cancel().wait().is_ok());
        // Only the leader that has admitted it knows that it has no state.
        one.status().term == term
    });
    database.set(Saves::Well);
    assert_eq!(open(2).status().replicas, site.urls([2]));
}

#[test]
#[ignore = "long"]
fn a_member_waits_until_it_is_allowed_and_says_so() {
    let site = Site::new(2);
    let config = |at| {
        let mut config = site.config(at);
        config.require_allow = true;
        config
    };
    let [one, _two] = together(|at| site.try_open(at, config(at)).expect("initial members are allowed"));
    let mut config = config(2);
    let log = Log::of(&mut config);
    thread::scope(|scope| {
        let joins = scope.spawn(|| site.try_open(2, config));
        log.wait_for("Member::allow");
        assert_eq!((one.status().voters.len(), one.status().learners.len()), (2, 0));
        assert_eq!(one.allow(&site.url(2)).wait(), Ok(()));
        let _three = joins.join().expect("no panic").expect("a member");
        eventually(|| one.status().voters == site.urls(0..3));
    });
    assert!(log.has("restored snapshot"), "raft-rs logs there, too");
}

#[test]
fn a_member_that_lists_no_other_is_the_only_one() {
    let site = Site::new(1);
    let refusal = |at| site.try_open(at, site.config(at)).expect_err("a list is too short").to_string();
    let one = site.open(0);
    assert_eq!(one.write("alone").wait(), Ok(1));
    assert!(refusal(1).contains(&format!("add {} to its list", site.url(1))));
    drop(one);

    let one = site.try_open(0, Config::new("words", site.url(0), [site.url(1)])).expect("a member");
    let two = site.open(1);
    assert_eq!(words(&two), ["alone"]);
    drop(one);
    assert!(refusal(0).ends_with(&format!("add {}", site.url(1))));
}

#[test]
#[ignore = "long"]
fn initial_members_that_all_lose_their_disks_bootstrap_no_second_cluster_beside_a_later_one() {
    let site = Site::new(2);
    let first = together::<_, 2>(|at| site.open(at));
    let later = site.open(2);
    first.into_iter().enumerate().for_each(|(at, member)| site.lose(at, member));
    let mut config = site.config(0);
    let log = Log::of(&mut config);
    let (dialled, dials) = channel();
    config.observer = Arc::new(move |event: &Event| {
        if matches!(event, Event::RequestRefused { .. }) {
            let _ = dialled.send(());
        }
    });
    thread::scope(|scope| {
        let bootstraps = scope.spawn(|| site.try_open(0, config));
        dials.recv_timeout(PATIENCE).expect("the later member connects");
        let _joins = scope.spawn(|| site.open(1));
        log.wait_for("members of an existing cluster connect");
        drop(later);
        assert_eq!(bootstraps.join().expect("no panic").expect("a member").status().voters, site.urls(0..2));
    });
}

#[test]
fn a_process_of_another_cluster_is_refused_with_both_names() {
    let site = Site::new(1);
    let member = site.open(0);
    let failure =
        site.try_open(1, Config::new("test", site.url(1), [site.url(0)])).expect_err("another name");
    let expected = format!("for cluster \"test\", but {} belongs to \"words\"", site.url(0));
    assert!(failure.to_string().contains(&expected), "{failure}");
    assert_eq!((member.status().voters.len(), member.status().learners.len()), (1, 0));
}

#[test]
fn a_member_warns_when_it_discards_another_initial_state() {
    let site = Site::new(3);
    let [_one, (_two, same), (three, backup)] = together(|at| {
        let mut config = site.config(at);
        let log = Log::of(&mut config);
        let state = Words(vec![if at == 2 { "backup" } else { "initial" }.to_owned()]);
        (Member::open(site.dir(at), config, state).expect("a member"), log)
    });
    assert_eq!(words(&three), ["initial"]);
    assert!(backup.has("is discarded") && !same.has("is discarded"));
}
