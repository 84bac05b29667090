//! What routine operations show in the metrics and in the default log.

use raftring_member::Member;
use raftring_testkit::eventually;

use crate::cluster::{Log, Site, Words, leader, together};

fn open(site: &Site, at: usize) -> (Member<Words>, Log) {
    let mut config = site.config(at);
    let log = Log::of(&mut config);
    (site.try_open(at, config).expect("a member"), log)
}

/// The value of a metric at `member` for a voter with this id and URL.
fn of_voter(member: &Member<Words>, name: &str, (id, url): &(String, String)) -> Option<u64> {
    let (text, local) = (member.transport().metrics_text(), member.transport().id());
    let series =
        format!(r#"raftring_member_{name}{{Local="{local}",Member="{id}",Url="{url}",Role="voter"}} "#);
    text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

fn id_and_url(member: &Member<Words>) -> (String, String) {
    (member.transport().id().to_string(), member.status().url)
}

#[test]
#[ignore = "long"]
fn metrics_have_the_url_and_the_lag_of_each_member_and_forget_a_replaced_one() {
    let site = Site::new(3);
    let mut members = Vec::from(together::<_, 3>(|at| site.open(at)));
    let at = (leader(&members) + 1) % 3;
    let lost = members.remove(at);
    let former = id_and_url(&lost);
    eventually(|| members.iter().all(|member| of_voter(member, "info", &former) == Some(1)));
    eventually(|| members.iter().any(|member| of_voter(member, "lag_entries", &former).is_some()));
    site.lose(at, lost);
    for word in ["one", "two", "three"] {
        members[0].write(word).wait().expect("a majority runs");
    }
    let lags = |members: &[Member<Words>], of| {
        members.iter().filter_map(|member| of_voter(member, "lag_entries", of)).collect::<Vec<_>>()
    };
    eventually(|| matches!(lags(&members, &former)[..], [lag] if lag >= 3));

    let replacement = site.open(at);
    let new = id_and_url(&replacement);
    eventually(|| lags(&members, &new) == [0]);
    for member in members.iter().chain([&replacement]) {
        eventually(|| {
            of_voter(member, "info", &new) == Some(1) && of_voter(member, "info", &former).is_none()
        });
    }
}

#[test]
#[ignore = "long"]
fn a_restart_and_the_replacement_of_a_disk_log_no_warning_of_the_transport() {
    let site = Site::new(3);
    let [(one, log), (_two, other_log), (three, _)] = together(|at| open(&site, at));
    drop(three);
    log.wait_for("cannot be reached");
    let (three, restarted_log) = open(&site, 2);
    three.write("restarted").wait().expect("it has caught up");
    site.lose(2, three);
    let (three, new_log) = open(&site, 2);
    three.write("replaced").wait().expect("it has joined");
    log.wait_for(&format!("peer {} is active", three.transport().id()));
    drop(one);
    for log in [log, other_log, restarted_log, new_log] {
        // A slow machine may cause warnings of the member itself.
        let warnings: Vec<_> = log.warnings().into_iter().filter(|line| line.contains("peer ")).collect();
        assert_eq!(warnings, [""; 0]);
    }
}
