//! The other member: our transport with the scripted follower behind it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use raftring::proto::handshake::Refusal;
use raftring::raftpb::Message;
use raftring::{
    ClusterId, Config, Cores, CoresConfig, Direction, DropReason, Event, Listen, MemberId, Origin, Raft,
    SinkError, SnapshotFolder, SnapshotSink, SnapshotStatus, StreamKind, Transport, Via,
};
use raftring_testkit::{PATIENCE, wait_until};

use super::follower::Follower;
use crate::common::{CORE_OPERATIONS, core_stats, disable_timeouts};

/// The application: the follower, its transport, and a record of all reports.
pub struct Application {
    follower: Arc<Mutex<Follower>>,
    transport: Mutex<Option<Transport>>,
    record: Mutex<Record>,
    /// If set, messages of the msgapp stream are not accepted.
    pub stalls: AtomicBool,
    /// The folder for received databases, if the test needs one.
    pub folder: Mutex<Option<SnapshotFolder>>,
}

#[derive(Default)]
struct Record {
    events: Vec<(Instant, Event)>,
    unreachable: Vec<(Instant, MemberId)>,
    /// Messages accepted and dropped by `send`.
    accepted: usize,
    refused: usize,
}

/// A running member.
pub struct Member {
    pub application: Arc<Application>,
    cores: Cores,
    transport: Transport,
}

/// The identity of the member.
#[derive(Clone, Copy, Debug)]
pub struct Who {
    pub id: MemberId,
    pub cluster: ClusterId,
    pub listen: SocketAddr,
}

impl Member {
    /// Starts a transport with its own core; the log belongs to the application.
    pub fn start(who: &Who, follower: &Arc<Mutex<Follower>>, adjust: impl FnOnce(&mut Config)) -> Self {
        let application = Arc::new(Application {
            follower: Arc::clone(follower),
            transport: Mutex::default(),
            record: Mutex::default(),
            stalls: AtomicBool::new(false),
            folder: Mutex::default(),
        });
        let mut config = Config::new(who.id, who.cluster);
        disable_timeouts(&mut config);
        config.peer_urls = vec![format!("http://{}", who.listen)];
        config.listen = Listen::Address(who.listen);
        let observer = Arc::clone(&application);
        config.observer = Arc::new(move |event: &Event| {
            observer.record().events.push((Instant::now(), event.clone()));
        });
        adjust(&mut config);
        let cores = Cores::start(&one_core()).expect("a core starts");
        let raft = Arc::clone(&application) as Arc<dyn Raft>;
        let transport = Transport::start(config, &cores, raft).expect("the transport starts");
        *lock(&application.transport) = Some(transport.clone());
        Self { application, cores, transport }
    }

    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// How often the msgapp stream was not read because the application was full.
    pub fn waits(&self) -> u64 {
        core_stats(&self.cores, 0).host_full_waits
    }

    /// Stops the member and asserts that only the core's own operations remain. The application keeps its
    /// records.
    pub fn stop(self) -> Arc<Application> {
        self.application.assert_sound();
        assert!(self.transport.stop().wait(PATIENCE), "it stops in time");
        let stats = core_stats(&self.cores, 0);
        assert_eq!((stats.tasks, stats.operations, stats.blocks.out_bytes()), (0, CORE_OPERATIONS, 0));
        Arc::clone(&self.application)
    }
}

/// A configuration with one CPU, a different one each time, because tests run in parallel.
fn one_core() -> CoresConfig {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let cpus = CoresConfig::default().cpus;
    CoresConfig::on([cpus[NEXT.fetch_add(1, Ordering::Relaxed) % cpus.len()]])
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.transport.stop().wait(PATIENCE);
        *lock(&self.application.transport) = None; // the application and its transport hold each other
        self.cores.stop();
        if std::thread::panicking() {
            self.application.print_last_events();
        }
    }
}

impl Application {
    pub fn follower(&self) -> MutexGuard<'_, Follower> {
        lock(&self.follower)
    }

    /// The number of events so far, to consider only later ones.
    pub fn mark(&self) -> usize {
        self.record().events.len()
    }

    /// Events since a mark.
    pub fn events(&self, mark: usize) -> Vec<(Instant, Event)> {
        self.record().events[mark..].to_vec()
    }

    /// When the first such event since a mark happened.
    pub fn when(&self, mark: usize, is: impl Fn(&Event) -> bool) -> Option<Instant> {
        self.record().events[mark..].iter().find(|(_, event)| is(event)).map(|(at, _)| *at)
    }

    pub fn count(&self, mark: usize, is: impl Fn(&Event) -> bool) -> usize {
        self.record().events[mark..].iter().filter(|(_, event)| is(event)).count()
    }

    pub fn unreachable_since(&self, since: Instant) -> usize {
        self.record().unreachable.iter().filter(|(at, _)| *at >= since).count()
    }

    pub fn accepted(&self) -> usize {
        self.record().accepted
    }

    /// The time when the last of the four streams came up after a mark, if all did.
    pub fn all_streams_up(&self, mark: usize) -> Option<Instant> {
        let up = |kind, direction| {
            self.when(mark, |event| {
                matches!(event, Event::StreamUp { kind: k, direction: d, .. } if (*k, *d) == (kind, direction))
            })
        };
        let mut last = None;
        for kind in StreamKind::ALL {
            for direction in [Direction::Reader, Direction::Writer] {
                last = last.max(Some(up(kind, direction)?));
            }
        }
        last
    }

    /// Sends messages like the follower and counts them.
    pub fn send(&self, batch: Vec<Message>) {
        let Some(transport) = lock(&self.transport).clone() else { return };
        let sent = transport.send(batch);
        let mut record = self.record();
        record.accepted += sent.accepted;
        record.refused += sent.dropped;
    }

    /// Asserts that no stream event occurred since a mark. Requests for etcd's version and probe results do
    /// not count.
    pub fn assert_quiet(&self, mark: usize) {
        let apart = |event: &Event| match event {
            Event::RequestRefused { refusal, .. } => *refusal == Refusal::NotFound,
            Event::ProbeHealth { healthy, .. } => *healthy,
            _ => false,
        };
        let mut events = self.events(mark);
        events.retain(|(_, event)| !apart(event));
        assert!(events.is_empty(), "{events:?}");
    }

    fn print_last_events(&self) {
        let events = self.events(0);
        println!("---- the last of {} events", events.len());
        for (at, event) in &events[events.len().saturating_sub(30)..] {
            println!("{:?} ago: {event:?}", at.elapsed());
        }
    }

    /// Asserts the invariants of every test: the raft protocol was followed, no callback panicked, no message
    /// of etcd was implausible, and every loss was reported exactly once.
    pub fn assert_sound(&self) {
        assert_eq!(self.follower().violations, Vec::<String>::new());
        let wrong = |event: &Event| {
            matches!(
                event,
                Event::Panicked { .. }
                    | Event::Rejected { .. }
                    | Event::ListenerFailed { .. }
                    | Event::MemberRemoved { .. }
            )
        };
        let wrong: Vec<_> = self.events(0).into_iter().filter(|(_, event)| wrong(event)).collect();
        assert!(wrong.is_empty(), "{wrong:?}");
        wait_until("every loss is reported", || self.losses_are_reported());
    }

    /// Returns true if every dropped message is in an event and each such event was reported to raft.
    fn losses_are_reported(&self) -> bool {
        let record = self.record();
        let (mut refused, mut reports) = (0, 0);
        for (_, event) in &record.events {
            if let Event::Dropped { messages, reason, .. } = event {
                match reason {
                    DropReason::LaneFull(_) => {
                        (refused, reports) = (refused + messages, reports + 1);
                    }
                    DropReason::StreamLost | DropReason::PostFailed => reports += 1,
                    // A stopped transport no longer reports to raft.
                    DropReason::UnknownPeer => refused += messages,
                    _ => {}
                }
            }
        }
        refused == record.refused && reports == record.unreachable.len()
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }
}

impl Raft for Application {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        if origin.via == Via::Msgapp && self.stalls.load(Ordering::Relaxed) {
            return;
        }
        let answers = {
            let mut follower = self.follower();
            messages.drain(..).filter_map(|message| follower.step(origin.via, &message)).collect()
        };
        self.send(answers);
    }

    fn is_id_removed(&self, _id: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, id: MemberId) {
        self.record().unreachable.push((Instant::now(), id));
    }

    fn report_snapshot(&self, _id: MemberId, _status: SnapshotStatus) {}

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        let folder = lock(&self.folder).clone().ok_or(SinkError::Unsupported)?;
        Ok(Box::new(folder.sink(snapshot.snapshot_index())?))
    }
}

/// Ignores poisoning, so that the original failure is shown.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
