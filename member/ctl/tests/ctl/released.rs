//! Members of earlier releases, which answer only `GET /member`, and their files.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use raftring_testkit::release::{V0_7, program};
use raftring_testkit::{Process, wait_for};

use crate::fixtures::Site;

fn list_compare_and_recover_a_directory(commit: &str) {
    let Some(old) = program("member", commit) else { return };
    let site = Site::new();
    let mut command = site.program(&old);
    command.args(["word", "data", &site.url(0), &site.url(0)]).stdin(Stdio::piped()).stdout(Stdio::piped());
    // A checkpoint may just have emptied the log.
    wait_for("the log shows a write", || {
        let mut member = Process::spawn(&mut command);
        let mut lines = BufReader::new(member.stdout.take().expect("a pipe")).lines();
        assert!(lines.any(|line| line.expect("text").starts_with("acked")));
        drop(member);
        site.expect(0, "log data").contains("word-1 ").then_some(())
    });
    assert_eq!(site.json(0, "compare data")["latest"], "data");
    assert_eq!(site.json(0, &format!("recover data {} --yes", site.url(1)))["name"], "upgrade");
}

#[test]
#[ignore = "long"]
fn the_directory_of_0_7_0_is_listed_compared_and_recovered() {
    list_compare_and_recover_a_directory(V0_7);
}

/// `tests/run.sh old_upgrades` runs this test, and CI does not.
mod with_0_8 {
    use raftring_testkit::release::V0_8;

    #[test]
    #[ignore = "long"]
    fn the_directory_is_listed_compared_and_recovered() {
        super::list_compare_and_recover_a_directory(V0_8);
    }
}

/// `tests/run.sh old_upgrades` runs these tests, and CI does not.
mod before_0_7 {
    use std::process::Stdio;

    use raftring_testkit::release::{V0_2, V0_3, V0_4, V0_5, V0_6, program};
    use raftring_testkit::{Process, wait_for};
    use serde_json::{Value, json};

    use super::list_compare_and_recover_a_directory;
    use crate::fixtures::{Site, has};

    #[test]
    #[ignore = "long"]
    fn the_directory_of_each_release_is_listed_compared_and_recovered() {
        for commit in [V0_2, V0_3, V0_4, V0_5, V0_6] {
            list_compare_and_recover_a_directory(commit);
        }
    }

    #[test]
    #[ignore = "long"]
    fn members_of_0_3_0_are_shown_and_one_upgraded_member_takes_commands() {
        let Some(old) = program("member", V0_3) else { return };
        let site = Site::new();
        let urls = [0, 1, 2].map(|at| site.url(at));
        let start = |at: usize| {
            let mut command = site.program(&old);
            command.args([&at.to_string(), &at.to_string(), &urls[at]]).args(&urls);
            Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::null()))
        };
        let [_first, _second, third] = [0, 1, 2].map(start);
        let is_up = |text: &String| text.matches(" running ").count() == 3;
        let status = wait_for("all run", || Some(site.run("status").out).filter(is_up));
        has(&status, "<= 0.3.0");
        has(&site.expect(7, "status"), "report no roles, leader, lag or disk space");
        for command in ["allow a:1", "backup file", "snapshot", "wait --can-lose-voter"] {
            has(&site.expect(3, command), "0.3.0 or earlier");
        }

        drop(third);
        assert_eq!(site.json(7, "status")["members"][2]["responds"], false);
        let mut config = site.config(2, 3);
        config.name = "upgrade".to_owned();
        let _upgraded = site.open("2", config);
        site.expect(0, "wait --can-lose-voter");
        site.expect(0, &format!("transfer-leadership {}", urls[2]));
        // A new leader knows the lag after the first response to its heartbeats.
        let has_lag = |status: &Value| status["members"][0]["lag"].is_u64();
        let status = wait_for("a lag", || Some(site.json(0, "status")).filter(has_lag));
        assert!(status["members"][0]["release"].is_null(), "{status}");
        assert_eq!(site.json(0, "backup file")["member"], json!(urls[2]));
        has(&site.expect(7, "snapshot"), &format!("no new snapshot at {}, {}", urls[0], urls[1]));
        has(&site.expect(3, &format!("move {} {}", urls[2], site.url(3))), "upgrade it first");
    }
}
