//! Continuous load from one side on a core that spins: everything else still makes progress.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use prost::Message as _;
use raftring::raftpb::{Message, MessageType};
use raftring::{Config, Cores, CoresConfig, Listen, MemberId, Origin, Raft, SnapshotStatus, Spin, Transport};
use raftring_testkit::{PATIENCE, wait_until};

use super::dialled::{Fake, flood, head, hold, say};
use crate::common::{CLUSTER, core_stats, disable_timeouts};

/// The longest of fifty runs of `f`.
pub(crate) fn slowest(mut f: impl FnMut()) -> Duration {
    let times = (0..50).map(|_| {
        std::thread::sleep(Duration::from_millis(10));
        let began = Instant::now();
        f();
        began.elapsed()
    });
    times.max().expect("fifty")
}

/// Asserts that at least one of five results of `round`, which takes milliseconds, is below two seconds: a busy
/// machine delays some of them, a bug all.
pub(crate) fn assert_quick(mut round: impl FnMut() -> Duration) {
    let slow: Vec<_> = (0..5).map(|_| round()).take_while(|&took| took >= Duration::from_secs(2)).collect();
    assert!(slow.len() < 5, "{slow:?}");
}

/// Counts received messages.
#[derive(Default)]
struct Counts {
    messages: AtomicUsize,
    sends_again: OnceLock<Transport>,
}

impl Raft for Counts {
    fn process(&self, _origin: Origin, messages: &mut Vec<Message>) {
        self.messages.fetch_add(messages.len(), Ordering::Relaxed);
        messages.clear();
    }

    fn is_id_removed(&self, _id: MemberId) -> bool {
        false
    }

    /// Sends again at once, which queues a message to the core in every turn.
    fn report_unreachable(&self, _id: MemberId) {
        if let Some(transport) = self.sends_again.get() {
            transport.send([beat(2, 1)]);
        }
    }

    fn report_snapshot(&self, _id: MemberId, _status: SnapshotStatus) {}
}

/// Member 1 on one core that spins, and a scripted member 2.
fn start(fake: &Fake) -> (Cores, Arc<Counts>, Transport) {
    let mut config = CoresConfig::default();
    config.cpus.truncate(1);
    config.spin = Spin::Always(Duration::from_millis(20));
    let cores = Cores::start(&config).expect("cores start");
    let mut config = Config::new(1, CLUSTER);
    disable_timeouts(&mut config);
    config.listen = Listen::Address("127.0.0.1:0".parse().expect("an address"));
    let application = Arc::new(Counts::default());
    let transport =
        Transport::start(config, &cores, Arc::clone(&application) as Arc<dyn Raft>).expect("it starts");
    transport.add_peer(2, [format!("http://{}", fake.address)]).expect("a valid peer");
    (cores, application, transport)
}

fn beat(to: u64, from: u64) -> Message {
    let r#type = Some(MessageType::MsgHeartbeat as i32);
    Message { r#type, to: Some(to), from: Some(from), term: Some(1), ..Message::default() }
}

fn frame(message: &Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    [&(body.len() as u64).to_be_bytes(), &body[..]].concat()
}

fn chunk(body: &[u8]) -> Vec<u8> {
    [format!("{:x}\r\n", body.len()).as_bytes(), body, b"\r\n"].concat()
}

/// Accepts both streams; `say_on` writes to the message stream.
fn member_two(say_on: impl Fn(&mut TcpStream) + Send + Sync + 'static) -> Fake {
    Fake::start(move |stream, path| {
        say(stream, head("200 OK", "Transfer-Encoding: chunked\r\n"));
        if path.contains("/message/") { say_on(stream) } else { hold(stream) }
    })
}

#[test]
fn a_stream_that_always_has_data_does_not_block_its_core() {
    let piece = chunk(&frame(&beat(1, 2)).repeat(5_000));
    let fake = member_two(move |stream| flood(stream, &piece));
    let (cores, application, transport) = start(&fake);
    wait_until("the flood arrives", || application.messages.load(Ordering::Relaxed) > 100_000);
    assert_quick(|| slowest(|| _ = core_stats(&cores, 0)));
    assert!(transport.stop().wait(PATIENCE));
}

#[test]
fn continuous_core_messages_do_not_keep_a_spinning_core_from_its_sockets() {
    let piece = chunk(&frame(&beat(1, 2)));
    let fake = member_two(move |stream| {
        while stream.write_all(&piece).is_ok() {
            std::thread::sleep(Duration::from_millis(2));
        }
    });
    let (cores, application, transport) = start(&fake);
    wait_until("messages come", || application.messages.load(Ordering::Relaxed) > 10);
    // Member 2 has not dialled member 1's streams, so every message is dropped and reported.
    assert!(application.sends_again.set(transport.clone()).is_ok());
    transport.send([beat(2, 1)]);
    let before = application.messages.load(Ordering::Relaxed);
    wait_until("messages still come", || application.messages.load(Ordering::Relaxed) > before + 100);
    assert!(transport.stop().wait(PATIENCE));
    drop(cores);
}
