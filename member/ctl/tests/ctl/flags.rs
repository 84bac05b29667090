//! The subcommands, flags and variables, on which scripts rely.

use std::fs;

use raftring_testkit::json::TEXT;
use serde_json::json;

use crate::expect::{check, check_error};
use crate::fixtures::{Site, TOKEN};

/// Each command line must get past the parser, which exits with 2, and fail only for lack of a cluster or of a file.
#[test]
fn every_subcommand_and_flag_is_accepted() {
    let site = Site::new();
    let with_urls = |arguments: &str| arguments.replace("URL", &site.url(0)).replace("OTHER", &site.url(1));
    for arguments in [
        "status",
        "remove URL",
        "remove URL --yes",
        "remove URL -y",
        "cancel-removal URL",
        "allow URL",
        "transfer-leadership URL",
        "move-leader URL",
        "move URL URL",
        "suspend-moves 1h30m",
        "suspend-moves 90",
        "resume-moves",
        "recover-shard 3",
        "recover-shard 3 7-9 --yes",
        "recover-shard 3 -y",
        "backup file",
        "backup file --part 2/6",
        "snapshot",
        "check",
        "check 3 7-9",
        "rebuild-replica URL 3 7-9",
        "rebuild-replica URL 3 --from OTHER",
        "hold-version",
        "release-version",
        "recover-shard 3 --lost URL,OTHER --yes",
        "recover-shard 3 --lost URL --lost OTHER",
        "backup file --skip-failed",
        "backup file --skip-failed --part 2/6",
        "shards",
        "shards --sort SIZE --limit 3",
        "events",
        "events --since 12h --follow",
        "events --since 30m -f",
        "report page.html",
        "choose-replica URL 3 7-9",
        "recover-shard 3 --lost-replica URL,OTHER --yes",
        "recover-shard 3 --lost-replica URL --lost-replica OTHER",
    ] {
        check_error(&site, 5, &with_urls(arguments), "unreachable");
    }
    for column in ["calls", "shard", "leader", "replicas", "size", "writes", "queries", "busy", "lag", "move"]
    {
        check_error(&site, 5, &format!("shards --sort {column}"), "unreachable");
    }
    site.expect(5, "backup -");
    check_error(&site, 2, "backup -", "usage");
    for conditions in [
        "--can-lose-voter",
        "--balanced",
        "--balanced --can-lose-voter",
        "--ready",
        "--can-lose-voter --skip-failed",
    ] {
        check_error(&site, 7, &format!("wait {conditions} --timeout 0"), "unhealthy");
    }
    for arguments in [
        "verify missing",
        "verify -",
        "verify missing --name shop --part 2/6",
        "log missing",
        "log missing --from 3 --limit 4 --full",
        "compare missing other",
        "recover missing URL --yes",
        "recover missing URL -y",
        "restore --name shop missing data URL",
        "restore --name shop --part missing data URL URL",
        "log missing --shard 3",
        "restore --name shop missing data URL --shards 6",
        "restore --name shop missing data URL --fill-from older",
        "restore --name shop missing data URL OTHER --part --shards 6 --fill-from older",
    ] {
        check_error(&site, 1, &with_urls(arguments), "failed");
    }
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        check(&site, 0, &format!("completions {shell}"), &json!({"script": TEXT}));
    }
    for arguments in ["--help", "-h", "status --help", "--version", "-V"] {
        site.expect(0, arguments);
    }
    site.expect(2, "no-such-command");
}

#[test]
fn every_flag_and_variable_of_the_connection_is_read() {
    let mut site = Site::new();
    let url = site.url(0);
    // Certificates are read only for such a URL.
    let secure = url.replace("http:", "https:");
    site.issue_certificate("own");
    site.variables.clear();
    fs::write(site.path("token"), TOKEN).expect("a file");
    let certificate = "--cert own.crt --key own.key";
    for flags in [
        format!("--endpoints {url},{}", site.url(1)),
        format!("--endpoint {url}"),
        format!("-e {url} --token {TOKEN}"),
        format!("-e {url} --token-file token"),
        format!("-e {secure} {certificate} --cacert own.ca"),
        format!("-e {secure} {certificate} --insecure-skip-tls-verify"),
        format!("-e {url} --response-timeout 30s"),
    ] {
        check_error(&site, 5, &format!("status {flags}"), "unreachable");
        check_error(&site, 5, &format!("{flags} status"), "unreachable");
    }

    let variables = [
        ("RAFTRING_ENDPOINTS", &*secure),
        ("RAFTRING_TOKEN_FILE", "token"),
        ("RAFTRING_CERT", "own.crt"),
        ("RAFTRING_KEY", "own.key"),
        ("RAFTRING_CACERT", "own.ca"),
    ];
    for (wrong, _) in variables {
        site.variables = variables.map(|(name, value)| (name, value.to_owned())).into();
        check_error(&site, 5, "status", "unreachable");
        site.set(wrong, "no://such/thing");
        check_error(&site, 2, "status", "usage");
    }
}
