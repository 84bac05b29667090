//! A removed peer passes nothing more to the application: the member could be added again on another core, whose
//! messages would overtake those of the removed peer.
//!
//! In each test several messages arrive at once, and the first callback removes the peer. The peer's core cannot learn of
//! the removal before it has handled the other messages. `backpressure.rs` tests messages that wait for the application.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, Event, Fault, GroupId, Injection, LinkReader, MemberId, Origin, PeerRequests,
    Raft, RejectReason, Responder, Response, Side, SnapshotStatus, StreamKind, Transport,
};
use raftring_testkit::{PATIENCE, wait_until};
use rustix::net::{RecvFlags, recv};

use crate::common::{Application, Member, NEVER, Pair, app};

/// An application that records its callbacks, and removes peer 1 in the first.
#[derive(Default)]
struct Remover {
    transport: Mutex<Option<Transport>>,
    calls: Mutex<Vec<&'static str>>,
}

impl Remover {
    fn record(&self, call: &'static str) {
        self.calls.lock().expect("no panic").push(call);
        if let Some(transport) = self.transport.lock().expect("no panic").take() {
            drop(transport.remove_peer(1));
        }
    }
}

impl Raft for Remover {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        self.record("process");
        messages.clear();
    }

    fn process_ref(&self, _: Origin, messages: &[Message]) -> usize {
        self.record("process_ref");
        messages.len()
    }

    fn unknown_group(&self, _: GroupId, _: &Message) {
        self.record("unknown_group");
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

impl PeerRequests for Remover {
    fn serve(&self, _: MemberId, _: Bytes, _: Responder) {
        self.record("serve");
    }
}

/// Two linked members. The application of member 2 is a [`Remover`].
struct Removal {
    pair: Pair,
    remover: Arc<Remover>,
}

impl Removal {
    fn start(adjust_two: impl FnOnce(&mut Config)) -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let address = "127.0.0.1:0".parse().expect("an address");
        let remover: Arc<Remover> = Arc::default();
        let one = Member::start(1, &cores, address, |config| config.links = true);
        let raft = Arc::<Remover>::clone(&remover);
        let two = Member::start_as(2, &cores, address, raft, Application::new(), |config| {
            config.links = true;
            config.requests = Some(Arc::<Remover>::clone(&remover));
            adjust_two(config);
        });
        *remover.transport.lock().expect("no panic") = Some(two.transport().clone());
        one.add(&two);
        two.add(&one);
        let pair = Pair { cores, one, two };
        pair.wait_for_streams();
        wait_until("links carry groups", || pair.one.transport().carries_groups(2));
        Self { pair, remover }
    }

    /// Holds the two messages that `send` sends until both have arrived at member 2, and then releases them together.
    fn arrive_together<T>(&self, send: impl FnOnce() -> T) -> T {
        let two = self.pair.two.transport();
        let pause = two.inject(Injection::new(Fault::Pause).side(Side::Receiving)).expect("a valid fault");
        let sent = send();
        wait_until("both messages are held", || two.injections()[0].messages == 2);
        two.mend(pause);
        sent
    }

    /// Sends an append to each of these groups.
    fn send_to_groups(&self, ids: [u64; 2]) {
        let transport = self.pair.one.transport();
        let groups = ids.map(|id| transport.open_group(id, 1, Application::new()).expect("it is new"));
        groups.iter().for_each(|group| group.add_replica(2, 2));
        self.arrive_together(|| transport.send_groups(groups.iter().map(|group| (group, app(1, 1)))));
    }

    fn request(&self, body: &'static str) -> Response {
        self.pair.one.transport().request(2, StreamKind::Message, body, NEVER).expect("it is sent")
    }

    /// Waits until the peer's last task has finished, and returns all callbacks.
    fn calls(&self) -> Vec<&'static str> {
        let two = self.pair.two.transport();
        wait_until("the peer is removed", || two.core_of(1).is_none());
        assert!(two.remove_peer(1).wait(PATIENCE));
        self.remover.calls.lock().expect("no panic").clone()
    }
}

#[test]
fn no_message_is_passed_by_reference() {
    let removal = Removal::start(|_| ());
    // One write carries both messages, and the application gets them in separate calls.
    // The test cannot hold them, because `process_ref` is not called while faults are injected.
    let ack = Message { r#type: Some(MessageType::MsgAppResp as i32), entries: Vec::new(), ..app(1, 1) };
    assert_eq!(removal.pair.one.transport().send([app(1, 1), ack]).accepted, 2);
    assert_eq!(removal.calls(), ["process_ref"]);
}

#[test]
fn no_message_is_passed_to_a_group() {
    let removal = Removal::start(|_| ());
    let open = |id| removal.pair.two.transport().open_group(id, 2, Arc::<Remover>::clone(&removal.remover));
    let _groups = [7, 8].map(|id| open(id).expect("it is new"));
    removal.send_to_groups([7, 8]);
    assert_eq!(removal.calls(), ["process"]);
    let is_rejected =
        |event: &Event| matches!(event, Event::Rejected { reason: RejectReason::Stopped, messages: 1, .. });
    assert!(removal.pair.two.application.saw(is_rejected));
}

#[test]
fn no_unknown_group_is_reported() {
    let removal = Removal::start(|_| ());
    removal.send_to_groups([7, 8]);
    assert_eq!(removal.calls(), ["unknown_group"]);
}

#[test]
fn no_request_is_served_on_a_core() {
    let removal = Removal::start(|_| ());
    let responses = removal.arrive_together(|| ["first", "second"].map(|body| removal.request(body)));
    assert_eq!(removal.calls(), ["serve"]);
    assert!(responses.into_iter().all(|response| response.wait().is_err()));
}

#[test]
fn no_request_is_served_on_a_thread_of_the_application() {
    let links: Arc<Mutex<Vec<LinkReader>>> = Arc::default();
    let of_runtime = Arc::clone(&links);
    let removal = Removal::start(|config| {
        config.link_runtime = Some(Arc::new(move |link| of_runtime.lock().expect("no panic").push(link)));
    });
    wait_until("both links are offered", || links.lock().expect("no panic").len() == 2);
    let mut links = std::mem::take(&mut *links.lock().expect("no panic"));
    let responses = ["first", "second"].map(|body| removal.request(body));
    wait_until("both requests are in a socket", || links.iter().any(|link| has_unread(link, b"second")));
    let link = links.iter_mut().find(|link| has_unread(link, b"second")).expect("it was found");
    while link.read(|body, responder| removal.remover.serve(MemberId(1), body, responder)).is_ok() {}
    drop(links);
    assert_eq!(removal.calls(), ["serve"]);
    assert!(responses.into_iter().all(|response| response.wait().is_err()));
}

/// True if these bytes wait in the link's socket.
fn has_unread(link: &LinkReader, bytes: &[u8]) -> bool {
    let mut unread = [0; 4096];
    let peeked = recv(link, &mut unread, RecvFlags::PEEK | RecvFlags::DONTWAIT);
    peeked.is_ok_and(|(count, _)| unread[..count].windows(bytes.len()).any(|window| window == bytes))
}
