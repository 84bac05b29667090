//! The command line.

use std::env;
use std::ffi::OsString;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Args, Parser, Subcommand};
use raftring::{CoresConfig, Driver, Spin};

use crate::affinity::{self, Cpus};
use crate::engine::EngineArgs;
pub use crate::followers::Followers;
use crate::followers::{FOLLOWERS_MAX, Ports};
use crate::measure::floor::link::Wait;
use crate::measure::plan::{
    Host, LeaderKind, Mode, PROPOSALS_PER_CALL, Pace, Plan, RATE_MAX, Receive, Sending, WINDOW,
};
use crate::quantity::{count, duration, mebibytes, rate, size, size_in_memory};
use crate::results::export::Files;
use crate::rivals::{self, GRPC, PLAIN_TCP, TUNED_TCP};
use crate::servers::ServersArgs;
use crate::tables::TablesArgs;

pub(crate) const DEFAULT_DURATION: &str = "4s";
pub(crate) const DEFAULT_WARMUP: &str = "1s";

/// Load generator and latency histograms for raftring, with baselines and other transports to compare.
///
/// Without a command it runs the overview. `perf/run.sh` builds what a command needs. Files go to perf/results of the checkout,
/// unless a flag names another place.
#[derive(Debug, Parser)]
#[command(name = "raftring-perf", version)]
pub struct Cli {
    /// Build with link-time optimisation. This flag comes first.
    #[arg(long)]
    pub lto: bool,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses the arguments after the program's name. Flags without a command are those of the overview.
    ///
    /// # Errors
    /// If they are invalid, or ask for help.
    pub fn read(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Self, clap::Error> {
        let mut arguments = Vec::from_iter(arguments.into_iter().map(Into::<OsString>::into));
        let at = usize::from(arguments.first().is_some_and(|first| first == "--lto"));
        let lacks_command = arguments.get(at).is_none_or(|first| {
            let first = first.to_string_lossy();
            first.starts_with('-') && !["-h", "--help", "-V", "--version"].contains(&&*first)
        });
        if lacks_command {
            arguments.insert(at, "overview".into());
        }
        Self::try_parse_from(["raftring-perf".into()].into_iter().chain(arguments))
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs several programs in interleaved rounds.
    #[command(flatten)]
    Comparison(Comparison),
    /// Measures the tables of docs/internals/benchmarks.md, and prints them as Markdown. All take 35 minutes after the builds.
    Tables(TablesArgs),
    /// Sends messages from a leader to its followers, limited by a window or at a fixed rate.
    Push(PushArgs),
    /// Measures round trips with one message in flight to each follower.
    Rtt(LoadArgs),
    /// Proposes on a schedule and measures the time until a quorum, and each follower, has acked.
    ///
    /// Latencies count from the time at which a proposal was due: a delay of the load itself or of earlier proposals is
    /// part of them. The report also says how late the load was.
    Load(ProposeArgs),
    /// Serves clients with three member processes, whose engine threads send one message at a time.
    Engine(EngineArgs),
    /// Runs followers in a separate process, for leaders with `--followers HOST:FIRST-LAST`.
    ///
    /// It serves one run after another, until `raftring-perf stop` or a signal stops it. It has no authentication:
    /// use it only in trusted networks.
    Follow(FollowArgs),
    /// Stops followers that `raftring-perf follow` runs.
    Stop(StopArgs),
    /// Prints the I/O driver that works on this machine: io_uring or epoll.
    Driver(DriverArgs),
    /// Measures plain sockets with the same bytes on the same cores or schedule, as a baseline.
    ///
    /// With --rate it measures only that schedule: a thread sleeps until a burst is due and writes it, and a
    /// reader blocks until it arrives. This is the baseline of `push --host thread --spin 0`.
    Floor(FloorArgs),
    /// Sends a snapshot from one transport to another and measures heartbeats meanwhile.
    Snapshot(SnapshotArgs),
    /// Writes saved results as one HTML file with plots and tables.
    Report(ReportArgs),
    /// Compares two saved results and prints what differs beyond the noise.
    Diff(DiffArgs),
    /// Prints the measurements that a benchmark of engines or servers has saved, as tables.
    Print {
        /// Its JSON file.
        file: PathBuf,
    },
    /// Compares client writes on three raft servers with those on three etcd members.
    Servers(ServersArgs),
    /// Measures durable writes and linearizable reads of raftring-member beside dragonboat and hashicorp/raft.
    Member(Forwarded),
    /// Measures raftring-member with spread shards. Without a scenario it runs all but soak.
    Spread(Forwarded),
}

/// The commands that compare programs.
#[derive(Debug, Subcommand)]
pub enum Comparison {
    /// Prints quorum latencies and the highest rates on one screen, beside plain and tuned TCP. It takes two to three minutes.
    Overview(CompareArgs),
    /// Measures and plots the quorum latency and the highest rate with 3 to 511 followers, beside TCP and gRPC.
    Sweep(CompareArgs),
    /// Measures the highest rate with 1, 2, 4 and more cores for the leader.
    #[command(mut_arg("cores", |cores| cores.default_value("all")))]
    Cores(CompareArgs),
    /// Measures messages and round trips without TLS and with it, beside plain TCP with tokio-rustls.
    Tls(CompareArgs),
    /// Runs one load with raftring and with each --rival, and prints medians, ranges and ratios.
    Compare {
        /// The programs and the rounds.
        #[command(flatten)]
        args: CompareArgs,
        /// The load, as in `-- push --entry-size 4096`.
        #[arg(last = true, required = true, conflicts_with = "followers")]
        load: Vec<String>,
    },
}

/// The arguments of `raftring-member-perf`, which has the benchmarks of the member.
#[derive(Args, Clone, Debug)]
#[command(disable_help_flag = true)]
pub struct Forwarded {
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    arguments: Vec<OsString>,
}

/// The flags of every load. The programs of other transports take the same flags.
#[derive(Args, Clone, Debug)]
pub struct LoadArgs {
    /// Number of followers, or several, as in 3,15,255. With addresses, such as node-2:7000 or node-2:7000-7127, the
    /// followers are those of `raftring-perf follow` there: all of them, unless there is also a number.
    #[arg(long, default_value = "1", value_parser = Followers::parse)]
    pub followers: Followers,
    /// Bytes of data in one entry.
    #[arg(long, default_value_t = 64, value_name = "BYTES", value_parser = size_in_memory)]
    pub entry_size: usize,
    /// Entries in one MsgApp.
    #[arg(long, default_value_t = 1, value_name = "K", value_parser = count)]
    pub entries_per_message: usize,
    /// Duration of the measurement.
    #[arg(long, default_value = DEFAULT_DURATION, value_parser = duration)]
    pub duration: Duration,
    /// Duration of the warm-up before the measurement.
    #[arg(long, default_value = DEFAULT_WARMUP, value_parser = duration)]
    pub warmup: Duration,
    /// How long an idle I/O thread polls before it sleeps: a time, never, or adaptive, the library's default.
    #[arg(long, default_value = "adaptive", value_parser = spin)]
    pub spin: Spin,
    /// The CPUs to run on; the leader gets the first.
    #[command(flatten)]
    pub cores: Cpus,
    /// Where the application runs: on the transport's I/O threads or on a dedicated thread.
    #[arg(long, value_enum, ignore_case = true, default_value = "core")]
    pub host: Host,
    /// Encrypt all connections with TLS 1.3. Members verify each other with a generated certificate.
    #[arg(long)]
    pub tls: bool,
    /// The I/O driver; auto is io_uring if it is available, otherwise epoll.
    #[arg(long, value_enum, ignore_case = true, default_value = "auto")]
    pub driver: DriverName,
    /// Print a line each second, or at this interval: messages, p50, p99 and maximum.
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "1s", value_parser = interval)]
    pub interval: Option<Duration>,
    /// The files for the results.
    #[command(flatten)]
    pub files: Files,
    /// Write the latencies to this directory, for HdrHistogram's tools: percentiles (.hgrm) and an interval log (.hlog).
    #[arg(long, value_name = "DIR")]
    pub hgrm: Option<PathBuf>,
}

/// One value of a flag. clap would take a `Vec` for several.
type CpuList = Vec<usize>;

/// The flags of follow.
#[derive(Args, Clone, Debug)]
pub struct FollowArgs {
    /// The address and port to listen on, or a range of ports with one follower each. `:7000-7127` listens on all addresses.
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    pub listen: (SocketAddr, usize),
    /// The CPUs to run on, such as 0,1 or 0-31. By default a range of ports has all, and a single port the one on which the
    /// process starts.
    #[arg(long, value_parser = affinity::parse)]
    pub cores: Vec<CpuList>,
    /// How long an idle I/O thread polls before it sleeps: a time, never, or adaptive, the library's default.
    #[arg(long, default_value = "adaptive", value_parser = spin)]
    pub spin: Spin,
    /// The I/O driver; auto is io_uring if it is available, otherwise epoll.
    #[arg(long, value_enum, ignore_case = true, default_value = "auto")]
    pub driver: DriverName,
    /// Build only this transport, instead of all that a leader can ask for. Can be repeated.
    #[arg(long = "rival", value_name = "NAME", value_parser = PossibleValuesParser::new(rivals::with_remote_followers()))]
    pub rivals: Vec<String>,
}

/// The flags of stop.
#[derive(Args, Clone, Debug)]
pub struct StopArgs {
    /// The addresses of the followers.
    #[arg(required = true, value_delimiter = ',', value_name = "HOST:PORT")]
    pub followers: Vec<String>,
}

/// The flags of push.
#[derive(Args, Clone, Debug)]
pub struct PushArgs {
    /// The load.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Maximum number of unprocessed messages in flight to one follower.
    #[arg(long, default_value_t = WINDOW, value_name = "W", value_parser = count, conflicts_with = "rate")]
    pub window: usize,
    /// The calls of the transport.
    #[command(flatten)]
    pub calls: CallArgs,
    /// The schedule.
    #[command(flatten)]
    pub pace: PaceArgs,
}

/// The flags that choose between the zero-copy calls and `Transport::send` with `Raft::process`.
#[derive(Args, Clone, Copy, Debug)]
pub struct CallArgs {
    /// How the leader sends its messages: by reference or as owned values.
    #[arg(long, value_enum, ignore_case = true, default_value = "lent")]
    pub send: Sending,
    /// How members get their messages: by reference or as owned values.
    #[arg(long, value_enum, ignore_case = true, default_value = "lent")]
    pub receive: Receive,
}

/// The flags of the `load` command.
#[derive(Args, Clone, Debug)]
pub struct ProposeArgs {
    /// The load.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Proposals per second. Each goes to every follower. Several rates, as in 10k,50k,250k, find the knee. `max` proposes
    /// whenever the window has room.
    #[arg(long, default_value = "10000", value_name = "R", value_delimiter = ',', value_parser = rate_or_max)]
    pub rate: Vec<u64>,
    /// The most proposals that wait for a quorum. The default is 2,048, or fewer if those have over 16 MiB.
    #[arg(long, value_name = "W", value_parser = count)]
    pub window: Option<usize>,
    /// Proposals that are due at the same time.
    #[arg(long, default_value_t = 1, value_name = "B", value_parser = count)]
    pub burst: usize,
    /// The most bursts that a leader which is behind its schedule sends in one call.
    #[arg(long, default_value_t = PROPOSALS_PER_CALL, value_name = "N", value_parser = count)]
    pub proposals_per_call: usize,
    /// So many of the first --cores are the leader's. Each sends every proposal to its own share of the followers.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = count)]
    pub leader_cores: usize,
    /// What makes the appends.
    #[arg(long, value_enum, ignore_case = true, default_value = "synthetic")]
    pub leader: LeaderKind,
    /// Followers only check and ack, without a transport. They stand for followers on machines of their own.
    #[arg(long)]
    pub ack_only: bool,
    /// The calls of the transport.
    #[command(flatten)]
    pub calls: CallArgs,
}

/// The flags of the `floor` command.
#[derive(Args, Clone, Debug)]
pub struct FloorArgs {
    /// The load.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Maximum number of messages written and not yet read, as in push; by default limited only by the
    /// kernel's buffers.
    #[arg(long, value_name = "W", value_parser = count, conflicts_with = "rate")]
    pub window: Option<usize>,
    /// How both ends wait; by default all variants are measured.
    #[arg(long, value_enum, ignore_case = true, conflicts_with = "rate")]
    pub wait: Option<Wait>,
    /// Measure the baseline of `load`: the time until a quorum of --followers has acked, at this --rate.
    #[arg(long, requires = "rate")]
    pub quorum: bool,
    /// The schedule.
    #[command(flatten)]
    pub pace: PaceArgs,
}

/// The flags of a schedule.
#[derive(Args, Clone, Copy, Debug)]
pub struct PaceArgs {
    /// Messages per second to each follower, instead of as many as the window allows.
    #[arg(long, value_name = "R", value_parser = rate)]
    pub rate: Option<u64>,
    /// Messages per burst for each follower.
    #[arg(long, value_name = "B", value_parser = count, requires = "rate")]
    pub burst: Option<usize>,
}

/// The flags of snapshot.
#[derive(Args, Clone, Debug)]
pub struct SnapshotArgs {
    /// Size of the database in MiB, or with a unit: 4GiB.
    #[arg(long, default_value_t = 4096, value_name = "MIB", value_parser = mebibytes)]
    pub mebibytes: u64,
    /// Send appends of 1 MiB instead, as many as the connection takes, for as long as `--alone`.
    #[arg(long)]
    pub appends: bool,
    /// Rate limit of the sender in bytes per second; none by default.
    #[arg(long, value_name = "BYTES", value_parser = size, conflicts_with = "appends")]
    pub rate: Option<u64>,
    /// Number of rounds; without a rate limit a round takes a few seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// How long heartbeats are measured before the snapshot.
    #[arg(long, default_value = "5s", value_parser = duration)]
    pub alone: Duration,
    /// The directory for both database files; it needs twice their size.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    pub dir: PathBuf,
    /// The CPUs to run on; the sender gets the first, the receiver the last.
    #[command(flatten)]
    pub cores: Cpus,
    /// How long an idle I/O thread polls before it sleeps: a time, never, or adaptive, the library's default.
    #[arg(long, default_value = "adaptive", value_parser = spin)]
    pub spin: Spin,
    /// Encrypt all connections between the members with TLS 1.3.
    #[arg(long)]
    pub tls: bool,
}

/// The flags of all commands that compare programs in interleaved rounds.
#[derive(Args, Clone, Debug)]
pub struct CompareArgs {
    /// Another transport to compare with, instead of the usual ones: the name of a program in perf/rivals, or the path of one
    /// that takes the same flags and prints the same line. Can be repeated.
    #[arg(long = "rival", value_name = "NAME")]
    pub rivals: Vec<String>,
    /// Number of rounds; all programs run once in each.
    #[arg(long, default_value_t = 5, value_parser = count)]
    pub rounds: usize,
    /// The CPUs to run on.
    #[command(flatten)]
    pub cores: Cpus,
    /// The directory for the JSON, .hgrm and .hlog files.
    #[arg(long, value_name = "DIR", default_value_os_t = results())]
    pub results: PathBuf,
    /// The numbers of followers of sweep and cores, as in 3,15,255. With addresses, such as node-2:7000-7127, every suite
    /// uses the followers of `raftring-perf follow` there.
    #[arg(long, value_parser = Followers::parse)]
    pub followers: Option<Followers>,
    /// The I/O driver of raftring, in every load.
    #[arg(long, value_enum, ignore_case = true, default_value = "auto")]
    pub driver: DriverName,
    /// Write plots and tables to this file as HTML; `-` is standard output.
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// The files for all results.
    #[command(flatten)]
    pub files: Files,
    /// Print the table of each load before the overview, or before the table of several rates. The overview also
    /// measures more numbers of followers, small servers, single messages and bulk replication.
    #[arg(long)]
    pub details: bool,
}

/// The loads of a [`Comparison`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Suite<'a> {
    /// Those of [`Comparison::Overview`].
    Overview,
    /// Those of [`Comparison::Sweep`].
    Sweep,
    /// Those of [`Comparison::Cores`].
    Cores,
    /// Those of [`Comparison::Tls`].
    Tls,
    /// One subcommand with its flags.
    Load(&'a [String]),
}

/// The flags of report.
#[derive(Args, Clone, Debug)]
pub struct ReportArgs {
    /// Files that --json has written, directories of comparisons, or saved output with RESULT lines; `-` is standard input.
    #[arg(default_values_os_t = [results()], value_name = "RESULTS")]
    pub results: Vec<PathBuf>,
    /// The page; `-` is standard output.
    #[arg(long, short, default_value_os_t = results().join("report.html"), value_name = "FILE")]
    pub output: PathBuf,
    /// The heading of the page, such as the name of the machine.
    #[arg(long)]
    pub title: Option<String>,
}

/// The flags of diff.
#[derive(Args, Clone, Debug)]
pub struct DiffArgs {
    /// The first results: a file or directory, as for report.
    pub before: PathBuf,
    /// The second results.
    pub after: PathBuf,
}

/// Flags of `raftring-perf driver`.
#[derive(Args, Clone, Copy, Debug)]
pub struct DriverArgs {
    /// The driver to try.
    #[arg(long, value_enum, ignore_case = true, default_value = "auto")]
    pub driver: DriverName,
}

/// A driver, as it is typed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum DriverName {
    /// io_uring if it is available, otherwise epoll.
    Auto,
    /// io_uring.
    #[value(name = "io_uring", alias = "io-uring")]
    IoUring,
    /// epoll.
    Epoll,
}

impl DriverName {
    /// The library's setting.
    pub const fn driver(self) -> Driver {
        match self {
            Self::Auto => Driver::Auto,
            Self::IoUring => Driver::IoUring,
            Self::Epoll => Driver::Epoll,
        }
    }

    /// The flags that choose it; none for the default, which a load may then change.
    pub(crate) fn flags(self) -> Vec<String> {
        match self {
            Self::Auto => Vec::new(),
            Self::IoUring => vec!["--driver=io_uring".to_owned()],
            Self::Epoll => vec!["--driver=epoll".to_owned()],
        }
    }
}

impl LoadArgs {
    /// The plan for each number of followers, checked.
    pub fn plans(&self, mode: Mode) -> Result<Vec<Plan>> {
        self.each().map(|load| load.plan(mode)).collect()
    }

    fn each(&self) -> impl Iterator<Item = Self> {
        self.followers.each().into_iter().map(|followers| Self { followers, ..self.clone() })
    }

    /// The plan of these flags, checked.
    pub fn plan(&self, mode: Mode) -> Result<Plan> {
        let (followers, remote) = self.followers.of_one_run()?;
        let plan = Plan {
            mode,
            host: self.host,
            tls: self.tls,
            driver: self.driver.driver(),
            followers,
            remote,
            entry_size: self.entry_size,
            entries_per_message: self.entries_per_message,
            window: 1,
            proposal_window: None,
            pace: None,
            duration: self.duration,
            warmup: self.warmup,
            spin: self.spin,
            cores: self.cores.to_vec(),
            proposals_per_call: PROPOSALS_PER_CALL,
            leader_cores: 1,
            send: Sending::Lent,
            receive: Receive::Lent,
            leader: LeaderKind::Synthetic,
            ack_only: false,
        };
        plan.check()?;
        affinity::check(&plan.cores)?;
        Ok(plan)
    }
}

impl PushArgs {
    /// The plan for each number of followers, checked.
    pub fn plans(&self) -> Result<Vec<Plan>> {
        self.load.each().map(|load| Self { load, ..self.clone() }.plan()).collect()
    }

    /// The plan of these flags, checked.
    pub fn plan(&self) -> Result<Plan> {
        let plan = Plan {
            window: self.window,
            pace: self.pace.pace(),
            send: self.calls.send,
            receive: self.calls.receive,
            ..self.load.plan(Mode::Push)?
        };
        plan.check()?;
        Ok(plan)
    }
}

impl ProposeArgs {
    /// The plan for each number of followers and each rate, checked.
    pub fn plans(&self) -> Result<Vec<Plan>> {
        let plan = |(push, &rate): (&Plan, &u64)| {
            // Without the schedule, which every plan of this mode needs, the other flags are those of a push.
            let pace = Some(Pace { rate, burst: self.burst });
            let CallArgs { send, receive } = self.calls;
            let Self { proposals_per_call, leader_cores, leader, ack_only, .. } = *self;
            let plan = Plan {
                mode: Mode::Load,
                pace,
                send,
                receive,
                proposals_per_call,
                leader_cores,
                leader,
                ack_only,
                proposal_window: self.window,
                ..push.clone()
            };
            plan.check().map(|()| plan)
        };
        let pushes = self.load.plans(Mode::Push)?;
        pushes.iter().flat_map(|push| self.rate.iter().map(move |rate| (push, rate))).map(plan).collect()
    }
}

impl FloorArgs {
    /// The plan of these flags, checked.
    pub fn plan(&self) -> Result<Plan> {
        ensure!(!self.load.tls, "--tls does not apply to floor, which measures plain sockets: leave it out");
        ensure!(self.load.interval.is_none(), "floor records no intervals: leave --interval out");
        let is_here = self.load.followers.processes.is_empty();
        ensure!(is_here, "floor measures within one process: give a number of --followers");
        let window = self.window.unwrap_or(usize::MAX);
        let plan = Plan { window, pace: self.pace.pace(), ..self.load.plan(Mode::Push)? };
        plan.check()?;
        Ok(plan)
    }
}

impl PaceArgs {
    fn pace(self) -> Option<Pace> {
        self.rate.map(|rate| Pace { rate, burst: self.burst.unwrap_or(1) })
    }
}

impl Comparison {
    /// Its loads and its flags.
    #[must_use]
    pub fn parts(&self) -> (Suite<'_>, &CompareArgs) {
        match self {
            Self::Overview(args) => (Suite::Overview, args),
            Self::Sweep(args) => (Suite::Sweep, args),
            Self::Cores(args) => (Suite::Cores, args),
            Self::Tls(args) => (Suite::Tls, args),
            Self::Compare { args, load } => (Suite::Load(load), args),
        }
    }
}

impl CompareArgs {
    /// The names or paths of `--rival`, or else the usual rivals of the suite.
    #[must_use]
    pub fn rivals_of(&self, suite: Suite<'_>) -> Vec<&str> {
        match suite {
            _ if !self.rivals.is_empty() => self.rivals.iter().map(String::as_str).collect(),
            Suite::Overview => vec![PLAIN_TCP, TUNED_TCP],
            Suite::Sweep => vec![PLAIN_TCP, TUNED_TCP, GRPC],
            Suite::Tls => vec![PLAIN_TCP],
            Suite::Cores | Suite::Load(_) => Vec::new(),
        }
    }

    /// The directory for the files of a round.
    #[must_use]
    pub fn folder(&self, round: usize) -> PathBuf {
        self.results.join(format!("round-{}", round + 1))
    }
}

/// The directory for results: that of the checkout, which `perf/run.sh` names, as it may be called from any folder.
pub(crate) fn results() -> PathBuf {
    env::var_os("RAFTRING_PERF_RESULTS").unwrap_or_else(|| "perf/results".into()).into()
}

fn rate_or_max(text: &str) -> Result<u64, String> {
    if text.trim().eq_ignore_ascii_case("max") {
        Ok(RATE_MAX)
    } else {
        rate(text).map_err(|why| why + ", or max")
    }
}

/// Parses the time between two lines.
fn interval(text: &str) -> Result<Duration, String> {
    let time = Some(duration(text)?).filter(|time| *time >= Duration::from_millis(10));
    time.ok_or_else(|| format!("lines every {text} would disturb the run: give at least 10ms"))
}

/// Parses `10.0.0.2:7000`, `[::1]:7000`, `localhost:7000` or `:7000-7127` to the first address and the number of ports.
fn listen_address(text: &str) -> Result<(SocketAddr, usize), String> {
    let resolve = |Ports { host, first, count }| {
        let host = if host.is_empty() { "[::]".to_owned() } else { host };
        Some((format!("{host}:{first}").to_socket_addrs().ok()?.next()?, count))
    };
    match Ports::parse(text).and_then(resolve) {
        Some((_, count)) if count > FOLLOWERS_MAX => {
            Err(format!("{count} ports are too many: give at most {FOLLOWERS_MAX}"))
        }
        Some(found) => Ok(found),
        None => Err(format!(
            "{text:?} is not an address of this machine: write one such as 10.0.0.2:7000 or :7000-7127"
        )),
    }
}

/// Parses `adaptive`, `never`, or how long to spin. The unit of a plain number is a microsecond, as in the raft server.
fn spin(text: &str) -> Result<Spin, String> {
    let typed = text.trim().to_lowercase();
    let time = match typed.as_str() {
        "adaptive" => return Ok(CoresConfig::default().spin),
        "never" => Ok(Duration::ZERO),
        plain if plain.parse::<u32>().is_ok() => duration(&format!("{plain}us")),
        time => duration(time),
    };
    let time = time.map_err(|_| format!("{text:?}: write never, adaptive, or a time such as 50us"))?;
    Ok(if time.is_zero() { Spin::Never } else { Spin::Always(time) })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_flags_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_without_a_command_are_those_of_the_overview() {
        for (line, rivals) in [("", 2), ("--details", 2), ("--lto", 2), ("--lto --rival tonic", 1)] {
            let cli = Cli::read(line.split_whitespace()).expect("well formed");
            let Command::Comparison(Comparison::Overview(args)) = &cli.command else { panic!("{cli:?}") };
            assert_eq!((cli.lto, args.rivals_of(Suite::Overview).len()), (line.contains("--lto"), rivals));
        }
        assert!(Cli::read(["--help"]).expect_err("it is help").to_string().contains("sweep"));
    }

    #[test]
    fn only_the_suite_cores_takes_all_cpus() {
        let cli = Cli::command();
        let default = |name| {
            let mut flags = cli.find_subcommand(name).expect("it exists").get_arguments();
            flags.find(|flag| flag.get_id() == "cores").expect("it has the flag").get_default_values()[0]
                .clone()
        };
        assert_eq!([default("cores"), default("sweep")], ["all", affinity::default_cores()]);
    }

    #[test]
    fn flags_take_units() {
        let parse = |line: &str| Cli::try_parse_from(line.split('_')).map(|cli| cli.command);
        let line = "raftring-perf_load_--rate_1.5M_--burst_64_--entry-size_4 KiB_--followers_3_--cores_0";
        let Ok(Command::Load(load)) = parse(line) else { panic!("well formed") };
        let plan = load.plans().expect("it can be measured").remove(0);
        assert_eq!((plan.entry_size, plan.pace), (4096, Some(Pace { rate: 1_500_000, burst: 64 })));
        let error = parse("raftring-perf_push_--entry-size_4 parsecs").expect_err("no size").to_string();
        assert!(
            error.contains("--entry-size") && error.contains("\"4 parsecs\"") && error.contains("4KiB"),
            "{error}"
        );
    }

    #[test]
    fn load_takes_the_calls_of_push() {
        let line = "raftring-perf load --send owned --receive owned --cores 0";
        let Ok(Command::Load(load)) = Cli::try_parse_from(line.split(' ')).map(|cli| cli.command) else {
            panic!("well formed")
        };
        let plan = load.plans().expect("it can be measured").remove(0);
        assert_eq!((plan.send, plan.receive), (Sending::Owned, Receive::Owned));
    }

    #[test]
    fn load_has_a_plan_for_each_number_of_followers_and_each_rate() {
        let line = "raftring-perf load --followers 3,1k --rate 1k,max --window 16k --cores 0-0";
        let Command::Load(load) = Cli::parse_from(line.split(' ')).command else { panic!("well formed") };
        let plans = load.plans().expect("they can be measured");
        let found = plans.iter().map(|plan| (plan.followers, plan.is_saturated(), plan.uncommitted_max()));
        assert_eq!(
            Vec::from_iter(found),
            [(3, false, 16_000), (3, true, 16_000), (1000, false, 16_000), (1000, true, 16_000)]
        );
    }

    #[test]
    fn a_follower_listens_on_a_port_or_a_range() {
        assert_eq!(listen_address(":7000"), Ok((([0_u16; 8], 7000).into(), 1)));
        assert_eq!(listen_address("127.0.0.1:7000-7127"), Ok((([127, 0, 0, 1], 7000).into(), 128)));
        assert!(listen_address("7000").expect_err("no address").contains("\"7000\""));
    }

    #[test]
    fn a_core_spins_always_never_or_where_it_pays() {
        assert_eq!(spin("adaptive"), Ok(CoresConfig::default().spin));
        assert_eq!(["0", "never", "Never", "0us"].map(spin), [const { Ok(Spin::Never) }; 4]);
        let always = || Ok(Spin::Always(Duration::from_micros(20)));
        assert_eq!(["20us", "20", "20 US"].map(spin), [always(), always(), always()]);
        for wrong in ["", "sometimes", "-5"] {
            assert!(spin(wrong).expect_err(wrong).contains("never"), "{wrong}");
        }
    }

    #[test]
    fn bad_values_are_refused_before_anything_starts() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        assert!(parse("raftring-perf push --rate -5").is_err());
        assert!(parse("raftring-perf push --burst 4").is_err());
        assert!(parse("raftring-perf push --rate 5 --window 4").is_err());
        assert!(parse("raftring-perf floor --burst 4").is_err());
        assert!(parse("raftring-perf rtt --rate 5").is_err());
        assert!(parse("raftring-perf rtt --interval 0").is_err());
        let Ok(Cli { command: Command::Push(push), .. }) =
            parse("raftring-perf push --followers 0 --cores 0")
        else {
            panic!("well formed")
        };
        assert!(push.plan().expect_err("no follower").to_string().contains("--followers 0"));
    }
}
