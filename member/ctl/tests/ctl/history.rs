//! The command `events`.

use std::fs::{self, File};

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
