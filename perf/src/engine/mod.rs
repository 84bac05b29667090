//! The load `engine`: a small server with three members, each a process, and single messages.
//!
//! ```text
//!   client threads ──> engine thread of the leader ══ one message at a time ══> engine thread of each follower
//! ```
//!
//! A request ends when both followers have acked it. With a quorum one follower could fall behind, and its work would not count.

mod blocking;
mod follower;
mod member;
mod transport;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use raftring::Driver;

use self::follower::Follower;
use self::member::{Input, LEADER, Network, Peer};
use crate::affinity::{self, default_cores};
use crate::cli::{self, DEFAULT_DURATION, DEFAULT_WARMUP, DriverName};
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

/// The name of the baseline in results.
pub const BLOCKING_TCP: &str = "tcp-blocking";

/// Each client is a thread, and its messages must fit into a queue with the default limits.
const CLIENTS_MAX: usize = 1024;

/// A run fails if the members do not connect within this time, or a request takes longer.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The flags of engine.
#[derive(Args, Clone, Debug)]
pub struct EngineArgs {
    /// Number of clients. Each is a thread in the leader's process, with one request in flight.
    #[arg(long, default_value_t = 8, value_parser = count)]
    pub clients: usize,
    /// The CPU time that an engine thread spends on each request and each message.
    #[arg(long, default_value = "5us", value_name = "TIME", value_parser = duration)]
    pub work: Duration,
    /// What the members send with raftring.
    #[arg(long, value_enum, ignore_case = true, default_value = "bytes")]
    pub messages: Messages,
    /// Use blocking TCP instead of raftring, with a thread for each peer and direction.
    #[arg(long)]
    pub blocking: bool,
    /// Duration of the measurement.
    #[arg(long, default_value = DEFAULT_DURATION, value_parser = duration)]
    pub duration: Duration,
    /// Duration of the warm-up before the measurement.
    #[arg(long, default_value = DEFAULT_WARMUP, value_parser = duration)]
    pub warmup: Duration,
    /// The CPUs that all three processes share.
    #[arg(long, default_value = default_cores(), value_delimiter = ',', value_parser = cli::core)]
    pub cores: Vec<usize>,
    /// The I/O driver; auto is io_uring if it is available, otherwise epoll.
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

/// Connects a member to its peers. Their messages go to `inbox`.
fn connect(
    args: &EngineArgs,
    own: Peer<std::net::TcpListener>,
    peers: &[Peer<SocketAddr>],
    inbox: &Sender<Input>,
) -> Result<Box<dyn Network>> {
    match args.blocking {
        true => blocking::connect(&own, peers, inbox),
        false => transport::connect(args, own, peers, inbox),
    }
}

fn lead(args: &EngineArgs) -> Result<Measured> {
    let listener = link::listen()?;
    let address = listener.local_addr()?;
    let mut followers = [Follower::start(LEADER + 1, address)?, Follower::start(LEADER + 2, address)?];
    let peers = followers.each_ref().map(Follower::peer);
    let (inbox, inputs) = mpsc::channel();
    let network = connect(args, Peer { id: LEADER, at: listener }, &peers, &inbox)?;
    let driver = network.driver();
    let (replies, receivers): (Vec<_>, Vec<_>) = (0..args.clients).map(|_| mpsc::channel()).unzip();
    let opens = Instant::now() + args.warmup;
    let closes = opens + args.duration;
    thread::scope(|scope| {
        let engine = scope.spawn(move || member::lead(&*network, &inputs, &replies, args.work));
        let start = |(client, replies)| {
            let inbox = inbox.clone();
            scope.spawn(move || request(client, &inbox, &replies, opens..closes))
        };
        let clients = Vec::from_iter(receivers.into_iter().enumerate().map(start));
        let mut cpu_ns_at = |time: Instant| {
            thread::sleep(time.saturating_duration_since(Instant::now()));
            Ok(cpu_ns() + followers.iter_mut().map(Follower::cpu_ns).sum::<Result<u64>>()?)
        };
        let cpu_ns: Result<u64> = cpu_ns_at(opens).and_then(|before| Ok(cpu_ns_at(closes)? - before));
        let latencies = Vec::from_iter(clients.into_iter().map(join));
        // An engine that has failed takes nothing more, and its error is the cause of the others.
        let _ = inbox.send(Input::Stop);
        join(engine)?;
        let latencies = latencies.into_iter().try_fold(histogram(), |all, own| anyhow::Ok(all + own?))?;
        Ok(Measured { latencies, cpu_ns: cpu_ns?, driver })
    })
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the leader has panicked"))?
}

/// Sends one request after another, and returns the latencies of those that end within `measured`.
fn request(
    client: usize,
    inbox: &Sender<Input>,
    replies: &Receiver<()>,
    measured: std::ops::Range<Instant>,
) -> Result<Histogram<u64>> {
    let mut latencies = histogram();
    let mut began = Instant::now();
    while began < measured.end {
        inbox.send(Input::Request { client }).context("the engine has ended")?;
        replies.recv_timeout(WAIT_MAX).context("a request got no reply: a message was lost")?;
        let now = Instant::now();
        if measured.contains(&now) {
            latencies.saturating_record((now - began).as_nanos() as u64);
        }
        began = now;
    }
    Ok(latencies)
}

/// A request counts as one message.
fn report(args: &EngineArgs, Measured { latencies, cpu_ns, .. }: &Measured) -> Report {
    let elapsed_s = args.duration.as_secs_f64();
    let requests = latencies.len() as f64;
    let at = |percentile| value_us(latencies, percentile);
    let result = ResultLine {
        implementation: if args.blocking { BLOCKING_TCP } else { OWN_NAME }.to_owned(),
        mode: COMMAND.to_owned(),
        host: "thread".to_owned(),
        followers: 2,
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
    };
    let mut report = Report {
        percentiles_us: percentiles_us(latencies),
        histogram_us: buckets_us(latencies),
        elapsed_s,
        ..Report::from(result)
    };
    let messages = if args.messages == Messages::Raft { " --messages raft" } else { "" };
    report.name_load(&format!(" --clients {} --work {}us{messages}", args.clients, args.work.as_micros()));
    report
}
