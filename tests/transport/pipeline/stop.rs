//! `stop`, `move_peer` and `cut_peer` while messages are queued and in flight.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use raftring::raftpb::Message;
use raftring::routes::{Answer, Reply as RouteReply, Request};
use raftring::{Config, DropReason, Event};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

use super::setup::{Setup, apps, snapshot};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::scripted::Reply;
use crate::common::{app, core_stats};

fn stopped(reason: DropReason) -> bool {
    reason == DropReason::Stopped
}

/// `TestStopBlockedPipeline`.
#[test]
fn stop_with_forty_blocked_messages_completes_in_time_and_reports_each() {
    let setup = Setup::start(|_| Reply::Never);
    // One snapshot is in flight and another one is queued.
    setup.send([snapshot()].into_iter().chain(apps(38)).chain([snapshot()]));
    setup.wait_for_posts(4);
    let stop = setup.one.transport().stop();
    assert!(stop.wait(PATIENCE), "stop waits for no response");
    assert!(!stop.is_delivered());
    assert_eq!((setup.dropped(2, stopped), setup.dropped(2, |_| true)), (40, 40));
    assert_eq!(setup.snapshots(), (0, 2));
    assert_eq!(setup.unreachable(), 0, "peers are not reported as unreachable during a stop");
    assert_eq!(setup.cores.queued_bytes(), 0);
}

#[test]
fn removing_a_peer_during_a_dial_reports_its_queued_messages() {
    let setup = Setup::start(|_| Reply::taken());
    let silent = DeadEndpoint::silent();
    setup.one.transport().add_peer(3, [silent.url()]).expect("a valid peer");
    setup.send(apps(10).map(|message| raftring::raftpb::Message { to: Some(3), ..message }));
    assert!(setup.one.transport().remove_peer(3).wait(PATIENCE));
    assert_eq!(setup.dropped(3, |_| true), 10);
}

#[test]
fn moving_a_peer_drops_posts_in_flight_and_later_ones_leave_from_the_new_core() {
    let setup = Setup::start(|_| Reply::Never);
    let transport = setup.one.transport();
    setup.send([snapshot()].into_iter().chain(apps(9)));
    setup.wait_for_posts(4);
    setup.two.script(|_| Reply::taken());
    let to = (transport.core_of(2).expect("a peer") + 1) % setup.cores.count();
    if to == transport.core_of(2).expect("a peer") {
        return skip(Need::TwoCpus, "this process has one CPU");
    }
    assert!(transport.move_peer(2, to).expect("a core").wait(PATIENCE));
    assert_eq!((setup.dropped(2, stopped), setup.snapshots()), (10, (0, 1)));
    wait_until("raft is notified", || setup.unreachable() == 1);
    assert_eq!(setup.send([app(100, 1)]).accepted, 1);
    wait_until("it is posted", || setup.two.posts().iter().any(|post| post.message.index() == 99));
    setup.wait_until_idle();
}

/// `TestTransportCutMend`.
#[test]
fn nothing_is_posted_to_a_cut_peer_until_it_is_mended() {
    let setup = Setup::start(|_| Reply::taken());
    setup.one.transport().cut_peer(2);
    assert_eq!(setup.send(apps(3)).dropped, 3);
    wait_until("it is reported", || setup.dropped(2, |reason| reason == DropReason::Paused) == 3);
    setup.one.transport().mend_peer(2);
    assert_eq!(setup.send(apps(3)).accepted, 3);
    setup.wait_for_posts(3);
    assert_eq!((setup.two.count(), setup.unreachable()), (3, 0));
}

/// Between posts the pipeline has no task and no connection.
#[test]
fn an_idle_pipeline_has_no_tasks() {
    let setup = Setup::start(|_| Reply::taken());
    let dialled = |event: &Event| matches!(event, Event::DialFailed { .. });
    wait_until("it has dialled", || setup.application().saw(dialled));
    let tasks = || (0..setup.cores.count()).map(|core| core_stats(&setup.cores, core).tasks).sum();
    setup.send(apps(50));
    setup.wait_for_posts(50);
    setup.wait_until_idle();
    // Two readers and the listener remain, and the probers' tasks.
    let at_rest: usize = tasks();
    setup.send(apps(50));
    setup.wait_for_posts(100);
    wait_until("the tasks have ended", || tasks() <= at_rest);
}

/// An application route that blocks its core, so that everything that arrives meanwhile is handled at once.
struct HeldCore {
    entered: Receiver<()>,
    leave: Sender<()>,
}

impl HeldCore {
    fn serve(config: &mut Config) -> Self {
        let ((enter, entered), (leave, left)) = (channel(), channel());
        let ends = Mutex::new((enter, left));
        config.routes = Some(Arc::new(move |_: Request, reply: RouteReply| {
            let (enter, left) = &*ends.lock().expect("no panic");
            enter.send(()).expect("the test waits");
            left.recv_timeout(PATIENCE).expect("it is let go");
            reply.answer(Answer::text(""));
        }));
        Self { entered, leave }
    }

    /// Blocks the core until the test sends to `leave`.
    fn enter(&self, setup: &Setup) -> TcpStream {
        let address = setup.one.transport().local_addr().expect("it listens");
        let mut stream = TcpStream::connect(address).expect("it accepts");
        stream.write_all(b"GET /held HTTP/1.1\r\nHost: a\r\n\r\n").expect("it takes a request");
        self.entered.recv_timeout(PATIENCE).expect("the core is blocked");
        stream
    }
}

/// Peer 3, which the test serves on a unix socket. There a write has arrived when it returns.
struct UnixPeer {
    path: PathBuf,
    /// The first line of each connection, in the order of their connects.
    requests: Receiver<(String, UnixStream)>,
}

impl UnixPeer {
    /// Adds the peer, and waits until it is dialled.
    fn add(setup: &Setup, name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("raftring-{name}-{}", std::process::id()));
        let listener = UnixListener::bind(&path).expect("an unused name");
        let (sender, requests) = channel();
        std::thread::spawn(move || {
            let mut kept = Vec::new();
            for stream in listener.incoming().map_while(Result::ok) {
                let mut line = String::new();
                let _ = BufReader::new(&stream).read_line(&mut line);
                let _ = sender.send((line, stream.try_clone().expect("a descriptor")));
                kept.push(stream);
            }
        });
        setup.one.transport().add_peer(3, [format!("unix://{}", path.display())]).expect("a valid peer");
        let peer = Self { path, requests };
        peer.next_request();
        peer
    }

    fn next_request(&self) -> (String, UnixStream) {
        self.requests.recv_timeout(PATIENCE).expect("a request arrives")
    }

    fn next_post(&self) -> UnixStream {
        loop {
            let (line, stream) = self.next_request();
            if line.starts_with("POST ") {
                return stream;
            }
        }
    }

    /// Returns the first lines of all connections that were made before this call, and were not taken yet.
    fn remaining_requests(&self) -> Vec<String> {
        const LAST: &str = "last\n";
        let mut last = UnixStream::connect(&self.path).expect("it listens");
        last.write_all(LAST.as_bytes()).expect("it is read");
        std::iter::repeat_with(|| self.next_request().0).take_while(|line| line != LAST).collect()
    }
}

impl Drop for UnixPeer {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// The response and the removal are handled together; the gauge must stay at 0.
#[test]
fn a_post_that_succeeds_after_the_peer_was_removed_does_not_activate_it() {
    let mut held = None;
    let setup = Setup::start_with(|config| held = Some(HeldCore::serve(config)), |_| Reply::taken());
    let held = held.expect("a path");
    let peer = UnixPeer::add(&setup, "answering");
    setup.send(apps(4).map(|message| Message { to: Some(3), ..message }));
    let posts = [(); 4].map(|()| peer.next_post());
    // The core takes the next two calls from its mailbox together. So it polls no socket between the responses and the removal.
    let _asking = held.enter(&setup);
    let respond = move || {
        for mut post in &posts {
            post.write_all(b"HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-Id: 1a2b\r\n\r\n")
                .expect("it is open");
        }
        std::future::ready(())
    };
    setup.cores.spawn(0, respond).expect("there is a core");
    let ending = setup.one.transport().remove_peer(3);
    held.leave.send(()).expect("the core waits");
    assert!(ending.wait(PATIENCE));
    assert_eq!(setup.dropped(3, |_| true), 0, "all posts have succeeded");
    assert!(!setup.application().saw(|event| matches!(event, Event::PeerActive { .. })));
    let text = setup.one.transport().metrics_text();
    for gauge in text.lines().filter(|line| line.starts_with("etcd_network_active_peers{")) {
        assert!(gauge.ends_with(" 0"), "{gauge}");
    }
}

/// A post that has not started yet must not start: over a unix socket it would arrive before it could be
/// cancelled.
#[test]
fn nothing_is_posted_to_a_unix_socket_after_its_peer_was_removed() {
    let mut held = None;
    let setup = Setup::start_with(|config| held = Some(HeldCore::serve(config)), |_| Reply::taken());
    let held = held.expect("a path");
    let peer = UnixPeer::add(&setup, "removed");
    let _asking = held.enter(&setup);
    setup.send(apps(4).map(|message| Message { to: Some(3), ..message }));
    let ending = setup.one.transport().remove_peer(3);
    held.leave.send(()).expect("the core waits");
    assert!(ending.wait(PATIENCE), "the removal waits for no response");
    assert_eq!((setup.dropped(3, stopped), setup.dropped(3, |_| true)), (4, 4));
    let requests = peer.remaining_requests();
    assert!(requests.iter().all(|line| !line.starts_with("POST ")), "{requests:?}");
}
