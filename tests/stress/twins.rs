//! Random schedules in which the processes of one member restart and are cloned, beside two peers.
//!
//! On a slow machine a clone may be admitted for a moment. So the oracle checks only what holds at any speed: `Restarted` separates
//! the messages of two processes, and in the end both peers hear only the process at the member's URL.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, DialError, DialRefusal, Event, Input, Inputs, Listen, MemberId, Origin, Raft,
    SnapshotStatus, Spin, Transport,
};
use raftring_testkit::{own_host, wait_until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::plan::{PRIORITIES, ms, pick};

const PEERS: [u64; 2] = [1, 3];
const MEMBER: u64 = 2;
const STEPS: usize = 12;

/// What an application has got. The processes of the member are numbered in the order of their starts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Seen {
    Message(u64),
    Restarted,
    RefusedBy(u64),
    PostRefusedBy(u64),
}

#[derive(Default)]
struct Log(Mutex<Vec<Seen>>);

impl Log {
    fn push(&self, seen: Seen) {
        self.0.lock().expect("no panic").push(seen);
    }

    fn take(&self) -> Vec<Seen> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }

    fn has(&self, seen: Seen) -> bool {
        self.0.lock().expect("no panic").contains(&seen)
    }

    fn observe(&self, event: &Event) {
        match event {
            Event::DialFailed { peer, error: DialError::Refused(DialRefusal::DuplicateId), .. } => {
                self.push(Seen::RefusedBy(peer.0))
            }
            Event::PostFailed { peer, error } if error.to_string().contains("another process") => {
                self.push(Seen::PostRefusedBy(peer.0))
            }
            _ => {}
        }
    }
}

impl Raft for Log {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        messages.drain(..).for_each(|message| self.push(Seen::Message(message.term())));
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

/// A transport that sends its number to all of its peers, until it is dropped.
struct Process {
    number: u64,
    transport: Transport,
    log: Arc<Log>,
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Process {
    fn start(id: u64, number: u64, address: SocketAddr, is_engine: bool) -> Self {
        let log = Arc::<Log>::default();
        let observer = Arc::clone(&log);
        let mut config = Config::new(id, 0x1002);
        config.listen = Listen::Address(address);
        config.observer = Arc::new(move |event: &Event| observer.observe(event));
        let mut threads = Vec::new();
        let transport = if is_engine {
            let (peers, inputs) = Inputs::start(config).expect("it starts");
            let log = Arc::clone(&log);
            threads.push(thread::spawn(move || run_engine(inputs, &log)));
            peers.transport().clone()
        } else {
            let mut settings = CoresConfig::unpinned(2);
            settings.spin = Spin::Never;
            let cores = Cores::start(&settings).expect("the cores start");
            Transport::start(config, &cores, Arc::clone(&log) as _).expect("it starts")
        };
        let is_over = Arc::new(AtomicBool::new(id != MEMBER));
        let sender = transport.clone();
        let of_thread = Arc::clone(&is_over);
        threads.push(thread::spawn(move || {
            while !of_thread.load(SeqCst) {
                PEERS.into_iter().for_each(|to| send(&sender, to, number, is_engine));
                thread::sleep(ms(2));
            }
        }));
        Self { number, transport, log, is_over, threads }
    }

    fn add_peer(&self, id: u64, address: SocketAddr) {
        self.transport.add_peer(id, [format!("http://{address}")]).expect("it is valid");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.is_over.store(true, SeqCst);
        let stop = self.transport.stop();
        wait_until("the stop", || stop.is_complete());
        self.threads.drain(..).for_each(|thread| thread.join().expect("no panic"));
    }
}

/// The engine pauses now and then, so that messages of a former process still wait at a restart.
fn run_engine(mut inputs: Inputs, log: &Log) {
    for count in 1_u64.. {
        match inputs.recv() {
            Some(Input::Message { bytes, .. }) => {
                log.push(Seen::Message(u64::from_le_bytes(bytes[..].try_into().expect("a number"))))
            }
            Some(Input::Restarted { .. }) => log.push(Seen::Restarted),
            Some(_) => {}
            None => return,
        }
        if count.is_multiple_of(50) {
            thread::sleep(ms(30));
        }
    }
}

/// A Raft without a link posts its vote.
fn send(transport: &Transport, to: u64, number: u64, is_engine: bool) {
    if is_engine {
        for priority in PRIORITIES {
            let _ = transport.send_bytes(to, priority, number.to_le_bytes().to_vec());
        }
    } else {
        let vote = Some(MessageType::MsgVote as i32);
        let term = Some(number);
        transport.send([Message {
            r#type: vote,
            from: Some(MEMBER),
            to: Some(to),
            term,
            ..Message::default()
        }]);
    }
}

fn senders(seen: &[Seen]) -> Vec<u64> {
    let number = |seen: &Seen| if let Seen::Message(number) = seen { Some(*number) } else { None };
    let mut senders = Vec::from_iter(seen.iter().filter_map(number));
    senders.dedup();
    senders
}

fn run(seed: u64) {
    println!("seed {seed}");
    let mut random = SmallRng::seed_from_u64(seed);
    let is_engine = seed.is_multiple_of(2);
    let [one, other, named] = [(); 3].map(|()| SocketAddr::from((own_host(), 2380)));
    let peers =
        [(PEERS[0], one), (PEERS[1], other)].map(|(id, address)| Process::start(id, 0, address, is_engine));
    peers.iter().for_each(|peer| peer.add_peer(MEMBER, named));
    let mut starts = 0;
    let mut start = |place: usize| {
        starts += 1;
        let address = if place == 0 { named } else { SocketAddr::from((named.ip(), 0)) };
        let process = Process::start(MEMBER, starts, address, is_engine);
        // The processes meet the peers in different orders.
        for peer in [place % 2, 1 - place % 2] {
            process.add_peer(PEERS[peer], [one, other][peer]);
        }
        process
    };

    // The first place is at the member's URL.
    let mut places = [None, None, None];
    for _ in 0..STEPS {
        let place = random.random_range(0..places.len());
        places[place] = None;
        places[place] = random.random_ratio(3, 4).then(|| start(place));
        thread::sleep(pick(&mut random, &[ms(0), ms(10), ms(150)]));
    }
    let [member, clones @ ..] = places;
    let member = member.unwrap_or_else(|| start(0));
    let clones = Vec::from_iter(clones.into_iter().flatten().chain([start(1)]));

    for (peer, id) in peers.iter().zip(PEERS) {
        let mut seen = Vec::new();
        wait_until("a peer hears the member, and refuses the clones and their posts", || {
            seen.extend(peer.log.take());
            let is_refused = |clone: &Process| {
                clone.log.has(Seen::RefusedBy(id)) && (is_engine || clone.log.has(Seen::PostRefusedBy(id)))
            };
            clones.iter().all(is_refused) && senders(&seen).last() == Some(&member.number)
        });
        for part in seen.split(|seen| *seen == Seen::Restarted).filter(|_| is_engine) {
            assert!(senders(part).len() <= 1, "no `Restarted` separates the messages of {:?}", senders(part));
        }
    }
}

#[test]
fn one_process_speaks_for_a_member() {
    (0..2).for_each(run);
}

#[test]
#[ignore = "long"]
fn one_process_speaks_for_a_member_in_many_schedules() {
    crate::selected_seeds().unwrap_or(2..10).for_each(run);
}
