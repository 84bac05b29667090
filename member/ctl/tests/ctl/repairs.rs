//! A replica that differs or fails, together with a second fault. The operator does only what the command advises.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use raftring_member::{Failure, Layout, Shards};
use raftring_testkit::wait_for;
use serde_json::{Value, json};

use crate::fixtures::Site;
use crate::sharded::{Part, Running, start_with, status_when};

const LAYOUTS: [Layout; 2] = [Layout::everywhere(2), Layout::spread(2, 3)];

/// Member 0 is the preferred leader.
fn start(site: &Site, members: Range<usize>, layout: Layout) -> Vec<Running> {
    start_with(site, "data", members, layout, |at, config| config.leader_priority = u8::from(at == 0))
}

/// Only the replica of shard 0 at member 0 gets the noise, and its snapshot keeps that.
fn let_first_member_differ(site: &Site, members: &[Running]) {
    members[0].faults.adds_noise.store(true, SeqCst);
    wait_for("a write", || members[0].shards.all().next()?.submit("a").wait().ok());
    wait_for("the replica has the write", || {
        members[0].shards.all().next()?.local()?.read(|_| ()).wait().ok()
    });
    members[0].faults.adds_noise.store(false, SeqCst);
    wait_for("a snapshot", || members[0].shards.all().next()?.local()?.backup().wait().ok());
    assert!(site.expect(7, "check 0").contains(&site.url(0)));
}

fn lose_last_disk(site: &Site, members: &mut Vec<Running>) {
    drop(members.pop());
    fs::remove_dir_all(site.path("data2")).expect("it is deleted");
}

fn until_done(site: &Site, command: &str) {
    wait_for(command, || (site.run(command).code == Some(0)).then_some(()));
}

fn until_refused(site: &Site, command: &str, text: &str) {
    wait_for(text, || Some(site.run(command)).filter(|run| run.code == Some(3) && run.err.contains(text)));
}

fn advises(status: &Value, command: &str) -> bool {
    status["problems"].to_string().contains(command)
}

#[track_caller]
fn assert_right_state_serves(site: &Site, members: &[Running], state: &[u8]) {
    status_when(site, |status| status["problems"] == json!([]) && status["can_lose_voter"] == true);
    until_done(site, "check");
    for member in members {
        let replica = || member.shards.all().next()?.local()?.read(|part| part.0.clone()).wait().ok();
        assert_eq!(wait_for("a read", replica), state);
    }
}

#[test]
#[ignore = "long"]
fn of_two_replicas_that_disagree_none_is_copied_until_one_is_chosen() {
    let site = Site::new();
    let mut members = start(&site, 0..3, LAYOUTS[0]);
    site.expect(0, "wait --can-lose-voter");
    lose_last_disk(&site, &mut members);
    let_first_member_differ(&site, &members);
    status_when(&site, |status| advises(status, "choose-replica URL 0"));
    let [wrong, right] = [0, 1].map(|at| site.url(at));
    assert!(site.expect(3, &format!("rebuild-replica {right} 0 --from {wrong}")).contains("choose-replica"));

    for member in &members {
        wait_for("the member lists its difference", || {
            member.shards.status().shards?.different.first().copied()
        });
    }
    let backup = site.command("backup -").output().expect("it starts");
    assert_eq!(backup.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&backup.stderr).contains("keep your last whole backup"));
    assert_eq!(site.json(0, "backup others --skip-failed")["skipped"], json!([0]));

    until_done(&site, &format!("choose-replica {right} 0"));
    members.extend(start(&site, 2..3, LAYOUTS[0]));
    site.expect(0, "wait --can-lose-voter");
    until_done(&site, &format!("rebuild-replica {wrong} 0"));
    assert_right_state_serves(&site, &members, b"a");
    wait_for("the old replica is listed", || site.run("status").out.find("rm -r replaced-shard-0-"));
}

#[test]
#[ignore = "long"]
fn a_refused_command_chooses_no_replica() {
    let site = Site::new();
    // The rebuild waits for a majority until its timeout.
    let mut members =
        start_with(&site, "data", 0..3, LAYOUTS[0], |_, config| config.timeout = Duration::from_secs(3));
    site.expect(0, "wait --can-lose-voter");
    drop(members.pop());
    status_when(&site, |status| status["shards"]["under_replicated"] == json!([0, 1]));
    until_refused(
        &site,
        &format!("rebuild-replica {} 0 --from {}", site.url(0), site.url(1)),
        "are no majority",
    );
    until_refused(&site, &format!("choose-replica {} 0", site.url(2)), "does not respond");
    assert!(!advises(&site.run("status --json").json(), "different"));
}

#[test]
#[ignore = "long"]
fn a_replica_that_panics_at_each_start_is_declared_lost_while_its_member_runs() {
    for layout in LAYOUTS {
        let site = Site::new();
        let mut members = start(&site, 0..3, layout);
        site.expect(0, "wait --can-lose-voter");
        members[1].faults.panics.store(true, SeqCst);
        wait_for("a write", || members[0].shards.all().next()?.submit("poison").wait().ok());
        status_when(&site, |status| advises(status, "a bad write"));
        members[1].faults.panics.store(false, SeqCst);
        lose_last_disk(&site, &mut members);
        members.extend(start(&site, 2..3, layout));

        let cure = format!("recover-shard 0 --lost-replica {}", site.url(1));
        for command in [format!("rebuild-replica {} 0", site.url(1)), "recover-shard 0 --yes".to_owned()] {
            until_refused(&site, &command, &cure);
        }
        until_done(&site, &format!("{cure} --yes"));
        assert_right_state_serves(&site, &members, b"poison");
    }
}

/// Method: member 0 is down at the choice, so it may get the snapshot before it learns that its replica differs.
#[test]
#[ignore = "long"]
fn no_snapshot_replaces_a_replica_that_differs_and_its_state_is_restored() {
    let site = Site::new();
    let layout = Layout::everywhere(1);
    let start =
        |prefix, members| start_with(&site, prefix, members, layout, |_, config| config.log_bytes = 1 << 20);
    let mut members = start("data", 0..3);
    members[0].write(0, "a");
    drop(members.remove(0));
    until_done(&site, &format!("--endpoints {0} choose-replica {0} 0", site.url(1)));
    for _ in 0..32 {
        wait_for("a write", || members[0].shards.all().next()?.submit(vec![b'b'; 128 << 10]).wait().ok());
    }
    // A leader keeps its log for a follower that it has heard lately.
    drop(members);
    let restart = |members| {
        start_with(&site, "data", members, layout, |at, config| {
            *config = site.config(at, 3);
            config.log_bytes = 1 << 20;
        })
    };
    let mut members = restart(1..3);
    wait_for("a write", || members[0].shards.all().next()?.submit("c").wait().ok());
    wait_for("a snapshot at both members", || {
        let taken = site.run(&format!("snapshot --json --endpoints {}", site.url(1))).json();
        (taken["members"].as_array()?.iter().filter(|member| member["shards"] == 1).count() == 2)
            .then_some(())
    });
    members.extend(restart(0..1));
    status_when(&site, |status| advises(status, "no snapshot may replace it"));

    until_done(&site, &format!("rebuild-replica {} 0 --from {}", site.url(0), site.url(1)));
    let kept = wait_for("the replica is kept", || {
        let mut directories = fs::read_dir(site.path("data0")).ok()?.flatten();
        Some(directories.find(|it| it.file_name().to_string_lossy().starts_with("replaced-"))?.path())
    });
    let new = |_, _: &Path| Ok(Part(Vec::new(), Arc::default()));
    let failure = Shards::open(kept, site.config(0, 3), layout, new).expect_err("no member");
    let Failure::KeptReplica(Some(state)) = failure else { panic!("{failure}") };
    drop(members);
    let name = site.config(0, 1).name;
    site.expect(0, &format!("restore --name {name} {} new0 {}", state.display(), site.url(0)));
    assert_eq!(start("new", 0..1)[0].states(), [b"a"]);
}
