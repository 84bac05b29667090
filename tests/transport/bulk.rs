//! A core that receives more from many peers than it can handle: it drains their sockets round robin.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, Driver, Listen, MemberId, Origin, Raft, SnapshotStatus, Transport,
};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{app, disable_timeouts, peer_stats};

const PEERS: usize = 16;
const APPEND_BYTES: usize = 16 << 10;
/// Appends in flight from each peer: more than a drain reads.
const WINDOW: u64 = 256;

/// The application takes at least so long for an append, so a slow machine only handles fewer in a drain.
const APPEND_TIME: Duration = Duration::from_micros(10);

struct Receiver {
    /// By peer.
    appends: [AtomicU64; PEERS],
    /// Gets the number of all appends when a heartbeat is delivered.
    heartbeats: Sender<u64>,
}

impl Receiver {
    fn counts(&self) -> [u64; PEERS] {
        self.appends.each_ref().map(|count| count.load(SeqCst))
    }
}

impl Raft for Receiver {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        for message in messages.drain(..) {
            if message.is(MessageType::MsgHeartbeat) {
                self.heartbeats.send(self.counts().iter().sum()).expect("the test waits");
                continue;
            }
            let began = Instant::now();
            while began.elapsed() < APPEND_TIME {}
            self.appends[message.from() as usize - 2].fetch_add(1, SeqCst);
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

#[test]
#[ignore = "long"]
fn a_heartbeat_waits_for_one_drain_and_every_peer_gets_its_turn() {
    // With epoll a read does not suspend its task while the socket has data.
    [Driver::Auto, Driver::Epoll].into_iter().for_each(flood);
}

fn flood(driver: Driver) {
    let (heartbeats, delivered) = channel();
    let receiver = Arc::new(Receiver { appends: Default::default(), heartbeats });
    let mut settings = CoresConfig::unpinned(1);
    settings.driver = driver;
    let cores = [(); 2].map(|()| Cores::start(&settings).expect("cores start"));
    let start = |id: u64| {
        let mut config = Config::new(id, 1);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        disable_timeouts(&mut config);
        let started = Transport::start(config, &cores[usize::from(id > 1)], receiver.clone());
        started.expect("a transport").stop_on_drop()
    };
    let (one, peers) = (start(1), Vec::from_iter((2..).take(PEERS).map(start)));
    let url = |of: &Transport| [format!("http://{}", of.local_addr().expect("it listens"))];
    for peer in &peers {
        one.add_peer(peer.id(), url(peer)).and_then(|()| peer.add_peer(1, url(&one))).expect("a valid peer");
    }
    let is_up = |peer: &Transport| {
        let stats = peer_stats(peer, 1);
        stats.msgapp.is_link && stats.message.is_link
    };
    wait_until("all links are up", || peers.iter().all(|peer| is_up(peer)));

    let entries = vec![Entry { data: Some(vec![7; APPEND_BYTES].into()), ..app(1, 1).entries[0].clone() }];
    let mut sent = [0; PEERS];
    let mut fill_windows = || {
        for ((peer, sent), received) in peers.iter().zip(&mut sent).zip(receiver.counts()) {
            let append =
                Message { to: Some(1), from: Some(peer.id().0), entries: entries.clone(), ..app(1, 1) };
            *sent += peer.send((*sent..received + WINDOW).map(|_| append.clone())).accepted as u64;
        }
    };
    let heartbeat = Message {
        r#type: Some(MessageType::MsgHeartbeat as i32),
        to: Some(1),
        from: Some(2),
        ..Message::default()
    };
    let mut waits = Vec::new();
    let deadline = Instant::now() + PATIENCE;
    while waits.len() < 50 || !has_each_its_share(receiver.counts()) {
        assert!(Instant::now() < deadline, "a peer starves: {:?}", receiver.counts());
        fill_windows();
        thread::sleep(Duration::from_millis(1));
        assert_eq!(peers[0].send([heartbeat.clone()]).accepted, 1);
        // The time that the sender's core waits for a CPU does not count.
        while !has_sent_heartbeats(&peers[0], waits.len() as u64 + 1) {
            assert!(Instant::now() < deadline, "a heartbeat is not sent");
        }
        let before: u64 = receiver.counts().iter().sum();
        waits.push(delivered.recv_timeout(PATIENCE).expect("a heartbeat").saturating_sub(before));
    }
    waits.sort_unstable();
    let drain = (Duration::from_millis(1).as_micros() / APPEND_TIME.as_micros()) as u64;
    assert!(waits[waits.len() / 2] < 2 * drain, "{driver:?}: appends before each heartbeat: {waits:?}");
}

/// A pause of the sender skews the shares only for a while, and an unfair receiver for good.
fn has_each_its_share(counts: [u64; PEERS]) -> bool {
    let most = counts.into_iter().max().expect("there are peers");
    counts.into_iter().all(|count| count >= 4 * WINDOW && 3 * count > most)
}

fn has_sent_heartbeats(peer: &Transport, count: u64) -> bool {
    let stats = peer_stats(peer, 1).message;
    stats.writer.messages >= count && stats.unflushed_bytes == 0
}
