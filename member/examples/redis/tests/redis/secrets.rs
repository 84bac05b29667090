//! No program prints a secret that was given where it expects the path of a file, or anywhere else.

use std::path::Path;
use std::process::Command;

use raftring_testkit::{built, todays_ctl};

use crate::cluster::{Cluster, PROGRAM};

/// Each secret has this text.
const MARK: &str = "c2VjcmV0c2VjcmV0";

/// A key as PEM, with its line breaks lost, as Base64, and as its bare body.
fn keys() -> [String; 4] {
    let body = format!("MC4CAQAwBQYDK2VwBCIEI/{MARK}+Zm9vYmFyZm9vYmFyZm9vYmFyAB");
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n");
    [pem.replace('\n', " "), pem, format!("LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t{body}"), body]
}

fn tokens() -> [String; 3] {
    [MARK.to_owned(), format!("--{MARK}"), format!("/{MARK}==")]
}

/// Returns the exit status and the output of a command that must fail.
#[track_caller]
fn refusal(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success() && !text.contains(MARK), "{command:?}: {text}");
    (output.status.code(), text)
}

/// Returns a command of each program that reads the variables of a member.
fn members_and_ctl(cluster: &Cluster) -> [Command; 3] {
    let url = cluster.url(0).replace("http", "https");
    let member = |program: &Path| {
        let mut command = cluster.command_of(program, 0);
        command.env("KV_URL", &url).env("KV_MEMBERS", &url).env_remove("RAFTRING_TOKEN");
        command
    };
    let mut ctl = Command::new(todays_ctl());
    ctl.args(["status", "--endpoints", &url]);
    [member(Path::new(PROGRAM)), member(&built("raftring-service", "-p raftring-service")), ctl]
}

#[test]
#[ignore = "long"]
fn no_setting_or_flag_of_any_program_prints_a_secret() {
    let cluster = Cluster::new(1, 1);
    // Any file that exists lets a program get as far as the next one.
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let variables = ["RAFTRING_CERT", "RAFTRING_KEY", "RAFTRING_CACERT"];
    for key in keys() {
        for variable in variables {
            let [redis, _, ctl] = members_and_ctl(&cluster)
                .map(|mut command| refusal(command.envs(variables.map(|it| (it, file))).env(variable, &key)));
            assert!(redis.0 == Some(78) && redis.1.contains(variable), "{redis:?}");
            assert!(ctl.1.contains("may be a private key"), "{ctl:?}");
        }
        for flag in ["--cert", "--key", "--cacert"] {
            let [.., mut ctl] = members_and_ctl(&cluster);
            let (_, text) = refusal(ctl.envs(variables.map(|it| (it, file))).args([flag, &key]));
            assert!(text.contains("may be a private key"), "{text}");
        }
        let flags =
            ["--peer-cert-file", "--peer-key-file", "--peer-client-cert-file", "--peer-client-key-file"];
        let flags = [&flags[..], &["--cert-file", "--key-file"]].concat();
        for wrong in &flags {
            let mut server = Command::new(built("raft_server", "-p raft_server"));
            let url = cluster.url(0).replace("http", "https");
            server.arg("--data-dir").arg(cluster.directory(1));
            server.args(["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url]);
            server.args(flags.iter().flat_map(|flag| [*flag, if flag == wrong { &key } else { file }]));
            refusal(&mut server);
        }
    }
    for token in tokens() {
        for mut command in members_and_ctl(&cluster) {
            let (_, text) = refusal(command.env("RAFTRING_TOKEN_FILE", &token));
            assert!(text.contains("may be the token itself"), "{text}");
        }
        for mut command in members_and_ctl(&cluster) {
            // No token has a space, and the URL needs a certificate.
            let wrong = format!("{token} x");
            refusal(command.env("RAFTRING_TOKEN", &wrong).env("KV_ADMIN_TOKEN", &wrong));
        }
        for flag in ["--token", "--token-file", "--key"] {
            let [.., mut ctl] = members_and_ctl(&cluster);
            if flag == "--key" {
                ctl.env("RAFTRING_CERT", file);
            }
            refusal(ctl.args([flag, &token]));
        }
    }
}

#[test]
#[ignore = "long"]
fn no_program_prints_an_argument_that_it_does_not_expect() {
    let cluster = Cluster::new(1, 1);
    for secret in keys().into_iter().chain(tokens()) {
        let server = Command::new(built("raft_server", "-p raft_server"));
        for mut command in members_and_ctl(&cluster).into_iter().chain([server]) {
            refusal(command.arg(&secret));
        }
        let [.., mut ctl] = members_and_ctl(&cluster);
        refusal(ctl.args(["--cert", "--key", &secret]));
    }
}

#[test]
#[ignore = "long"]
fn no_program_prints_the_password_of_a_url() {
    let cluster = Cluster::new(1, 1);
    let url = format!("https://user:{MARK},{MARK}@127.0.0.1:1");
    for variable in ["KV_URL", "KV_MEMBERS", "KV_CLIENT_LISTEN"] {
        let [redis, service, _] = members_and_ctl(&cluster);
        for mut member in [redis, service] {
            refusal(member.env(variable, &url));
        }
    }
    let [.., mut ctl] = members_and_ctl(&cluster);
    refusal(ctl.args(["--endpoints", &url]));
    for flag in ["--listen-peer-urls=", "--listen-client-urls=", "--initial-cluster=default="] {
        let mut server = Command::new(built("raft_server", "-p raft_server"));
        refusal(server.arg("--data-dir").arg(cluster.directory(1)).arg(format!("{flag}{url}")));
    }
}
