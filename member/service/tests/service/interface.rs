//! Requests, settings and `run.sh`, with their limits and errors.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};
use std::{fs, thread};

use raftring_testkit::{Need, Process, TOKEN, own_host, skip, wait_for};
use rustix::process::Signal;

use crate::cluster::{Cluster, Host, PROGRAM, send};

fn alone() -> Cluster {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    cluster
}

#[test]
fn invalid_requests_are_refused_and_change_nothing() {
    let (cluster, largest) = (alone(), "x".repeat(64 << 10));
    cluster.host.call(0, "PUT /kv/a/b%20c", &largest).ok();
    for (request, body, status) in [
        ("PUT /kv/a", &*format!("{largest}x"), 413),
        (&format!("PUT /kv/{}", "k".repeat(513)), "", 400),
        (&format!("GET /kv?prefix={}", "k".repeat(40_000)), "", 431),
        ("PUT /kv/%ff", "", 400),
        ("PUT /kv/a?if_revison=0", "", 400),
        ("PUT /kv/a?if_revision=", "", 400),
        ("PUT /kv/a?if_revision=-1", "", 400),
        ("PUT /kv/a?if_revision=1", "", 409),
        ("DELETE /kv/a/b%20c?if_revision=2", "", 409),
        ("PUT /kv/a?lease=7", "", 404),
        ("GET /kv/a", "", 404),
        ("POST /leases?ttl_seconds=0", "", 400),
        ("POST /leases?ttl_seconds=18446744073709551615", "", 400),
        ("PUT /leases/7", "", 404),
        ("GET /watch", "", 400),
        ("GET /watch?after=2", "", 410),
        ("GET /admin/backup", "", 404),
    ] {
        assert_eq!(cluster.host.call(0, request, body).status, status, "{request:.40}");
    }
    let page = cluster.host.call(0, "GET /kv", "").ok();
    assert!(page["revision"] == 1 && page["records"][0]["key"] == "a/b c");
}

#[test]
fn concurrent_swaps_lose_no_increment() {
    let cluster = Cluster::new().started();
    let host = &cluster.host;
    host.call(0, "PUT /kv/count", "0").ok();
    let increment = |at| loop {
        let old = host.call(at, "GET /kv/count", "").ok();
        let count: u64 = old["value"].as_str().and_then(|it| it.parse().ok()).expect("a number");
        let request = format!("PUT /kv/count?if_revision={}", old["revision"]);
        let response = host.call(at, &request, &(count + 1).to_string());
        if response.status != 409 {
            return response.ok();
        }
    };
    thread::scope(|scope| {
        for at in 0..3 {
            scope.spawn(move || (0..10).map(|_| increment(at)).collect::<Vec<_>>());
        }
    });
    assert_eq!(host.call(1, "GET /kv/count", "").ok()["value"], "30");
}

#[test]
fn admin_routes_need_the_token_and_are_off_without_one() {
    let mut cluster = alone();
    let statuses = |host: &Host, token: &str| {
        ["GET /admin/backup", "POST /admin/remove?url=x", "POST /admin/transfer-leadership?url=x"]
            .map(|request| host.try_admin(0, request, token).expect("a response").status)
    };
    assert_eq!(statuses(&cluster.host, TOKEN), [200, 400, 400]);
    let refusal = cluster.host.admin(0, &format!("POST /admin/remove?url={}", cluster.url(1))).text();
    assert!(refusal.contains("/status lists them"), "{refusal}");
    for token in ["", &TOKEN[..16], &TOKEN.replace('s', "z")] {
        assert_eq!(statuses(&cluster.host, token), [401; 3]);
    }
    cluster.stop(0);
    cluster.environment.retain(|(name, _)| *name != "KV_ADMIN_TOKEN");
    cluster.start(&[0]);
    assert_eq!(statuses(&cluster.host, ""), [403; 3]);
}

#[test]
fn each_token_works_only_at_its_own_port() {
    const OF_PEER_PORT: &str = "the-token-of-raftring-ctl";
    let mut cluster = alone();
    let at_peer_port = |host: &Host, token| {
        let socket = TcpStream::connect(format!("{}:2380", host.0)).expect("it listens");
        send(socket, "GET /operations/unknown", token, "").expect("a response").status
    };
    assert_eq!(at_peer_port(&cluster.host, TOKEN), 403);
    cluster.stop(0);
    cluster.environment.push(("RAFTRING_TOKEN", OF_PEER_PORT.to_owned()));
    cluster.start(&[0]);
    assert_eq!([TOKEN, OF_PEER_PORT].map(|token| at_peer_port(&cluster.host, token)), [401, 410]);
    assert_eq!(cluster.host.try_admin(0, "GET /admin/backup", OF_PEER_PORT).expect("a response").status, 401);
}

#[test]
#[ignore = "long"]
fn stalled_clients_are_limited_and_dropped_and_probes_still_work() {
    let mut cluster = Cluster::new();
    cluster.environment.extend([("KV_MEMBERS", cluster.url(0)), ("KV_TIMEOUT_MS", "100".to_owned())]);
    cluster.limits = "ulimit -n 1024";
    cluster.start(&[0]);
    let mut sockets: Vec<_> = (0..600).map(|_| cluster.host.connect(0).expect("a connection")).collect();
    sockets[0].write_all(b"PUT /kv/a HTTP/1.1\r\ncontent-length: 2\r\n\r\n1").expect("room");
    cluster.host.admin(0, "GET /livez").ok();
    let descriptors = fs::read_dir(format!("/proc/{}/fd", cluster.process(0).id())).expect("it runs").count();
    assert!(descriptors < 600, "{descriptors}");
    let [without_body, without_head] = [0, 1].map(|at| {
        let mut text = String::new();
        sockets[at].read_to_string(&mut text).map(|_| text).expect("the server closes it")
    });
    assert!(without_body.starts_with("HTTP/1.1 504") && without_head.is_empty());
    assert_eq!(cluster.host.call(0, "GET /kv/a?stale=true", "").status, 404);
    assert!(cluster.log(0).contains("512 connections are open"));
}

#[test]
fn a_member_that_waits_for_the_others_has_probes_and_metrics_and_can_be_stopped() {
    let mut cluster = Cluster::new();
    cluster.spawn(0);
    let (host, missing) = (cluster.host, cluster.url(1));
    let ready = wait_for("the reason", || {
        host.try_admin(0, "GET /readyz", "").ok().filter(|response| response.text().contains(&missing))
    });
    assert_eq!([ready.status, host.admin(0, "GET /livez").status], [503, 200]);
    assert!(host.connect(0).is_err(), "clients try another member");
    assert!(host.admin(0, "GET /metrics").text().contains("kv_started 0"));
    cluster.stop(0);
    cluster.start(&[0, 1, 2]);
    assert!(host.admin(0, "GET /metrics").text().contains("raftring_member_log_bytes"));
}

#[test]
fn an_invalid_setting_is_named_and_prevents_a_restart() {
    for (name, value, message) in [
        ("KV_DIR", None, "KV_DIR: it is not set"),
        ("KV_MEMBERS", Some(" "), "KV_MEMBERS: it is empty"),
        ("KV_ADMIN_TOKEN", Some(""), "KV_ADMIN_TOKEN: it is empty"),
        ("KV_ADMIN_TOKEN", Some("short"), "KV_ADMIN_TOKEN: give 16"),
        ("RAFTRING_TOKEN", Some("short"), "RAFTRING_TOKEN: give 16"),
        ("KV_HISTORY_BYTES", Some("1"), "KV_HISTORY_BYTES: give"),
        ("KV_VOTES", Some("no"), "KV_VOTES: "),
        ("KV_ELECTION_TIMEOUT_MS", Some("1"), "KV_ELECTION_TIMEOUT_MS: give"),
        ("KV_TIMEOUT_MS", Some("1"), "KV_TIMEOUT_MS: give"),
        ("KV_LOG_BYTES", Some("1"), "KV_LOG_BYTES: give"),
        ("KV_CLUSTER", Some("two words"), "KV_CLUSTER: give"),
        ("KV_MEMBERS", Some("127.0.0.1:1"), "KV_MEMBERS: "),
        (
            "KV_URL",
            Some("https://127.0.0.1:1"),
            "KV_URL: https://127.0.0.1:1 needs a certificate: set KV_TLS_DIR",
        ),
        ("KV_PEER_LISTEN", Some("127.0.0.1:0"), "KV_PEER_LISTEN: give the port to which KV_URL leads"),
        ("KV_CLIENT_LISTEN", Some("8080"), "such as 127.0.0.1:8080"),
    ] {
        let cluster = Cluster::new();
        let mut command = cluster.command(0);
        command.env_remove(name).envs(value.map(|value| (name, value)));
        assert_eq!(Process::spawn(&mut command).wait().code(), Some(78), "{message}");
        assert!(cluster.log(0).contains(message), "{message}");
    }
}

#[test]
fn lines_have_priorities_only_in_the_journal() {
    let cluster = Cluster::new();
    let path = cluster.path("journal");
    let journal = fs::File::create(&path).expect("a file");
    let metadata = journal.metadata().expect("it is open");
    let mut command = cluster.command(0);
    command.env("JOURNAL_STREAM", format!("{}:{}", metadata.dev(), metadata.ino()));
    command.env("KV_UNKNOWN", "1").env_remove("KV_DIR");

    Process::spawn(&mut command).wait();
    assert!(!cluster.log(0).starts_with('<'), "{}", cluster.log(0));

    Process::spawn(command.stderr(journal)).wait();
    let lines = fs::read_to_string(path).expect("a file");
    assert_eq!(Vec::from_iter(lines.lines().map(|line| &line[..3])), ["<4>", "<3>"]);
}

#[test]
fn sighup_is_ignored() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    cluster.process(0).signal(Signal::HUP);
    cluster.host.call(0, "PUT /kv/a", "1").ok();
    cluster.stop(0);
}

#[test]
fn unknown_variables_get_a_warning_except_those_of_kubernetes() {
    let mut cluster = Cluster::of_one();
    let of_kubernetes =
        "KV_SERVICE_HOST KV_SERVICE_PORT_CLIENT KV_PORT KV_PORT_8080_TCP_ADDR KV_LB_SERVICE_HOST KV_LB_PORT";
    let names = of_kubernetes.split(' ').chain(["KV_VOTE", "KV_ADMIN_PORT", "KVM"]);
    cluster.environment.extend(names.map(|name| (name, "secret".to_owned())));
    cluster.start(&[0]);
    cluster.stop(0);
    let log = cluster.log(0);
    let warned = log.lines().filter_map(|line| line.split_once(" is not a setting")?.0.rsplit(' ').next());
    assert_eq!(warned.collect::<Vec<_>>(), ["KV_ADMIN_PORT", "KV_VOTE"]);
    assert!(!log.contains("secret"));
}

#[test]
fn an_address_may_have_a_host_name() {
    if ("localhost", 0).to_socket_addrs().is_err() {
        return skip(Need::Localhost, "localhost has no address");
    }
    let mut cluster = Cluster::of_one();
    cluster.environment.push(("KV_CLIENT_LISTEN", "localhost:0".to_owned()));
    cluster.start(&[0]);
    cluster.stop(0);
    assert!(cluster.log(0).contains("serving clients at 127.0.0.1:0"));
}

#[test]
fn the_version_needs_no_settings() {
    let output = Command::new(PROGRAM).arg("--version").output().expect("it starts");
    assert_eq!(output.stdout, concat!("raftring-service ", env!("CARGO_PKG_VERSION"), "\n").as_bytes());
}

#[test]
fn the_commands_that_run_sh_prints_work() {
    if Command::new("curl").arg("--version").output().is_err() {
        return skip(Need::Curl, "no curl");
    }
    let (host, dir) = (Host(own_host()), tempfile::tempdir().expect("a directory"));
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/run.sh"));
    script
        .arg(dir.path())
        .env("KV_PROGRAM", PROGRAM)
        .env("KV_HOST", host.0.to_string())
        .env("KV_TIMEOUT_MS", "60000");
    let mut script = Process::spawn(script.stdout(Stdio::piped()));
    let lines = BufReader::new(script.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let commands = lines.take_while(|line| !line.starts_with("Ctrl-C")).filter(|line| line.starts_with("  "));
    let commands = commands.collect::<Vec<_>>().join("\n").replace("curl ", "curl -fsS --noproxy '*' ");
    let output = Command::new("bash").args(["-ec", &commands]).current_dir(&dir).output().expect("it starts");
    script.signal(Signal::TERM);
    assert!(script.wait().success() && host.connect(2).is_err());
    assert!(output.status.success(), "{output:?}");
    assert!(
        output.stdout.ends_with(br#"{"key":"greeting","value":"hi","revision":2,"lease":null}"#),
        "{output:?}"
    );
}

#[test]
fn the_metrics_keep_their_names() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    assert_eq!(cluster.gauge(0, "kv_started"), 1);
    assert_eq!(cluster.gauge(0, "kv_watches"), 0);
    assert!(cluster.gauge(0, "kv_watches_max") > 0);
}
