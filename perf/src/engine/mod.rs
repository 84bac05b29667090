//! The load `engine`: a small server whose members are processes, and send single messages.
//!
//! ```text
//!   clients ──> engine of the leader ══ one message at a time ══> engine of each follower
//! ```
//!
//! A request ends when all followers have acked it. With a quorum one follower could fall behind, and its work would not count.

mod blocking;
mod clients;
mod flushing;
mod follower;
mod framing;
mod member;
mod tasks;
mod transport;

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use raftring::Driver;
use tokio::runtime::Runtime;

use self::clients::Latencies;
use self::follower::Follower;
use self::member::{Engine, Input, LEADER, Network, Peer};
use crate::affinity::{self, Cpus};
use crate::cli::{DEFAULT_DURATION, DEFAULT_WARMUP, DriverName};
use crate::machine::{self, Machine};
use crate::measure::clock::cpu_ns;
use crate::measure::floor::link;
use crate::measure::meter::histogram;
use crate::measure::outcome::{buckets_us, percentiles_us, value_us, write_hgrm};
use crate::quantity::{count, duration};
use crate::results::export::Files;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;

/// The name of the subcommand.
pub const COMMAND: &str = "engine";

/// The names of the usual baselines in results: for an engine on a thread, and on tokio.
pub const PLAIN_BASELINES: [&str; 2] = [BLOCKING_TCP, TASKS_TCP];
const BLOCKING_TCP: &str = "tcp-blocking";
const TASKS_TCP: &str = "tcp-tasks";

/// The usual baseline of a load, or `None` if that is not this one.
#[must_use]
pub fn plain_baseline(load: &str) -> Option<&'static str> {
    let baseline = if load.contains(Design::Task.flags()) { TASKS_TCP } else { BLOCKING_TCP };
    load.starts_with(COMMAND).then_some(baseline)
}

/// Hand-written TCP, which this program runs in the place of raftring.
#[derive(Clone, Copy, Debug)]
pub struct Baseline {
    /// Its name in results.
    pub name: &'static str,
    /// The flag that selects it.
    pub flag: &'static str,
    /// The designs with which it is compared.
    pub designs: &'static [Design],
}

/// All baselines.
pub const BASELINES: [Baseline; 3] = [
    Baseline { name: BLOCKING_TCP, flag: "--blocking", designs: &[Design::Channel, Design::Thread] },
    Baseline { name: TASKS_TCP, flag: "--tasks", designs: &[Design::Task] },
    Baseline { name: "tcp-flushing", flag: "--flushing", designs: &[Design::Thread, Design::Task] },
];

/// Each follower is a process.
const FOLLOWERS_MAX: usize = 128;

/// Each client is a thread, and its messages must fit into a queue with the default limits.
const CLIENTS_MAX: usize = 1024;

/// A run fails if the members do not connect within this time, or a request takes longer.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The flags of engine.
#[derive(Args, Clone, Debug)]
pub struct EngineArgs {
    /// Number of clients. Each is a thread or a task in the leader's process, with one request in flight.
    #[arg(long, default_value_t = 8, value_parser = count)]
    pub clients: usize,
    /// Number of followers.
    #[arg(long, default_value_t = 2, value_parser = count)]
    pub followers: usize,
    /// Where the engine runs, and who reads its connections.
    #[arg(long, value_enum, ignore_case = true, default_value = "channel")]
    pub design: Design,
    /// The CPU time that an engine spends on each request and each message.
    #[arg(long, default_value = "5us", value_name = "TIME", value_parser = duration)]
    pub work: Duration,
    /// What the members send with raftring.
    #[arg(long, value_enum, ignore_case = true, default_value = "bytes")]
    pub messages: Messages,
    /// Use blocking TCP instead of raftring, with a thread for each peer and direction.
    #[arg(long, group = "baseline")]
    pub blocking: bool,
    /// Use tokio's TCP instead of raftring, with a task for each peer and direction.
    #[arg(long, group = "baseline")]
    pub tasks: bool,
    /// Use tuned TCP instead of raftring: the engine reads its sockets, and writes when its input has drained.
    #[arg(long, group = "baseline")]
    pub flushing: bool,
    /// Duration of the measurement.
    #[arg(long, default_value = DEFAULT_DURATION, value_parser = duration)]
    pub duration: Duration,
    /// Duration of the warm-up before the measurement.
    #[arg(long, default_value = DEFAULT_WARMUP, value_parser = duration)]
    pub warmup: Duration,
    /// The CPUs that all processes share.
    #[command(flatten)]
    pub cores: Cpus,
    /// The I/O driver; auto is io_uring if it is available, otherwise epoll. Only the design `channel` depends on it.
    #[arg(long, value_enum, ignore_case = true, default_value = "auto")]
    pub driver: DriverName,
    /// The files for the results.
    #[command(flatten)]
    pub files: Files,
    /// Write the latencies to this directory, as percentiles for HdrHistogram's tools (.hgrm).
    #[arg(long, value_name = "DIR")]
    pub hgrm: Option<PathBuf>,
    /// Run as the follower with this id. The leader starts its followers so.
    #[arg(long, hide = true)]
    pub follower: Option<u64>,
}

/// Where the engine runs, and who reads its connections.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Design {
    /// On a thread, behind a channel that an I/O thread fills.
    Channel,
    /// On a thread, with `Inputs`.
    Thread,
    /// As a task on tokio, with `TokioInputs`.
    Task,
}

impl Design {
    /// The design that these flags of the load select.
    #[must_use]
    pub fn of(flags: &[String]) -> Self {
        let words = Vec::from_iter(flags.iter().flat_map(|flag| flag.split('=')));
        let value = words.windows(2).find(|pair| pair[0] == "--design").map(|pair| pair[1]);
        value.and_then(|value| clap::ValueEnum::from_str(value, true).ok()).unwrap_or(Self::Channel)
    }

    const fn flags(self) -> &'static str {
        match self {
            Self::Channel => "",
            Self::Thread => " --design thread",
            Self::Task => " --design task",
        }
    }
}

/// What the members send with raftring.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Messages {
    /// An engine's own bytes, with `Transport::send_bytes`.
    Bytes,
    /// Owned Raft messages, with `Transport::send`.
    Raft,
}

/// What the clients have got within the measured time.
struct Measured {
    latencies: Histogram<u64>,
    cpu_ns: u64,
    driver: Option<Driver>,
}

/// Runs the load and prints its report.
pub fn run(args: &EngineArgs) -> Result<()> {
    ensure!((1..=CLIENTS_MAX).contains(&args.clients), "--clients {}: give 1 to {CLIENTS_MAX}", args.clients);
    let followers = args.followers;
    ensure!((1..=FOLLOWERS_MAX).contains(&followers), "--followers {followers}: give 1 to {FOLLOWERS_MAX}");
    for Baseline { name, flag, designs } in BASELINES {
        ensure!(
            name != args.program() || designs.contains(&args.design),
            "{flag} needs{}",
            Vec::from_iter(designs.iter().map(|design| design.flags()).filter(|flags| !flags.is_empty()))
                .join(", or")
        );
    }
    let sends_bytes = args.messages == Messages::Bytes;
    ensure!(sends_bytes || args.design == Design::Channel, "--messages raft needs --design channel");
    ensure!(!args.duration.is_zero(), "--duration 0 measures nothing: give a time such as 4s");
    affinity::check(&args.cores)?;
    affinity::stay_on(&args.cores)?;
    if let Some(id) = args.follower {
        return follower::run(args, id);
    }
    let mut out = args.files.output(None)?;
    let machine = Machine::watch(&args.cores);
    let measured = lead(args)?;
    let mut report = report(args, &measured);
    let driver = measured.driver.map(|driver| if driver == Driver::Epoll { "epoll" } else { "io_uring" });
    report.origin = Some(machine.origin(driver));
    report.print(&mut out)?;
    writeln!(out, "{}", report.result)?;
    args.files.write(std::slice::from_ref(&report))?;
    if let Some(directory) = &args.hgrm {
        let name = format!("{}-{}.hgrm", report.program(), report.load().replace("--", "").replace(' ', "-"));
        write_hgrm(&measured.latencies, &directory.join(name))?;
    }
    out.end()
}

impl EngineArgs {
    /// The name of what carries the messages.
    fn program(&self) -> &'static str {
        let chosen = [self.blocking, self.tasks, self.flushing];
        BASELINES.iter().zip(chosen).find(|(_, is_chosen)| *is_chosen).map_or(OWN_NAME, |(it, _)| it.name)
    }

    /// tokio's default runtime, if the engine is a task.
    fn runtime(&self) -> Result<Option<Runtime>> {
        Ok((self.design == Design::Task).then(Runtime::new).transpose()?)
    }
}

/// Connects a member to its peers.
fn connect(
    args: &EngineArgs,
    runtime: Option<&Runtime>,
    own: Peer<TcpListener>,
    peers: &[Peer<SocketAddr>],
) -> Result<Network> {
    let runtime = runtime.map(Runtime::handle);
    if args.program() == OWN_NAME {
        return match runtime {
            Some(runtime) => transport::start_task(runtime, own, peers),
            None if args.design == Design::Thread => transport::start_thread(own, peers),
            None => transport::start_with_channel(args, own, peers),
        };
    }
    let sockets = framing::connect(&own, peers)?;
    match runtime {
        Some(runtime) if args.flushing => tasks::start_flushing(runtime, sockets),
        Some(runtime) => tasks::start_per_peer(runtime, sockets),
        None if args.flushing => flushing::start(sockets),
        None => blocking::start(sockets),
    }
}

fn lead(args: &EngineArgs) -> Result<Measured> {
    let listener = link::listen()?;
    let address = listener.local_addr()?;
    let ids = (LEADER + 1..).take(args.followers);
    let mut followers = ids.map(|id| Follower::start(id, address)).collect::<Result<Vec<_>>>()?;
    let peers = Vec::from_iter(followers.iter().map(Follower::peer));
    let runtime = args.runtime()?;
    let Network { post, run, driver } =
        connect(args, runtime.as_ref(), Peer { id: LEADER, at: listener }, &peers)?;

    let opens = Instant::now() + args.warmup;
    let measured = opens..opens + args.duration;
    let latencies = Arc::new(Latencies { measured: measured.clone(), histogram: Mutex::new(histogram()) });
    let (reply, clients) = match &runtime {
        Some(runtime) => clients::start_tasks(runtime.handle(), args.clients, &post, &latencies),
        None => clients::start_threads(args.clients, &post, &latencies),
    };
    let engine = Engine::leader(args.followers, reply, args.work);
    let engine = thread::spawn(|| run(engine));

    let mut cpu_ns_at = |time: Instant| {
        thread::sleep(time.saturating_duration_since(Instant::now()));
        Ok(cpu_ns() + followers.iter_mut().map(Follower::cpu_ns).sum::<Result<u64>>()?)
    };
    let cpu_ns: Result<u64> =
        cpu_ns_at(measured.start).and_then(|before| Ok(cpu_ns_at(measured.end)? - before));
    let outcomes = Vec::from_iter(clients.into_iter().map(|client| client()));
    // An engine that has failed takes nothing more, and its error is the cause of the others.
    let _ = post(Input::Stop);
    engine.join().map_err(|_| anyhow!("the leader's engine has panicked"))??;
    outcomes.into_iter().collect::<Result<()>>()?;
    let latencies = latencies.histogram.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ok(Measured { latencies, cpu_ns: cpu_ns?, driver })
}

/// A request counts as one message.
fn report(args: &EngineArgs, Measured { latencies, cpu_ns, .. }: &Measured) -> Report {
    let elapsed_s = args.duration.as_secs_f64();
    let requests = latencies.len() as f64;
    let at = |percentile| value_us(latencies, percentile);
    let result = ResultLine {
        implementation: args.program().to_owned(),
        mode: COMMAND.to_owned(),
        host: if args.design == Design::Task { "task" } else { "thread" }.to_owned(),
        followers: args.followers as u64,
        entry_size: member::ENTRY.len() as u64,
        entries_per_message: 1,
        msgs_per_s: requests / elapsed_s,
        entries_per_s: requests / elapsed_s,
        bytes_per_s: requests * member::ENTRY.len() as f64 / elapsed_s,
        cpu_ns_per_msg: *cpu_ns as f64 / requests.max(1.0),
        p50_us: at(50.0),
        p90_us: at(90.0),
        p99_us: at(99.0),
        p999_us: at(99.9),
        max_us: at(100.0),
        dropped: 0,
        tls: false,
        proposals: None,
        samples: Some(latencies.len()),
        wait_max_us: None,
        share_min: None,
        build: Some(machine::BUILD.to_owned()),
        remote_cpu_ns_per_msg: None,
        unacked: None,
        window_limit: None,
        leader: None,
        ack_only: None,
    };
    let mut report = Report {
        percentiles_us: percentiles_us(latencies),
        histogram_us: buckets_us(latencies),
        elapsed_s,
        ..Report::from(result)
    };
    let messages = if args.messages == Messages::Raft { " --messages raft" } else { "" };
    let design = args.design.flags();
    report.name_load(&format!(
        " --clients {} --work {}us{messages}{design}",
        args.clients,
        args.work.as_micros()
    ));
    report
}
