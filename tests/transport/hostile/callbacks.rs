//! Applications whose callbacks panic or accept nothing: a panic closes at most one connection and never
//! stops a core.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use prost::Message as _;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, Event, Listen, MemberId, Origin, Raft, SnapshotStatus, Transport, Via,
};
use raftring_testkit::{PATIENCE, wait_until};

use super::fairness::{assert_quick, slowest};
use crate::common::client::{Request, connect, exchange, read_head};
use crate::common::{Application, CLUSTER, Member, core_stats, disable_timeouts};

/// `process` panics over a message with this term.
const FATAL_TERM: u64 = 13;

/// An application that panics once in each callback whose flag is set.
struct PanickingApplication {
    inner: Arc<Application>,
    /// If set, `process` accepts only messages of `message` streams.
    leaves: AtomicBool,
    process: AtomicBool,
    process_ref: AtomicBool,
    unreachable: AtomicBool,
    removed: AtomicBool,
}

impl PanickingApplication {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: Application::new(),
            leaves: AtomicBool::new(false),
            process: AtomicBool::new(false),
            process_ref: AtomicBool::new(false),
            unreachable: AtomicBool::new(false),
            removed: AtomicBool::new(false),
        })
    }
}

fn panic_once(flag: &AtomicBool) {
    assert!(!flag.swap(false, Ordering::SeqCst), "planted: the application panics");
}

impl Raft for PanickingApplication {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        panic_once(&self.process);
        assert!(messages.iter().all(|it| it.term() != FATAL_TERM), "planted: the message is fatal");
        if !(self.leaves.load(Ordering::SeqCst) && origin.via != Via::Message) {
            self.inner.process(origin, messages);
        }
    }

    fn process_ref(&self, _: Origin, _: &[Message]) -> usize {
        panic_once(&self.process_ref);
        0
    }

    fn is_id_removed(&self, id: MemberId) -> bool {
        // A late post of member 2 asks too.
        if id != MemberId(2) {
            panic_once(&self.removed);
        }
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        panic_once(&self.unreachable);
        self.inner.report_unreachable(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inner.report_snapshot(id, status);
    }
}

/// Two connected members; the application of member 1 can be made to panic.
struct PanicSetup {
    cores: Cores,
    application: Arc<PanickingApplication>,
    one: Transport,
    two: Member,
}

impl PanicSetup {
    fn start() -> Self {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let application = PanickingApplication::new();
        let mut config = Config::new(1, CLUSTER);
        disable_timeouts(&mut config);
        config.listen = Listen::Address("127.0.0.1:0".parse().expect("an address"));
        let events = Arc::clone(&application.inner);
        config.observer =
            Arc::new(move |event: &Event| events.events.lock().expect("no panic").push(event.clone()));
        let one =
            Transport::start(config, &cores, Arc::clone(&application) as Arc<dyn Raft>).expect("it starts");
        let two = Member::start(2, &cores, "127.0.0.1:0".parse().expect("an address"), |_| ());
        // This transport never uses TLS.
        let url = |of: &Transport| format!("http://{}", of.local_addr().expect("it listens"));
        one.add_peer(2, [url(two.transport())]).expect("a valid peer");
        two.transport().add_peer(1, [url(&one)]).expect("a valid peer");
        let setup = Self { cores, application, one, two };
        // Without streams messages would be posted, and the planted panic could hit a dial.
        wait_until("all four streams are up", || {
            let events = setup.application.inner.events.lock().expect("no panic");
            events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count() >= 4
        });
        setup.wait_for_arrival();
        setup
    }

    /// Waits until a heartbeat of member 2 arrives at member 1.
    fn wait_for_arrival(&self) {
        wait_until("messages arrive", || {
            self.two.transport().send([heartbeat()]);
            self.application.inner.next(Duration::from_millis(20)).is_some()
        });
    }

    fn panics(&self) -> u64 {
        (0..self.cores.count()).map(|core| core_stats(&self.cores, core).panics).sum()
    }
}

impl Drop for PanicSetup {
    fn drop(&mut self) {
        for transport in [&self.one, self.two.transport()] {
            let ended = transport.stop().wait(PATIENCE);
            assert!(ended || std::thread::panicking(), "it stops");
        }
    }
}

fn heartbeat() -> Message {
    let r#type = Some(MessageType::MsgHeartbeat as i32);
    Message { r#type, to: Some(1), from: Some(2), term: Some(1), ..Message::default() }
}

fn reported(event: &Event) -> bool {
    matches!(event, Event::Panicked { .. })
}

#[test]
fn a_panic_in_process_closes_the_stream_which_then_reconnects() {
    let setup = PanicSetup::start();
    for (panics, callback) in (1..).zip([&setup.application.process, &setup.application.process_ref]) {
        callback.store(true, Ordering::SeqCst);
        // Until the stream is up again messages are posted, and `process_ref` is not called for those.
        wait_until("it is reported", || {
            setup.two.transport().send([heartbeat()]);
            setup.panics() == panics && setup.application.inner.saw(reported)
        });
        setup.wait_for_arrival();
    }
}

#[test]
fn a_panic_over_unprocessed_messages_does_not_block_the_core() {
    assert_quick(|| {
        let setup = PanicSetup::start();
        setup.application.leaves.store(true, Ordering::SeqCst);
        wait_until("unprocessed appends wait", || {
            let append = Message { r#type: Some(MessageType::MsgApp as i32), ..heartbeat() };
            setup.two.transport().send([append]);
            (0..setup.cores.count()).any(|core| core_stats(&setup.cores, core).host_full_waits > 0)
        });
        setup.application.process.store(true, Ordering::SeqCst);
        wait_until("it is reported", || setup.application.inner.saw(reported));
        slowest(|| setup.wait_for_arrival())
    });
}

#[test]
fn a_panic_over_a_posted_message_closes_only_its_connection() {
    let setup = PanicSetup::start();
    let address = setup.one.local_addr().expect("it listens");
    // A late heartbeat of member 2 would take a panic that is planted by a flag.
    let fatal = Message { term: Some(FATAL_TERM), ..heartbeat() };
    assert_eq!(exchange(address, &Request::post().body(&fatal.encode_to_vec())), "");
    wait_until("it is reported", || setup.application.inner.saw(reported));
    let mut stream = connect(address);
    stream.write_all(&Request::post().body(&heartbeat().encode_to_vec())).expect("sent");
    assert!(read_head(&mut stream).starts_with("HTTP/1.1 204"));
    setup.wait_for_arrival();
}

#[test]
fn a_sender_is_not_blocked_because_the_application_accepts_nothing() {
    let setup = PanicSetup::start();
    let address = setup.one.local_addr().expect("it listens");
    setup.application.leaves.store(true, Ordering::SeqCst);
    for post in 0..300 {
        let answer = exchange(address, &Request::post().body(&heartbeat().encode_to_vec()));
        assert!(answer.contains("error processing raft message"), "post {post}: {answer:?}");
    }
}

#[test]
fn a_panic_in_is_id_removed_closes_only_its_connection() {
    let setup = PanicSetup::start();
    let address = setup.one.local_addr().expect("it listens");
    setup.application.removed.store(true, Ordering::SeqCst);
    assert_eq!(exchange(address, Request::stream("/raft/stream/message/9").text().as_bytes()), "");
    wait_until("it is reported", || setup.application.inner.saw(reported));
    setup.wait_for_arrival();
}

#[test]
fn a_panic_in_report_unreachable_closes_nothing() {
    let setup = PanicSetup::start();
    setup.one.add_peer(5, ["http://127.0.0.1:1"]).expect("a valid peer");
    setup.application.unreachable.store(true, Ordering::SeqCst);
    setup.one.send([Message { to: Some(5), from: Some(1), ..heartbeat() }]);
    wait_until("it is reported", || setup.application.inner.saw(reported));
    assert_eq!(setup.panics(), 1);
    setup.wait_for_arrival();
    assert!(setup.one.remove_peer(5).wait(PATIENCE));
}

#[test]
fn messages_arrive_even_if_the_observer_always_panics() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let observer = |config: &mut Config| config.observer = Arc::new(|_: &Event| panic!("planted"));
    let one = Member::start(1, &cores, address, observer);
    let two = Member::start(2, &cores, address, observer);
    one.add(&two);
    two.add(&one);
    exchange(one.transport().local_addr().expect("it listens"), b"\x16noise");
    wait_until("messages arrive anyway", || {
        two.transport().send([heartbeat()]);
        one.application.next(Duration::from_millis(20)).is_some()
    });
    for member in [&one, &two] {
        assert!(member.transport().stop().wait(PATIENCE));
    }
}

#[test]
fn an_application_that_sends_continuously_does_not_block_the_core() {
    let setup = PanicSetup::start();
    let address = setup.one.local_addr().expect("it listens");
    let beat = || Message { to: Some(2), from: Some(1), ..heartbeat() };
    wait_until("it can send", || setup.one.send([beat()]).accepted == 1);
    let one = setup.one.clone();
    // The thread ends with the transport, even if the test fails.
    std::thread::spawn(move || {
        while !one.is_stopped() {
            one.send((0..4).map(|_| beat()));
        }
    });
    let post = || {
        let answer = exchange(address, &Request::post().header("X-Server-From", "").body(b""));
        assert!(answer.contains("error processing raft message"), "{answer}");
    };
    assert_quick(|| slowest(post));
}
