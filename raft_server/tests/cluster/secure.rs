//! Clusters with certificates for members and clients.

use std::fs;
use std::process::Command;

use raftring_testkit::wait_until;

use crate::certificates::Certificates;
use crate::cluster::Cluster;
use crate::door::Door;
use crate::etcdctl;
use crate::keys;
use crate::member::Kind::{Etcd, Raftring};
use crate::member::Member;
use crate::tell::tell;

/// Goal: members of both kinds and their clients check certificates, with each kind leading, and new ones need no
/// restart.
///
/// Method: etcdctl and clients of the HTTP API write through each member. Another client has no certificate; the log
/// says so once.
#[test]
#[ignore = "long"]
fn members_and_clients_check_each_others_certificates() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::new(&[Etcd, Raftring, Raftring], &[]);
    let certificates = cluster.certify();
    for member in &mut cluster.members {
        member.secure_peers();
        member.secure_clients(&certificates);
    }
    cluster.introduce();
    cluster.start_all();
    for leader in [0, 1] {
        cluster.move_leader(leader);
        write_through_all(&cluster, &format!("led-by-{leader}"));
    }

    let uncertified = Door::new(Raftring, cluster[1].client).with_tls(certificates.client(false));
    for _ in 0..3 {
        uncertified.another().page("/status").expect_err("it has no certificate");
    }
    wait_until("a line about the client", || lines(&cluster, 1, "sent no certificate") == 1);

    certificates.renew();
    wait_until("the new certificate for members", || {
        lines(&cluster, 1, "certificates for members were reloaded") > 0
    });
    cluster[2].kill();
    cluster.wait_for_leader();
    cluster[2].start();
    cluster.wait_for_leader();
    write_through_all(&cluster, "renewed");
    let renewals = || lines(&cluster, 1, "certificate for clients was reloaded");
    wait_until("the new certificate for clients", || cluster[1].door().status().is_ok() && renewals() > 0);
    assert_eq!(renewals(), 1);
    assert_eq!(lines(&cluster, 1, "sent no certificate"), 1);
    tell(format!("{} keys are on all", keys::assert_same_on_all(&mut cluster)));
}

/// Goal: `--peer-auto-tls` means the same for members of both kinds.
#[test]
fn members_with_certificates_of_their_own_making_are_one_cluster() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::new(&[Etcd, Raftring, Raftring], &["--peer-auto-tls"]);
    cluster.members.iter_mut().for_each(Member::secure_peers);
    cluster.introduce();
    cluster.start_all();
    for leader in [0, 1] {
        cluster.move_leader(leader);
        write_through_all(&cluster, &format!("led-by-{leader}"));
    }
}

/// Goal: a running cluster goes from http to https, one member after another.
///
/// Method: the steps of the README. Each member is started again with a second URL; then `etcdctl member update` tells
/// the others of it; then each is started again without the first one. The flags for its first start stay.
#[test]
#[ignore = "long"]
fn a_running_cluster_changes_to_https_member_by_member() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::new(&[Etcd, Raftring, Raftring], &[]);
    for member in cluster.of(Raftring) {
        cluster[member].advertises = false;
    }
    cluster.start_all();
    cluster.wait_for_leader();
    let certificates = cluster.certify();
    for member in 0..3 {
        let (plain, secure) = (cluster[member].peer_url(), cluster[member].second_peer_url());
        cluster[member].listen = Some(format!("{plain},{secure}"));
        cluster[member].flags.extend(certificates.flags());
        restart(&mut cluster, member);
        write_through_all(&cluster, &format!("both-{member}"));
    }
    for member in 0..3 {
        let (id, secure) = (format!("{:x}", cluster.id(member)), cluster[member].second_peer_url());
        let asked = &cluster[0];
        let updated = asked.door().despite_an_election(|| {
            etcdctl::etcdctl(asked, &["member", "update", &id, "--peer-urls", &secure])
        });
        assert!(updated.expect("it is updated").contains("updated"));
        write_through_all(&cluster, &format!("updated-{member}"));
    }
    for member in 0..3 {
        cluster[member].listen = Some(cluster[member].second_peer_url());
        restart(&mut cluster, member);
        write_through_all(&cluster, &format!("secure-{member}"));
    }
    for leader in [1, 0] {
        cluster.move_leader(leader);
    }
    tell(format!("{} keys are on all", keys::assert_same_on_all(&mut cluster)));
}

fn restart(cluster: &mut Cluster, member: usize) {
    cluster[member].terminate();
    cluster.wait_for_leader();
    cluster[member].start();
    cluster.wait_for_leader();
}

/// Each member takes a write, which an etcd has then, too.
fn write_through_all(cluster: &Cluster, key: &str) {
    for member in &cluster.members {
        let key = format!("{key}-{}", member.name);
        member.door().write(&key, "value").expect("it is written");
        assert_eq!(etcdctl::get(&cluster[0], &key), Ok("value".to_owned()));
    }
}

/// How many lines of a member's log have this text.
fn lines(cluster: &Cluster, member: usize, text: &str) -> usize {
    cluster[member].log().lines().filter(|line| line.contains(text)).count()
}

/// Goal: flags that contradict each other end the start with one line that names the flag and the cure, before there
/// is a data directory.
#[test]
fn flags_for_certificates_that_cannot_work_are_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let certificates = Certificates::new(folder.path(), []);
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| certificates.file(name));
    let data = folder.path().join("data");
    let peers = format!("--peer-cert-file={cert} --peer-key-file={key}");
    let clients = format!("--cert-file={cert} --key-file={key}");
    // The advice repeats this path, which must be taken neither for a setting nor for a flag.
    let der = certificates.file("`cert_file`--peer-ca.der");
    fs::write(&der, [0x30, 0]).expect("a file");
    let convert = format!("-in {der} -out");
    for (flags, said) in [
        (format!("{peers} --peer-trusted-ca-file={der}"), convert.as_str()),
        (format!("{clients} --trusted-ca-file={der}"), convert.as_str()),
        (
            format!("--peer-cert-file={cert}"),
            "--peer-cert-file: the private key is missing: give --peer-key-file",
        ),
        (format!("--key-file={key}"), "--key-file: the certificate is missing: give --cert-file"),
        (format!("--peer-trusted-ca-file={ca}"), "--peer-trusted-ca-file: it needs a certificate"),
        ("--client-cert-auth".to_owned(), "--client-cert-auth: it needs a certificate"),
        (
            "--peer-auto-tls --peer-client-cert-auth".to_owned(),
            "--peer-client-cert-auth: it needs a certificate",
        ),
        ("--listen-peer-urls=https://127.0.0.1:1".to_owned(), "give --peer-cert-file and --peer-key-file"),
        ("--listen-client-urls=https://127.0.0.1:1".to_owned(), "give --cert-file and --key-file"),
        (
            "--initial-cluster=default=http://127.0.0.1:2380,b=https://127.0.0.1:1".to_owned(),
            "--initial-cluster: https://127.0.0.1:1 needs a certificate",
        ),
        (
            format!("--peer-cert-file={ca}.old --peer-key-file={key}"),
            "ca.pem.old): the file does not exist: create it, or correct the path",
        ),
        (format!("--peer-cert-file={key} --peer-key-file={cert}"), "--peer-cert-file ("),
        (format!("--cert-file={ca} --key-file={key}"), "--key-file ("),
        (format!("{clients} --trusted-ca-file={key}"), "--trusted-ca-file ("),
        (format!("{peers} --peer-client-cert-file={cert}"), "--peer-client-key-file"),
        (
            format!(
                "{peers} --peer-trusted-ca-file={ca} --peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b"
            ),
            "--peer-cert-allowed-cn: not together with --peer-cert-allowed-hostname",
        ),
        (format!("{peers} --cipher-suites=TLS_NONE"), "--cipher-suites: `TLS_NONE` is not supported"),
        ("--cipher-suites=TLS_NONE --tls-min-version=TLS1.3".to_owned(), "--tls-min-version"),
        (
            format!("--listen-peer-urls=http://127.0.0.1:1,https://127.0.0.1:1 {peers}"),
            "has the address of another URL",
        ),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft_server"));
        let ended = command.arg("--data-dir").arg(&data).args(flags.split(' ')).output().expect("it runs");
        let log = String::from_utf8_lossy(&ended.stderr);
        assert_eq!((ended.status.code(), log.lines().count()), (Some(1), 1), "{flags}: {log}");
        assert!(log.contains(said), "{flags}: {log}");
        assert!(fs::metadata(&data).is_err(), "{flags}: it has written something");
        println!("{}", log.trim_end());
    }
}
