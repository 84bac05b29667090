//! The transports that are compared. Each connects the leader with every follower: no others have anything to say.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use raft::RawNode;
use raft::eraftpb::Message as RaftMessage;
use raft::storage::MemStorage;
use raftring::raft_rs::{drop_superseded_acks, from_raft_rs, send};
use raftring::raftpb::Message;
use raftring::{Config, Cores, CoresConfig, Listen, Placement, Transport};
use raftring_perf::affinity;
use raftring_perf::floor::link::{Wait, connect};
use raftring_perf::inbox::Inbox;
use raftring_perf_tcp::codec::Codec;
use raftring_perf_tcp::{End, Incoming, Outbox, Share, on_tokio, poll_time, tuned};

use crate::member::{LEADER, Member};

const STOP_MAX: Duration = Duration::from_secs(10);

/// Connects the members, which run on these CPUs.
pub(crate) type Start = fn(&[usize], &[Arc<Member>]) -> Result<Stop>;

/// Closes the connections, and waits for their threads.
pub(crate) type Stop = Box<dyn FnOnce() -> Result<()>>;

pub(crate) const TRANSPORTS: [(&str, Start); 5] = [
    ("raftring", start_raftring),
    ("tonic", |cpus, members| start_streams(cpus, members, Codec::Prost, raftring_perf_tonic::serve)),
    ("plain TCP", |cpus, members| start_streams(cpus, members, Codec::Prost, on_tokio::serve)),
    ("tuned TCP", |cpus, members| start_streams(cpus, members, Codec::FixedWidth, serve_tuned)),
    ("no network", start_queues),
];

/// Messages for the members on each CPU.
type Queues = Arc<[Inbox<Message>]>;

/// What a member sends with.
pub(crate) enum Sender {
    Raftring(Transport),
    /// By member id, from 1; the leader has one for each follower, and a follower the leader's alone.
    Streams(Vec<Arc<Outbox>>),
    Memory(Queues),
}

/// Waits for threads whose connections were shut down, some with data on its way.
fn join(threads: Vec<JoinHandle<Result<()>>>) -> Result<()> {
    threads.into_iter().try_for_each(|it| match it.join() {
        Ok(Err(error)) if is_reset(&error) => Ok(()),
        result => result.map_err(|_| anyhow!("a thread panicked"))?,
    })
}

fn is_reset(error: &anyhow::Error) -> bool {
    let error = error.root_cause().downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(error, Some(io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe))
}

fn core_of(id: u64, cpus: usize) -> usize {
    if id == LEADER || cpus == 1 { 0 } else { 1 + (id as usize - 2) % (cpus - 1) }
}

fn start_raftring(cpus: &[usize], members: &[Arc<Member>]) -> Result<Stop> {
    let cores = Cores::start(&CoresConfig::on(cpus.to_vec()))?;
    let mut transports = Vec::new();
    for member in members {
        let mut config = Config::new(member.id, 0x1000);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        config.handshakes_per_address_max = config.handshakes_max;
        config.placement = Placement::Core(core_of(member.id, cpus.len()));
        transports.push(Transport::start(config, &cores, member.clone())?);
    }
    let url = |transport: &Transport| transport.local_addr().map(|address| format!("http://{address}"));
    let leader = &transports[0];
    for (member, follower) in members.iter().zip(&transports).skip(1) {
        follower.add_peer(LEADER, url(leader))?;
        leader.add_peer_on(0, member.id, url(follower))?;
    }
    for (member, transport) in members.iter().zip(&transports) {
        member.connect(Sender::Raftring(transport.clone()));
    }
    Ok(Box::new(move || {
        let stops: Vec<_> = transports.iter().map(Transport::stop).collect();
        ensure!(stops.iter().all(|stop| stop.wait(STOP_MAX)), "a transport does not stop");
        cores.stop();
        Ok(())
    }))
}

/// Connections of the baselines, each with its ends on the CPUs where raftring has them.
fn start_streams(
    cpus: &[usize],
    members: &[Arc<Member>],
    codec: Codec,
    serve: fn(Share) -> Result<()>,
) -> Result<Stop> {
    let mut shares: Vec<Share> = cpus.iter().map(|_| Share::default()).collect();
    let (mut sockets, mut outboxes) = (Vec::new(), vec![Arc::default()]);
    for follower in &members[1..] {
        let (near, far) = connect(Wait::Park)?;
        sockets.extend([near.try_clone()?, far.try_clone()?]);
        let (to_follower, to_leader) = (Arc::new(Outbox::new(codec)), Arc::new(Outbox::new(codec)));
        outboxes.push(Arc::clone(&to_follower));
        shares[0].ends.push(end(near, &members[0], codec, to_follower));
        shares[core_of(follower.id, cpus.len())].ends.push(end(far, follower, codec, Arc::clone(&to_leader)));
        follower.connect(Sender::Streams(vec![to_leader]));
    }
    members[0].connect(Sender::Streams(outboxes));
    let thread = |(share, cpu)| thread::spawn(move || affinity::pin(cpu).and_then(|()| serve(share)));
    let threads = shares.into_iter().zip(cpus.iter().copied()).map(thread).collect();
    Ok(Box::new(move || {
        // A shutdown fails if the other end was faster.
        sockets.iter().for_each(|socket| _ = socket.shutdown(Shutdown::Both));
        join(threads)
    }))
}

/// An idle thread of the tuned baseline polls for as long as one of raftring may.
fn serve_tuned(share: Share) -> Result<()> {
    tuned::serve(Share { poll_time: poll_time(CoresConfig::default().spin), writes_at_once: true, ..share })
}

/// One thread for each CPU, which runs the members that raftring has there.
fn start_queues(cpus: &[usize], members: &[Arc<Member>]) -> Result<Stop> {
    let queues: Queues = cpus.iter().map(|_| Inbox::default()).collect();
    members.iter().for_each(|member| member.connect(Sender::Memory(Arc::clone(&queues))));
    let thread = |(number, &cpu): (usize, &usize)| {
        let (queues, members) = (Arc::clone(&queues), members.to_vec());
        thread::spawn(move || {
            affinity::pin(cpu)?;
            let mut messages = Vec::new();
            while queues[number].take(&mut messages) {
                messages.sort_by_key(Message::to);
                for run in messages.chunk_by_mut(|a, b| a.to() == b.to()) {
                    members[run[0].to() as usize - 1].receive(run.iter_mut().map(std::mem::take));
                }
                messages.clear();
            }
            Ok(())
        })
    };
    let threads = cpus.iter().enumerate().map(thread).collect();
    Ok(Box::new(move || {
        queues.iter().for_each(Inbox::close);
        join(threads)
    }))
}

fn end(socket: TcpStream, member: &Arc<Member>, codec: Codec, outbox: Arc<Outbox>) -> End {
    let receiver = Arc::clone(member);
    let incoming =
        Incoming::new(codec, move |messages| receiver.receive(messages.iter_mut().map(std::mem::take)));
    End { socket, is_leaders: member.id == LEADER, outbox, incoming }
}

impl Sender {
    pub(crate) fn send(&self, node: &mut RawNode<MemStorage>, mut messages: Vec<RaftMessage>) {
        // `send` does this for raftring, and the others get the same advantage.
        if !matches!(self, Self::Raftring(_)) {
            drop_superseded_acks(&mut messages);
        }
        match self {
            Self::Raftring(transport) => {
                send(node, transport, messages).expect("settings that etcd has");
            }
            Self::Streams(outboxes) => {
                for message in messages {
                    let message = from_raft_rs(message).expect("settings that etcd has");
                    outboxes[message.to() as usize - 1].push([message]);
                }
            }
            Self::Memory(queues) => {
                for message in messages {
                    let message = from_raft_rs(message).expect("settings that etcd has");
                    queues[core_of(message.to(), queues.len())].put([message]);
                }
            }
        }
    }
}
