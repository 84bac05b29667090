//! Members of the first release (commit 3fb1af7), which do not know links, beside today's. `raft_server` tests
//! the same with whole members, `tests/run.sh --long`.

mod echo;
mod engine;
#[cfg(feature = "zstd")]
mod inputs;
mod links;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Member, app, peer_stats};
use prost::Message as _;
use raftring::buf::Pool;
use raftring::proto::http::body::BodyDecoder;
use raftring::proto::http::head::Framing;
use raftring::proto::stream::{StreamReader, StreamReaderConfig};
use raftring::raftpb::{Message, MessageType};
use raftring::{Config, Cores, CoresConfig, Dialect, FrameLimits, StreamKind, Version, Via};
use raftring_testkit::{PATIENCE, wait_until};

/// The members of the recording.
const RELEASED: u64 = 0x1c6f_c0e1_5519_d5ec;
const TODAYS: u64 = 0x3451_fd80_4db9_84c0;

/// The requests that a member of the release sent, as recorded.
const REQUESTS: [(StreamKind, &str); 2] = [
    (
        StreamKind::Msgapp,
        "GET /raft/stream/msgapp/1c6fc0e15519d5ec HTTP/1.1\r\nHost: 127.0.0.1:35691\r\n\
         User-Agent: Go-http-client/1.1\r\nConnection: raftring-echo\r\n\
         X-Etcd-Cluster-Id: 450e9db37f41e035\r\nX-Min-Cluster-Version: 3.0.0\r\n\
         X-Peerurls: http://127.0.0.1:49819\r\nX-Raft-To: 3451fd804db984c0\r\n\
         X-Server-From: 1c6fc0e15519d5ec\r\nX-Server-Version: 3.4.23\r\nAccept-Encoding: gzip\r\n\r\n",
    ),
    (
        StreamKind::Message,
        "GET /raft/stream/message/1c6fc0e15519d5ec HTTP/1.1\r\nHost: 127.0.0.1:35691\r\n\
         User-Agent: Go-http-client/1.1\r\nConnection: raftring-echo\r\n\
         X-Etcd-Cluster-Id: 450e9db37f41e035\r\nX-Min-Cluster-Version: 3.0.0\r\n\
         X-Peerurls: http://127.0.0.1:49819\r\nX-Raft-To: 3451fd804db984c0\r\n\
         X-Server-From: 1c6fc0e15519d5ec\r\nX-Server-Version: 3.4.23\r\nAccept-Encoding: gzip\r\n\r\n",
    ),
];

/// Its response to a request for either stream, also to one that offers a link.
const RESPONSE: &str = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 450e9db37f41e035\r\nX-Server-Version: 3.4.23\r\n\
                        Date: Sun, 20 Dec 2026 17:45:03 GMT\r\nConnection: raftring-echo\r\n\
                        Transfer-Encoding: chunked\r\n\r\n";

/// What it then sent on the `message` stream: a heartbeat of the stream and a MsgVote.
const VOTE: &[u8] = b"0000001a\r\n\0\0\0\0\0\0\0\x12\x08\x08\x10\0\x18\0 \0(\x000\0@\0P\0X\0\r\n\
    0000002a\r\n\0\0\0\0\0\0\0\x22\x08\x05\x10\xc0\x89\xe6\xed\x84\xb0\xff\xa84\
    \x18\xec\xab\xe7\xa8\x95\x9c\xf0\xb7\x1c \x02(\x010\x02@\x02P\0X\0\r\n";

fn start(cores: &Cores) -> Member {
    Member::start(TODAYS, cores, "127.0.0.1:0".parse().expect("an address"), |config: &mut Config| {
        config.cluster_id = 0x450e_9db3_7f41_e035.into();
        config.server_version = Version::new(3, 4, 23);
        config.probe_interval = None;
        config.heartbeat_interval = Duration::from_millis(200);
    })
}

fn are_links(member: &Member) -> [bool; 2] {
    let stats = peer_stats(member.transport(), RELEASED);
    [stats.msgapp.is_link, stats.message.is_link]
}

fn read_head(stream: &mut TcpStream) -> String {
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).expect("a head");
        head.push(byte[0]);
    }
    String::from_utf8(head).expect("ASCII")
}

fn without_date(head: &str) -> String {
    head.split_inclusive("\r\n").filter(|line| !line.starts_with("Date: ")).collect()
}

/// Reads etcd's stream up to the first message.
fn read_message(stream: &mut TcpStream, kind: StreamKind) -> Message {
    let config = StreamReaderConfig {
        kind,
        local: RELEASED.into(),
        remote: TODAYS.into(),
        limits: FrameLimits::default(),
        dialect: Dialect::default(),
        read_timeout: PATIENCE,
    };
    let (body, now) = (BodyDecoder::new(Framing::Chunked), Instant::now());
    let mut reader = StreamReader::new(&config, body, &[], Pool::new(), now);
    let mut messages = Vec::new();
    while messages.is_empty() {
        let (mut block, range) = reader.lend();
        let count = stream.read(&mut block[range]).expect("more");
        reader.handle_read(now, block, count, &mut messages).expect("valid frames");
    }
    messages.swap_remove(0)
}

#[test]
fn a_member_of_the_release_gets_the_streams_that_it_requests() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let member = start(&cores);
    member.transport().add_peer(RELEASED, ["http://127.0.0.1:1"]).expect("a valid peer");
    let address = member.transport().local_addr().expect("it listens");
    let mut streams = REQUESTS.map(|(kind, request)| {
        let mut stream = TcpStream::connect(address).expect("it accepts");
        stream.write_all(request.as_bytes()).expect("it is sent");
        assert_eq!(without_date(&read_head(&mut stream)), without_date(RESPONSE), "{kind:?}");
        (kind, stream)
    });
    wait_until("both streams are up", || {
        let stats = peer_stats(member.transport(), RELEASED);
        stats.msgapp.writer.heartbeats > 0 && stats.message.writer.heartbeats > 0
    });
    assert_eq!(are_links(&member), [false; 2]);
    for (kind, stream) in &mut streams {
        // The answer to an append leaves on the `message` stream, as from etcd.
        let r#type = if *kind == StreamKind::Msgapp { MessageType::MsgApp } else { MessageType::MsgAppResp };
        let sent =
            Message { r#type: Some(r#type as i32), from: Some(TODAYS), to: Some(RELEASED), ..app(5, 2) };
        assert_eq!(member.transport().send([sent]).accepted, 1);
        let got = read_message(stream, *kind);
        assert_eq!((got.kind(), got.from(), got.index()), (Some(r#type), TODAYS, 4));
        stream.write_all(&[1]).expect("an echo is accepted");
    }
    assert!(member.transport().stop().wait(PATIENCE));
}

#[test]
fn the_streams_of_a_member_of_the_release_are_read() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let member = start(&cores);
    member.transport().add_peer(RELEASED, [format!("http://{address}")]).expect("a valid peer");
    let append = Message { from: Some(RELEASED), to: Some(TODAYS), ..app(5, 2) }.encode_to_vec();
    let served = thread::spawn(move || {
        [0; 2].map(|_| {
            let (mut stream, _) = listener.accept().expect("a dial");
            let request = read_head(&mut stream);
            assert!(request.contains("\r\nConnection: raftring-echo, raftring-link\r\n"), "{request}");
            stream.write_all(RESPONSE.as_bytes()).expect("it is sent");
            if request.contains("/message/") {
                stream.write_all(VOTE).expect("it is sent");
            } else {
                // A heartbeat of the stream, and an append.
                write!(stream, "{:08x}\r\n", 10 + append.len()).expect("it is sent");
                let len = (append.len() as u64).to_be_bytes();
                stream.write_all(&[&[0, 2][..], &len, &append, b"\r\n"].concat()).expect("it is sent");
            }
            // The echo of the heartbeat, and no hello.
            let mut echo = [0];
            stream.read_exact(&mut echo).expect("an echo");
            assert_eq!(echo, [1], "{request}");
            stream
        })
    });
    let mut got = [0; 2].map(|_| {
        let got = member.application.next(PATIENCE).expect("it arrives");
        (got.origin.via, got.message.kind(), got.message.from(), got.message.index())
    });
    got.sort_by_key(|(via, ..)| *via == Via::Message);
    assert_eq!(
        got,
        [
            (Via::Msgapp, Some(MessageType::MsgApp), RELEASED, 4),
            (Via::Message, Some(MessageType::MsgVote), RELEASED, 2),
        ]
    );
    assert_eq!(are_links(&member), [false; 2]);
    drop(served.join().expect("no panic"));
    assert!(member.transport().stop().wait(PATIENCE));
}
