//! A thousand peers in one process, on rings with far fewer entries than operations in flight: they connect,
//! exchange messages, stay idle, and free all resources.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::common::{
    CLUSTER, CORE_OPERATIONS, app, core_stats, descriptors, disable_timeouts, resident_bytes,
};
use crate::counting;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, CoreStats, Cores, CoresConfig, Direction, Event, Listen, MemberId, Origin, Placement, Raft,
    SnapshotStatus, Transport, Via,
};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::{PATIENCE, wait_until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Pairs of members that are each other's only peer.
const PAIRS: usize = 500;

/// Two listeners of three descriptors, and four streams of two at either end at most; and one more
/// for each stream while it is being dialled. Two probers at either end, of which one keeps its
/// connection: one descriptor at either end, and one more while it is made.
const DESCRIPTORS_A_PAIR: usize = 2 * 3 + 4 * (2 + 2) + 4 + 4 * (1 + 1) + 4;

/// Other descriptors of the test and the cores.
const DESCRIPTORS_BESIDE: usize = 64;

/// The smallest supported ring. Each stream keeps one operation in flight at either end and each listener
/// one, ten times the number of entries.
const RING_ENTRIES: u32 = 256;

/// Each stream has two heartbeats while it is idle.
const HEARTBEAT: Duration = Duration::from_secs(4);

/// Within twice the interval of probes everyone was probed, and keeps the connection for that.
const REST: Duration = Duration::from_secs(9);

/// Time for the messages that are left to the other core to arrive at their sockets.
const HELD_UP: Duration = Duration::from_millis(100);

/// Memory limit for an idle peer: two readers with a small block each, two writers, and a transport of its own. It takes
/// 57 KiB, and more while a busy machine still closes connections that were not needed.
const BYTES_A_PEER_MAX: usize = 80 << 10;

/// An application that counts received messages per stream and lost streams.
#[derive(Default)]
struct Application {
    msgapp: AtomicUsize,
    message: AtomicUsize,
    lost: AtomicUsize,
    /// Number of writers that are up.
    writers: AtomicIsize,
}

impl Application {
    fn observe(&self, event: &Event) {
        if matches!(event, Event::ReaderDown { .. } | Event::WriterDown { .. }) {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        match event {
            Event::StreamUp { direction: Direction::Writer, .. } => {
                self.writers.fetch_add(1, Ordering::SeqCst);
            }
            Event::WriterDown { .. } => {
                self.writers.fetch_sub(1, Ordering::SeqCst);
            }
            _ => {}
        }
    }

    /// Returns true if at least `messages` have arrived on each stream.
    fn has(&self, messages: usize) -> bool {
        [&self.msgapp, &self.message].iter().all(|count| count.load(Ordering::Relaxed) == messages)
    }
}

impl Raft for Application {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        let count = if origin.via == Via::Msgapp { &self.msgapp } else { &self.message };
        count.fetch_add(messages.drain(..).count(), Ordering::Relaxed);
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

/// One member of a pair.
struct Member {
    id: u64,
    application: Arc<Application>,
    transport: Transport,
}

impl Member {
    fn start(id: u64, cores: &Cores) -> Self {
        let application = Arc::new(Application::default());
        let mut config = Config::new(id, CLUSTER);
        config.listen = Listen::Address("127.0.0.1:0".parse().expect("an address"));
        config.placement = Placement::Core(id as usize % cores.count());
        disable_timeouts(&mut config);
        config.heartbeat_interval = HEARTBEAT;
        let of_observer = Arc::clone(&application);
        config.observer = Arc::new(move |event: &Event| of_observer.observe(event));
        let transport =
            Transport::start(config, cores, Arc::clone(&application) as Arc<dyn Raft>).expect("it starts");
        Self { id, application, transport }
    }

    fn add(&self, other: &Self) {
        let url = format!("http://{}", other.transport.local_addr().expect("it listens"));
        self.transport.add_peer(other.id, [url]).expect("a valid peer");
    }

    /// Sends a message on each stream once both are up; before that it would be posted.
    fn greet(&self, other: &Self) {
        wait_until("the streams are up", || self.application.writers.load(Ordering::SeqCst) >= 2);
        for kind in [MessageType::MsgApp, MessageType::MsgHeartbeat] {
            let (to, from) = (Some(other.id), Some(self.id));
            let message = Message { r#type: Some(kind as i32), to, from, ..app(1, 1) };
            assert_eq!(self.transport.send_ref([&message]).accepted, 1);
        }
    }
}

/// The number of pairs that the descriptor limit allows, after raising it to its maximum.
fn pairs_that_fit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    setrlimit(Resource::Nofile, raised).expect("up to its maximum a limit may be raised");
    let descriptors = limit.maximum.map_or(usize::MAX, |maximum| maximum as usize);
    let fit = descriptors.saturating_sub(DESCRIPTORS_BESIDE) / DESCRIPTORS_A_PAIR;
    if fit < PAIRS {
        println!("SCALED DOWN to {fit} pairs: only {descriptors} descriptors (ulimit -Hn)");
    }
    fit.min(PAIRS)
}

fn stats(cores: &Cores) -> Vec<CoreStats> {
    (0..cores.count()).map(|core| core_stats(cores, core)).collect()
}

fn connect(pairs: &[[Member; 2]]) {
    for [one, two] in pairs {
        one.add(two);
        two.add(one);
    }
    greet(pairs);
    wait_for(pairs, 1);
}

/// Sends a message from every member to its peer on both streams.
fn greet(pairs: &[[Member; 2]]) {
    for [one, two] in pairs {
        one.greet(two);
        two.greet(one);
    }
}

fn wait_for(pairs: &[[Member; 2]], messages: usize) {
    let all = || pairs.iter().flatten().all(|member| member.application.has(messages));
    wait_until("every message arrives", all);
}

/// Sends messages to the members of a blocked core, which then finds more completed operations than its ring
/// has entries.
fn greet_while_a_core_is_held_up(pairs: &[[Member; 2]], cores: &Cores) {
    let ((held, is_held), (sent, are_sent)) = (channel(), channel::<()>());
    let hold = move || async move {
        let _ = held.send(());
        let _ = are_sent.recv();
        std::thread::sleep(HELD_UP);
    };
    cores.spawn(cores.count() - 1, hold).expect("a core");
    is_held.recv().expect("it holds the core");
    greet(pairs);
    drop(sent);
    wait_for(pairs, 2);
}

fn streams_lost(pairs: &[[Member; 2]]) -> usize {
    pairs.iter().flatten().map(|member| member.application.lost.load(Ordering::Relaxed)).sum()
}

/// Resident memory of each peer. While it is above the limit, connections that were not needed get time to close.
fn idle_bytes_a_peer(bytes_before: usize, peers: usize) -> usize {
    let (bytes, began) = (|| resident_bytes().saturating_sub(bytes_before) / peers, Instant::now());
    while bytes() > BYTES_A_PEER_MAX && began.elapsed() < PATIENCE {
        std::thread::sleep(HEARTBEAT);
        counting::trim();
    }
    bytes()
}

fn stop(pairs: &[[Member; 2]]) {
    let endings: Vec<_> = pairs.iter().flatten().map(|member| member.transport.stop()).collect();
    assert!(endings.iter().all(|ending| ending.wait(PATIENCE)), "every transport stops");
}

#[test]
#[ignore = "long"]
fn a_thousand_peers_exchange_messages_and_free_all_resources() {
    if !is_alone() {
        return;
    }
    let count = pairs_that_fit();
    let mut config = CoresConfig::default();
    config.ring_entries = RING_ENTRIES;
    let cores = Cores::start(&config).expect("cores start");
    let (descriptors_before, bytes_before) = (descriptors(), resident_bytes());

    let began = Instant::now();
    let pairs: Vec<_> = (0..count).map(|_| [Member::start(1, &cores), Member::start(2, &cores)]).collect();
    connect(&pairs);
    let took = began.elapsed();

    let lost = streams_lost(&pairs);
    std::thread::sleep(REST);
    assert_eq!(streams_lost(&pairs), lost, "idle streams stay up");
    let bytes = idle_bytes_a_peer(bytes_before, 2 * count);
    println!("{} peers connected and talked within {:.2} s", 2 * count, took.as_secs_f64());
    println!("{} KiB for each when idle; {} descriptors", bytes >> 10, descriptors());
    for CoreStats { operations, tasks, blocks, .. } in stats(&cores) {
        println!(
            "{operations} operations in a ring of {RING_ENTRIES}, {tasks} tasks, blocks out {:?}",
            blocks.out
        );
    }
    assert!(bytes <= BYTES_A_PEER_MAX, "{bytes} bytes for each idle peer");

    greet_while_a_core_is_held_up(&pairs, &cores);
    assert_eq!(streams_lost(&pairs), lost, "a full ring loses nothing");

    stop(&pairs);
    wait_until("descriptors are closed", || descriptors() <= descriptors_before);
    for CoreStats { operations, tasks, blocks, .. } in stats(&cores) {
        assert_eq!((tasks, blocks.out_bytes()), (0, 0));
        assert_eq!(operations, CORE_OPERATIONS);
    }
}
