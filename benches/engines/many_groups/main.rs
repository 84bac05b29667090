//! Thousands of raft-rs groups on three processes, over raftring and over gRPC with tonic, which has one connection for each
//! two processes. Only the network differs: both run the same `Members`, with logs in memory.
//!
//!     cargo bench --package raft_group --bench many_groups [-- rounds]

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::io::{BufRead, BufReader, Read, Write, stdin};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raft::eraftpb::{Entry, HardState, Message as RaftMessage, Snapshot};
use raft::storage::MemStorage;
use raft::{Config as RaftConfig, RawNode, StateRole};
use raftring::raft_rs::{Inbox, Member, Members, Outbox, StepError, from_raft_rs, propose};
use raftring::raftpb::Message;
use raftring::{Config, Cores, CoresConfig, Group, GroupId, Listen, MemberId, Origin, Raft, Transport, Via};
use raftring_perf::results::origin::ALLOCATOR_NOTE;
use raftring_perf::results::ratio::{RATIO_NOTE, ROUNDS_MIN, Ratio};
use raftring_perf::results::spread::Spread;
use raftring_perf_tcp::codec::Codec;
use raftring_perf_tcp::{End, Incoming, Outbox as TcpOutbox, Share};

const PROCESSES: u64 = 3;
const TICK: Duration = Duration::from_millis(100);
const MEASURED: Duration = Duration::from_secs(2);

/// A test only shows that everything works.
const TESTED: Duration = Duration::from_millis(200);

/// One measurement.
#[derive(Clone, Copy)]
struct Case {
    groups: u64,
    /// How many groups write, each as soon as its last write is applied.
    writers: u64,
    heartbeat_ticks: usize,
    /// A process is killed before the measurement.
    loses_one: bool,
}

const IDLE: Case = Case { groups: 10_000, writers: 0, heartbeat_ticks: 1, loses_one: false };

const CASES: [Case; 5] = [
    IDLE,
    Case { loses_one: true, ..IDLE },
    Case { groups: 1_000, writers: 1_000, heartbeat_ticks: 10, ..IDLE },
    Case { groups: 1, writers: 1, heartbeat_ticks: 10, ..IDLE },
    Case { writers: 1, heartbeat_ticks: 10, ..IDLE },
];

const KINDS: [&str; 2] = ["raftring", "tonic"];

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if let [process, kind, groups, writers, heartbeat_ticks, ports @ ..] = &arguments[..]
        && !ports.is_empty()
    {
        let (groups, writers) = (groups.parse()?, writers.parse()?);
        let case = Case { groups, writers, heartbeat_ticks: heartbeat_ticks.parse()?, ..IDLE };
        return run(process.parse()?, kind, case, ports);
    }
    // `cargo bench` passes this flag, and `cargo test` does not.
    if !arguments.iter().any(|argument| argument == "--bench") {
        let case = Case { groups: 30, writers: 15, ..IDLE };
        return KINDS.iter().try_for_each(|kind| {
            ensure!(measure(kind, case, TESTED)?.writes > 0.0, "{kind} has written nothing");
            Ok(())
        });
    }
    let rounds = arguments.iter().find_map(|argument| argument.parse().ok()).unwrap_or(ROUNDS_MIN);
    println!("Median [min..max] of {rounds} rounds. {ALLOCATOR_NOTE}");
    for case in CASES {
        println!("{case}");
        let mut results = KINDS.map(|_| Vec::new());
        for round in 0..rounds {
            for turn in 0..KINDS.len() {
                let at = (round + turn) % KINDS.len();
                results[at].push(measure(KINDS[at], case, MEASURED)?);
            }
        }
        print(case, &results);
    }
    println!("{RATIO_NOTE}");
    Ok(())
}

/// Prints the rounds of each of [`KINDS`], and their ratios.
fn print(case: Case, results: &[Vec<Figures>; 2]) {
    for (kind, results) in KINDS.iter().zip(results) {
        let show = |digits: usize, value: fn(&Figures) -> f64| {
            Spread::of(results.iter().map(value).collect()).map_or_else(String::new, |it| {
                format!("{:.digits$} [{:.digits$}..{:.digits$}]", it.median, it.min, it.max)
            })
        };
        print!("  {kind:<9} ");
        if case.writers > 0 {
            print!(
                "{} writes/s, {} us of CPU each, p50 {} us, p99 {} us; ",
                show(0, |it| it.writes),
                show(1, Figures::cpu_us_per_write),
                show(0, |it| it.p50),
                show(0, |it| it.p99),
            );
        }
        println!("each process: {} % of a CPU, {} MiB", show(1, |it| it.cpu), show(0, |it| it.memory));
    }
    let ratio = |value: fn(&Figures) -> f64| {
        let [own, other] = results.each_ref().map(|rounds| rounds.iter().map(value));
        Ratio::of(own.zip(other)).map_or_else(|| "-".to_owned(), |ratio| ratio.to_string())
    };
    print!("  {}: ", KINDS.join(" / "));
    if case.writers > 0 {
        println!(
            "writes/s {}, CPU time of a write {}",
            ratio(|it| it.writes),
            ratio(Figures::cpu_us_per_write)
        );
    } else {
        println!("CPU time {}", ratio(|it| it.cpu));
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { groups, writers, heartbeat_ticks, loses_one } = self;
        let interval = TICK * *heartbeat_ticks as u32;
        let dead = if *loses_one { ", one process is dead" } else { "" };
        write!(f, "{groups} groups, {writers} of them write, a heartbeat every {interval:?}{dead}")
    }
}

struct Figures {
    /// Of all processes together.
    writes: f64,
    p50: f64,
    p99: f64,
    /// Percent, and MiB, of one process.
    cpu: f64,
    memory: f64,
}

impl Figures {
    /// Of all processes. No case with writes loses a process.
    fn cpu_us_per_write(&self) -> f64 {
        self.cpu / 100.0 * PROCESSES as f64 * 1e6 / self.writes
    }
}

/// Starts three processes, waits until each leads its share, and measures them.
fn measure(kind: &str, case: Case, duration: Duration) -> Result<Figures> {
    let free = (0..PROCESSES).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let ports = free.iter().map(|port| Ok(port.local_addr()?.port().to_string()));
    let ports = ports.collect::<Result<Vec<_>>>()?;
    drop(free);
    let start = |process| Process::start(process, kind, case, &ports);
    let mut processes = (1..=PROCESSES).map(start).collect::<Result<Vec<_>>>()?;
    wait_until_ready(case, &mut processes)?;
    if let Some(Process(mut child, ..)) = processes.pop_if(|_| case.loses_one) {
        child.kill()?;
        child.wait()?;
        wait_until_ready(case, &mut processes)?;
    }
    ask(&mut processes, "begin")?;
    let (cpu, began) = (cpu_time(&processes)?, Instant::now());
    thread::sleep(duration);
    let took = began.elapsed().as_secs_f64();
    let cpu = (cpu_time(&processes)? - cpu) / took / processes.len() as f64;
    let answers = ask(&mut processes, "end")?;
    let memory = processes.iter().map(Process::memory).collect::<Result<Vec<_>>>()?;
    for Process(mut child, input, _) in processes {
        drop(input); // it ends then
        child.wait()?;
    }
    let most = |column: usize| answers.iter().map(|answer| answer[column]).fold(0.0, f64::max);
    Ok(Figures {
        writes: answers.iter().map(|answer| answer[0]).sum::<f64>() / took,
        p50: most(1),
        p99: most(2),
        cpu: 100.0 * cpu,
        memory: memory.iter().sum::<f64>() / memory.len() as f64,
    })
}

fn wait_until_ready(case: Case, processes: &mut [Process]) -> Result<()> {
    let began = Instant::now();
    while !is_ready(case, &ask(processes, "ready")?) {
        ensure!(began.elapsed() < Duration::from_secs(600), "not every group has a leader, or is idle");
        thread::sleep(10 * TICK);
    }
    // The members have looked at all their nodes for the answer.
    thread::sleep(2 * TICK);
    Ok(())
}

/// Each group has a leader, and the groups that write nothing sleep.
fn is_ready(case: Case, answers: &[Vec<f64>]) -> bool {
    let idle = (case.groups - case.writers) as f64;
    answers.iter().map(|answer| answer[0]).sum::<f64>() == case.groups as f64
        && answers.iter().all(|answer| answer[1] >= idle)
}

/// A member process, as the first one sees it.
struct Process(Child, ChildStdin, BufReader<ChildStdout>);

impl Process {
    fn start(process: u64, kind: &str, case: Case, ports: &[String]) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        let numbers =
            [case.groups, case.writers, case.heartbeat_ticks as u64].map(|number| number.to_string());
        command.arg(process.to_string()).arg(kind).args(numbers).args(ports);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) = (child.stdin.take().context("piped")?, child.stdout.take().context("piped")?);
        Ok(Self(child, input, BufReader::new(output)))
    }

    fn memory(&self) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("its memory")?;
        Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
    }
}

/// Asks all processes at the same time. Each answers with numbers.
fn ask(processes: &mut [Process], command: &str) -> Result<Vec<Vec<f64>>> {
    processes.iter_mut().try_for_each(|process| writeln!(process.1, "{command}"))?;
    let answer = |process: &mut Process| {
        let mut answer = String::new();
        process.2.read_line(&mut answer)?;
        ensure!(!answer.is_empty(), "a process has ended");
        Ok(answer.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
    };
    processes.iter_mut().map(answer).collect()
}

/// Seconds that all threads of the processes have run.
fn cpu_time(processes: &[Process]) -> Result<f64> {
    let of_process = |process: &Process| {
        let mut nanos = 0;
        for thread in std::fs::read_dir(format!("/proc/{}/task", process.0.id()))? {
            let stat = std::fs::read_to_string(thread?.path().join("schedstat"))?;
            nanos += stat.split_whitespace().next().context("a number")?.parse::<u64>()?;
        }
        Ok(nanos as f64 / 1e9)
    };
    processes.iter().map(of_process).sum()
}

// ---- a member process --------------------------------------------------------------------------

/// The id of a group's replica on one of the processes.
const fn replica(group: u64, process: u64) -> u64 {
    10 * group + process
}

/// What the replicas of a process send with.
enum Network {
    Raftring(Outbox, Transport),
    /// Messages for each process, and the connections to them.
    Tonic(HashMap<u64, (Vec<Message>, Arc<TcpOutbox>)>),
}

impl Network {
    fn send(&mut self) {
        match self {
            Self::Raftring(outbox, transport) => _ = outbox.send(transport),
            Self::Tonic(connections) => {
                for (messages, outbox) in
                    connections.values_mut().filter(|(messages, _)| !messages.is_empty())
                {
                    outbox.push(messages.iter());
                    messages.clear();
                }
            }
        }
    }
}

struct Replica {
    id: GroupId,
    node: RawNode<MemStorage>,
    group: Option<Group>,
    network: Rc<RefCell<Network>>,
    inbox: Arc<Inbox<()>>,
    writes: bool,
    /// When the write in flight was proposed.
    proposed_at: Option<Instant>,
    took: Rc<RefCell<Vec<Duration>>>,
}

impl Member for Replica {
    type Storage = MemStorage;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }

    fn send(&mut self, messages: Vec<RaftMessage>) {
        match (&mut *self.network.borrow_mut(), &self.group) {
            (Network::Raftring(outbox, _), Some(group)) => {
                outbox.add(&mut self.node, group, messages).expect("settings that etcd has");
            }
            (Network::Tonic(connections), _) => {
                for message in messages {
                    let mut message = from_raft_rs(message).expect("settings that etcd has");
                    // raft-rs does not use this field.
                    message.vote = Some(self.id.0);
                    let (messages, _) =
                        connections.get_mut(&(message.to() % 10)).expect("one for each process");
                    messages.push(message);
                }
            }
            _ => unreachable!("raftring has groups"),
        }
    }

    fn install(&mut self, _: &Snapshot, _: Option<&HardState>) -> Result<(), StepError> {
        unreachable!("no log is compacted")
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, _: bool) -> Result<(), StepError> {
        let mut log = self.node.store().wl();
        state.into_iter().for_each(|state| log.set_hardstate(state.clone()));
        log.append(entries).map_err(StepError::Raft)
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        if entries.iter().any(|entry| !entry.data.is_empty())
            && let Some(since) = self.proposed_at.take()
        {
            self.took.borrow_mut().push(since.elapsed());
            let _ = self.inbox.push((), 0);
        }
        Ok(())
    }
}

impl Replica {
    /// Writes 64 bytes, if it leads and no write is in flight.
    fn write(&mut self) {
        let is_free = self.writes && self.proposed_at.is_none() && self.node.raft.state == StateRole::Leader;
        if is_free && propose(&mut self.node, vec![], vec![7; 64]).is_ok() {
            self.proposed_at = Some(Instant::now());
        }
    }
}

type Inboxes = Arc<HashMap<u64, Arc<Inbox<()>>>>;

fn run(process: u64, kind: &str, case: Case, ports: &[String]) -> Result<()> {
    let mut members = Members::<Replica, ()>::new(TICK);
    let inboxes = (1..=case.groups).map(|id| (id, members.inbox(GroupId(id)))).collect::<HashMap<_, _>>();
    let inboxes: Inboxes = Arc::new(inboxes);
    let address = |process: u64| format!("127.0.0.1:{}", ports[process as usize - 1]);
    let others = || (1..=PROCESSES).filter(|other| *other != process);

    let cores = if kind == "raftring" { Some(Cores::start(&CoresConfig::here(1))?) } else { None };
    let (network, transport) = if let Some(cores) = &cores {
        let mut config = Config::new(process, 0x1000);
        config.listen = Listen::Address(address(process).parse()?);
        let transport = Transport::start(config, cores, Arc::new(Inbox::<()>::new()))?;
        others().try_for_each(|other| transport.add_peer(other, [format!("http://{}", address(other))]))?;
        for other in others() {
            while !transport.carries_groups(other) {
                thread::sleep(Duration::from_millis(1));
            }
        }
        (Network::Raftring(Outbox::default(), transport.clone()), Some(transport))
    } else {
        (connect(process, &address, &inboxes)?, None)
    };
    let (network, took) = (Rc::new(RefCell::new(network)), Rc::<RefCell<Vec<Duration>>>::default());
    for id in 1..=case.groups {
        let (own, inbox) = (replica(id, process), Arc::clone(&inboxes[&id]));
        let group = transport.as_ref().map(|transport| transport.open_group(id, own, inbox.clone()));
        let group = group.transpose()?;
        if let Some(group) = &group {
            others().for_each(|other| group.add_replica(replica(id, other), other));
        }
        let voters: Vec<_> = (1..=PROCESSES).map(|process| replica(id, process)).collect();
        let log = MemStorage::new_with_conf_state((voters, vec![]));
        let (heartbeat_tick, election_tick) = (case.heartbeat_ticks, 5 * case.heartbeat_ticks);
        let config = RaftConfig {
            election_tick,
            heartbeat_tick,
            pre_vote: true,
            check_quorum: true,
            // Followers learn the commit index from the next append or heartbeat, which halves the messages of a write.
            skip_bcast_commit: true,
            ..RaftConfig::new(own)
        };
        let mut node = RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))?;
        if id % PROCESSES + 1 == process {
            node.campaign()?;
        }
        let replica = Replica {
            id: GroupId(id),
            node,
            group,
            network: Rc::clone(&network),
            inbox: Arc::clone(&inbox),
            writes: id <= case.writers,
            proposed_at: None,
            took: Rc::clone(&took),
        };
        members.insert(GroupId(id), replica, inbox);
    }

    let (commands, next_command) = channel();
    thread::spawn(move || stdin().lines().map_while(Result::ok).try_for_each(|line| commands.send(line)));
    loop {
        let stopped = members.turn(|| network.borrow_mut().send(), |member, ()| member.write());
        ensure!(stopped.is_empty(), "a member has stopped");
        network.borrow_mut().send();
        match next_command.try_recv().as_deref() {
            Ok("ready") => {
                let is_leader = |member: &Replica| member.node.raft.state == StateRole::Leader;
                let leads = members.iter_mut().filter(|(_, member)| is_leader(member)).count();
                println!("{leads} {}", members.asleep());
            }
            Ok("begin") => {
                took.borrow_mut().clear();
                (1..=case.writers).for_each(|id| _ = inboxes[&id].push((), 0));
                println!("0");
            }
            Ok(_) => {
                let mut took = took.take();
                took.sort_unstable();
                let quantile =
                    |part: f64| took.get((part * took.len() as f64) as usize).map_or(0, Duration::as_micros);
                println!("{} {} {}", took.len(), quantile(0.5), quantile(0.99));
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return Ok(()),
        }
    }
}

/// One connection to each other process. The higher id dials, and begins with it.
fn connect(process: u64, address: &dyn Fn(u64) -> String, inboxes: &Inboxes) -> Result<Network> {
    let listener = TcpListener::bind(address(process))?;
    let mut sockets = Vec::new();
    for other in 1..process {
        let mut socket = loop {
            match TcpStream::connect(address(other)) {
                Ok(socket) => break socket,
                Err(_) => thread::sleep(Duration::from_millis(10)),
            }
        };
        socket.write_all(&[process as u8])?;
        sockets.push((other, socket, true));
    }
    for _ in process..PROCESSES {
        let (mut socket, _) = listener.accept()?;
        let mut other = [0];
        socket.read_exact(&mut other)?;
        sockets.push((u64::from(other[0]), socket, false));
    }
    let (mut share, mut connections) = (Share::default(), HashMap::new());
    for (other, socket, is_leaders) in sockets {
        socket.set_nodelay(true)?;
        let (outbox, inboxes) = (Arc::<TcpOutbox>::default(), Arc::clone(inboxes));
        connections.insert(other, (Vec::new(), Arc::clone(&outbox)));
        let origin = Origin { peer: MemberId(other), via: Via::Message, proposals: false };
        let incoming = Incoming::new(Codec::Prost, move |messages: &mut [Message]| {
            for message in messages {
                let group = message.vote.take().unwrap_or(0);
                inboxes[&group].process(origin, &mut vec![std::mem::take(message)]);
            }
        });
        share.ends.push(End { socket, is_leaders, outbox, incoming });
    }
    thread::spawn(move || raftring_perf_tonic::serve(share));
    Ok(Network::Tonic(connections))
}
