//! Failures, and the procedures of `member/docs/operations.md`.

use std::net::TcpListener;
use std::time::{Duration, Instant};
use std::{fs, thread};

use raftring_testkit::{Process, assert_private, wait_for};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustix::process::Signal;
use serde_json::json;

use crate::cluster::{Cluster, send};
use crate::load::{Load, assert_has};

#[test]
fn a_killed_leader_loses_no_write_and_a_watch_misses_none() {
    let mut cluster = Cluster::new().started();
    let (load, leader) = (Load::start(&cluster.host), cluster.leader(0));
    load.go_on();
    let mut watched = cluster.host.watch(leader, 0, 1);
    load.exclude(Some(leader));
    cluster.kill(leader);
    load.go_on();
    let (keys, _) = load.finish();

    let other = (leader + 1) % 3;
    let records = cluster.host.list(other);
    assert_has(&records, &keys);
    watched.extend(cluster.host.watch(other, watched.len() as u64, records.len() - watched.len()));
    watched.sort_by_key(|record| record["key"].as_str().map(str::to_owned));
    assert_eq!(watched, records);
    wait_for("the loss to show", || (cluster.status(other)["can_lose_voter"] == false).then_some(()));
    cluster.start(&[leader]);
    assert_eq!(cluster.host.list(leader), records);
}

#[test]
fn a_rolling_restart_fails_no_write() {
    restart_each_under_load(&mut Cluster::new().started());
}

/// No write may fail, and each member must have all of them.
pub(crate) fn restart_each_under_load(cluster: &mut Cluster) {
    let (load, leader) = (Load::start(&cluster.host), cluster.leader(0));
    for at in (leader..leader + 3).map(|at| at % 3) {
        load.go_on();
        wait_for("all voters", || (cluster.status(at)["can_lose_voter"] == true).then_some(()));
        load.exclude(Some(at));
        cluster.stop(at);
        load.go_on();
        cluster.start(&[at]);
        load.exclude(None);
    }
    let (keys, failures) = load.finish();
    assert_eq!(failures, [""; 0]);
    for at in 0..3 {
        let records = cluster.host.list(at);
        assert_has(&records, &keys);
        assert_eq!(records.len(), keys.len());
    }
}

#[test]
fn after_sigterm_readiness_fails_while_clients_are_served() {
    let mut cluster = Cluster::new();
    cluster.environment.extend([("KV_MEMBERS", cluster.url(0)), ("KV_DRAIN_MS", "600000".to_owned())]);
    cluster.start(&[0]);
    cluster.process(0).signal(Signal::TERM);
    wait_for("the signal", || cluster.host.admin(0, "GET /readyz").text().contains("stopping").then_some(()));
    cluster.host.call(0, "PUT /kv/a", "").ok();
}

#[test]
fn a_voter_that_drains_does_not_count_and_its_peer_is_not_removed() {
    let mut cluster = Cluster::new();
    // The refusal must not wait for the timeout.
    cluster
        .environment
        .extend([("KV_DRAIN_MS", "600000".to_owned()), ("KV_TIMEOUT_MS", "3600000".to_owned())]);
    let mut cluster = cluster.started();
    let all_say = |cluster: &Cluster, can: bool| (0..3).all(|at| cluster.status(at)["can_lose_voter"] == can);
    wait_for("a healthy cluster", || all_say(&cluster, true).then_some(()));
    cluster.process(2).signal(Signal::TERM);
    wait_for("the signal", || cluster.host.admin(2, "GET /readyz").text().contains("stopping").then_some(()));
    wait_for("the drain to show", || all_say(&cluster, false).then_some(()));
    let refused = cluster.host.admin(0, &format!("POST /admin/remove?url={}", cluster.url(1)));
    assert!(refused.status == 503 && refused.text().contains("no majority"), "{}", refused.text());
    cluster.host.admin(0, &format!("POST /admin/cancel-removal?url={}", cluster.url(1))).ok();
    assert_eq!(cluster.status(0)["leaving"], json!([]));
    cluster.host.call(2, "PUT /kv/a", "").ok();
}

#[test]
fn the_database_is_not_touched_while_the_directory_is_locked() {
    let mut cluster = Cluster::of_one();
    let directory = fs::create_dir(cluster.directory(0)).and_then(|()| fs::File::open(cluster.directory(0)));
    let directory = directory.expect("a directory");
    directory.lock().expect("a lock");
    cluster.spawn(0);
    assert!(!cluster.wait(0).success());
    assert!(cluster.log(0).contains("the directory is in use"), "{}", cluster.log(0));
    assert_eq!(fs::read_dir(cluster.directory(0)).expect("a directory").count(), 0);
}

#[test]
fn a_member_whose_client_port_is_taken_exits_before_it_joins() {
    let cluster = Cluster::of_one();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut command = cluster.command(0);
    command.env("KV_CLIENT_LISTEN", taken.local_addr().expect("an address").to_string());
    assert_eq!(Process::spawn(&mut command).wait().code(), Some(1));
    assert!(cluster.log(0).contains("or correct KV_CLIENT_LISTEN"), "{}", cluster.log(0));
    assert!(!cluster.directory(0).exists());
}

#[test]
fn a_stop_answers_watches_and_waits_for_open_connections() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    let [watch, write] = [0, 0].map(|at| cluster.host.connect(at).expect("it listens"));
    cluster.process(0).signal(Signal::TERM);
    wait_for("the port to close", || cluster.host.connect(0).err());
    assert_eq!(send(watch, "GET /watch?after=0", "", "").expect("a response").ok()["records"], json!([]));
    send(write, "PUT /kv/a", "", "").expect("a response").ok();
    assert!(cluster.wait(0).success());
}

#[test]
fn a_backup_under_writes_starts_a_new_cluster_and_a_damaged_one_does_not() {
    let old = Cluster::new().started();
    let lease = old.host.call(0, "POST /leases?ttl_seconds=3600", "").ok()["lease"].clone();
    old.host.call(0, &format!("PUT /kv/leased?lease={lease}"), "").ok();
    // More than one chunk of the response.
    for number in 0..10 {
        old.host.call(0, &format!("PUT /kv/large-{number}"), &"x".repeat(60_000)).ok();
    }
    let load = Load::start(&old.host);
    let keys = load.go_on();
    let backup = old.host.admin((old.leader(0) + 1) % 3, "GET /admin/backup");
    assert_eq!(backup.status, 200, "{}", backup.text());
    load.go_on();
    assert_eq!(load.finish().1, [""; 0]);
    let mut expected = old.host.list(0);
    let lost = old.host.call(0, "PUT /kv/lost", "").ok()["revision"].as_u64().expect("a revision");
    drop(old);

    let mut new = Cluster::new();
    let restore = |new: &Cluster, bytes: &[u8]| {
        let path = new.path("backup");
        let file = fs::write(&path, bytes).and_then(|()| fs::File::open(&path)).expect("a file");
        new.command(1).arg("restore").stdin(file).status().expect("it starts").success()
    };
    let (whole, mut changed) = (&backup.body[..], backup.body.clone());
    changed[whole.len() / 2] ^= 1;
    for damaged in [&[], &whole[..whole.len() / 2], &whole[..whole.len() - 1], &changed, b"{\"error\":1}"] {
        assert!(!restore(&new, damaged), "{} bytes", damaged.len());
    }
    new.spawn(1);
    assert!(!new.wait(1).success() && new.log(1).contains("restore again"), "{}", new.log(1));
    assert!(restore(&new, whole));
    assert!(!restore(&new, whole), "the directory is not empty");
    new.start(&[0, 1, 2]);

    let revision =
        new.host.list(0).iter().filter_map(|record| record["revision"].as_u64()).max().expect("a key");
    expected.retain(|record| record["revision"].as_u64() <= Some(revision));
    assert_has(&expected, &keys);
    for at in 0..3 {
        assert_eq!(new.host.list(at), expected);
    }
    // Leases, revisions and watches go on.
    let next = new.host.call(0, "POST /leases?ttl_seconds=3600", "").ok();
    assert!(next["lease"].as_u64() > lease.as_u64());
    new.host.call(2, &format!("DELETE /leases/{lease}"), "").ok();
    let deletion = &new.host.watch(0, revision - 1, 2)[1];
    assert!(deletion["key"] == "leased" && deletion["value"].is_null(), "{deletion}");
    // What the old cluster gave out after the backup is not given out again.
    assert!(lost > revision && deletion["revision"].as_u64() > Some(lost));
    (0..3).for_each(|_| _ = new.host.call(0, "PUT /kv/new", "").ok());
    for after in [revision + 1, lost] {
        assert_eq!(new.host.call(1, &format!("GET /watch?after={after}"), "").status, 410);
    }
}

#[test]
fn a_lease_outlasts_an_outage_and_then_expires() {
    const TTL: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::new();
    // A slow machine may need another try to stop the cluster before the lease expires.
    let revision = wait_for("an outage within the TTL", || {
        cluster.start(&[0, 1, 2]);
        let granted = Instant::now();
        let lease = &cluster.host.call(0, "POST /leases?ttl_seconds=3", "").ok()["lease"];
        let put = cluster.host.call(1, &format!("PUT /kv/lock?lease={lease}"), "");
        cluster.kill_all();
        (granted.elapsed() < TTL).then(|| put.ok()["revision"].as_u64().expect("a revision"))
    });
    // The election must be much shorter than the TTL, or the test would pass without a grace period.
    cluster.environment.push(("KV_ELECTION_TIMEOUT_MS", "300".to_owned()));
    cluster.spawn(1);
    thread::sleep(TTL);
    let restarted = Instant::now();
    cluster.start(&[2]);
    wait_for("the client port", || cluster.host.connect(1).ok());
    let change = &cluster.host.watch(1, revision, 1)[0];
    assert!(restarted.elapsed() >= TTL, "the client had no time to renew");
    assert!(change["key"] == "lock" && change["value"].is_null(), "{change}");
}

#[test]
fn watches_and_leases_continue_at_a_member_that_receives_a_snapshot() {
    let mut cluster = Cluster::new();
    cluster.environment.push(("KV_LOG_BYTES", "4096".to_owned()));
    let mut cluster = cluster.started();
    let host = cluster.host;
    let lease = &host.call(0, "POST /leases?ttl_seconds=3600", "").ok()["lease"];
    host.call(0, "PUT /kv/deleted", "").ok();
    assert_eq!(host.watch(2, 0, 1)[0]["key"], "deleted");

    let mut revision = 3;
    cluster.stop(2);
    host.call(0, "DELETE /kv/deleted", "").ok();
    host.call(0, &format!("PUT /kv/leased?lease={lease}"), "").ok();
    // The leader keeps the log for a member until that has been silent for a while.
    wait_for("a snapshot", || {
        thread::sleep(Duration::from_millis(1_500));
        for _ in 0..20 {
            revision += 1;
            host.call(0, "PUT /kv/filler", &"x".repeat(1_000)).ok();
        }
        // A write that arrives as soon as the port is open must not meet the snapshot.
        cluster.spawn(2);
        let socket = wait_for("the client port", || host.connect(2).ok());
        send(socket, "PUT /kv/filler", "", "").expect("a response").ok();
        revision += 1;
        let metrics = host.admin(2, "GET /metrics").text();
        let is_success =
            |line: &str| line.starts_with("etcd_network_snapshot_receive_success") && !line.ends_with(" 0");
        if metrics.lines().any(is_success) {
            return Some(());
        }
        cluster.stop(2);
        None
    });
    assert_eq!(host.watch(2, 1, revision - 1), host.watch(0, 1, revision - 1));
    host.call(2, &format!("DELETE /leases/{lease}"), "").ok();
    assert_eq!(host.list(2).iter().map(|record| &record["key"]).collect::<Vec<_>>(), ["filler"]);
}

#[test]
fn members_are_added_and_removed_and_a_replica_reads_without_a_majority() {
    let mut cluster = Cluster::new().started();
    let host = cluster.host;
    host.call(0, "PUT /kv/a", "1").ok();
    cluster.start(&[3]);
    assert_eq!(cluster.status(3)["voters"], json!([0, 1, 2, 3].map(|at| cluster.url(at))));
    host.admin(0, &format!("POST /admin/transfer-leadership?url={}", cluster.url(3))).ok();
    assert_eq!(cluster.leader(0), 3);
    host.admin(0, &format!("POST /admin/remove?url={}", cluster.url(3))).ok();
    // The status 0 keeps a supervisor from restarting it, also after a reboot.
    assert!(cluster.wait(3).success() && cluster.log(3).contains("was removed"));
    cluster.spawn(3);
    assert!(cluster.wait(3).success());
    assert_eq!(host.admin(0, "POST /admin/remove?url=nonsense").status, 400);

    cluster.lose_disk(3);
    cluster.environment.push(("KV_VOTES", "false".to_owned()));
    cluster.start(&[3]);
    assert_eq!(cluster.status(3)["replicas"], json!([cluster.url(3)]));
    host.call(3, "PUT /kv/a", "2").ok();
    for at in 0..3 {
        cluster.kill(at);
    }
    assert_eq!(host.call(3, "GET /kv/a?stale=true", "").ok()["value"], "2");
    cluster.environment.push(("KV_TIMEOUT_MS", "100".to_owned()));
    cluster.stop(3);
    cluster.spawn(3);
    let read = wait_for("the client port", || host.try_call(3, "GET /kv/a?stale=true", "").ok());
    assert_eq!(read.ok()["value"], "2");
    assert_eq!([host.admin(3, "GET /livez").status, host.admin(3, "GET /readyz").status], [200, 503]);
}

#[test]
fn a_cluster_is_recovered_from_one_directory() {
    let mut cluster = Cluster::new().started();
    cluster.host.call(1, "PUT /kv/a", "1").ok();
    cluster.stop(1);
    for at in [0, 2] {
        cluster.lose_disk(at);
    }
    let _ = raftring_member::recover(cluster.directory(1), &cluster.url(1)).expect("it has data");
    cluster.start(&[1]);
    cluster.start(&[0, 2]);
    assert_eq!(cluster.host.call(2, "GET /kv/a", "").ok()["value"], "1");
    // The former cluster may have gone on without that directory.
    assert!(cluster.host.call(0, "PUT /kv/b", "").ok()["revision"].as_u64() > Some(1 << 40));
    assert_eq!(cluster.host.call(2, "GET /watch?after=2", "").status, 410);
}

fn add_certificates(cluster: &mut Cluster) {
    let key = || KeyPair::generate().expect("a key");
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let (authority, key) = (CertifiedIssuer::self_signed(authority, key()).expect("an authority"), key());
    let hosts =
        CertificateParams::new([cluster.host.0.to_string(), "127.0.0.1".to_owned()]).expect("addresses");
    let certificate = hosts.signed_by(&key, &authority).expect("a certificate");
    for (name, text) in
        [("tls.crt", certificate.pem()), ("tls.key", key.serialize_pem()), ("ca.crt", authority.pem())]
    {
        fs::write(cluster.path(name), text).expect("a file");
    }
    cluster.environment.push(("KV_TLS_DIR", cluster.root().display().to_string()));
    cluster.environment.push(("RAFTRING_PLAINTEXT", "allow".to_owned()));
}

#[test]
fn a_member_with_data_takes_certificates_at_its_http_url() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    cluster.host.call(0, "PUT /kv/a", "1").ok();
    cluster.stop(0);
    add_certificates(&mut cluster);
    cluster.start(&[0]);
    assert_eq!(cluster.host.call(0, "GET /kv/a", "").ok()["value"], "1");
}

#[test]
fn members_use_tls() {
    let mut cluster = Cluster::new();
    add_certificates(&mut cluster);
    cluster.scheme = "https";
    cluster.start(&[0, 1, 2]);
    cluster.host.call(0, "PUT /kv/a", "1").ok();
    assert_eq!(cluster.host.call(1, "GET /kv/a", "").ok()["value"], "1");
}

#[test]
fn other_users_cannot_read_the_data() {
    let mut cluster = Cluster::of_one();
    cluster.start(&[0]);
    assert!(assert_private(cluster.directory(0)) > 1);
    assert_eq!(assert_private(cluster.directory(0).join("kv.redb")), 1);
}
