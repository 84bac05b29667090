//! The procedures of `member/docs/operations.md` for the guide's program, which has no routes.

use std::process::Stdio;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use std::{fs, thread};

use raftring_testkit::{Process, example, wait_for};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fixtures::{Site, has};

struct Notes {
    process: Process,
    lines: Receiver<String>,
}

impl Notes {
    fn start(site: &Site, url: &str, others: &[String]) -> Self {
        Self::start_example("operated_notes", site, url, others)
    }

    /// The calls of this member wait for as long as a test does.
    fn start_patient(site: &Site, url: &str, others: &[String]) -> Self {
        Self::start_example("patient_notes", site, url, others)
    }

    fn start_example(name: &str, site: &Site, url: &str, others: &[String]) -> Self {
        let mut command = site.program(example(name));
        command.arg(url).args(others).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::spawn(&mut command);
        Self { lines: process.take_lines(), process }
    }

    /// Returns all notes. The program exits if a call fails.
    fn write(&mut self, note: &str) -> String {
        self.process.tell(note).expect("it runs");
        self.lines.recv().expect("the write succeeds")
    }

    fn stop(&mut self) {
        self.process.close_input();
        assert!(self.process.wait().success());
    }
}

fn start_three(site: &Site) -> ([String; 3], [Notes; 3]) {
    let urls = [0, 1, 2].map(|at| site.url(at));
    let members = urls.each_ref().map(|url| Notes::start(site, url, &urls));
    site.expect(0, "wait --can-lose-voter");
    (urls, members)
}

fn column(status: &Value, field: &str) -> Value {
    status["members"].as_array().expect("members").iter().map(|member| member[field].clone()).collect()
}

#[test]
#[ignore = "long"]
fn an_operator_sees_a_lagging_member_and_replaces_it_when_it_is_dead() {
    let site = Site::new();
    let (urls, [mut first, second, third]) = start_three(&site);
    assert_eq!(site.json(0, &format!("transfer-leadership {}", urls[0])), json!({"leader": urls[0]}));
    let status = wait_for("all is well", || {
        Some(site.run("status --json").json()).filter(|it| it["can_lose_voter"] == true)
    });
    assert_eq!((column(&status, "url"), &status["problems"]), (json!(urls), &json!([])));

    third.process.signal(Signal::STOP);
    (0..5).for_each(|_| drop(first.write("milk")));
    let status = wait_for("the lag shows", || {
        let status = site.run("status --json --response-timeout 500ms").json();
        (status["members"][2]["lag"].as_u64() >= Some(5) && status["members"][1]["responds"] == true)
            .then_some(status)
    });
    assert_eq!(column(&status, "responds"), json!([true, true, false]));
    assert!(status["members"][2]["silence_ms"].as_u64() > Some(0) && status["can_lose_voter"] == false);

    drop(third);
    has(&site.expect(7, "status"), &format!("can lose a voter: no: {} does not respond", urls[2]));
    has(&site.expect(7, "wait --can-lose-voter --timeout 0.3"), &urls[2]);
    let snapshots = site.json(7, "snapshot");
    assert!(
        snapshots["members"][1]["index"].as_u64() >= Some(5) && snapshots["members"][2]["error"].is_string()
    );
    has(&site.expect(2, &format!("remove {}", urls[2])), "--yes");
    let removed = site.json(0, &format!("remove --yes {}:9003", site.host));
    assert_eq!(removed, json!({"removed": urls[2], "voters": urls[..2]}));
    has(&site.expect(3, &format!("remove --yes {}", urls[2])), "`raftring-ctl status` lists them");

    let mut fourth = Notes::start(&site, &site.url(3), &urls[..1]);
    site.expect(0, &format!("wait --can-lose-voter --endpoints {}", site.url(3)));
    assert_eq!(fourth.write("tea"), "milk;".repeat(5) + "tea;");

    drop((second, fourth));
    let status = wait_for("the leader steps down", || {
        Some(site.json(7, "status")).filter(|it| it["leader"].is_null())
    });
    assert_eq!(column(&status, "responds"), json!([true, false, false]));
}

#[test]
#[ignore = "long"]
fn a_cluster_moves_to_https_under_writes_and_is_restored_from_a_backup() {
    let mut site = Site::new();
    let mut urls = [0, 1, 2].map(|at| site.url(at));
    let mut members = urls.each_ref().map(|url| Notes::start_patient(&site, url, &urls));
    site.expect(0, "wait --can-lose-voter");
    site.issue_certificate("members");
    site.set("RAFTRING_PLAINTEXT", "allow");
    // As in the guide, they stay `http://` to the end.
    site.set("RAFTRING_ENDPOINTS", urls[..2].join(","));
    let mut notes = String::new();
    for (moves, at) in [false, true].into_iter().flat_map(|moves| [0, 1, 2].map(|at| (moves, at))) {
        let [restarted, writer] = members.get_disjoint_mut([at, (at + 1) % 3]).expect("two members");
        thread::scope(|scope| {
            let restart = scope.spawn(|| {
                if moves {
                    let new = urls[at].replace("http:", "https:");
                    has(&site.expect(0, &format!("move {} {new}", urls[at])), &format!("directory at {new}"));
                    urls[at] = new;
                }
                restarted.stop();
                *restarted = Notes::start_patient(&site, &urls[at], &urls);
                site.expect(0, "wait --can-lose-voter");
            });
            while !restart.is_finished() {
                notes += "x;";
                assert_eq!(writer.write("x"), notes);
                thread::sleep(Duration::from_millis(5));
            }
        });
    }
    let status = wait_for("all have moved", || {
        Some(site.run("status --json").json()).filter(|it| column(it, "url") == json!(urls))
    });
    assert_eq!(column(&status, "moving_to"), json!([null, null, null]));
    has(&site.run("status").out, "2100-01-01");

    site.set("RAFTRING_TOKEN", "");
    let saved = site.json(0, "backup notes.backup");
    assert_eq!(site.json(0, "verify notes.backup")["index"], saved["index"]);
    members[0].write("lost");
    drop(members);
    (9001..=9003)
        .for_each(|port| fs::remove_dir_all(site.path(&format!("notes-{port}"))).expect("a directory"));
    let addresses = urls.join(" ").replace("https://", "");
    let restored = site.json(0, &format!("restore --name notes notes.backup notes-9001 {addresses}"));
    assert_eq!((&restored["index"], &restored["urls"]), (&saved["index"], &json!(urls)));
    let mut members = urls.each_ref().map(|url| Notes::start_patient(&site, url, &urls));
    site.expect(0, "wait --can-lose-voter");
    assert_eq!(members[2].write("new"), notes + "new;");
}
