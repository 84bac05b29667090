//! Measures a leader's quorum latency with followers that cost it nothing, as on other machines.
//!
//! On loopback a send pays for the whole input path of its receiver. Here it ends at a veth pair, behind which one thread on the
//! second CPU answers for all followers. Each run is a process with its own network namespace, which needs root.

mod followers;
mod meter;
mod on_raftring;
mod on_tcp;
mod responder;

use std::process::{Command, Stdio};
use std::{array, env};

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, ValueEnum};

use crate::meter::{FIGURES, Meter};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// No interface has the followers' hardware address, so the kernel leaves their packets to the responder.
const SET_UP: &str = "
mount -t sysfs sysfs /sys
ip link set lo up
ip link add near type veth peer name far
ip link set near up
ip link set far up
ip address add 10.77.0.1/32 dev near
ip route add 10.77.0.2/32 dev near congctl cubic
ip neighbour add 10.77.0.2 lladdr 02:00:00:00:00:02 dev near nud permanent
echo \"$0\" >/sys/class/net/near/queues/rx-0/rps_cpus
ulimit -n 4096
exec \"$@\"";

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Leader {
    /// A reader task and a writer task on tokio for each follower.
    Tokio,
    /// One thread that polls, with fixed frames and no runtime.
    Floor,
    Core,
    Inputs,
    TokioInputs,
}

#[derive(Parser)]
#[command(about)]
struct Arguments {
    /// The number of followers
    #[arg(long, default_value_t = 63, value_parser = clap::value_parser!(u16).range(1..=255))]
    followers: u16,
    /// Proposals in a second
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    rate: u32,
    /// Each round runs each leader for half a second
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Let the kernel process the acks on the leader's CPU. A busy leader needs this, or the followers' CPU is the limit
    #[arg(long)]
    steer_acks: bool,
    #[arg(long, hide = true)]
    leader: Option<Leader>,
}

fn lead(leader: Leader, arguments: &Arguments) -> Result<()> {
    let meter = Meter::start(arguments.followers.into(), arguments.rate);
    responder::start(meter)?;
    meter::pin(meter::LEADER_CPU)?;
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    match leader {
        Leader::Tokio => {
            let tasks = tokio::task::LocalSet::new();
            tasks.block_on(&runtime()?, tasks.spawn_local(on_tcp::lead_on_tokio(meter)))?
        }
        Leader::Floor => on_tcp::lead_on_floor(meter),
        Leader::Core => on_raftring::lead_on_core(meter),
        Leader::Inputs => on_raftring::lead_on_thread(meter),
        Leader::TokioInputs => {
            runtime()?.block_on(async { tokio::spawn(on_raftring::lead_in_task(meter)).await? })
        }
    }
}

fn run(leader: Leader, arguments: &Arguments) -> Result<Vec<f64>> {
    let cpu_mask = u8::from(arguments.steer_acks) << meter::LEADER_CPU;
    let output = Command::new("unshare")
        .args(["--net", "--mount", "sh", "-ec", SET_UP, &cpu_mask.to_string()])
        .arg(env::current_exe()?)
        .args(env::args().skip(1))
        .args(["--leader", leader.to_possible_value().context("a leader has no name")?.get_name()])
        .stderr(Stdio::inherit())
        .output()
        .context("unshare does not start")?;
    ensure!(output.status.success(), "{leader:?} has failed: the benchmark needs root, `ip` and two CPUs");
    Ok(String::from_utf8(output.stdout)?.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
}

/// The median, the lowest and the highest value.
fn spread(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    [values.len() / 2, 0, values.len() - 1].map(|at| values[at])
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(leader) = arguments.leader {
        return lead(leader, &arguments);
    }
    let leaders = Leader::value_variants();
    let mut rounds = Vec::new();
    for _ in 0..arguments.rounds {
        rounds.push(leaders.iter().map(|leader| run(*leader, &arguments)).collect::<Result<Vec<_>>>()?);
    }
    println!("{:12}{}   p50, of tokio in the same round", "", FIGURES.map(|it| format!("{it:>18}")).concat());
    for (at, leader) in leaders.iter().enumerate() {
        let medians: [_; FIGURES.len()] = array::from_fn(|figure| {
            format!("{:18.0}", spread(rounds.iter().map(|round| round[at][figure]))[0])
        });
        let [ratio, lowest, highest] = spread(rounds.iter().map(|round| round[at][0] / round[0][0]));
        println!("{:12}{}   {ratio:.2} ({lowest:.2}-{highest:.2})", format!("{leader:?}"), medians.concat());
    }
    Ok(())
}
