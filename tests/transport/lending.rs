//! Applications that process some messages by reference and take others.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::common::{Application, Member, Pair, app, normalised};
use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{Cores, CoresConfig, MemberId, Origin, Raft, SnapshotStatus, Via};
use raftring_testkit::wait_until;

/// Number of messages, of all shapes.
const MESSAGES: u64 = 20_000;

/// Processes a varying part of each batch by reference and takes a part of the rest.
struct PartialReader {
    inner: Arc<Application>,
    calls: AtomicUsize,
    /// The processed messages, in order.
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    messages: Vec<Message>,
    looked_at: usize,
    /// Whether `process` has left messages unprocessed.
    waits: bool,
    /// Calls of `process_ref` while messages were waiting.
    overtaken: usize,
}

impl PartialReader {
    /// How many messages of a batch of `len` to process: none, one, half, all, or more than there are.
    fn part(&self, len: usize) -> usize {
        [len, 0, 1, len, len / 2, usize::MAX, len][self.calls.fetch_add(1, Ordering::Relaxed) % 7]
    }
}

impl Raft for PartialReader {
    fn process_ref(&self, origin: Origin, messages: &[Message]) -> usize {
        if origin.via != Via::Msgapp {
            return 0;
        }
        let mut seen = self.seen.lock().expect("no panic");
        seen.overtaken += usize::from(seen.waits);
        let part = self.part(messages.len());
        let done = &messages[..part.min(messages.len())];
        seen.looked_at += done.len();
        seen.messages.extend_from_slice(done);
        part
    }

    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        if origin.via != Via::Msgapp {
            return self.inner.process(origin, messages);
        }
        let mut seen = self.seen.lock().expect("no panic");
        let part = self.part(messages.len()).min(messages.len());
        seen.messages.extend(messages.drain(..part));
        seen.waits = !messages.is_empty();
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        self.inner.report_unreachable(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inner.report_snapshot(id, status);
    }
}

/// Consecutive appends, mostly of one small entry, mixed with several entries, no entries, new terms, and
/// data that is absent, empty or large.
fn appends() -> Vec<Message> {
    let (mut index, mut term) = (1, 1);
    let mut shapes = (0..MESSAGES).map(|n| {
        term += u64::from(n % 997 == 996);
        let mut message = app(index, term);
        message.entries.clear();
        for _ in 0..[1, 1, 1, 1, 1, 3, 1, 0, 1, 1, 20][(n / 50 % 11) as usize] {
            let data = match n % 301 {
                300 => None,
                299 => Some(Vec::new()),
                298 => Some(vec![n as u8; 40_000]),
                _ => Some(vec![n as u8; (n % 200) as usize]),
            };
            message.entries.push(Entry {
                r#type: Some(i32::from(n % 89 == 0)),
                term: Some(term),
                index: Some(index),
                data: data.map(Into::into),
            });
            index += 1;
        }
        message
    });
    shapes.by_ref().collect()
}

#[test]
fn no_message_is_lost_if_some_are_borrowed_and_others_taken() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let application = Arc::new(PartialReader {
        inner: Application::new(),
        calls: AtomicUsize::new(0),
        seen: Mutex::default(),
    });
    let raft = Arc::clone(&application) as Arc<dyn Raft>;
    let two = Member::start_as(2, &cores, address, raft, Arc::clone(&application.inner), |_| ());
    let one = Member::start(1, &cores, address, |_| ());
    one.add(&two);
    two.add(&one);
    let pair = Pair { cores, one, two };
    pair.wait_for_streams();

    let sent = appends();
    for (turn, batch) in sent.chunks(300).enumerate() {
        let one = pair.one.transport();
        wait_until("the queue has room", || one.queued(2).0 < 2_000);
        let reported = if turn % 2 == 0 { one.send_ref(batch) } else { one.send_slice(batch) };
        assert_eq!((reported.accepted, reported.dropped), (batch.len(), 0));
    }
    let arrived = || application.seen.lock().expect("no panic").messages.len();
    wait_until("all of them arrive", || arrived() >= sent.len());
    let seen = application.seen.lock().expect("no panic");
    for (at, (got, sent)) in seen.messages.iter().zip(&sent).enumerate() {
        assert!(got.is(MessageType::MsgApp));
        assert_eq!(normalised(got.clone()), normalised(sent.clone()), "message {at}");
    }
    assert_eq!(seen.messages.len(), sent.len());
    assert_eq!(seen.overtaken, 0, "it was shown newer messages while older ones waited");
    assert!((1..sent.len()).contains(&seen.looked_at), "{} were processed by reference", seen.looked_at);
}
