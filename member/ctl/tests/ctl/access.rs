//! Who may do what, and what the command says otherwise.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use raftring_member::raftring::Tls;
use raftring_member::{Config, Member};
use raftring_testkit::wait_for;
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use serde_json::{Value, json};

use crate::fixtures::{Blob, Run, Site, TOKEN, has};

#[test]
fn without_a_token_at_the_member_only_status_works() {
    let site = Site::new();
    let _members = site.cluster(1, |config| config.admin_token = None);
    wait_for("it leads", || (site.run("status").code == Some(0)).then_some(()));
    for command in
        ["allow a:1", "remove a:1", "move a:1 b:1", "backup file", "snapshot", "transfer-leadership a:1"]
    {
        has(&site.expect(6, command), "`Config::admin_token`");
    }
    assert!(site.files().is_empty());
}

#[test]
fn the_token_comes_from_a_flag_a_variable_or_a_file() {
    let mut site = Site::new();
    let members = site.cluster(1, |_| ());
    fs::write(site.path("token"), format!("\u{feff}{TOKEN}\r\n")).expect("a file");
    assert_eq!(site.json(0, "allow a:1"), json!({"allowed": "http://a:1"}));
    has(&site.expect(0, "remove -y a:1"), "no longer allowed");
    assert_eq!(
        site.json(0, &format!("cancel-removal {}", site.url(0))),
        json!({"stays": site.url(0), "was_pending": false})
    );
    site.expect(0, &format!("move {} {}", site.url(0), site.url(1)));
    has(&site.expect(0, &format!("move {0} {0}", site.url(0))), "Cancelled the move");
    assert_eq!(site.json(6, "allow a:1 --token 0123456789abcdef")["error"], "unauthorized");
    site.set("RAFTRING_TOKEN", "");
    has(&site.expect(6, "allow a:1"), "RAFTRING_TOKEN");
    site.expect(0, "allow a:1 --token-file token");
    has(&site.expect(2, "allow a:1 --token-file missing"), "missing");
    site.set("RAFTRING_TOKEN_FILE", "token");
    assert!(!site.expect(0, "snapshot").contains("ERROR"));
    members[0].remove("http://a:1").wait().expect("it was allowed");
}

#[test]
#[ignore = "long"]
fn certificates_count_only_where_they_are_verified() {
    let mut site = Site::new();
    site.set("RAFTRING_TOKEN", "");
    site.issue_certificate("other");
    site.issue_certificate("own");
    let open = |at: usize, scheme: &str, insecure| {
        let url = site.url(at).replace("http", scheme);
        let mut config = Config::new("shop", &url, [&url]);
        if scheme == "http" {
            // Only a member with data may have `tls` at such a URL.
            drop(site.open(&at.to_string(), config.clone()));
            config.allow_plaintext = true;
        }
        let mut tls = Tls::new(site.path("own.crt"), site.path("own.key"), site.path("own.ca"));
        tls.insecure = insecure;
        config.tls = Some(tls);
        (site.open(&at.to_string(), config), url)
    };
    let [(_a, verified), (_b, insecure), (_c, plain)] =
        [open(0, "https", false), open(1, "https", true), open(2, "http", false)];
    site.expect(0, &format!("snapshot -e {}:9001", site.host));
    site.expect(6, &format!("snapshot -e {insecure}"));
    has(&site.expect(5, &format!("snapshot -e {plain}")), "needs RAFTRING_PLAINTEXT=allow");
    site.set("RAFTRING_PLAINTEXT", "allow");
    site.expect(6, &format!("snapshot -e {plain}"));
    site.set("RAFTRING_PLAINTEXT", "");
    has(
        &site.expect(6, &format!("status -e {verified} --cert other.crt --key other.key")),
        "refuses the certificate",
    );
    has(&site.expect(6, &format!("status -e {verified} --cacert other.ca")), "its certificate is refused");
    site.expect(0, &format!("snapshot -e {verified} --cacert other.ca --insecure-skip-tls-verify"));
    has(&site.expect(2, &format!("status -e {verified} --key missing")), "missing");
    for (code, flags, flag) in [
        (6, "--cacert other.ca", "not in --cacert"),
        (6, "--cert other.crt --key other.key", "--cert"),
        (2, "--key other.key", "--key"),
        (2, "--cert missing", "raftring-ctl: --cert missing: "),
        (2, "--cacert own.key", "raftring-ctl: --cacert own.key: "),
    ] {
        let text = site.expect(code, &format!("status -e {verified} {flags}"));
        assert!(text.contains(flag) && !text.contains("_file"), "{text}");
    }
    // The advice repeats the path, which must not be taken for a setting.
    fs::write(site.path("`cert_file`.der"), [0x30, 0]).expect("a file");
    let text = site.expect(2, &format!("status -e {verified} --cacert `cert_file`.der"));
    has(&text, "--cacert `cert_file`.der: in DER format");
    has(&text, "-in `cert_file`.der -out");
    // Its endpoint is `http://`.
    site.expect(0, "snapshot");
    site.expect(0, &format!("wait --ready -e {verified}"));
    has(&site.expect(5, &format!("status -e {}:9003", site.host)), "begins with http://");
    ["RAFTRING_CERT", "RAFTRING_KEY", "RAFTRING_CACERT"].into_iter().for_each(|name| site.set(name, ""));
    for command in ["status", "wait --can-lose-voter", &format!("status -e {verified}")] {
        has(&site.expect(6, command), "needs --cert");
    }
}

#[test]
fn the_secret_of_the_members_allows_every_command() {
    let mut site = Site::new();
    site.set("RAFTRING_TOKEN", "");
    fs::write(site.path("own"), "0123456789abcdef".repeat(4) + "\n").expect("a file");
    fs::write(site.path("other"), "fedcba9876543210".repeat(4) + "\n").expect("a file");
    let url = site.url(0).replace("http", "https");
    let mut config = Config::new("shop", &url, [&url]);
    config.tls = Some(Tls::from_secret_file(site.path("own")));
    let _member = site.open("0", config);
    site.expect(0, &format!("snapshot -e {}:9001 --secret-file own", site.host));
    has(&site.expect(6, &format!("status -e {url}")), "--secret-file");
    site.set("RAFTRING_SECRET_FILE", "own");
    site.expect(0, &format!("snapshot -e {url}"));
    has(&site.expect(6, &format!("status -e {url} --secret-file other")), "another secret");
    has(&site.expect(2, &format!("status -e {url} --secret-file missing")), "--secret-file missing: ");
    has(&site.expect(2, &format!("status -e {url} --secret-file own --cert own")), "not both");
}

#[test]
fn the_address_of_a_member_that_is_down_is_named_once() {
    let site = Site::new();
    let text = site.expect(5, &format!("status -e {}", site.url(0)));
    has(&text, &format!("{}: Connection refused", site.url(0)));
}

#[test]
fn endpoints_of_different_clusters_are_refused() {
    let site = Site::new();
    let _members = [0, 1].map(|at| site.open(&at.to_string(), site.config(at, 0)));
    for command in ["status", "allow a:1", "wait --can-lose-voter"] {
        has(&site.expect(2, &format!("{command} -e {},{}", site.url(0), site.url(1))), "different clusters");
    }
    site.expect(0, &format!("allow a:1 -e {},{}", site.url(2), site.url(1)));
}

#[test]
fn a_member_that_starts_says_what_it_waits_for() {
    let site = Site::new();
    let _starting = Member::start(site.path("0"), site.config(0, 2), Blob::default());
    let waiting = format!("{} is starting: finding the cluster: {}", site.url(0), site.url(1));
    wait_for("it waits", || {
        Some(site.run("status")).filter(|run| run.code == Some(7) && run.out.contains(&waiting))
    });
    has(&site.expect(3, "allow a:1"), "starting");
    has(&site.expect(7, &format!("wait --ready --timeout 1s -e {}", site.url(0))), "not ready after 1s");
}

#[test]
fn remove_shows_the_voters_and_asks() {
    let site = Site::new();
    let members = site.cluster(3, |_| ());
    let remove = |answer: &str| {
        let mut terminal = File::from(openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal"));
        unlockpt(&terminal).expect("it works");
        let name = ptsname(&terminal, Vec::new()).expect("a name");
        let input = rustix::fs::open(name, rustix::fs::OFlags::NOCTTY, rustix::fs::Mode::empty())
            .expect("its other end");
        terminal.write_all(answer.as_bytes()).expect("it is open");
        Run::of(site.command(&format!("remove {}", site.url(0))).stdin(input).output().expect("it starts"))
    };
    let declined = remove("\n");
    has(
        &declined.err,
        &format!("The voters will be:\n  {}\n  {}\nWrites will need 2", site.url(1), site.url(2)),
    );
    assert_eq!((declined.code, members[0].status().voters.len()), (Some(2), 3));
    let accepted = remove("Yes\n");
    assert_eq!(accepted.code, Some(0), "{accepted:?}");
    assert!(members[0].ended().wait().is_err());
}

#[test]
#[ignore = "long"]
fn a_call_that_outlasts_a_route_is_reported_as_refused() {
    let site = Site::new();
    let mut members = site.cluster(3, |config| config.timeout = Duration::from_secs(8));
    drop(members.pop());
    has(&site.expect(3, &format!("transfer-leadership {}", site.url(2))), "cannot take the leadership");
}

#[test]
fn a_change_whose_result_cannot_be_printed_has_succeeded() {
    let site = Site::new();
    let members = site.cluster(1, |_| ());
    for (code, arguments) in
        [(0, "allow a:1"), (0, "backup file --json"), (0, "snapshot"), (1, "verify file")]
    {
        let full = File::options().write(true).open("/dev/full").expect("a device");
        let run = Run::of(site.command(arguments).stdout(full).output().expect("it starts"));
        assert!(run.code == Some(code) && run.err.contains("standard output"), "{arguments}: {run:?}");
    }
    members[0].remove("http://a:1").wait().expect("it was allowed");
}

#[test]
fn a_new_leader_does_not_know_the_lag_of_a_dead_member() {
    let site = Site::new();
    let mut members = site.cluster(3, |_| ());
    drop(members.pop());
    for at in [0, 1] {
        wait_for("it leads", || members[at].transfer_leadership(&site.url(at)).wait().ok());
    }
    let is_known = |status: &Value| (0..3).filter(|at| status["members"][at]["lag"].is_u64()).count();
    let status = wait_for("a follower responds", || {
        Some(site.json(7, "status"))
            .filter(|it| it["leader"] == site.url(1) && it["members"][0]["lag"].is_u64())
    });
    assert!(is_known(&status) == 1 && status["members"][2]["silence_ms"].is_u64(), "{status}");
    has(&site.expect(7, "status"), "unknown");
    let metrics = members[1].transport().metrics_text();
    assert!(!metrics.lines().any(|line| line.contains("lag_entries{") && line.contains(&site.url(2))));
}
