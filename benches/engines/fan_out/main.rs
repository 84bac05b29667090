//! Measures a leader's quorum latency with followers that cost it nothing, as on other machines.
//!
//! On loopback a send pays for the whole input path of its receiver. Here it ends at a veth pair, behind which one thread on the
//! second CPU answers for all followers. Each run is a process with its own network namespace, which needs root.

mod followers;
mod meter;
mod on_raftring;
mod on_tcp;
mod responder;

use std::env;
use std::process::Command;

use anyhow::{Context as _, Result};
use clap::Parser;
use raftring_engines::process::{self, Process};
use raftring_engines::rounds::{Figures, Rounds, RoundsArgs};
use raftring_perf::affinity;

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

type Lead = fn(&'static Meter) -> Result<()>;

const LEADERS: [(&str, Lead); 5] = [
    ("Tokio", on_tcp::lead_on_tokio),
    ("Floor", on_tcp::lead_on_floor),
    ("Core", on_raftring::lead_on_core),
    ("Inputs", on_raftring::lead_on_thread),
    ("TokioInputs", on_raftring::lead_on_tokio),
];

/// Measures a leader's quorum latency with followers that cost it nothing
#[derive(Parser)]
struct Arguments {
    /// The number of followers
    #[arg(long, default_value_t = 63, value_parser = clap::value_parser!(u16).range(1..=255))]
    followers: u16,
    /// Proposals in a second
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    rate: u32,
    #[command(flatten)]
    rounds: RoundsArgs,
    /// Let the kernel process the acks on the leader's CPU. A busy leader needs this, or the followers' CPU is the limit
    #[arg(long)]
    steer_acks: bool,
}

fn lead(leader: &str, arguments: &Arguments) -> Result<()> {
    let (_, lead) = LEADERS.iter().find(|(name, _)| *name == leader).context("an unknown leader")?;
    let meter = Meter::start(arguments.followers.into(), arguments.rate);
    responder::start(meter)?;
    affinity::pin(meter::LEADER_CPU)?;
    lead(meter)
}

fn measure(leader: &str, arguments: &Arguments) -> Result<Figures> {
    let cpu_mask = u8::from(arguments.steer_acks) << meter::LEADER_CPU;
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "sh", "-ec", SET_UP, &cpu_mask.to_string()]);
    command.arg(env::current_exe()?).args(env::args().skip(1));
    let values: Vec<f64> = Process::start(&mut command, &leader)?
        .receive()
        .context("the benchmark needs root, `ip` and two CPUs")?;
    Ok(FIGURES.into_iter().zip(values).collect())
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(leader) = process::task::<String>()? {
        return lead(&leader, &arguments);
    }
    let Arguments { followers, rate, .. } = arguments;
    let title = format!("{followers} followers, {rate} proposals/s");
    let pairs = LEADERS.map(|(name, _)| (name, "Tokio"));
    Rounds::begin(arguments.rounds.clone())
        .compare(&title, &LEADERS, &pairs, |(leader, _)| measure(leader, &arguments))
}
