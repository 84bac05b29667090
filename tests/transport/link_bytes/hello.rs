//! The hello, and the frames of an engine's own messages.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};

use raftring::{
    Bytes, Config, Cores, CoresConfig, Listen, MemberId, Priority, SendError, StopOnDrop, Transport,
};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::client::{Request, connect, read_head};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::{CLUSTER, Member, disable_timeouts};

/// The head of the frame, the start 5, no earlier link, and the features: groups, and an engine.
const HELLO_OF_CLIENT: &[u8] = b"\x18\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";

/// A server counts the link that it accepts.
const HELLO_OF_SERVER: &[u8] = b"\x18\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";

/// A transport for Raft messages sends this hello.
const HELLO_WITHOUT_ENGINE: &[u8] = b"\x18\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0";

pub(super) const HEARTBEAT: &[u8] = b"\0\0\0\0\x04\0\0\0";

/// The path at which member 2 dials the link of each priority.
pub(super) const LINKS: [(Priority, &str); 2] =
    [(Priority::Urgent, "/raft/stream/message/2"), (Priority::Bulk, "/raft/stream/msgapp/2")];

const FRAMES: [(Priority, &[u8], &[u8]); 4] = [
    (Priority::Urgent, b"vote", b"\x04\0\0\0\x07\0\0\0vote"),
    (Priority::Urgent, b"", b"\0\0\0\0\x07\0\0\0"),
    (Priority::Bulk, b"entry", b"\x05\0\0\0\x07\x01\0\0entry"),
    (Priority::Bulk, b"", b"\0\0\0\0\x07\x01\0\0"),
];

/// Member 1, whose only peer is member 2.
pub(super) struct Node {
    pub(super) transport: StopOnDrop,
    pub(super) received: Receiver<(MemberId, Priority, Bytes)>,
}

impl Node {
    pub(super) fn start(cores: &Cores, peer_url: String) -> Self {
        Self::start_with(cores, peer_url, |_| ())
    }

    pub(super) fn start_with(cores: &Cores, peer_url: String, adjust: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(1, CLUSTER);
        disable_timeouts(&mut config);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        config.probe_interval = None;
        adjust(&mut config);
        let (inbox, received) = mpsc::channel();
        let receive = move |from: MemberId, priority: Priority, messages: &[Bytes]| {
            messages.iter().take_while(|&bytes| inbox.send((from, priority, bytes.clone())).is_ok()).count()
        };
        let transport = Transport::start_engine(config, cores, receive).expect("it starts").stop_on_drop();
        transport.add_peer(2, [peer_url]).expect("a valid peer");
        Self { transport, received }
    }

    /// Checks each frame of this priority in both directions.
    pub(super) fn exchange_frames(&self, link: &mut TcpStream, priority: Priority) {
        assert_eq!(self.transport.until_linked(2, priority.into()).wait(PATIENCE), Ok(()));
        for (_, message, frame) in FRAMES.into_iter().filter(|(of_frame, ..)| *of_frame == priority) {
            assert_eq!(self.transport.send_bytes(2, priority, message), Ok(()));
            assert_eq!(read_frame(link), frame);
            link.write_all(frame).expect("the link is open");
            assert_eq!(self.received.recv_timeout(PATIENCE), Ok((MemberId(2), priority, message.into())));
        }
    }
}

pub(super) fn cores() -> Cores {
    Cores::start(&CoresConfig::unpinned(1)).expect("a core")
}

pub(super) fn read_any_frame(link: &mut impl Read) -> Vec<u8> {
    let mut head = [0; 8];
    link.read_exact(&mut head).expect("the head of a frame");
    let mut body = vec![0; u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize];
    link.read_exact(&mut body).expect("the body of a frame");
    [&head[..], &body].concat()
}

/// Returns the next frame that is no heartbeat.
pub(super) fn read_frame(link: &mut TcpStream) -> Vec<u8> {
    loop {
        let frame = read_any_frame(link);
        if frame != HEARTBEAT {
            return frame;
        }
    }
}

/// The start is random. A later release may add features and bytes.
#[track_caller]
fn assert_hello(found: &[u8], expected: &[u8]) {
    assert_eq!(found[4..8], expected[4..8], "the type and the flags");
    assert_eq!(found[16..24], expected[16..24], "the number of links");
    assert_eq!(found[24] & 0b11, expected[24], "the features");
}

/// Opens a link as member 2. Returns it with the hello of the server.
pub(super) fn dial(transport: &Transport, path: &str, hello: &[u8]) -> (TcpStream, Vec<u8>) {
    let mut link = connect(transport.local_addrs()[0]);
    let request = Request::stream(path).header("Connection", "raftring-link").text();
    link.write_all(request.as_bytes()).expect("the connection is open");
    let head = read_head(&mut link);
    assert!(head.contains("\r\nConnection: raftring-link\r\n"), "{head}");
    link.write_all(hello).expect("the connection is open");
    let hello = read_frame(&mut link);
    (link, hello)
}

#[test]
fn an_engine_accepts_links() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start(&cores, peer.url());
    for (priority, path) in LINKS {
        let (mut link, hello) = dial(&node.transport, path, HELLO_OF_CLIENT);
        assert_hello(&hello, HELLO_OF_SERVER);
        node.exchange_frames(&mut link, priority);
    }
}

#[test]
fn an_engine_dials_links() {
    let cores = cores();
    let peer = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let node = Node::start(&cores, format!("http://{}", peer.local_addr().expect("an address")));
    let confirmation = format!(
        "HTTP/1.1 200 OK\r\nX-Server-Version: 3.5.0\r\nX-Etcd-Cluster-ID: {CLUSTER:x}\r\nConnection: raftring-link\r\n\r\n"
    );
    // Both dials are accepted first, because the transport would dial a closed link again.
    let links = [(); 2].map(|()| peer.accept().expect("a dial").0);
    for mut link in links {
        link.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let head = read_head(&mut link);
        let options = head.lines().find_map(|line| line.strip_prefix("Connection: ")).unwrap_or_default();
        assert!(options.split(", ").any(|option| option == "raftring-link"), "{head}");
        let priority = match head.split(' ').nth(1) {
            Some("/raft/stream/message/1") => Priority::Urgent,
            Some("/raft/stream/msgapp/1") => Priority::Bulk,
            _ => panic!("{head}"),
        };
        link.write_all(confirmation.as_bytes()).expect("the connection is open");
        assert_hello(&read_frame(&mut link), HELLO_OF_CLIENT);
        link.write_all(HELLO_OF_SERVER).expect("the connection is open");
        node.exchange_frames(&mut link, priority);
    }
}

/// It would close the link at such a frame.
#[test]
fn a_peer_without_the_feature_gets_no_message_of_an_engine() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let node = Node::start(&cores, peer.url());
    for (priority, path) in LINKS {
        let _link = dial(&node.transport, path, HELLO_WITHOUT_ENGINE);
        wait_until("the message is refused", || {
            node.transport.send_bytes(2, priority, "vote") == Err(SendError::Unsupported)
        });
    }
}

/// A peer of 0.6.0 would otherwise refuse to send Raft messages.
#[test]
fn a_transport_for_raft_messages_lacks_the_feature() {
    let cores = cores();
    let peer = DeadEndpoint::refusing();
    let member = Member::start(1, &cores, ([127, 0, 0, 1], 0).into(), |config| config.links = true);
    member.transport().add_peer(2, [peer.url()]).expect("a valid peer");
    for (_, path) in LINKS {
        let (_link, hello) = dial(member.transport(), path, HELLO_WITHOUT_ENGINE);
        assert_eq!(hello[24] & 0b11, 1);
    }
    assert!(member.transport().stop().wait(PATIENCE));
}
