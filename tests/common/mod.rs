//! Applications for tests: they record every message and callback.
#![allow(dead_code, missing_docs, unreachable_pub, reason = "each test uses only some of it")]

use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::raftpb::{Entry, Message, MessageType};
use raftring::{
    Config, CoreStats, Cores, CoresConfig, Event, LinkReader, Listen, MemberId, Origin, PeerStats, Placement,
    Raft, SnapshotStatus, Transport,
};
use raftring_testkit::{PATIENCE, wait_until};

pub mod client;
pub mod dead_endpoint;
pub mod follower;
pub mod scripted;
#[cfg(feature = "rustls")]
pub mod tls;

pub const CLUSTER: u64 = 0x1a2b;

/// Operations that every core keeps pending in its ring: the polls of its doorbell and of its timer.
pub const CORE_OPERATIONS: usize = 2;

/// A timeout that no test reaches: code that waits for it exceeds [`PATIENCE`].
pub const NEVER: Duration = Duration::from_secs(3_600);

/// Keeps timeouts from firing on a slow machine. A test of a timeout sets that one afterwards.
pub fn disable_timeouts(config: &mut Config) {
    config.read_timeout = NEVER;
    config.write_timeout = NEVER;
    config.dial_timeout = NEVER;
    config.post_timeout = NEVER;
    config.route_timeout = NEVER;
    config.snapshot_stall_timeout = NEVER;
    config.snapshot_resume_time = NEVER;
}

/// A message and its origin.
#[derive(Debug)]
pub struct Got {
    pub origin: Origin,
    pub message: Message,
}

/// An application that passes every message to the test.
pub struct Application {
    sender: Mutex<Sender<Got>>,
    receiver: Mutex<Receiver<Got>>,
    pub events: Mutex<Vec<Event>>,
    pub unreachable: Mutex<Vec<MemberId>>,
    pub refused: Mutex<Vec<MemberId>>,
    pub snapshots: Mutex<Vec<(MemberId, SnapshotStatus)>>,
    pub removed: Mutex<Vec<MemberId>>,
}

impl Application {
    pub fn new() -> Arc<Self> {
        let (sender, receiver) = channel();
        Arc::new(Self {
            sender: Mutex::new(sender),
            receiver: Mutex::new(receiver),
            events: Mutex::default(),
            unreachable: Mutex::default(),
            refused: Mutex::default(),
            snapshots: Mutex::default(),
            removed: Mutex::default(),
        })
    }

    /// Returns the next message, or `None` after the timeout.
    pub fn next(&self, timeout: Duration) -> Option<Got> {
        self.receiver.lock().expect("no panic").recv_timeout(timeout).ok()
    }

    pub fn saw(&self, what: impl Fn(&Event) -> bool) -> bool {
        self.count(what) > 0
    }

    pub fn count(&self, what: impl Fn(&Event) -> bool) -> usize {
        self.events.lock().expect("no panic").iter().filter(|event| what(event)).count()
    }
}

impl Raft for Application {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        let sender = self.sender.lock().expect("no panic");
        for message in messages.drain(..) {
            let _ = sender.send(Got { origin, message });
        }
    }

    fn is_id_removed(&self, id: MemberId) -> bool {
        self.removed.lock().expect("no panic").contains(&id)
    }

    fn report_unreachable(&self, id: MemberId) {
        self.unreachable.lock().expect("no panic").push(id);
    }

    fn report_refused(&self, id: MemberId) {
        self.refused.lock().expect("no panic").push(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.snapshots.lock().expect("no panic").push((id, status));
    }
}

/// A transport and the application behind it.
pub struct Member {
    pub id: u64,
    pub application: Arc<Application>,
    scheme: &'static str,
    /// Where it listens with TLS, if `listen` is plain.
    secure: Option<SocketAddr>,
    transport: Option<Transport>,
}

impl Member {
    pub fn start(id: u64, cores: &Cores, address: SocketAddr, adjust: impl FnOnce(&mut Config)) -> Self {
        let application = Application::new();
        Self::start_as(id, cores, address, Arc::clone(&application) as Arc<dyn Raft>, application, adjust)
    }

    /// Starts a transport without timeouts that calls `raft`; `application` records events.
    pub fn start_as(
        id: u64,
        cores: &Cores,
        address: SocketAddr,
        raft: Arc<dyn Raft>,
        application: Arc<Application>,
        adjust: impl FnOnce(&mut Config),
    ) -> Self {
        let mut config = Config::new(id, CLUSTER);
        disable_timeouts(&mut config);
        config.listen = Listen::Address(address);
        config.links = std::env::var_os("RAFTRING_TEST_NO_LINKS").is_none();
        config.placement = Placement::Core((id as usize - 1) % cores.count());
        let events = Arc::clone(&application);
        config.observer =
            Arc::new(move |event: &Event| events.events.lock().expect("no panic").push(event.clone()));
        #[cfg(feature = "rustls")]
        let secure = tls::is_requested().then(|| tls::listen_beside(&mut config, address));
        #[cfg(not(feature = "rustls"))]
        let secure = None;
        adjust(&mut config);
        if std::env::var_os("RAFTRING_TEST_LINK_RUNTIME").is_some() && config.link_runtime.is_none() {
            read_links(&mut config);
        }
        let is_plain = !config.listen_tls && matches!(config.listen, Listen::Address(_));
        let secure = secure.filter(|secure| is_plain && config.listen_urls == [format!("https://{secure}")]);
        let scheme = if config.listen_tls || secure.is_some() { "https" } else { "http" };
        let transport = Transport::start(config, cores, raft).expect("it starts");
        #[cfg(feature = "rustls")]
        tls::remember(transport.local_addr(), secure);
        Self { id, application, scheme, secure, transport: Some(transport) }
    }

    pub fn transport(&self) -> &Transport {
        self.transport.as_ref().expect("running")
    }

    /// Where other members connect. `Transport::local_addr` is always plain unless a test changes that.
    pub fn address(&self) -> SocketAddr {
        self.secure.unwrap_or_else(|| self.transport().local_addr().expect("it listens"))
    }

    pub fn url(&self) -> String {
        self.url_by(self.address())
    }

    /// The URL of a proxy that forwards connections to this member.
    pub fn url_by(&self, proxy: SocketAddr) -> String {
        format!("{}://{proxy}", self.scheme)
    }

    pub fn add(&self, other: &Self) {
        self.transport().add_peer(other.id, [other.url()]).expect("a valid peer");
    }

    /// Starts a new transport on the same address after a stop.
    pub fn restart(&mut self, cores: &Cores, address: SocketAddr, peers: &[&Self]) {
        *self = Self::start(self.id, cores, address, |_| ());
        for peer in peers {
            self.add(peer);
        }
    }
}

/// Lets a thread of the test read each link.
pub fn read_links(config: &mut Config) {
    let requests = config.requests.clone();
    config.link_runtime = Some(Arc::new(move |mut link: LinkReader| {
        let (requests, peer) = (requests.clone(), link.peer());
        std::thread::spawn(move || {
            let socket = TcpStream::from(link.as_fd().try_clone_to_owned().expect("a descriptor"));
            while let Ok(has_more) = link.read(|body, responder| {
                if let Some(requests) = &requests {
                    requests.serve(peer, body, responder);
                }
            }) {
                if !has_more {
                    let _ = socket.peek(&mut [0]);
                }
            }
        });
    }));
}

/// Two connected members; all four streams are up.
pub struct Pair {
    pub cores: Cores,
    pub one: Member,
    pub two: Member,
}

impl Pair {
    pub fn start() -> Self {
        Self::start_with(|_| ())
    }

    pub fn start_with(adjust: impl Fn(&mut Config)) -> Self {
        Self::start_on(&CoresConfig::default(), adjust)
    }

    pub fn start_on(cores: &CoresConfig, adjust: impl Fn(&mut Config)) -> Self {
        let cores = Cores::start(cores).expect("cores start");
        let address = "127.0.0.1:0".parse().expect("an address");
        let one = Member::start(1, &cores, address, &adjust);
        let two = Member::start(2, &cores, address, &adjust);
        one.add(&two);
        two.add(&one);
        let pair = Self { cores, one, two };
        pair.wait_for_streams();
        pair
    }

    pub fn wait_for_streams(&self) {
        for member in [&self.one, &self.two] {
            wait_until("all four streams are up", || {
                let events = member.application.events.lock().expect("no panic");
                events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count() >= 4
            });
        }
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        for member in [&self.one, &self.two] {
            let _ = member.transport().stop().wait(PATIENCE);
        }
    }
}

/// A MsgApp from 1 to 2 with one entry at `index`.
pub fn app(index: u64, term: u64) -> Message {
    Message {
        r#type: Some(MessageType::MsgApp as i32),
        to: Some(2),
        from: Some(1),
        term: Some(term),
        log_term: Some(term),
        index: Some(index - 1),
        commit: Some(index - 1),
        entries: vec![Entry {
            r#type: Some(0),
            term: Some(term),
            index: Some(index),
            data: Some("x".into()),
        }],
        ..Message::default()
    }
}

/// Replaces unset scalars by zero, as they are encoded.
pub fn normalised(message: Message) -> Message {
    let or_zero = |value: Option<u64>| Some(value.unwrap_or(0));
    Message {
        to: or_zero(message.to),
        from: or_zero(message.from),
        term: or_zero(message.term),
        log_term: or_zero(message.log_term),
        index: or_zero(message.index),
        commit: or_zero(message.commit),
        reject: Some(message.reject()),
        reject_hint: or_zero(message.reject_hint),
        ..message
    }
}

/// Like [`Cores::stats`], but retries if the core is busy and returns no data.
pub fn core_stats(cores: &Cores, core: usize) -> CoreStats {
    let stats = std::iter::repeat_with(|| cores.stats(core).expect("a core"));
    stats.take(ANSWERS_MAX).find(|stats| stats.turns > 0).expect("the core answers")
}

/// Like [`Transport::peer_stats`] for an existing peer, but retries if its core is busy.
pub fn peer_stats(transport: &Transport, id: u64) -> PeerStats {
    let stats = std::iter::repeat_with(|| transport.peer_stats(id));
    stats.take(ANSWERS_MAX).flatten().next().expect("the peer's core answers")
}

/// Each attempt takes up to one second.
const ANSWERS_MAX: usize = PATIENCE.as_secs() as usize;

/// Number of open descriptors of this process. The first call may count one more, which the test harness
/// opens briefly, so tests check that there are no more than before.
pub fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").expect("a list").count()
}

/// Resident memory of this process in bytes.
pub fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("a status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("its memory");
    line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number") << 10
}

/// The bytes that this transport has sent to all peers with compression: before it, and after it.
pub fn compressed_bytes(transport: &raftring::Transport) -> [u64; 2] {
    compressed_bytes_in(&transport.metrics_text())
}

/// Like [`compressed_bytes`], for the text of a transport's metrics.
pub fn compressed_bytes_in(text: &str) -> [u64; 2] {
    ["raftring_compression_input", "raftring_compression_output"].map(|name| {
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    })
}
