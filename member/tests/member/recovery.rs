//! A cluster that has lost its majority.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{fs, thread};

use raftring::{Answer, Cores, CoresConfig, Listen, Reply, Request, RouteServer};
use raftring_testkit::{PATIENCE, eventually};

use raftring_member::{Error, inspect, recover};

use crate::cluster::{Log, Site, leader, metric, together, words};

#[test]
fn one_directory_becomes_a_new_cluster_at_new_addresses() {
    let (old, new) = (Site::new(3), Site::new(3));
    let members = together::<_, 3>(|at| old.open(at));
    assert_eq!(members[0].allow("http://former:1").wait(), Ok(()));
    let client = members[1].new_client().wait().expect("an id");
    assert_eq!(members[1].write_once(client, 1, "kept").wait(), Ok(1));
    drop(members);

    fs::rename(old.dir(1), new.dir(2)).expect("the directory moves");
    let steps = recover(new.dir(2), &new.url(2)).expect("a cluster").to_string();
    assert!(steps.contains("are lost"), "{steps}");

    let members = together::<_, 3>(|at| new.open(at));
    assert_eq!(members[0].write_once(client, 1, "kept").wait(), Err(Error::AppliedBefore));
    assert_eq!(members[0].write("new").wait(), Ok(2));
    assert_eq!(words(&members[1]), ["kept", "new"]);
    assert_eq!(members[1].status().voters, new.urls(0..3));
    assert!(members[1].remove("http://former:1").wait().is_err());
}

/// Answers as an initial member with an empty directory does. Unlike `Member::open`, it can be stopped.
fn answer_as_new(site: &Site, at: usize) -> (RouteServer, Receiver<()>) {
    let listed: String = site.config(at).members.iter().map(|url| format!("listed {url}\n")).collect();
    let hello = format!("protocol 1\nneeds 1\nname words\nurl {}\ncluster 0\n{listed}", site.url(at));
    let mut settings = raftring::Config::new(0, 0);
    settings.listen = Listen::Address(site.url(at)["http://".len()..].parse().expect("an address"));
    let (asked, questions) = channel();
    settings.routes = Some(Arc::new(move |request: Request, reply: Reply| {
        // The recovered member posts here, too.
        let _ = (request.method == "GET").then(|| asked.send(()));
        reply.answer(Answer::text(hello.clone()));
    }));
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores");
    (RouteServer::start(settings, &cores).expect("a server"), questions)
}

fn files(dir: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let entries = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("a file"));
    entries.map(|entry| (entry.file_name(), fs::read(entry.path()).expect("its bytes"))).collect()
}

#[test]
#[ignore = "long"]
fn the_longer_log_of_a_deposed_leader_has_an_earlier_last_term() {
    let site = Site::new(3);
    let open = |at| {
        let mut config = site.config(at);
        // A stop waits so long for the lost writes.
        config.timeout = Duration::from_secs(3);
        site.try_open(at, config).expect("a member")
    };
    let mut members = Vec::from(together::<_, 3>(open));
    // On a slow machine the leader may resign before it has appended the writes.
    let deposed = loop {
        eventually(|| members[0].write("shared").wait().is_ok());
        let at = leader(&members);
        let alone = members.remove(at);
        members.iter().for_each(|other| alone.transport().cut_peer(other.transport().id()));
        // They are too large to share entries.
        (0..50).for_each(|_| drop(alone.write("lost".repeat(1_000))));
        eventually(|| alone.status().leader != Some(site.url(at)));
        drop(alone);
        if inspect(site.dir(at)).expect("a log").last_index
            > metric(&members[0], "commit_index").unwrap_or(0) + 40
        {
            break at;
        }
        members.insert(at, open(at));
    };
    drop(members);
    let members = together::<_, 2>(|at| site.open((deposed + 1 + at) % 3));
    (0..10).for_each(|_| _ = members[0].write("kept").wait().expect("a write"));
    assert_eq!(words(&members[0]), words(&members[1]));
    drop(members);

    let dirs = [0, 1, 2].map(|at| site.dir(at));
    let before = dirs.each_ref().map(|dir| files(dir));
    let logs = dirs.each_ref().map(|dir| inspect(dir).expect("a log"));
    assert!(dirs.each_ref().map(|dir| files(dir)) == before, "nothing is changed");
    let best = (0..3).max_by_key(|at| (logs[*at].last_term, logs[*at].last_index)).expect("a choice");
    let [chosen, longest] = [&logs[best], &logs[deposed]];
    assert!(chosen.last_index < longest.last_index && chosen.last_term > longest.last_term);

    assert_eq!(recover(&dirs[best], &site.url(best)).expect("a cluster").last_term, chosen.last_term);
    assert_ne!(inspect(&dirs[best]).expect("a log").cluster, longest.cluster);
    assert_eq!(words(&site.open(best)).iter().filter(|word| *word == "kept").count(), 10);
}

#[test]
#[ignore = "long"]
fn former_members_that_do_not_list_the_recovered_one_bootstrap_no_second_cluster() {
    let site = Site::new(2);
    let initial = together::<_, 2>(|at| site.open(at));
    let later = site.open(2);
    assert_eq!(later.write("kept").wait(), Ok(1));
    drop(later);
    initial.into_iter().enumerate().for_each(|(at, member)| site.lose(at, member));
    let steps = recover(site.dir(2), &site.url(2)).expect("a cluster").to_string();
    assert!(steps.contains(&format!("Add {} to the list of every other member", site.url(2))), "{steps}");

    let mut config = site.config(2);
    config.require_allow = true;
    let _recovered = site.try_open(2, config).expect("a member");
    let mut config = site.config(0);
    let log = Log::of(&mut config);
    thread::scope(|scope| {
        let waits = scope.spawn(|| site.try_open(0, config));

        log.wait_for(&format!("the cluster was recovered at {}", site.url(2)));
        let (new, questions) = answer_as_new(&site, 1);
        (0..10)
            .for_each(|_| questions.recv_timeout(PATIENCE).expect("it has not bootstrapped, and asks again"));
        drop(new);
        let mut config = site.config(1);
        config.members.push(site.url(2));
        let _joined = site.try_open(1, config).expect("a former member is allowed");
        assert_eq!(words(&waits.join().expect("no panic").expect("it joins by the other")), ["kept"]);
    });
}
