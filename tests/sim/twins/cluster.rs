//! Two peers, and the processes that have the ID of a third member.

use std::sync::{Arc, Mutex};
use std::task::Waker;

use raftring::internals::simulation::{Member, ThreadInputs, advance, now};
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, DialError, DialRefusal, Event, Input, MemberId, Origin, Peers, Raft, SnapshotStatus, Transport,
    UnreachableReason, Via,
};

use crate::chance::{count, ms, note};
use crate::load::PRIORITIES;
use crate::socket::{KERNEL, address, turn};
use crate::wire::{Fault, HOSTS, Network, network};

/// The IDs of the peers, whose hosts are 0 and 1. The member's ID is between them, so it meets both sides of a link's tie-break.
const PEERS: [u64; 2] = [1, 3];
const MEMBER: u64 = 2;

/// The host of the member's first process.
pub(crate) const HOME: usize = 2;

/// Each process of the member sends to each peer this often.
const SEND_INTERVAL_MS: u64 = 50;

/// How the members exchange messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    Engines,
    /// A process without a stream posts its votes, here and in the next mode.
    RaftLinks,
    RaftStreams,
}

/// What an application has got. The processes of the member are numbered in the order of their starts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Seen {
    Message(u64),
    Restarted,
    /// A connection to the member has closed.
    Closed,
    /// The peer has reported two processes.
    Twins,
    /// This process was refused.
    Refused,
    Unreachable(UnreachableReason),
    Panicked,
}

#[derive(Default)]
pub(crate) struct Log(Mutex<Vec<Seen>>);

impl Log {
    fn push(&self, seen: Seen) {
        self.0.lock().expect("no panic").push(seen);
    }

    fn observe(&self, event: &Event) {
        match event {
            Event::WriterDown { .. } => self.push(Seen::Closed),
            Event::DuplicateId { .. } => self.push(Seen::Twins),
            Event::DialFailed { error: DialError::Refused(DialRefusal::DuplicateId), .. } => {
                self.push(Seen::Refused)
            }
            Event::Panicked { .. } => self.push(Seen::Panicked),
            _ => {}
        }
    }
}

impl Raft for Log {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        count("posts of the member", if origin.via == Via::Pipeline { messages.len() } else { 0 });
        for message in messages.drain(..) {
            self.push(Seen::Message(message.term()));
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

pub(crate) struct Process {
    pub(crate) number: u64,
    member: Member,
    engine: Option<(Peers, ThreadInputs<()>)>,
    log: Arc<Log>,
    /// A socket has had an event, or the engine may have input.
    is_woken: bool,
    pub(crate) is_frozen: bool,
    /// The engine takes at most so many inputs in a millisecond.
    pub(crate) appetite: usize,
}

fn url(host: usize) -> [String; 1] {
    [format!("http://{}", address(host, 2380))]
}

impl Process {
    pub(crate) fn start(id: u64, number: u64, mode: Mode) -> Self {
        Self::start_in(7, id, number, mode)
    }

    pub(crate) fn start_in(cluster: u64, id: u64, number: u64, mode: Mode) -> Self {
        let log = Arc::<Log>::default();
        let observer = Arc::clone(&log);
        let mut config = Config::new(id, cluster);
        config.allow_plaintext = true;
        config.probe_interval = None;
        config.links = mode != Mode::RaftStreams;
        config.observer = Arc::new(move |event: &Event| observer.observe(event));
        let mut engine = None;
        let member = Member::start(KERNEL, None, |cores| match mode {
            Mode::Engines => {
                engine.insert(ThreadInputs::start(config, cores, Waker::noop().clone())).0.transport().clone()
            }
            _ => Transport::start(config, cores, Arc::clone(&log) as _).expect("the settings are valid"),
        });
        Self { number, member, engine, log, is_woken: true, is_frozen: false, appetite: usize::MAX }
    }

    pub(crate) const fn transport(&self) -> &Transport {
        &self.member.transport
    }

    pub(crate) fn add_peer(&self, id: u64, host: usize) {
        self.member.transport.add_peer(id, url(host)).expect("it is valid");
    }

    /// Sends the number of this process to both peers, in each way that it has.
    pub(crate) fn send(&self) {
        let body = || self.number.to_le_bytes().to_vec();
        for to in PEERS {
            let Some((peers, _)) = &self.engine else {
                let vote = Some(MessageType::MsgVote as i32);
                let term = Some(self.number);
                let message =
                    Message { r#type: vote, from: Some(MEMBER), to: Some(to), term, ..Message::default() };
                self.member.transport.send([message]);
                continue;
            };
            // A process without links sends nothing.
            for priority in PRIORITIES {
                let _ = peers.try_send(to, priority, body());
                let _ = peers.request(to, priority, body(), ms(1_000));
            }
        }
    }

    fn step(&mut self, host: usize) {
        if !std::mem::take(&mut self.is_woken) && self.member.wakes_at() > now() {
            return;
        }
        turn(host, &self.member, || ());
        let Some((peers, inputs)) = &mut self.engine else { return };
        for input in std::iter::from_fn(|| inputs.0.try_recv().ok()).take(self.appetite) {
            self.is_woken = true;
            match input {
                Input::Message { bytes: body, .. } | Input::Request { body, .. } => {
                    self.log.push(Seen::Message(u64::from_le_bytes(body[..].try_into().expect("a number"))));
                }
                Input::Restarted { .. } => self.log.push(Seen::Restarted),
                Input::Unreachable { reason, .. } => self.log.push(Seen::Unreachable(reason)),
                _ => {}
            }
        }
        peers.flush();
    }

    /// Returns what the application has got since the last call.
    pub(crate) fn take_seen(&self) -> Vec<Seen> {
        let seen = std::mem::take(&mut *self.log.0.lock().expect("no panic"));
        assert!(!seen.contains(&Seen::Panicked) || std::thread::panicking(), "a task has panicked");
        seen
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.member.exit();
        self.take_seen();
    }
}

pub(crate) struct Cluster {
    mode: Mode,
    hosts: [Option<Process>; HOSTS],
    /// Further processes with their hosts, which send nothing.
    pub(crate) others: Vec<(usize, Process)>,
    /// The host of the URL that the peers have for the member.
    pub(crate) named: usize,
    url: String,
    starts: u64,
    elapsed_ms: u64,
}

impl Cluster {
    /// Only the peers run.
    pub(crate) fn new(mode: Mode) -> Self {
        let [url] = url(HOME);
        let mut cluster = Self {
            mode,
            hosts: Default::default(),
            others: Vec::new(),
            named: HOME,
            url,
            starts: 0,
            elapsed_ms: 0,
        };
        network(|network| network.refuses[HOME..].fill(true));
        for (host, id) in PEERS.into_iter().enumerate() {
            cluster.hosts[host].insert(Process::start(id, 0, mode)).add_peer(MEMBER, HOME);
        }
        cluster
    }

    /// The member's first process runs, and the peers know its round trips.
    pub(crate) fn connected(mode: Mode) -> Self {
        let mut cluster = Self::new(mode);
        cluster.start(HOME);
        cluster.run(4_000);
        assert_eq!(cluster.senders(), [[1], [1]]);
        cluster
    }

    pub(crate) fn process(&mut self, host: usize) -> &mut Process {
        self.hosts[host].as_mut().expect("the host has a process")
    }

    /// The hosts on which a process of the member runs.
    pub(crate) fn running(&self) -> Vec<usize> {
        Vec::from_iter((HOME..HOSTS).filter(|host| self.hosts[*host].is_some()))
    }

    /// Starts a process of the member, and returns its number.
    pub(crate) fn start(&mut self, host: usize) -> u64 {
        assert!(self.hosts[host].is_none(), "a host has one process");
        self.starts += 1;
        note("starts of the member", (host, self.starts));
        network(|network| network.refuses[host] = false);
        let process = self.hosts[host].insert(Process::start(MEMBER, self.starts, self.mode));
        // The processes meet the peers in different orders.
        for peer in [host % 2, 1 - host % 2] {
            process.add_peer(PEERS[peer], peer);
        }
        self.starts
    }

    /// Kills a process. With `vanishes` its host sends no further packet.
    pub(crate) fn kill(&mut self, host: usize, vanishes: bool) {
        note(if vanishes { "vanished hosts" } else { "kills" }, host);
        network(|network| {
            network.refuses[host] = !vanishes;
            network.backlogs[host].clear();
            for connection in 0..network.connections.len() {
                if network.connections[connection].members.contains(&host) {
                    network.inject(connection, if vanishes { Fault::Swallow } else { Fault::Reset });
                }
            }
        });
        self.hosts[host] = None;
    }

    /// Gives the peers the URL of this host.
    pub(crate) fn name(&mut self, host: usize) {
        note("new URLs", host);
        self.named = host;
        self.give_url(&url(host)[0]);
    }

    /// Gives the peers a URL with a name that resolves to these hosts.
    pub(crate) fn name_all(&mut self, hosts: &[usize]) {
        note("names", hosts);
        network(|network| network.named = hosts.to_vec());
        self.give_url("http://member.test:2380");
    }

    fn give_url(&mut self, url: &str) {
        url.clone_into(&mut self.url);
        for peer in self.hosts[..HOME].iter().flatten() {
            peer.member.transport.update_peer(MEMBER, [url]).expect("it is valid");
        }
    }

    /// Kills a peer, and starts it again after this time.
    pub(crate) fn restart_peer(&mut self, host: usize, down_ms: u64) {
        self.kill(host, false);
        self.run(down_ms);
        network(|network| network.refuses[host] = false);
        let peer = self.hosts[host].insert(Process::start(PEERS[host], 0, self.mode));
        peer.member.transport.add_peer(MEMBER, [&self.url]).expect("it is valid");
    }

    pub(crate) fn run(&mut self, time_ms: u64) {
        let until = now() + ms(time_ms);
        while advance(ms(1), 0) < until {
            self.elapsed_ms += 1;
            while network(|network| network.next_event_at()).is_some_and(|at| at <= now()) {
                let Some(host) = network(Network::handle_event) else { continue };
                let others = self.others.iter_mut().filter(|(at, _)| *at == host).map(|(_, other)| other);
                others.chain(&mut self.hosts[host]).for_each(|process| process.is_woken = true);
            }
            for (host, other) in &mut self.others {
                other.step(*host);
            }
            for (host, process) in self.hosts.iter_mut().enumerate() {
                let Some(process) = process.as_mut().filter(|process| !process.is_frozen) else { continue };
                if host >= HOME && self.elapsed_ms.is_multiple_of(SEND_INTERVAL_MS) {
                    process.send();
                }
                process.step(host);
            }
        }
    }

    /// For each peer, what it has got since the last call.
    pub(crate) fn take_seen(&mut self) -> [Vec<Seen>; 2] {
        [0, 1].map(|host| self.process(host).take_seen())
    }

    /// For each peer, the processes whose messages it has got since the last call.
    pub(crate) fn senders(&mut self) -> [Vec<u64>; 2] {
        self.take_seen().map(|seen| senders(&seen))
    }
}

/// The senders of these messages, in their order and without repetitions.
pub(crate) fn senders(seen: &[Seen]) -> Vec<u64> {
    let number = |seen: &Seen| if let Seen::Message(number) = seen { Some(*number) } else { None };
    let mut senders = Vec::from_iter(seen.iter().filter_map(number));
    senders.dedup();
    senders
}

/// The sender changes only at a `Restarted`. Unless `may_return`, it also never changes back.
pub(crate) fn check_order(seen: &[Seen], may_return: bool) {
    let mut last = None;
    for part in seen.split(|seen| *seen == Seen::Restarted) {
        let senders = senders(part);
        assert!(senders.len() <= 1, "no `Restarted` separates the messages of {senders:?}");
        let Some(&sender) = senders.first() else { continue };
        assert!(may_return || last < Some(sender), "a message of {sender} follows its `Restarted`");
        last = Some(sender);
    }
}
