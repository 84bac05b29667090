//! Members that reject each other.

use std::time::Instant;

use raftring::proto::handshake::{DialRefusal, Refusal};
use raftring::{ClusterId, DialError, Event, MemberId, Priority, SendError, StreamKind};
use raftring_testkit::{free_port, wait_until};

use super::cluster::{Cluster, LEADER_TIMEOUT};
use super::member::{Member, Who};
use super::server;

/// Goal: members of different clusters reject each other with errors that both understand, and the cluster is
/// not harmed.
///
/// Method: our member uses another cluster id, at the address and with the id of etcd's other member. After
/// some rejections in both directions the right member replaces it and the cluster starts working.
#[test]
fn members_of_different_clusters_reject_each_other() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::new();
    let other = Who { cluster: ClusterId(0x0bad), ..cluster.us };
    cluster.etcd.start();
    let unknown = Member::start(&other, &cluster.follower, |config| cluster.configure(config));
    unknown.transport().add_peer(cluster.etcd_id, [cluster.etcd.url()]).expect("a valid peer");
    wait_until("both streams are refused by etcd", || {
        StreamKind::ALL.into_iter().all(|kind| {
            dial_refused(&unknown, kind, |refusal| *refusal == DialRefusal::ClusterIdMismatch) > 0
        })
    });
    wait_until("etcd is refused", || {
        refused(&unknown, |refusal| *refusal == Refusal::ClusterIdMismatch) >= 5
    });
    assert_no_stream(&unknown);
    unknown.stop();
    assert_eq!(Refusal::ClusterIdMismatch.status(), 412);
    wait_until("etcd logs the reason", || {
        cluster.etcd.log().contains("request sent was ignored by remote peer due to cluster ID mismatch")
    });
    assert_comes_to_life(cluster);
}

/// Goal: a member that is not known (yet) is rejected with 404, and the cluster is not harmed.
///
/// Method: a member that does not know etcd runs at the address of etcd's other member, and one with an id
/// that etcd does not know dials it. Then the right member replaces them.
#[test]
fn members_that_do_not_know_each_other_reject_each_other() {
    if server::is_missing() {
        return;
    }
    let cluster = Cluster::new();
    cluster.etcd.start();
    let knows_nobody = Member::start(&cluster.us, &cluster.follower, |config| cluster.configure(config));
    let listen = free_port(cluster.us.listen.ip());
    let unknown = Who { id: MemberId(0x5757), listen, ..cluster.us };
    let unknown = Member::start(&unknown, &cluster.follower, |config| cluster.configure(config));
    unknown.transport().add_peer(cluster.etcd_id, [cluster.etcd.url()]).expect("a valid peer");
    wait_until("both our streams are refused by etcd, again and again", || {
        StreamKind::ALL.into_iter().all(|kind| {
            dial_refused(&unknown, kind, |refusal| *refusal == DialRefusal::PeerDoesNotKnowUs) >= 5
        })
    });
    wait_until("etcd is refused", || {
        refused(&knows_nobody, |refusal| *refusal == Refusal::SenderNotFound) >= 5
    });
    assert_eq!(Refusal::SenderNotFound.status(), 404);
    for member in [knows_nobody, unknown] {
        assert_no_stream(&member);
        member.stop();
    }
    assert!(cluster.etcd.log().contains("failed to find remote peer in cluster"), "and so etcd says");
    assert_comes_to_life(cluster);
}

fn dial_refused(member: &Member, of_kind: StreamKind, is: impl Fn(&DialRefusal) -> bool) -> usize {
    member.application.count(0, |event| {
        matches!(event, Event::DialFailed { kind, error: DialError::Refused(refusal), .. }
            if *kind == of_kind && is(refusal))
    })
}

fn refused(member: &Member, is: impl Fn(&Refusal) -> bool) -> usize {
    member.application.count(0, |event| matches!(event, Event::RequestRefused { refusal, .. } if is(refusal)))
}

fn assert_no_stream(member: &Member) {
    assert_eq!(member.application.count(0, |event| matches!(event, Event::StreamUp { .. })), 0);
    assert_eq!(member.transport().active_peers(), 0);
}

/// Starts the right member in place of the wrong one; the cluster must work.
fn assert_comes_to_life(mut cluster: Cluster) {
    assert!(cluster.etcd.is_running());
    let started = Instant::now();
    cluster.start_ours(|_| ());
    cluster.wait_for_streams(0);
    let own_message = cluster.member().transport().send_bytes(cluster.etcd_id, Priority::Urgent, "?");
    assert_eq!(own_message, Err(SendError::NoLink), "etcd takes no message of an engine");
    cluster.etcd.put_until_it_works("alive", "yes", LEADER_TIMEOUT);
    println!("the right member, and a put after {:?}", started.elapsed());
    cluster.put_all(0..10);
    cluster.assert_arrived(0..10);
    cluster.finish();
}
