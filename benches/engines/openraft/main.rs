//! Measures writes through openraft on raftring, on tonic, on plain TCP, and without a network, interleaved,
//! with three members in this process. First each member has its own tokio runtime, as on separate machines;
//! then all share one runtime. raftring and tonic are also measured with openraft 0.9.
//!
//!     cargo run --release --package raftring-openraft-bench [-- SECONDS [ROUNDS]]

mod direct;
mod grpc;
mod memory;
mod network;
mod tcp;
mod v09;

use std::collections::BTreeMap;
use std::error::Error;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use memory::{Counter, Log, Types};
use openraft::network::NetSnapshot;
use openraft::storage::RaftStateMachine;
use openraft::{BasicNode, Raft, RaftNetworkFactory, SnapshotPolicy};
use raftring::{Config, Cores, CoresConfig, Listen};
use raftring_perf::results::origin::ALLOCATOR_NOTE;
use raftring_perf::results::ratio::{RATIO_NOTE, Ratio};
use raftring_perf::results::spread::Spread;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Runtime;

/// All networks run in this process, with the allocator of the other benchmarks.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Node = Raft<Types, Counter>;
type Failure = Box<dyn Error>;

/// The size of the string that each write replicates.
const BYTES: usize = 64;

const CLIENTS: [usize; 3] = [64, 16, 1];

#[derive(Clone, Copy)]
enum Kind {
    Raftring,
    Tonic,
    Tcp,
    Direct,
    Raftring09,
    Tonic09,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Raftring, "raftring"),
    (Kind::Tonic, "tonic"),
    (Kind::Tcp, "plain TCP"),
    (Kind::Direct, "none"),
    (Kind::Raftring09, "raftring, openraft 0.9"),
    (Kind::Tonic09, "tonic, openraft 0.9"),
];

/// The places in [`KINDS`] of raftring and of each network that it is compared with.
const PAIRS: [(usize, usize); 3] = [(0, 1), (0, 2), (4, 5)];

/// A leader with either version of openraft.
trait Leader: Clone + Send + 'static {
    fn write(&self, text: String) -> impl Future<Output = ()> + Send;
}

impl Leader for Node {
    async fn write(&self, text: String) {
        self.client_write(text).await.expect("the leader stays");
    }
}

/// The result for one number of clients.
#[derive(Clone, Copy)]
struct Load {
    /// Writes a second.
    rate: f64,
    /// The median latency in microseconds.
    latency: f64,
    /// CPU time of the process for each write, in microseconds.
    cpu: f64,
}

async fn start<N>(id: u64, network: N) -> Result<Node, Failure>
where
    N: RaftNetworkFactory<Types>,
    N::Network: NetSnapshot<Types, SnapshotData = <Counter as RaftStateMachine<Types>>::SnapshotData>,
{
    let config = openraft::Config {
        heartbeat_interval: 500,
        election_timeout_min: 3_000,
        election_timeout_max: 6_000,
        snapshot_policy: SnapshotPolicy::Never,
        ..openraft::Config::default()
    };
    Ok(Raft::new(id, Arc::new(config.validate()?), network, Log::default(), Counter::default()).await?)
}

fn cpu_time() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

/// Writes for a while with this number of closed-loop clients.
async fn load<L: Leader>(leader: L, clients: usize, time: Duration) -> Load {
    let (began, cpu_before) = (Instant::now(), cpu_time());
    let client = |raft: L| async move {
        let mut latencies = Vec::new();
        while began.elapsed() < time {
            let at = Instant::now();
            raft.write("x".repeat(BYTES)).await;
            latencies.push(at.elapsed());
        }
        latencies
    };
    let clients: Vec<_> = (0..clients).map(|_| tokio::spawn(client(leader.clone()))).collect();
    let mut latencies = Vec::new();
    for client in clients {
        latencies.extend(client.await.expect("no panic"));
    }
    let (took, writes) = (began.elapsed().as_secs_f64(), latencies.len() as f64);
    let cpu = (cpu_time() - cpu_before) / writes;
    latencies.sort_unstable();
    Load { rate: writes / took, latency: latencies[latencies.len() / 2].as_secs_f64() * 1e6, cpu }
}

/// Warms up, and writes with each number of clients.
async fn loads(leader: impl Leader, time: Duration) -> Result<[Load; 3], Failure> {
    let run = |clients, time| tokio::spawn(load(leader.clone(), clients, time));
    run(CLIENTS[0], time / 4).await?;
    Ok([run(CLIENTS[0], time).await?, run(CLIENTS[1], time).await?, run(CLIENTS[2], time).await?])
}

/// Starts three members on these runtimes, and writes with each number of clients.
fn measure(kind: Kind, runtimes: &[Runtime], time: Duration) -> Result<[Load; 3], Failure> {
    let cores =
        runtimes.iter().map(|_| Cores::start(&CoresConfig::unpinned(1))).collect::<Result<Vec<_>, _>>()?;
    let (mut nodes, mut members, mut networks) = (BTreeMap::new(), Vec::new(), Vec::new());
    let (direct, mut tcp) = (direct::Network::default(), tcp::connect_all()?.into_iter());
    for id in 1..=3 {
        let at = id as usize % runtimes.len();
        let _inside = runtimes[at].enter();
        let listener = TcpListener::bind("127.0.0.1:0")?;
        nodes.insert(id, BasicNode::new(listener.local_addr()?));
        members.push(match kind {
            Kind::Raftring => {
                let mut config = Config::new(id, 0x1000);
                config.listen = Listen::Listener(listener);
                let network = raftring_openraft::Network::start(config, &cores[at])?;
                let raft = runtimes[at].block_on(start(id, network.clone()))?;
                network.serve(raft.clone());
                networks.push(network);
                raft
            }
            Kind::Tonic => {
                let raft = runtimes[at].block_on(start(id, grpc::Network))?;
                grpc::serve(listener, raft.clone())?;
                raft
            }
            Kind::Tcp => {
                let (network, connections) = tcp::Network::new(tcp.next().expect("one for each member"))?;
                let raft = runtimes[at].block_on(start(id, network))?;
                for connection in connections {
                    tokio::spawn(connection.read(raft.clone()));
                }
                raft
            }
            Kind::Direct => {
                let raft = runtimes[at].block_on(start(id, direct.clone()))?;
                direct.add(raft.clone());
                raft
            }
            Kind::Raftring09 | Kind::Tonic09 => return Err("these have another raft".into()),
        });
    }
    let (leader, runtime) = (members[0].clone(), &runtimes[1 % runtimes.len()]);
    let results = runtime.block_on(async {
        leader.initialize(nodes).await?;
        leader.wait(Some(Duration::from_secs(20))).leader_with_quorum_acked(None, "it leads").await?;
        loads(leader, time).await
    })?;
    runtime.block_on(async {
        for member in members {
            member.shutdown().await?;
        }
        for network in networks {
            network.transport().stop().await;
        }
        Ok::<_, Failure>(())
    })?;
    Ok(results)
}

/// The median of all rounds and their range, with this many decimals.
fn spread(rounds: &[[Load; 3]], digits: usize, value: impl Fn(&[Load; 3]) -> f64) -> String {
    Spread::of(rounds.iter().map(value).collect()).map_or_else(String::new, |it| {
        format!("{:.digits$} [{:.digits$}..{:.digits$}]", it.median, it.min, it.max)
    })
}

/// Prints the rounds of each of [`KINDS`], and the ratios of [`PAIRS`].
fn print(results: &[Vec<[Load; 3]>]) {
    println!(
        "| network | 64 clients | 16 clients | one client, median latency | CPU time per write: 64, 16, 1 |"
    );
    println!("|---|---|---|---|---|");
    for ((_, name), rounds) in KINDS.iter().zip(results) {
        println!(
            "| {name} | {} writes/s | {} writes/s | {} us | {} us, {} us, {} us |",
            spread(rounds, 0, |loads| loads[0].rate),
            spread(rounds, 0, |loads| loads[1].rate),
            spread(rounds, 0, |loads| loads[2].latency),
            spread(rounds, 1, |loads| loads[0].cpu),
            spread(rounds, 1, |loads| loads[1].cpu),
            spread(rounds, 0, |loads| loads[2].cpu),
        );
    }
    for (own, other) in PAIRS {
        let ratio = |value: fn(&[Load; 3]) -> f64| {
            let [own, other] = [own, other].map(|at| results[at].iter().map(value));
            Ratio::of(own.zip(other)).map_or_else(String::new, |ratio| ratio.to_string())
        };
        println!(
            "| raftring / {} | {} | {} | {} | |",
            KINDS[other].1,
            ratio(|loads| loads[0].rate),
            ratio(|loads| loads[1].rate),
            ratio(|loads| loads[2].latency),
        );
    }
}

fn main() -> Result<(), Failure> {
    let number = |at| std::env::args().nth(at).and_then(|text| text.parse::<f64>().ok());
    let (time, rounds) =
        (Duration::from_secs_f64(number(1).unwrap_or(1.0)), number(2).unwrap_or(6.0) as usize);
    for (title, runtimes) in [("a tokio runtime for each member", 3), ("one tokio runtime for all", 1)] {
        let mut results = KINDS.map(|_| Vec::new());
        for round in 0..rounds.max(1) {
            for turn in 0..KINDS.len() {
                let at = (round + turn) % KINDS.len();
                let (kind, _) = KINDS[at];
                let runtimes = (0..runtimes).map(|_| Runtime::new()).collect::<Result<Vec<_>, _>>()?;
                results[at].push(match kind {
                    Kind::Raftring09 | Kind::Tonic09 => v09::measure(kind, &runtimes, time)?,
                    _ => measure(kind, &runtimes, time)?,
                });
            }
        }
        println!("\n{title}, median [min..max] of {rounds} rounds. {ALLOCATOR_NOTE}\n");
        print(&results);
    }
    println!("\n{RATIO_NOTE}");
    Ok(())
}
