//! Post requests and the effect of each response: the table of protocol section 10.1.

use raftring::internals::Counters as _;
use raftring::proto::handshake::Precondition;
use raftring::raftpb::{Message, MessageType};
use raftring::{DropReason, Event, MemberId, PostError, PostRefusal, SnapshotStatus};
use raftring_testkit::{PATIENCE, wait_until};

use super::setup::{Setup, apps, snapshot};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::scripted::Reply;
use crate::common::{Member, app, normalised};

/// `TestPipelineSend`, `TestPipelinePost`.
#[test]
fn a_post_request_is_the_one_that_go_sends_and_names_its_process() {
    let urls = ["http://10.0.0.1:2380", "http://10.0.0.2:2380"].map(str::to_owned);
    let advertise = |config: &mut raftring::Config| {
        config.peer_urls = urls.into();
        config.allow_plaintext = true;
    };
    let setup = Setup::start_with(advertise, |_| Reply::taken());
    assert_eq!(setup.send([app(7, 3)]).accepted, 1);
    setup.wait_for_posts(1);
    let post = setup.two.posts().remove(0);
    let (head, start) = post.head.split_once("X-Raftring-Start: ").expect("it names its process");
    assert!(u64::from_str_radix(start.trim_end(), 16).is_ok(), "{start}");
    assert_eq!(
        format!("{head}\r\n"),
        format!(
            "POST /raft HTTP/1.1\r\nHost: {}\r\nUser-Agent: Go-http-client/1.1\r\nContent-Length: {}\r\n\
             Content-Type: application/protobuf\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Min-Cluster-Version: 3.0.0\r\n\
             X-Peerurls: http://10.0.0.1:2380,http://10.0.0.2:2380\r\nX-Server-From: 1\r\n\
             X-Server-Version: 3.5.0\r\nAccept-Encoding: gzip\r\n\r\n",
            setup.two.address,
            post.body.len()
        )
    );
    assert_eq!(normalised(post.message), normalised(app(7, 3)));
    let transport = setup.one.transport();
    // This counter is updated last.
    wait_until("it is a success", || transport.leader_stats().followers[0].1.success_count() == 1);
    setup.wait_until_idle();
    assert_eq!((setup.failed(), setup.unreachable(), setup.snapshots()), (0, 0, (0, 0)));
    let metrics = transport.metrics().of(MemberId(2));
    assert_eq!((metrics.sent_bytes.get(), metrics.sent_failures.get()), (post.body.len() as u64, 0));
    let stats = transport.leader_stats();
    assert_eq!((stats.followers[0].1.success_count(), stats.followers[0].1.fail_count()), (1, 0));
    assert_eq!(transport.server_stats().sent.count, 1);
}

/// `TestPipelineSendFailed`: only appends count in the follower statistics.
#[test]
fn failed_posts_are_counted_and_failed_appends_appear_in_the_follower_statistics() {
    let setup = Setup::start(|_| Reply::status(500, "no"));
    setup.send(apps(3).chain([snapshot()]));
    wait_until("each is reported", || setup.failed() == 4);
    setup.wait_until_idle();
    let transport = setup.one.transport();
    let metrics = transport.metrics().of(MemberId(2));
    assert_eq!((metrics.sent_bytes.get(), metrics.sent_failures.get()), (0, 4));
    let stats = transport.leader_stats();
    assert_eq!((stats.followers[0].1.success_count(), stats.followers[0].1.fail_count()), (0, 3));
}

#[test]
fn a_large_message_is_posted_unchanged() {
    let setup = Setup::start(|_| Reply::taken());
    let mut message = app(1, 1);
    let data: Vec<u8> = (0..8 << 20).map(|n: u32| n as u8 ^ (n >> 13) as u8).collect();
    message.entries[0].data = Some(data.into());
    assert_eq!(setup.send([message.clone()]).accepted, 1);
    setup.wait_for_posts(1);
    assert_eq!(setup.two.posts()[0].message.entries, message.entries);
}

/// `TestPipelinePostBad`, `TestPipelineSendFailed`: failed messages are not posted again.
#[test]
fn every_response_but_204_is_a_failure_reported_once() {
    let refused = PostError::Refused;
    let status = |status| refused(PostRefusal::UnexpectedStatus(status));
    let other = |text: &str| refused(PostRefusal::Precondition(Precondition::Other(text.to_owned())));
    let foreign = "HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-Id: bad\r\n\r\n".to_owned();
    let from_proxy = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n".to_owned();
    let rows = [
        (Reply::status(200, "ok"), Some(status(200))),
        (Reply::status(201, "made"), Some(status(201))),
        (Reply::status(400, "error reading raft message"), Some(status(400))),
        (Reply::status(500, "error processing raft message"), Some(status(500))),
        (Reply::Say(from_proxy), Some(status(403))),
        (
            Reply::status(412, "incompatible version"),
            Some(refused(PostRefusal::Precondition(Precondition::IncompatibleVersion))),
        ),
        (
            Reply::status(412, "cluster ID mismatch"),
            Some(refused(PostRefusal::Precondition(Precondition::ClusterIdMismatch))),
        ),
        (Reply::status(412, "to field mismatch"), Some(other("to field mismatch"))),
        (
            Reply::SayAndClose("HTTP/1.1 412 X\r\nContent-Length: 99\r\n\r\nhalf".to_owned()),
            Some(other("half")),
        ),
        (
            Reply::Say(foreign),
            Some(refused(PostRefusal::ClusterIdMismatchInReply { theirs: "bad".to_owned() })),
        ),
        (Reply::SayAndClose("220 smtp ready\r\n\r\n".to_owned()), None),
        (Reply::SayAndClose("HTTP/1.1 204 No".to_owned()), None),
        (Reply::Close, None),
    ];
    for (reply, expected) in rows {
        let setup = Setup::start({
            let reply = reply.clone();
            move |_| reply.clone()
        });
        assert_eq!(setup.send(apps(1)).accepted, 1);
        wait_until("it is reported", || setup.failed() == 1 && setup.unreachable() == 1);
        let errors = setup.post_errors();
        assert_eq!(errors.len(), 1, "{reply:?}: {errors:?}");
        match expected {
            Some(expected) => assert_eq!(errors[0], expected),
            None => {
                assert!(
                    matches!(errors[0], PostError::Connection(_) | PostError::Malformed(_)),
                    "{errors:?}"
                );
            }
        }
        setup.wait_until_idle();
        assert_eq!(setup.two.count(), 1, "{reply:?}");
        assert!(!setup.application().saw(|event| matches!(event, Event::MemberRemoved { .. })));
    }
}

#[test]
fn interim_responses_are_skipped() {
    let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
    let with = |interim: String| {
        let taken = "HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-Id: 1a2b\r\n\r\n";
        let setup = Setup::start(move |_| Reply::Say(format!("{interim}{taken}")));
        assert_eq!(setup.send(apps(1)).accepted, 1);
        setup
    };
    let setup = with(format!("HTTP/1.1 100 Continue\r\n\r\n{hints}"));
    let transport = setup.one.transport();
    wait_until("it is a success", || transport.leader_stats().followers[0].1.success_count() == 1);
    assert_eq!(setup.failed(), 0);
    // Their number is limited, and 101 is not accepted.
    for interim in [hints.repeat(17), "HTTP/1.1 101 Switching Protocols\r\n\r\n".to_owned()] {
        let setup = with(interim);
        wait_until("it is a failure", || setup.failed() == 1);
        assert!(matches!(setup.post_errors()[..], [PostError::Malformed(_)]), "{:?}", setup.post_errors());
    }
}

#[test]
fn the_text_of_a_rejection_is_reported() {
    let setup = Setup::start(|_| Reply::status(400, "bad request: \x1b[2J"));
    assert_eq!(setup.send(apps(1)).accepted, 1);
    wait_until("it is reported", || setup.failed() == 1);
    assert_eq!(setup.post_errors(), [PostError::Refused(PostRefusal::UnexpectedStatus(400))]);
    let reported = |event: &Event| match event {
        Event::PostAnswered { peer, status, text } => {
            (peer.0, *status, &text[..]) == (2, 400, r"bad request: \x1b[2J")
        }
        _ => false,
    };
    assert!(setup.application().saw(reported));
}

/// `TestPipelinePostErrorc`, `TestTransportErrorc`: only a 403 to a post reports the removal, not one to a
/// dial.
#[test]
fn only_a_403_to_a_post_reports_our_removal() {
    let setup = Setup::start(|_| Reply::status(403, "removed"));
    setup.two.refuse_streams_with("403 Forbidden");
    let removed = |event: &Event| matches!(event, Event::MemberRemoved { by } if by.0 == 2);
    let dialled = |event: &Event| matches!(event, Event::DialFailed { .. });
    wait_until("both streams are refused", || {
        setup.application().events.lock().expect("no panic").iter().filter(|event| dialled(event)).count() > 4
    });
    assert!(!setup.application().saw(removed));
    setup.send(apps(1));
    wait_until("the removal is reported", || setup.application().saw(removed));
    assert_eq!(setup.post_errors(), [PostError::Refused(PostRefusal::MemberRemoved)]);
}

/// `TestPipelineKeepSendingWhenPostError`.
#[test]
fn every_message_is_posted_even_if_each_post_fails() {
    let setup = Setup::start(|_| Reply::Close);
    assert_eq!(setup.send(apps(50)).accepted, 50);
    wait_until("each is reported", || setup.failed() == 50 && setup.unreachable() == 50);
    assert_eq!(setup.two.count(), 50);
}

#[test]
fn each_message_to_a_peer_that_refuses_connections_is_counted_and_the_peer_is_reported() {
    let setup = Setup::start(|_| Reply::taken());
    let dead_endpoint = DeadEndpoint::refusing();
    setup.one.transport().update_peer(2, [dead_endpoint.url()]).expect("a valid URL");
    assert_eq!(setup.send(apps(10)).accepted, 10);
    wait_until("each is counted", || setup.failed() == 10 && setup.unreachable() > 0);
    assert!(setup.post_errors().iter().all(|error| matches!(error, PostError::Connection(_))));
    assert_eq!(setup.two.count(), 0);
}

/// After a failure the next URL of the peer is tried.
#[test]
fn the_next_url_is_used_after_a_failure() {
    let setup = Setup::start(|_| Reply::taken());
    let dead_endpoint = DeadEndpoint::refusing();
    setup.one.transport().update_peer(2, [dead_endpoint.url(), setup.two.url()]).expect("valid URLs");
    wait_until("one gets through", || {
        setup.send(apps(1));
        setup.two.count() > 0
    });
}

#[test]
fn each_posted_snapshot_is_reported_once() {
    let is_snapshot = |message: &Message| message.is(MessageType::MsgSnap);
    let setup = Setup::start(move |message| {
        if is_snapshot(message) && message.index() == 0 { Reply::taken() } else { Reply::status(500, "no") }
    });
    setup.send([snapshot()]);
    wait_until("it has arrived", || setup.snapshots() == (1, 0));
    setup.send([Message { index: Some(1), ..snapshot() }]);
    wait_until("it has failed", || setup.snapshots() == (1, 1));
    setup.send(apps(1));
    wait_until("other messages are reported as dropped", || setup.failed() == 2);
    setup.one.transport().cut_peer(2);
    assert_eq!(setup.send([snapshot()]).dropped, 1);
    wait_until("a snapshot to a cut peer is reported as failed", || setup.snapshots() == (1, 2));
    assert_eq!(setup.two.count(), 3);
}

/// A server that rejects a large body by its head responds and closes before reading it. The response must be
/// reported, not the broken connection.
#[test]
fn the_response_to_a_body_that_was_rejected_unread_is_reported() {
    let setup = Setup::start(|_| Reply::taken());
    let address = "127.0.0.1:0".parse().expect("an address");
    let three = Member::start(3, &setup.cores, address, |config| config.frames.frame_bytes_max = 64 << 10);
    setup.one.add(&three);
    let mut large = Message { to: Some(3), ..app(1, 1) };
    large.entries[0].data = Some(vec![0; 8 << 20].into());
    for _ in 0..5 {
        setup.send([large.clone()]);
    }
    wait_until("each is reported", || {
        setup.dropped(3, |reason| reason == DropReason::PostFailed) == 5 && setup.post_errors().len() == 5
    });
    let refused = PostError::Refused(PostRefusal::UnexpectedStatus(413));
    assert_eq!(setup.post_errors(), vec![refused; 5]);
    assert!(three.transport().stop().wait(PATIENCE));
}

/// Raft waits for a report about every snapshot, also to unknown members.
#[test]
fn a_snapshot_to_an_unknown_peer_is_reported_as_failed_once() {
    let setup = Setup::start(|_| Reply::taken());
    let to_unknown = || Message { to: Some(9), ..snapshot() };
    assert_eq!(setup.send([to_unknown(), Message { to: Some(9), ..app(1, 1) }, to_unknown()]).dropped, 3);
    let failed = (MemberId(9), SnapshotStatus::Failure);
    let reported = || setup.application().snapshots.lock().expect("no panic").clone();
    wait_until("both are reported", || reported().len() >= 2);
    assert_eq!(reported(), [failed, failed]);
    assert_eq!(setup.dropped(9, |reason| reason == DropReason::UnknownPeer), 3);
}
