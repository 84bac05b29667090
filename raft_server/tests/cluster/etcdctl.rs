//! etcd's own client.

use std::collections::BTreeMap;
use std::process::{Command, Output, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use raftring_testkit::{Need, skip};
use serde_json::Value;

use crate::door::Found;
use crate::member::Member;

/// True if the tests with etcd cannot run here: the test is skipped.
pub fn is_missing() -> bool {
    if runs("etcd", "--version") && runs("etcdctl", "version") {
        return false;
    }
    skip(Need::Etcd, "etcd and etcdctl are not installed");
    true
}

fn runs(program: &str, argument: &str) -> bool {
    let mut command = Command::new(program);
    command.env("ETCDCTL_API", "3").arg(argument).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Returns whether the installed etcd has this flag. If not, it prints that the test is skipped.
pub fn knows_flag(flag: &str) -> bool {
    let help = Command::new("etcd").arg("--help").output().expect("etcd starts");
    let is_known = [help.stdout, help.stderr].iter().any(|text| String::from_utf8_lossy(text).contains(flag));
    if !is_known {
        skip(Need::EtcdRelease, format!("this etcd has no {flag}"));
    }
    is_known
}

/// The cluster's version where all etcd members are of the release that is installed.
pub fn cluster_version() -> String {
    let said = Command::new("etcd").arg("--version").output().expect("etcd starts").stdout;
    let said = String::from_utf8_lossy(&said).into_owned();
    let release = said.lines().find_map(|line| line.strip_prefix("etcd Version: ")).expect("a release");
    let (minor, _) = release.rsplit_once('.').expect("three numbers");
    format!("{minor}.0")
}

/// `etcdctl` with one endpoint; what it printed, or why it failed.
pub fn etcdctl(member: &Member, args: &[&str]) -> Result<String, String> {
    // Its own timeouts bound it; the last one bounds it if it should hang.
    let certificates = member.certificates.as_ref().map(|files| {
        [("--cacert", "ca.pem"), ("--cert", "cert.pem"), ("--key", "key.pem")]
            .map(|(flag, name)| format!("{flag}={}", files.file(name)))
    });
    let Output { status, stdout, stderr } = Command::new("timeout")
        .env("ETCDCTL_API", "3")
        .args(["--signal", "KILL", "60", "etcdctl", "--endpoints", &member.client_url()])
        .args(["--dial-timeout", "20s", "--command-timeout", "30s"])
        .args(certificates.iter().flatten())
        .args(args)
        .stdin(Stdio::null())
        .output()
        .expect("etcdctl starts");
    if status.success() {
        return Ok(String::from_utf8_lossy(&stdout).into_owned());
    }
    Err(String::from_utf8_lossy(&stderr).into_owned())
}

/// Repeated if an election makes it fail, as is [`get`].
pub fn put(member: &Member, key: &str, value: &str) -> Result<(), String> {
    member.door().despite_an_election(|| etcdctl(member, &["put", key, value])).map(drop)
}

/// A linearizable read, for which the member asks the leader; empty if there is no such key.
pub fn get(member: &Member, key: &str) -> Result<String, String> {
    let out = member.door().despite_an_election(|| etcdctl(member, &["get", "--print-value-only", key]))?;
    Ok(out.trim_end_matches('\n').to_owned())
}

/// All keys as this member has them, without asking another.
pub fn all_keys(member: &Member) -> BTreeMap<String, Found> {
    let args = ["get", "", "--prefix", "--consistency", "s", "--write-out", "json"];
    let out = etcdctl(member, &args).expect("a member that runs answers");
    let json: Value = serde_json::from_str(&out).expect("JSON");
    let text = |value: &Value| {
        let bytes = BASE64.decode(value.as_str().unwrap_or_default()).expect("base64");
        String::from_utf8(bytes).expect("tests write text")
    };
    let kvs = json["kvs"].as_array().cloned().unwrap_or_default();
    let pair = |kv: &Value| {
        let revision = kv["mod_revision"].as_u64().expect("a number");
        (text(&kv["key"]), Found { value: text(&kv["value"]), revision })
    };
    kvs.iter().map(pair).collect()
}
