//! Members without streams that can be posted to: added by the application or self-announced. Protocol
//! sections 4.6, 8.7 and 13.
#![allow(missing_docs, reason = "a test")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use crate::common::scripted::{Reply, Scripted};
use crate::common::{Member, app, core_stats};
use prost::Message as _;
use raftring::raftpb::{Message, MessageType, Snapshot};
use raftring::{Cores, CoresConfig, DropReason, Event, MemberId, PeerError, SnapshotStatus};
use raftring_testkit::{PATIENCE, wait_until};

/// A member that member 1 does not know.
const UNKNOWN: u64 = 9;

struct Setup {
    cores: Cores,
    one: Member,
}

impl Setup {
    fn start() -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let one = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |_| ());
        Self { cores, one }
    }

    /// Sends a request of `from` that announces `urls`; returns the first line of the response.
    fn ask(&self, line: &str, from: u64, urls: &str, body: &[u8]) -> String {
        let address = self.one.transport().local_addr().expect("it listens");
        let mut stream = TcpStream::connect(address).expect("it listens");
        let head = format!(
            "{line} HTTP/1.1\r\nHost: a\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Server-Version: 3.5.0\r\n\
             X-Min-Cluster-Version: 3.0.0\r\nX-Server-From: {from:x}\r\nX-PeerURLs: {urls}\r\nX-Raft-To: 1\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        stream.write_all(&[head.as_bytes(), body].concat()).expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        answer.lines().next().unwrap_or_default().to_owned()
    }

    fn post(&self, from: u64, urls: &str) -> String {
        let kind = Some(MessageType::MsgHeartbeat as i32);
        let message = Message { r#type: kind, to: Some(1), from: Some(from), ..Message::default() };
        self.ask("POST /raft", from, urls, &message.encode_to_vec())
    }

    fn remotes(&self) -> Vec<u64> {
        self.one.transport().remotes().into_iter().map(|id| id.0).collect()
    }

    fn send(&self, index: u64) -> bool {
        self.one.transport().send([to_unknown(app(index, 1))]).accepted == 1
    }

    fn dropped(&self, because: DropReason) -> usize {
        let events = self.one.application.events.lock().expect("no panic");
        let of = |event: &Event| match event {
            Event::Dropped { peer, messages, reason, .. } if peer.0 == UNKNOWN && *reason == because => {
                *messages
            }
            _ => 0,
        };
        events.iter().map(of).sum()
    }

    fn reported_unreachable(&self) -> usize {
        self.one.application.unreachable.lock().expect("no panic").len()
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        let ended = self.one.transport().stop().wait(PATIENCE);
        assert!(ended || std::thread::panicking(), "it stops");
    }
}

fn to_unknown(message: Message) -> Message {
    Message { to: Some(UNKNOWN), ..message }
}

const TAKEN: &str = "HTTP/1.1 204 No Content";

#[test]
fn a_sender_that_announces_its_urls_in_a_post_becomes_a_remote() {
    let (setup, unknown) = (Setup::start(), Scripted::start(|_| Reply::taken()));
    assert!(!setup.send(1), "the sender is not known yet");
    assert_eq!(setup.post(UNKNOWN, &unknown.url()), TAKEN);
    assert_eq!(setup.remotes(), [UNKNOWN]);
    assert!(
        setup
            .one
            .application
            .saw(|event| matches!(event, Event::RemoteLearned { remote } if remote.0 == UNKNOWN))
    );
    assert!(setup.send(2));
    wait_until("the message is posted", || unknown.count() == 1);
    assert_eq!(unknown.posts()[0].message.index(), 1);
    assert_eq!(
        (setup.one.transport().active_since(UNKNOWN), setup.one.transport().active_peers()),
        (None, 0)
    );
}

/// Protocol section 5.2 row 8: the request is rejected, but the sender becomes a remote.
#[test]
fn an_unknown_member_that_dials_a_stream_becomes_a_remote() {
    let (setup, unknown) = (Setup::start(), Scripted::start(|_| Reply::taken()));
    let line = "GET /raft/stream/message/9";
    assert_eq!(setup.ask(line, UNKNOWN, &unknown.url(), b""), "HTTP/1.1 404 Not Found");
    assert!(setup.send(1));
    wait_until("the message is posted", || unknown.count() == 1);
}

/// Protocol section 17 row 12: etcd panics here, or at its first send.
#[test]
fn invalid_announced_urls_are_ignored() {
    let setup = Setup::start();
    let rows = [
        "",
        " ",
        "http://",
        "http://a",
        "http://a:1/",
        "http://a:0",
        "http://a:99999",
        "ftp://a:1",
        "a:1",
        "http://a:1,",
        "http://a:1,nonsense",
        "http://[::1:1",
        "http://a:1,http://b:1/path",
    ];
    for urls in rows {
        assert_eq!(setup.post(UNKNOWN, urls), TAKEN, "{urls}");
    }
    // Other schemes than the listener's are ignored, because they could direct connections to local services.
    for urls in ["https://10.0.0.1:2380", "unix://tmp/socket:0", "http://10.0.0.1:1,https://10.0.0.1:2"] {
        assert_eq!(setup.post(UNKNOWN, urls), TAKEN, "{urls}");
    }
    // Id 0 and our own id.
    for from in [0, 1] {
        let answer = setup.post(from, "http://10.0.0.1:2380");
        assert!(answer.starts_with("HTTP/1.1 "), "{answer}");
    }
    assert_eq!(setup.remotes(), [0; 0]);
}

/// Protocol section 17 row 13: in etcd each sender gets four permanent workers.
#[test]
fn remotes_are_learned_at_a_limited_rate() {
    let setup = Setup::start();
    let tasks = |core| core_stats(&setup.cores, core).tasks;
    let before: usize = (0..setup.cores.count()).map(tasks).sum();
    let began = Instant::now();
    for id in 0..200 {
        assert_eq!(setup.post(1_000 + id, "http://10.0.0.1:2380"), TAKEN);
    }
    let seconds = began.elapsed().as_secs() as usize;
    let learned = setup.remotes().len();
    assert!((1..=2 + seconds).contains(&learned), "{learned} in {seconds} s");
    wait_until("none has a task", || (0..setup.cores.count()).map(tasks).sum::<usize>() <= before);
}

#[test]
fn a_peer_takes_precedence_over_a_remote_with_the_same_id() {
    let setup = Setup::start();
    let (remote, peer) = (Scripted::start(|_| Reply::taken()), Scripted::start(|_| Reply::taken()));
    let transport = setup.one.transport();
    transport.add_remote(UNKNOWN, [remote.url()]).expect("a valid remote");
    transport.add_remote(UNKNOWN, [peer.url()]).expect("known already");
    assert_eq!(setup.post(UNKNOWN, &peer.url()), TAKEN, "known already");
    assert!(setup.send(1));
    wait_until("it is posted", || remote.count() == 1);
    assert_eq!(peer.count(), 0, "the first URLs stay");

    transport.add_peer(UNKNOWN, [peer.url()]).expect("a valid peer");
    assert!(setup.send(2));
    wait_until("it is posted", || peer.count() == 1);
    assert!(transport.remove_peer(UNKNOWN).wait(PATIENCE));
    assert!(setup.send(3));
    wait_until("the remote still exists", || remote.count() == 2);

    transport.add_peer(7, [peer.url()]).expect("a valid peer");
    transport.add_remote(7, [remote.url()]).expect("a peer already");
    assert_eq!(setup.remotes(), [UNKNOWN]);
}

/// Any sender that knows the cluster id can claim any member id.
#[test]
fn urls_from_the_application_replace_announced_ones() {
    let (setup, member) = (Setup::start(), Scripted::start(|_| Reply::taken()));
    let unknown = Scripted::start(|_| Reply::status(403, "removed"));
    assert_eq!(setup.post(UNKNOWN, &unknown.url()), TAKEN);
    assert!(setup.send(1));
    wait_until("it is reported", || setup.dropped(DropReason::PostFailed) == 1);
    setup.one.transport().add_remote(UNKNOWN, [member.url()]).expect("a valid remote");
    assert_eq!(setup.remotes(), [UNKNOWN]);
    assert!(setup.send(2));
    wait_until("it is posted to the member", || member.count() == 1);
    assert_eq!(unknown.count(), 1);
    assert!(!setup.one.application.saw(|event| matches!(event, Event::MemberRemoved { .. })));
}

#[test]
fn an_invalid_remote_is_rejected() {
    let setup = Setup::start();
    let transport = setup.one.transport();
    for id in [0, 1] {
        let refused = transport.add_remote(id, ["http://127.0.0.1:2380"]);
        assert!(matches!(refused, Err(PeerError::Id { id: wrong, .. }) if wrong == MemberId(id)));
    }
    assert!(matches!(transport.add_remote(9, ["10.0.0.1:2380"]), Err(PeerError::Url(_))));
    assert!(transport.stop().wait(PATIENCE));
    assert!(matches!(transport.add_remote(9, ["http://127.0.0.1:2380"]), Err(PeerError::Stopped)));
}

/// Protocol section 8.7: raft does not know remotes, so it gets no reports about them except for snapshots,
/// which it waits for.
#[test]
fn messages_a_remote_does_not_get_are_reported_only_to_the_observer() {
    let (setup, remote) = (Setup::start(), Scripted::start(|_| Reply::Held));
    setup.one.transport().add_remote(UNKNOWN, [remote.url()]).expect("a valid remote");
    let sent = setup.one.transport().send((1..=100).map(|index| to_unknown(app(index, 1))));
    assert_eq!((sent.accepted, sent.dropped), (51, 49));
    let full = DropReason::ALL.iter().copied().filter(|reason| matches!(reason, DropReason::LaneFull(_)));
    let full: Vec<_> = full.collect();
    wait_until("it is reported", || full.iter().map(|&reason| setup.dropped(reason)).sum::<usize>() == 49);
    remote.release();
    wait_until("the others are posted", || remote.count() == 51);

    remote.script(|_| Reply::status(500, "no"));
    let snapshot = Some(Box::new(Snapshot { data: Some("all".into()), ..Snapshot::default() }));
    let kind = Some(MessageType::MsgSnap as i32);
    let snapshot = Message { r#type: kind, from: Some(1), snapshot, ..Message::default() };
    assert!(setup.send(101));
    assert_eq!(setup.one.transport().send([to_unknown(snapshot)]).accepted, 1);
    wait_until("failures are reported", || setup.dropped(DropReason::PostFailed) == 2);
    let failed = || setup.one.application.snapshots.lock().expect("no panic").clone();
    wait_until("the snapshot is reported as failed", || {
        failed() == [(MemberId(UNKNOWN), SnapshotStatus::Failure)]
    });
    assert_eq!(setup.reported_unreachable(), 0);
}

#[test]
fn cutting_a_remote_stops_its_posts_and_mending_resumes_them() {
    let (setup, remote) = (Setup::start(), Scripted::start(|_| Reply::Never));
    let transport = setup.one.transport();
    transport.add_remote(UNKNOWN, [remote.url()]).expect("a valid remote");
    for index in 1..=10 {
        assert!(setup.send(index));
    }
    wait_until("four are in flight", || remote.count() == 4);
    transport.cut_peer(UNKNOWN);
    assert!(!setup.send(11));
    wait_until("all is reported", || setup.dropped(DropReason::Paused) == 11);
    remote.script(|_| Reply::taken());
    transport.mend_peer(UNKNOWN);
    assert!(setup.send(12));
    wait_until("it is posted", || remote.count() == 5);
    // `pause` does not affect remotes.
    transport.pause();
    assert!(setup.send(13));
    wait_until("it is posted", || remote.count() == 6);
}

#[test]
fn stop_ends_posts_to_remotes() {
    let (setup, remote) = (Setup::start(), Scripted::start(|_| Reply::Never));
    setup.one.transport().add_remote(UNKNOWN, [remote.url()]).expect("a valid remote");
    for index in 1..=40 {
        assert!(setup.send(index));
    }
    wait_until("four are in flight", || remote.count() == 4);
    assert!(setup.one.transport().stop().wait(PATIENCE), "stop waits for no response");
    assert_eq!(setup.dropped(DropReason::Stopped), 40);
    assert_eq!(setup.cores.queued_bytes(), 0);
    for core in 0..setup.cores.count() {
        let stats = core_stats(&setup.cores, core);
        assert_eq!((stats.tasks, stats.blocks.out_bytes()), (0, 0));
    }
    assert!(!setup.send(41), "no remote is known after a stop");
}
