//! A leader on one core, and its followers on another.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Bytes, Config, Cores, CoresConfig, Engine, Group, Listen, MemberId, Origin, Priority, Raft, Signal,
    SnapshotStatus, StreamKind, Transport, available_cpus,
};
use raftring_testkit::PATIENCE;

use crate::common::{NEVER, disable_timeouts};
use crate::counting::{Role, enter};

const LEADER: u64 = 1;

/// A leader whose links to all its followers are up.
pub(crate) struct Cluster {
    pub(crate) leader: Transport,
    pub(crate) arrived: Arrived,
    pub(crate) leader_cores: Cores,
    followers: Vec<Transport>,
    /// Cores of their own, so that they have a thread of their own where there is one CPU.
    _follower_cores: Cores,
}

impl Cluster {
    pub(crate) fn start(followers: u64) -> Self {
        Self::start_with(followers, |config, cores, arrived| {
            Transport::start(config, cores, Arc::new(arrived)).expect("it starts")
        })
    }

    /// Starts members that exchange the bytes of an engine.
    pub(crate) fn start_engines(followers: u64) -> Self {
        Self::start_with(followers, |config, cores, arrived| {
            Transport::start_engine(config, cores, arrived).expect("it starts")
        })
    }

    fn start_with(count: u64, start: fn(Config, &Cores, Arrived) -> Transport) -> Self {
        enter(Role::Sending);
        let cpus = available_cpus();
        let cores = |cpu: usize, role| {
            let cores = Cores::start(&CoresConfig::on([cpu])).expect("a core starts");
            cores.spawn(0, move || async move { enter(role) }).expect("core 0");
            cores
        };
        let leader_cores = cores(cpus[0], Role::Sending);
        let follower_cores = cores(cpus[cpus.len() - 1], Role::Receiving);
        let arrived = Arrived::default();
        let start = |id, cores: &Cores| start(config(id, count), cores, arrived.clone());
        let leader = start(LEADER, &leader_cores);
        let followers: Vec<_> = follower_ids(count).map(|id| start(id, &follower_cores)).collect();
        for follower in &followers {
            leader.add_peer(follower.id(), [url(follower)]).expect("a valid peer");
            follower.add_peer(LEADER, [url(&leader)]).expect("a valid peer");
        }
        for follower in &followers {
            for kind in StreamKind::ALL {
                leader.until_linked(follower.id(), kind).wait(PATIENCE).expect("a link comes up");
                follower.until_linked(LEADER, kind).wait(PATIENCE).expect("a link comes up");
            }
        }
        Self { leader, arrived, leader_cores, followers, _follower_cores: follower_cores }
    }

    pub(crate) fn followers(&self) -> u64 {
        self.followers.len() as u64
    }

    /// Opens a group on all members, and returns it for the leader. Each replica has the id of its member.
    pub(crate) fn open_group(&self, id: u64) -> Group {
        let open = |member: &Transport| {
            member.open_group(id, member.id(), Arc::new(self.arrived.clone())).expect("it is new")
        };
        let group = open(&self.leader);
        for follower in &self.followers {
            open(follower).add_replica(LEADER, LEADER);
            group.add_replica(follower.id(), follower.id());
        }
        group
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for transport in self.followers.iter().chain([&self.leader]) {
            let ended = transport.stop().wait(PATIENCE);
            assert!(ended || std::thread::panicking(), "it stops");
        }
    }
}

pub(crate) fn follower_ids(count: u64) -> impl Iterator<Item = u64> {
    LEADER + 1..=LEADER + count
}

fn config(id: u64, followers: u64) -> Config {
    let mut config = Config::new(id, 0x1a2b);
    config.listen = Listen::Address("127.0.0.1:0".parse().expect("an address"));
    disable_timeouts(&mut config);
    // Only messages are counted here. A slow machine would have more heartbeats and probes between them.
    config.heartbeat_interval = NEVER / 4;
    config.probe_interval = None;
    // Their histograms grow with the time that passes, and with how much a busy machine varies.
    config.stream_round_trips = false;
    // All followers dial at once, and all from one address.
    config.handshakes_max = config.handshakes_max.max(4 * followers as usize);
    config
}

fn url(transport: &Transport) -> String {
    format!("http://{}", transport.local_addr().expect("it listens"))
}

/// The application of every member: it counts what arrives, and drops it or leaves it to the transport.
#[derive(Clone, Default)]
pub(crate) struct Arrived {
    messages: Arc<AtomicU64>,
    looks: Arc<AtomicBool>,
    signal: Signal,
}

impl Arrived {
    /// Selects whether messages are only processed by reference or also taken.
    pub(crate) fn look(&self, looks: bool) {
        self.looks.store(looks, Ordering::Release);
    }

    fn count(&self, messages: usize) {
        self.messages.fetch_add(messages as u64, Ordering::AcqRel);
        self.signal.raise();
    }

    /// The messages that all followers have received together.
    pub(crate) fn messages(&self) -> u64 {
        self.messages.load(Ordering::Acquire)
    }

    /// Waits until this many messages have arrived. It polls often, because a round must be much shorter than a tick.
    pub(crate) fn wait_for(&self, messages: u64) {
        let deadline = Instant::now() + PATIENCE;
        while self.messages() < messages {
            assert!(Instant::now() < deadline, "a round does not arrive");
            std::thread::sleep(Duration::from_micros(100));
        }
    }

    /// Waits on a core until this many messages have arrived.
    pub(crate) async fn until(&self, messages: u64) {
        while self.messages() < messages {
            self.signal.raised().await;
        }
    }
}

impl Engine for Arrived {
    fn receive(&self, _: MemberId, _: Priority, messages: &[Bytes]) -> usize {
        self.count(messages.len());
        messages.len()
    }
}

impl Raft for Arrived {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        let count = messages.len();
        messages.clear();
        self.count(count);
    }

    fn process_ref(&self, _: Origin, messages: &[Message]) -> usize {
        if !self.looks.load(Ordering::Acquire) {
            return 0;
        }
        self.count(messages.len());
        messages.len()
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

/// The messages of a round, which are made once and reused. Each proposal is a MsgApp with one entry of 64 bytes to each follower.
pub(crate) struct Appends {
    messages: Vec<Message>,
    followers: usize,
    last_index: u64,
}

impl Appends {
    pub(crate) fn new(followers: u64, proposals: u64) -> Self {
        let entry = Entry { r#type: Some(0), term: Some(1), index: None, data: Some(vec![7; 64].into()) };
        let to = |id| Message {
            r#type: Some(MessageType::MsgApp as i32),
            to: Some(id),
            from: Some(LEADER),
            term: Some(1),
            log_term: Some(1),
            entries: vec![entry.clone()],
            ..Message::default()
        };
        let messages = (0..proposals).flat_map(|_| follower_ids(followers)).map(to).collect();
        Self { messages, followers: followers as usize, last_index: 0 }
    }

    /// Returns the same messages, with the next entries of the log.
    pub(crate) fn next(&mut self) -> &[Message] {
        for proposal in self.messages.chunks_mut(self.followers) {
            for message in proposal {
                message.index = Some(self.last_index);
                message.commit = Some(self.last_index);
                message.entries[0].index = Some(self.last_index + 1);
            }
            self.last_index += 1;
        }
        &self.messages
    }
}
