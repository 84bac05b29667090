//! Our member and a real etcd, with mutual TLS. More of it is in `probing` and `snapshot`, which the tests without TLS
//! share.

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Config, DialError, Event, TlsError, Via};
use raftring_testkit::{PATIENCE, wait_until};

use super::wrong;
use crate::common::tls::{Authority, Files};
use crate::etcd::cluster::{Cluster, LEADER_TIMEOUT, key, value};
use crate::etcd::member::Member;
use crate::etcd::server;

/// Goal: etcd leads over posts alone and over streams, and follows our member.
///
/// Method: etcd is added as a member without streams first. At last our member sends appends of a later term, as a
/// leader does.
#[test]
#[ignore = "long"]
fn writes_succeed_with_each_side_leading() {
    if server::is_missing() {
        return;
    }
    let mut cluster = Cluster::secure(&Authority::new());
    cluster.etcd.start();
    let member = Member::start(&cluster.us, &cluster.follower, |config| cluster.configure(config));
    member.transport().add_remote(cluster.etcd_id, [cluster.etcd.url()]).expect("a valid remote");
    cluster.etcd.put_until_it_works("posted", "put", LEADER_TIMEOUT);
    assert!(cluster.follower.lock().expect("no panic").tally.entries(Via::Pipeline) > 0);
    member.stop();

    cluster.start_ours(|_| ());
    cluster.wait_for_streams(0);
    cluster.etcd.put_until_it_works("streamed", "put", LEADER_TIMEOUT);
    cluster.put_all(0..50);
    cluster.assert_arrived(0..50);
    assert_eq!(cluster.etcd.get(&key(49)), Ok(value(49)));

    lead(&cluster, "leader", "raftring");
    cluster.finish();
}

/// Puts a key as the leader of the next term, and waits until etcd serves it.
fn lead(cluster: &Cluster, key: &str, value: &str) {
    let (index, log_term, term) = {
        let follower = cluster.application().follower();
        let last = follower.log.last().expect("an entry");
        (last.entry.index(), last.entry.term(), follower.term() + 1)
    };
    // Everything up to `index` is committed, because etcd is the only other member and has it.
    let append = |index: u64, log_term: u64| Message {
        r#type: Some(MessageType::MsgApp as i32),
        to: Some(cluster.etcd_id.0),
        from: Some(cluster.us.id.0),
        term: Some(term),
        log_term: Some(log_term),
        index: Some(index),
        commit: Some(index),
        ..Message::default()
    };
    let entry = Entry {
        term: Some(term),
        index: Some(index + 1),
        data: Some(put(key, value).into()),
        ..Entry::default()
    };
    cluster.application().send(vec![Message { entries: vec![entry], ..append(index, log_term) }]);
    let get = ["get", "--consistency", "s", "--print-value-only", key];
    wait_until("etcd has applied our entry", || {
        cluster.application().send(vec![append(index + 1, term)]);
        let got = cluster.etcd.etcdctl(&get, PATIENCE);
        got.is_ok_and(|got| got.trim_end() == value)
    });
}

/// An `InternalRaftRequest` of etcd with an id and a `PutRequest`, for texts below 128 bytes.
fn put(key: &str, value: &str) -> Vec<u8> {
    let field = |tag: u8, bytes: &[u8]| [&[tag, bytes.len() as u8], bytes].concat();
    let request = [field(0x0a, key.as_bytes()), field(0x12, value.as_bytes())].concat();
    [vec![0x08, 1], field(0x22, &request)].concat()
}

/// Goal: the older version of TLS works in both directions, which has other records.
///
/// Method: our member supports only a cipher suite of TLS 1.2.
#[test]
#[ignore = "long"]
fn writes_succeed_with_tls_1_2() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::secure(&Authority::new()).started(|config| {
        let tls = config.tls.as_mut().expect("a cluster with TLS");
        tls.cipher_suites = vec!["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256".to_owned()];
    });
    cluster.put_all(0..100);
    cluster.assert_arrived(0..100);
    assert_eq!(cluster.etcd.get(&key(99)), Ok(value(99)));
    cluster.finish();
}

/// Goal: streams last when certificates are long, such as those of three authorities with keys of 4,096 bits.
///
/// Method: etcd's session ticket contains the certificates of its client, and spans two records here.
#[test]
#[ignore = "long"]
fn long_chains_of_certificates_work() {
    if server::is_missing() {
        return;
    }
    let root = Authority::new();
    let one = root.below("one");
    let two = one.below("two");
    let mut cluster = Cluster::secure(&root);
    let host = cluster.us.listen.ip().to_string();
    let (certificate, key) = two.certify(&[&host, "127.0.0.1"]);
    let files = cluster.files.as_ref().expect("a cluster with TLS");
    files.install(&([certificate, two.pem, one.pem].concat(), key));
    cluster.etcd.start();
    cluster.start_ours(|_| ());
    cluster.wait_for_streams(0);
    cluster.etcd.put_until_it_works("first", "put", LEADER_TIMEOUT);
    cluster.put_all(0..20);
    cluster.assert_arrived(0..20);
    assert_eq!(cluster.application().count(0, |event| matches!(event, Event::ReaderDown { .. })), 0);
    cluster.finish();
}

/// Goal: both sides name what is wrong with a certificate, and connect as soon as it is replaced.
///
/// Method: first our member has wrong certificates, then etcd, which reads its files for each handshake.
#[test]
#[ignore = "long"]
fn wrong_certificates_are_refused_until_they_are_replaced() {
    if server::is_missing() {
        return;
    }
    let authority = Authority::new();
    let mut cluster = Cluster::secure(&authority);
    cluster.etcd.flags.push("--peer-cert-allowed-cn=member".to_owned());
    cluster.etcd.start();
    let host = cluster.us.listen.ip().to_string();
    let (ours, right) = (Files::new(&authority, &[]), authority.certify(&[&host, "127.0.0.1"]));
    let adjust = |config: &mut Config| {
        let mut tls = ours.settings();
        tls.allowed_cn = vec!["member".to_owned()];
        config.tls = Some(tls);
    };
    for wrong in wrong::certificates(&authority, &host) {
        ours.install(&wrong.files);
        cluster.start_ours(adjust);
        wait_until("etcd refuses us as a client", || {
            saw(&cluster, |error| matches!(error, TlsError::Refused(_) | TlsError::Closed(_)))
        });
        wait_until("etcd logs why", || cluster.etcd.log().contains(wrong.logged));
        assert!(cluster.application().all_streams_up(0).is_none());
        ours.install(&right);
        cluster.member().transport().reload_tls().expect("the files are valid");
        cluster.wait_for_streams(0);
        cluster.stop_ours();
    }
    for wrong in wrong::certificates(&authority, &host) {
        let files = cluster.files.as_ref().expect("a cluster with TLS");
        files.install(&wrong.files);
        cluster.start_ours(adjust);
        wait_until("we refuse etcd", || {
            saw(&cluster, |error| matches!(error, TlsError::Certificate(why) if why.contains(wrong.reason)))
        });
        assert!(cluster.application().all_streams_up(0).is_none());
        cluster.files.as_ref().expect("a cluster with TLS").install(&right);
        cluster.wait_for_streams(0);
        cluster.stop_ours();
    }
}

/// True if such an error was reported both for a connection to etcd and for one from it.
fn saw(cluster: &Cluster, is: impl Fn(&TlsError) -> bool) -> bool {
    let application = cluster.application();
    application.count(
        0,
        |event| matches!(event, Event::DialFailed { error: DialError::Tls(error), .. } if is(error)),
    ) > 0
        && application.count(0, |event| matches!(event, Event::TlsFailed { error, .. } if is(error))) > 0
}
