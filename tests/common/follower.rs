//! A scripted follower that reads only when the test asks it to.

use std::io::{Read, Write};
use std::net::TcpStream;

use raftring::raftpb::{Entry, Message};
use raftring::{Cores, Event, MemberId};
use raftring_testkit::wait_until;

use super::client::{Request, connect, read_head};
use super::{Member, app};

/// A leader for followers that do not read.
pub(crate) fn start_leader(cores: &Cores) -> Member {
    Member::start(1, cores, "127.0.0.1:0".parse().expect("an address"), |_| ())
}

/// The reading end of a leader's stream.
pub(crate) struct Follower {
    pub(crate) id: u64,
    pub(crate) stream: TcpStream,
}

impl Follower {
    /// Opens the `msgapp` stream of a leader that cannot dial back.
    pub(crate) fn of(leader: &Member, id: u64) -> Self {
        Self::on("msgapp", leader, id)
    }

    /// Opens this kind of stream.
    pub(crate) fn on(kind: &str, leader: &Member, id: u64) -> Self {
        leader.transport().add_peer(id, ["http://127.0.0.1:1"]).expect("a valid peer");
        let mut stream = connect(leader.transport().local_addr().expect("it listens"));
        let path = format!("/raft/stream/{kind}/{id:x}");
        let request = Request::stream(&path).header("X-Server-From", &format!("{id:x}"));
        stream.write_all(request.text().as_bytes()).expect("sent");
        let head = read_head(&mut stream);
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let is_up = |event: &Event| matches!(event, Event::StreamUp { peer: MemberId(up), .. } if *up == id);
        wait_until("the stream is up", || leader.application.saw(is_up));
        Self { id, stream }
    }

    /// Reads until the leader's queue is empty.
    pub(crate) fn drain(&mut self, leader: &Member) {
        self.stream.set_nonblocking(true).expect("a socket");
        let mut bytes = vec![0; 1 << 20];
        wait_until("everything is read", || {
            while self.stream.read(&mut bytes).is_ok() {}
            leader.transport().queued(self.id).0 == 0
        });
        self.stream.set_nonblocking(false).expect("a socket");
    }
}

/// The first entry of a log, with this many bytes of data.
pub(crate) fn entry(bytes: usize) -> Entry {
    Entry { index: Some(1), data: Some(vec![7; bytes].into()), ..Entry::default() }
}

/// A message that shares the memory of this entry.
pub(crate) fn message(to: u64, entry: &Entry) -> Message {
    Message { to: Some(to), entries: vec![entry.clone()], ..app(1, 1) }
}
