//! The command `events`.

use std::fs::{self, File};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use raftring_member::Layout;
use raftring_testkit::{Process, wait_for};
use serde_json::Value;

use crate::fixtures::{Site, has};
use crate::sharded::start_with;
use crate::spread::{BALANCED, remove};

#[track_caller]
fn await_events(site: &Site, arguments: &str, parts: &[&str]) -> String {
    wait_for(parts.join(", "), || {
        Some(site.run(&format!("events {arguments}")).out)
            .filter(|out| parts.iter().all(|it| out.contains(it)))
    })
}

#[test]
#[ignore = "long"]
fn each_member_knows_what_has_happened_and_who_did_it() {
    let mut site = Site::new();
    site.set("USER", "ada");
    // The root group's log is so short that the history must outlast its snapshots.
    let start = |members| {
        start_with(&site, "", members, Layout::spread(4, 3), |_, config| config.log_bytes = 1 << 10)
    };
    let mut members = start(0..3);
    let followed = File::create(site.path("followed")).expect("a file");
    let _following = Process::spawn(site.command("events --follow").stdout(followed));

    site.expect(0, BALANCED);
    site.expect(0, "backup file");
    members.extend(start(3..4));
    site.expect(0, BALANCED);
    drop(members.remove(0));
    let at_last = format!("-e {}", site.url(3));
    await_events(&site, &at_last, &[&format!("{} has fallen silent", site.url(0))]);
    remove(&site, &format!("{} {at_last}", site.url(0)));

    let expected = [
        &format!("{} has started, with raftring", site.url(1)),
        &format!("{} has joined", site.url(3)),
        "to even out the members",
        &format!("has its new replica at {}", site.url(3)),
        &format!("has called `remove {}`", site.url(0)),
        &format!("away from {}, because that member is removed", site.url(0)),
        &format!("{} has left", site.url(0)),
    ];
    let text = await_events(&site, &at_last, &expected);
    has(&text, "user \"ada\" at 127.");
    has(&text, "has called `backup`");
    assert!(!text.contains(&format!("{} has returned", site.url(0))), "{text}");

    // The command has begun at the member that is gone now.
    let followed = wait_for("it follows", || {
        fs::read_to_string(site.path("followed")).ok().filter(|text| text.contains(expected[6]))
    });
    assert_eq!(followed.matches(expected[1]).count(), 1, "{followed}");

    // The new member has the earlier events from a snapshot, and needs no majority to tell them.
    members.drain(..2);
    let alone = await_events(&site, &format!("{at_last} --json"), &expected);
    let first: Value = serde_json::from_str(alone.lines().next().expect("an event")).expect("JSON");
    assert!(first["time_ms"].is_u64() && first["kind"].is_string(), "{first}");
    assert!(!site.expect(0, &format!("events {at_last} --since 0")).contains("has joined"));
}

#[test]
#[ignore = "long"]
fn without_shards_the_command_merges_what_the_members_have_seen() {
    let site = Site::new();
    let mut members = site.cluster(3, |_| ());
    site.expect(0, &format!("allow a:1 -e {}", site.url(1)));
    drop(members.pop());
    let text = await_events(
        &site,
        "",
        &["has called `allow http://a:1`", &format!("{} has fallen silent", site.url(2))],
    );
    assert_eq!(text.matches("has called").count(), 1, "{text}");
    has(&site.expect(0, "events"), "since its start");
}

#[test]
#[ignore = "long"]
fn each_call_has_its_outcome_and_only_a_whole_backup_sets_the_metric() {
    let site = Site::new();
    let members = start_with(&site, "", 0..1, Layout::spread(2, 3), |_, _| ());
    let last_backup = || {
        let metrics = members[0].shards.transport().metrics_text();
        let line = metrics
            .lines()
            .find(|line| line.starts_with("raftring_member_last_backup_timestamp_seconds{"))?;
        line.rsplit(' ').next()?.parse::<u64>().ok()
    };
    site.expect(0, "allow a:1");
    site.expect(3, "recover-shard --yes 0");
    site.expect(0, "backup part --part 1/2");
    let full_disk = File::create("/dev/full").expect("the device exists");
    assert_eq!(site.command("backup -").stdout(full_disk).status().expect("it runs").code(), Some(1));
    site.expect(1, "backup missing/file");
    site.expect(0, "snapshot");
    let outcomes = [
        "has failed with `backup`: missing/file",
        "has succeeded with `snapshot`",
        "has succeeded with `allow http://a:1`",
        "has failed with `recover-shard 0`: refused: ",
        "has saved a backup, but it is only part 1/2",
        "has failed with `backup`: the output is no whole backup",
    ];
    await_events(&site, "", &outcomes);
    assert_eq!(last_backup(), None);

    let before = UNIX_EPOCH.elapsed().expect("a later time").as_secs();
    site.expect(0, "backup file");
    await_events(&site, "", &["backup_saved"]);
    assert!(wait_for("the metric", last_backup) >= before);
}

#[test]
#[ignore = "long"]
fn a_lost_majority_is_the_verdict_and_is_recorded_afterwards() {
    let site = Site::new();
    let start = |members| start_with(&site, "", members, Layout::everywhere(2), |_, _| ());
    let mut members = start(0..3);
    wait_for("it is healthy", || {
        site.run("status").out.starts_with("The cluster is healthy.\n").then_some(())
    });
    members.pop();
    // A member judges the others only some seconds after its start.
    await_events(&site, "", &[&format!("{} has fallen silent", site.url(2))]);
    let status = site.run("status").out;
    assert!(status.starts_with("The cluster is up, and has ") && status.contains("`remove`"), "{status}");

    // Each try is longer, because a slow machine may review too seldom to see a short outage.
    for seconds in 4.. {
        members.truncate(1);
        let down = "The cluster is down: it has no leader, and 1 of its 3 voters respond.\nproblem: ";
        let status = wait_for(down, || Some(site.run("status").out).filter(|out| out.starts_with(down)));
        site.expect(0, "report cluster.html");
        let page = fs::read_to_string(site.path("cluster.html")).expect("a page");
        assert!(!status.contains("`remove`") && !page.contains("`remove`"), "{status}");
        has(&page, "The cluster is down");
        thread::sleep(Duration::from_secs(seconds));

        members.extend(start(1..2));
        site.expect(0, &format!("allow a:{seconds}"));
        let events = await_events(&site, "", &[&format!("has succeeded with `allow http://a:{seconds}`")]);
        if events.contains(&format!("{} heard no leader of the root group and 2 shards (0-1)", site.url(0))) {
            break;
        }
        assert!(seconds < 10, "{events}");
    }
}
