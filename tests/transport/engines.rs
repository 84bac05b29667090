//! `Transport::send_bytes`: the delivery contract over real sockets, and each refusal.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use raftring::{
    Bytes, Config, Cores, CoresConfig, DropReason, Engine, Fault, Injection, Listen, MemberId, MessageClass,
    Priority, SendError, Side, StopOnDrop, Transport,
};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{CLUSTER, Member, app, disable_timeouts, peer_stats};

const PRIORITIES: [Priority; 2] = [Priority::Urgent, Priority::Bulk];

#[derive(Default)]
struct Host {
    /// The numbers of the received messages, by priority.
    received: [Mutex<Vec<u64>>; 2],
    is_paused: [AtomicBool; 2],
    reports: [AtomicU64; 2],
    /// The offers of which it has taken nothing.
    refusals: AtomicU64,
    panics: AtomicBool,
}

struct Callbacks(Arc<Host>);

impl Engine for Callbacks {
    fn receive(&self, _: MemberId, priority: Priority, messages: &[Bytes]) -> usize {
        if self.0.is_paused[priority as usize].load(SeqCst) {
            self.0.refusals.fetch_add(1, SeqCst);
            return 0;
        }
        assert!(!self.0.panics.swap(false, SeqCst), "a bug in the application");
        // Taking a part of each batch makes the transport keep the rest.
        let taken = &messages[..messages.len().min(50)];
        let numbers =
            taken.iter().map(|bytes| bytes.first_chunk().map_or(u64::MAX, |it| u64::from_le_bytes(*it)));
        self.0.received[priority as usize].lock().expect("no panic").extend(numbers);
        taken.len()
    }

    fn report_loss(&self, _: MemberId, priority: Priority) {
        self.0.reports[priority as usize].fetch_add(1, SeqCst);
    }
}

struct Node {
    transport: StopOnDrop,
    host: Arc<Host>,
}

impl Node {
    fn start(id: u64, cores: &Cores, adjust: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(id, CLUSTER);
        disable_timeouts(&mut config);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        adjust(&mut config);
        let host = Arc::<Host>::default();
        let transport = Transport::start_engine(config, cores, Callbacks(Arc::clone(&host)));
        Self { transport: transport.expect("it starts").stop_on_drop(), host }
    }

    fn url(&self) -> String {
        format!("http://{}", self.transport.local_addrs()[0])
    }

    fn add(&self, id: u64, url: String) {
        self.transport.add_peer(id, [url]).expect("a valid peer");
    }

    fn send(&self, priority: Priority, number: u64, size: usize) -> Result<(), SendError> {
        let mut bytes = number.to_le_bytes().to_vec();
        bytes.resize(size, 0);
        self.transport.send_bytes(2, priority, bytes)
    }

    fn received(&self, priority: Priority) -> Vec<u64> {
        self.host.received[priority as usize].lock().expect("no panic").clone()
    }

    fn reports(&self) -> [u64; 2] {
        self.host.reports.each_ref().map(|count| count.load(SeqCst))
    }

    fn wait_for(&self, priority: Priority, number: u64) {
        wait_until("the message arrives", || self.received(priority).last() == Some(&number));
    }
}

fn cores() -> Cores {
    Cores::start(&CoresConfig::unpinned(2)).expect("cores start")
}

fn linked_pair(cores: &Cores, adjust: impl Fn(&mut Config)) -> (Node, Node) {
    let (one, two) = (Node::start(1, cores, &adjust), Node::start(2, cores, &adjust));
    one.add(2, two.url());
    two.add(1, one.url());
    for priority in PRIORITIES {
        assert_eq!(one.transport.until_linked(2, priority.into()).wait(PATIENCE), Ok(()));
    }
    (one, two)
}

#[test]
fn messages_of_any_size_arrive_whole_at_a_closure() {
    let cores = cores();
    let (inbox, received) = std::sync::mpsc::channel();
    let receive = move |from: MemberId, priority: Priority, batch: &[Bytes]| {
        batch.iter().take_while(|&bytes| inbox.send((from, priority, bytes.clone())).is_ok()).count()
    };
    let one = Node::start(1, &cores, |_| ());
    let mut config = Config::new(2, CLUSTER);
    disable_timeouts(&mut config);
    let two = Transport::start_engine(config, &cores, receive).expect("it starts").stop_on_drop();
    one.add(2, "http://127.0.0.1:1".to_owned());
    two.add_peer(1, [one.url()]).expect("a valid peer");
    for priority in PRIORITIES {
        assert_eq!(one.transport.until_linked(2, priority.into()).wait(PATIENCE), Ok(()));
        for size in [0, 1, 2_047, 2_048, 70_000, 3 << 20] {
            let bytes = Bytes::from_iter((0..size).map(|at| (at % 251) as u8));
            assert_eq!(one.transport.send_bytes(2, priority, bytes.clone()), Ok(()));
            assert!(received.recv_timeout(PATIENCE) == Ok((MemberId(1), priority, bytes)), "{size} bytes");
        }
    }
}

/// cockroachdb/cockroach#88334 and #93397.
#[test]
fn a_receiver_that_pauses_fills_one_queue_and_loses_nothing() {
    let cores = cores();
    for (paused, other) in [(Priority::Urgent, Priority::Bulk), (Priority::Bulk, Priority::Urgent)] {
        let (one, two) = linked_pair(&cores, |config| config.lane_bytes_max = 1 << 20);
        two.host.is_paused[paused as usize].store(true, SeqCst);
        // More than the receiver of Raft messages would keep.
        let mut accepted = 0;
        while accepted < 10_000 {
            accepted += u64::from(one.send(paused, accepted, 8).is_ok());
        }
        let refusal = loop {
            match one.send(paused, accepted, 64 << 10) {
                Ok(()) => accepted += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(refusal, SendError::Full);
        assert_eq!(one.send(other, 7, 8), Ok(()));
        two.wait_for(other, 7);

        two.host.is_paused[paused as usize].store(false, SeqCst);
        two.wait_for(paused, accepted - 1);
        assert!(two.received(paused).into_iter().eq(0..accepted));
        assert_eq!(one.reports(), [0, 0], "the caller has got the refusal");
    }
}

/// The pause outlasts the write timeout, and the user timeout that the kernel has for other links.
#[test]
#[ignore = "long"]
fn a_receiver_may_pause_for_longer_than_all_timeouts() {
    let cores = cores();
    let defaults = Config::new(1, CLUSTER);
    let (one, two) = linked_pair(&cores, |config| {
        config.lane_bytes_max = 1 << 20;
        config.read_timeout = defaults.read_timeout;
        config.write_timeout = defaults.write_timeout;
        config.heartbeat_interval = Duration::from_millis(200);
    });
    two.host.is_paused[Priority::Bulk as usize].store(true, SeqCst);
    let mut accepted = 0;
    let mut accepted_at = Instant::now();
    while accepted_at.elapsed() < 2 * defaults.read_timeout {
        match one.send(Priority::Bulk, accepted, 64 << 10) {
            Ok(()) => (accepted, accepted_at) = (accepted + 1, Instant::now()),
            Err(SendError::Full) => std::thread::sleep(Duration::from_millis(10)),
            Err(error) => panic!("{error}"),
        }
        assert_eq!(one.reports(), [0, 0]);
    }
    two.host.is_paused[Priority::Bulk as usize].store(false, SeqCst);
    two.wait_for(Priority::Bulk, accepted - 1);
    assert!(two.received(Priority::Bulk).into_iter().eq(0..accepted));
}

#[test]
fn a_panic_of_the_receiver_is_reported_to_the_sender_as_a_loss_of_that_priority() {
    let cores = cores();
    let (one, two) = linked_pair(&cores, |_| ());
    let is_paused = &two.host.is_paused[Priority::Bulk as usize];
    is_paused.store(true, SeqCst);
    assert_eq!(one.send(Priority::Bulk, 0, 8), Ok(()));
    wait_until("the message waits", || two.host.refusals.load(SeqCst) > 1);
    two.host.panics.store(true, SeqCst);
    is_paused.store(false, SeqCst);
    wait_until("the loss is reported", || one.reports()[Priority::Bulk as usize] > 0);
    wait_until("a message arrives on the next link", || {
        one.send(Priority::Bulk, 1, 8).is_ok() && !two.received(Priority::Bulk).is_empty()
    });
    assert_eq!(one.reports()[Priority::Urgent as usize], 0);
}

#[test]
fn across_reconnects_the_order_holds_and_each_gap_is_reported() {
    let cores = cores();
    for priority in PRIORITIES {
        let (one, two) = linked_pair(&cores, |_| ());
        // The messages after which a report has come. The report may run beside the next call, so that one counts too.
        let mut reported = BTreeSet::new();
        let mut reports = 0;
        let mut next = 0_u64;
        let mut send = |count: u64| {
            for _ in 0..count {
                wait_until("a message is accepted", || one.send(priority, next, 500).is_ok());
                let now = one.reports()[priority as usize];
                if std::mem::replace(&mut reports, now) != now {
                    reported.extend([next, next + 1]);
                }
                next += 1;
            }
        };
        for round in 0..6 {
            two.host.is_paused[priority as usize].store(round % 2 == 0, SeqCst);
            send(1_000);
            let (node, peer) = if round % 3 == 0 { (&one, 2) } else { (&two, 1) };
            let core = 1 - node.transport.core_of(peer).expect("a peer");
            assert!(node.transport.move_peer(peer, core).expect("a core").wait(PATIENCE));
            send(1_000);
        }
        wait_until("a message arrives on the last link", || {
            send(1);
            two.received(priority).last().is_some_and(|last| *last >= 12_000)
        });
        let received = two.received(priority);
        assert!(received.is_sorted_by(|one, next| one < next), "{priority:?}");
        let after_gaps = received.windows(2).filter(|it| it[0] + 1 != it[1]).map(|it| it[1]);
        let after_gaps = BTreeSet::from_iter(after_gaps);
        assert!(!after_gaps.is_empty() && after_gaps.is_subset(&reported), "{after_gaps:?}, {reported:?}");
    }
}

#[test]
fn each_refusal_names_its_cause() {
    let cores = cores();
    let one = Node::start(1, &cores, |config| config.frames.frame_bytes_max = 64 << 10);
    let send = |size| one.send(Priority::Urgent, 0, size);
    assert_eq!(send(8), Err(SendError::UnknownPeer));
    one.add(2, "http://127.0.0.1:1".to_owned());
    // The first messages wait for the first link.
    wait_until("the link is given up", || send(8) == Err(SendError::NotConnected));
    assert_eq!(send(64 << 10), Err(SendError::TooLarge));
    wait_until("the refusal is counted", || {
        peer_stats(&one.transport, 2).dropped_of(DropReason::NoStream, MessageClass::Other) == 1
    });
    assert!(one.transport.metrics_text().contains(r#"Reason="no_stream",Class="other"} 1"#));
    assert_eq!(one.reports()[Priority::Bulk as usize], 0, "no bulk message has waited");

    for (has_links, refusal) in [(false, SendError::NoLink), (true, SendError::Unsupported)] {
        let two = Member::start(2, &cores, ([127, 0, 0, 1], 0).into(), |config| config.links = has_links);
        two.transport().add_peer(1, [one.url()]).expect("a valid peer");
        wait_until("the peer's kind is known", || send(8) == Err(refusal));
        assert!(two.transport().stop().wait(PATIENCE));
    }

    let mut config = Config::new(3, CLUSTER);
    config.links = false;
    let error = Transport::start_engine(config, &cores, Callbacks(Arc::default())).expect_err("no links");
    assert!(error.to_string().starts_with("links: "), "{error}");
}

#[test]
fn raft_messages_to_an_engine_are_refused_at_the_sender() {
    let cores = cores();
    let one = Member::start(1, &cores, ([127, 0, 0, 1], 0).into(), |config| config.links = true);
    let two = Node::start(2, &cores, |_| ());
    one.transport().add_peer(2, [two.url()]).expect("a valid peer");
    assert_eq!(one.transport().send([app(1, 1)]).accepted, 1);
    wait_until("the POST fails", || peer_stats(one.transport(), 2).dropped(DropReason::PostFailed) == 1);

    two.add(1, format!("http://{}", one.transport().local_addrs()[0]));
    assert_eq!(one.transport().until_linked(2, Priority::Bulk.into()).wait(PATIENCE), Ok(()));
    assert_eq!(one.transport().send([app(1, 1), app(2, 1)]).dropped, 2);
    wait_until("the reason is counted", || {
        peer_stats(one.transport(), 2).dropped(DropReason::Unsupported) == 2
    });
    assert_eq!(PRIORITIES.map(|priority| two.received(priority).len()), [0, 0]);
    assert!(one.transport().stop().wait(PATIENCE));
}

#[test]
fn a_fault_can_select_one_priority_on_either_side() {
    let cores = cores();
    for side in [Side::Sending, Side::Receiving] {
        let (one, two) = linked_pair(&cores, |_| ());
        let node = if side == Side::Sending { &one } else { &two };
        let cut = Injection::new(Fault::Cut).side(side).classes([Priority::Bulk.into()]).limit(2);
        node.transport.inject(cut).expect("a valid fault");
        for priority in PRIORITIES {
            (0..3).for_each(|number| assert_eq!(one.send(priority, number, 8), Ok(())));
            two.wait_for(priority, 2);
        }
        assert_eq!(PRIORITIES.map(|priority| two.received(priority)), [vec![0, 1, 2], vec![2]]);
    }
}
