//! Members of 0.3.0, which answer only `GET /member`.

use std::env;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::json;

use crate::fixtures::{Process, Site, eventually, has};
use crate::skip::{Need, skip};

#[test]
#[ignore = "long"]
fn members_of_0_3_0_are_shown_and_one_upgraded_member_takes_commands() {
    let programs = env::var_os("RAFTRING_RELEASED_PROGRAMS").map(PathBuf::from);
    let Some(old) = programs.map(|it| it.join("released_member_bc0ce962")).filter(|old| old.exists()) else {
        return skip(Need::Release, "no program of bc0ce962; `tests/run.sh upgrades` builds it");
    };
    let site = Site::new();
    let urls = [0, 1, 2].map(|at| site.url(at));
    let start = |at: usize| {
        let mut command = site.program(&old);
        command.args([&at.to_string(), &at.to_string(), &urls[at]]).args(&urls);
        Process(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("it starts"))
    };
    let [_first, _second, third] = [0, 1, 2].map(start);
    let is_up = |text: &String| text.matches(" running ").count() == 3;
    let status = eventually("all run", || Some(site.run("status").out).filter(is_up));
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
    let status = site.json(0, "status");
    assert!(status["members"][0]["lag"].is_u64() && status["members"][0]["release"].is_null(), "{status}");
    assert_eq!(site.json(0, "backup file")["member"], json!(urls[2]));
    has(&site.expect(7, "snapshot"), &format!("no new snapshot at {}, {}", urls[0], urls[1]));
    has(&site.expect(3, &format!("move {} {}", urls[2], site.url(3))), "upgrade it first");
}
