//! The command line. Comments of fields and variants are the help texts.

use std::convert::Infallible;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Arg, Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use jiff::{Span, SpanRelativeTo};

use crate::part::Part;
use crate::unexpected::without_argument;

/// The members suspend replica moves for a year at most.
const SUSPENSION_MAX: Duration = Duration::from_secs(365 * 86_400);

const EXIT_CODES: &str = "Exit codes:
  0  success
  1  a file or a directory cannot be used
  2  wrong usage, or no confirmation
  3  refused: it had no effect, and will have none
  4  unknown outcome: it may take effect, now or later
  5  no member responds
  6  not authorized
  7  the cluster is not healthy, `wait` has timed out, or not all members have done it";

/// Operates a cluster of raftring-member through the peer port of any member
#[derive(Parser)]
#[command(name = "raftring-ctl", version, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

impl Cli {
    /// Parses the arguments of this process, or exits with a message that quotes none of them.
    pub(crate) fn of_process() -> Self {
        let arguments = Vec::from_iter(env::args_os());
        refuse_flags_as_values(&arguments)
            .and_then(|()| Self::try_parse_from(&arguments))
            .unwrap_or_else(|error| without_argument(error, &arguments).exit())
    }
}

/// A flag that takes values with a hyphen would take the next flag when a shell variable is empty. That flag's value, which may
/// be a secret, would then count as a URL or a path.
fn refuse_flags_as_values(arguments: &[OsString]) -> Result<(), clap::Error> {
    let mut command = Cli::command();
    // This adds --help and --version.
    command.build();
    let of_commands = command.get_subcommands().flat_map(clap::Command::get_arguments);
    let flags = Vec::from_iter(command.get_arguments().chain(of_commands));
    let find = |name: &str| flags.iter().find(|flag| has_name(flag, name));
    for (argument, next) in arguments.iter().zip(arguments.iter().skip(1)) {
        let name = argument.to_string_lossy();
        let next = next.to_string_lossy();
        let next_name = next.split_once('=').map_or(&*next, |(name, _)| name);
        if find(&name).is_some_and(|flag| flag.is_allow_hyphen_values_set()) && find(next_name).is_some() {
            let text =
                format!("{name} needs a value, but the flag {next_name} follows it: is a variable empty?\n");
            return Err(clap::Error::raw(ErrorKind::InvalidValue, text));
        }
    }
    Ok(())
}

/// A shell that has read a file of variables with CRLF leaves a carriage return at the end of each value.
fn trimmed(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

fn has_name(flag: &Arg, name: &str) -> bool {
    let mut long_names = flag.get_long().into_iter().chain(flag.get_all_aliases().into_iter().flatten());
    long_names.any(|long| name.strip_prefix("--") == Some(long))
        || flag.get_short().is_some_and(|short| name == format!("-{short}"))
}

// A secret may begin with a hyphen, as a key's text does.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Peer URLs of any members, separated by commas. One that responds is enough
    #[arg(long, short, global = true, env = "RAFTRING_ENDPOINTS", value_name = "URLS", alias = "endpoint")]
    #[arg(hide_env_values = true)]
    pub(crate) endpoints: Vec<String>,
    /// The members' admin token. Other users can see arguments, so prefer the variable RAFTRING_TOKEN
    #[arg(long, global = true, conflicts_with = "token_file", allow_hyphen_values = true)]
    pub(crate) token: Option<String>,
    /// A file with the token [env: RAFTRING_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE", allow_hyphen_values = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// A file with the members' shared secret, in place of certificates [env: RAFTRING_SECRET_FILE]
    #[arg(long, global = true, value_name = "FILE", allow_hyphen_values = true)]
    pub(crate) secret_file: Option<PathBuf>,
    /// The client certificate for https URLs [env: RAFTRING_CERT]
    #[arg(long, global = true, value_name = "FILE", allow_hyphen_values = true)]
    pub(crate) cert: Option<PathBuf>,
    /// Its private key [env: RAFTRING_KEY]
    #[arg(long, global = true, value_name = "FILE", allow_hyphen_values = true)]
    pub(crate) key: Option<PathBuf>,
    /// The CA of the members' certificates; by default those of the system [env: RAFTRING_CACERT]
    #[arg(long, global = true, value_name = "FILE", allow_hyphen_values = true)]
    pub(crate) cacert: Option<PathBuf>,
    /// Accept any certificate of a member. Only for experiments
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// How long a member may take to respond, from 200ms to 1m
    #[arg(long, global = true, default_value = "2s", value_name = "TIME", value_parser = response_time)]
    pub(crate) response_timeout: Duration,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show all members, and whether a voter can be lost
    Status,
    /// List the shards with their load over one second, the busiest first, and what the calls at each member wait for
    Shards {
        /// The column that decides the order. Amounts come largest first
        #[arg(long, value_name = "COLUMN", default_value = "calls", ignore_case = true)]
        sort: Column,
        /// Print only the first so many shards
        #[arg(long, value_name = "COUNT")]
        limit: Option<usize>,
    },
    /// Print the cluster's history: members, problems, replica moves, and the calls of operators
    Events {
        /// Only the events of this last time, such as 30m or 12h
        #[arg(long, value_name = "TIME", value_parser = time)]
        since: Option<Duration>,
        /// Go on, and print new events as they come
        #[arg(long, short)]
        follow: bool,
    },
    /// Write one HTML page with the problems, the shards, the history, and each member's settings and metrics
    Report {
        /// Where to save it, such as cluster.html
        file: PathBuf,
    },
    /// Wait for a condition, as before each step of a rolling restart
    Wait {
        #[command(flatten)]
        conditions: Conditions,
        /// Give up after this time, such as 90s or 10m
        #[arg(long, default_value = "5m", value_name = "TIME", value_parser = time)]
        timeout: Duration,
        /// Leave out the shards with failed replicas, as while you roll out a fix for them
        #[arg(long, requires = "can_lose_voter", conflicts_with = "balanced")]
        skip_failed: bool,
    },
    /// Remove a member, running or dead, or take back `allow`. Its replicas of spread shards move to the others first
    Remove {
        /// The URL of that member
        url: String,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Take back a removal that `status` shows as pending. With shards, only if they are spread
    CancelRemoval {
        /// The URL of that member
        url: String,
    },
    /// Let one member with an empty directory join a cluster that has `require_allow`
    Allow {
        /// The URL of the new member
        url: String,
    },
    /// Make a voter the leader. Not with shards
    #[command(alias = "move-leader")]
    TransferLeadership {
        /// The URL of that voter
        url: String,
    },
    /// Change a member's URL, also from http to https: let it restart at the new URL with its data and its vote
    Move {
        /// Its present URL
        old: String,
        /// Its new URL. OLD again takes a pending URL change back
        new: String,
    },
    /// Suspend replica moves for maintenance of spread shards: replace no silent member, and do not rebalance
    SuspendMoves {
        /// For how long, such as 30m or 48h. It replaces an earlier suspension
        #[arg(value_parser = suspension)]
        time: Duration,
    },
    /// End a suspension of replica moves
    ResumeMoves,
    /// Let shards that have lost their majority for good go on from their best replicas. This may lose writes
    RecoverShard {
        /// Numbers or ranges, such as 3 7-9
        #[arg(required = true)]
        shards: Vec<String>,
        /// First remove these members for good, separated by commas. It is needed if their machines are off or unreachable
        #[arg(long, value_name = "URLS")]
        lost: Vec<String>,
        /// Give up the failed replicas at these members, separated by commas. The members keep running
        #[arg(long, value_name = "URLS")]
        lost_replica: Vec<String>,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Give up a shard's replica that has failed or differs, and copy it again from the others. Its member keeps the old files
    RebuildReplica {
        /// The URL of the member with that replica
        url: String,
        /// Numbers or ranges, such as 3 7-9
        #[arg(required = true)]
        shards: Vec<String>,
        /// Also choose the replica at this member, as `choose-replica` does. After a refusal neither has happened
        #[arg(long, value_name = "URL")]
        from: Option<String>,
    },
    /// Declare a replica right, so that only it is copied. All others count as different until they are rebuilt or checked
    ChooseReplica {
        /// The URL of the member with that replica
        url: String,
        /// Numbers or ranges, such as 3 7-9
        #[arg(required = true)]
        shards: Vec<String>,
    },
    /// Compare the digests of the state at all members, at one index for each shard
    Check {
        /// Only these shards, such as 3 7-9
        shards: Vec<String>,
    },
    /// Keep the present version of the application, so that a new release can still be rolled back
    HoldVersion,
    /// Let the cluster switch to the highest version of the application that all members support. That is final
    ReleaseVersion,
    /// Save a verified backup, with all shards if there are any. An existing backup is never replaced by one that lacks any of its shards
    Backup {
        /// Where to save it, or - for standard output
        file: PathBuf,
        /// Save only the spread shards that the K-th of N members restores, such as 2/6
        #[arg(long, value_name = "K/N")]
        part: Option<Part>,
        /// Leave out the shards that have failed at most of their members. Give a new file: `restore --fill-from` takes those shards from an older backup
        #[arg(long)]
        skip_failed: bool,
    },
    /// Take a new snapshot at each member, one at a time
    Snapshot,
    /// Check that a backup is whole, and describe it (offline)
    Verify {
        /// The backup, or - for standard input
        file: PathBuf,
        /// Also check that it is of the cluster with this name
        #[arg(long, value_parser = trimmed)]
        name: Option<String>,
        /// Require only the shards of this part, such as 2/6
        #[arg(long, value_name = "K/N")]
        part: Option<Part>,
    },
    /// Print the log of a stopped member (offline). With shards, give --shard or a subdirectory
    Log {
        /// Its data directory
        directory: PathBuf,
        /// Print the writes to this shard
        #[arg(long, value_name = "NUMBER")]
        shard: Option<u16>,
        /// Begin at this index, such as the write in the message of a panic
        #[arg(long, value_name = "INDEX")]
        from: Option<u64>,
        /// Print at most so many entries
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// Do not shorten long writes
        #[arg(long)]
        full: bool,
    },
    /// Name the data directory with the latest writes (offline). Not with shards
    Compare {
        /// Data directories of stopped members, or copies of them
        #[arg(required = true)]
        directories: Vec<PathBuf>,
    },
    /// Turn a data directory into a new cluster of one, after a majority was lost (offline). For shards see `recover-shard`
    Recover {
        /// The data directory with the latest writes
        directory: PathBuf,
        /// The URL at which its member will run. Without a scheme it has that of the former URL
        url: String,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Prepare one member of a new cluster from a backup (offline)
    Restore(Restore),
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Column {
    /// Writes and queries together
    Calls,
    Shard,
    Leader,
    Replicas,
    Size,
    Writes,
    Queries,
    /// The time in `apply` and in queries
    Busy,
    Lag,
    /// The bytes left of a move
    Move,
}

#[derive(Args, Clone, Copy)]
#[group(required = true)]
pub(crate) struct Conditions {
    /// The cluster would go on serving if any one voter stopped
    #[arg(long)]
    pub(crate) can_lose_voter: bool,
    /// All spread shards have a leader and all their replicas, and no replica has to move
    #[arg(long)]
    pub(crate) balanced: bool,
    /// Each endpoint has caught up and is not stopping, as its /readyz says
    #[arg(long, conflicts_with_all = ["can_lose_voter", "balanced"])]
    pub(crate) ready: bool,
}

#[derive(Args)]
pub(crate) struct Restore {
    /// The name of the cluster that was backed up
    #[arg(long, value_parser = trimmed)]
    pub(crate) name: String,
    /// The backup, or - for standard input
    pub(crate) file: PathBuf,
    /// An empty data directory
    pub(crate) directory: PathBuf,
    /// The URL at which its member will run. If no URL has a scheme, it is https with --cert or --secret-file, and otherwise http
    pub(crate) url: String,
    /// The URLs of the other initial members, which start with empty directories unless --part is given
    pub(crate) others: Vec<String>,
    /// Restore only this member's part of the spread shards. Do that at every initial member, with the same URLs
    #[arg(long)]
    pub(crate) part: bool,
    /// Split the shards into so many, a multiple of those in the backup. The application must implement `Sharded::retain`
    #[arg(long, value_name = "COUNT")]
    pub(crate) shards: Option<u16>,
    /// Take the shards that the backup lacks from this older backup of the same cluster, and print their ages. Files in the wrong order are refused
    #[arg(long, value_name = "FILE")]
    pub(crate) fill_from: Option<PathBuf>,
}

/// A number without a unit is seconds.
fn time(text: &str) -> Result<Duration, String> {
    let text = text.trim().to_ascii_lowercase();
    let with_unit = if text.parse::<f64>().is_ok() { format!("{text}s") } else { text };
    let span = with_unit.parse::<Span>().ok();
    let time = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    time.and_then(|time| time.try_into().ok())
        .ok_or_else(|| "write a time like 500ms, 90s, 10m, 1h30m or 2d".to_owned())
}

fn suspension(text: &str) -> Result<Duration, String> {
    let is_in_range = |time: &Duration| (Duration::from_secs(1)..=SUSPENSION_MAX).contains(time);
    Some(time(text)?).filter(is_in_range).ok_or_else(|| "give 1s to 8760h, or use `resume-moves`".to_owned())
}

fn response_time(text: &str) -> Result<Duration, String> {
    let is_in_range = |time: &Duration| (Duration::from_millis(200)..=Duration::from_secs(60)).contains(time);
    Some(time(text)?).filter(is_in_range).ok_or_else(|| "give 200ms to 1m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for text in ["90", "90s", " 90 s", "1m30s", "1.5m", "90000ms", "90 seconds"] {
            assert_eq!(time(text), Ok(Duration::from_secs(90)), "{text}");
        }
        for text in ["1d", "24H", "1 Day", "PT24H"] {
            assert_eq!(time(text), Ok(Duration::from_secs(86_400)), "{text}");
        }
        for text in ["", "-1", "soon", "nan", "1e99"] {
            assert!(time(text).is_err(), "{text}");
        }
    }
}
