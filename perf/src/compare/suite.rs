//! The loads of a comparison.

use super::{overview, sweep};
use crate::cli::{CompareArgs, Suite};
use crate::engine;
use crate::results::saved::short_name;

/// More than any program sustains, so that `load` measures the highest rate that it does.
pub const SATURATING_RATE: &str = "100M";

/// So few proposals that none shares a write with another, also with 127 followers.
pub const SINGLE_RATE: &str = "200";

/// The unit of a [`Relative::Cpus`].
const CPUS: &str = "cpu";

/// A rate that refers to a run of the baseline.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Relative {
    /// A share of its highest rate, as in `--rate 5%`.
    Share(f64),
    /// The rate at which its single proposals would take this many CPUs, as in `--rate 0.5cpu`.
    Cpus(f64),
}

/// One load: a subcommand with its flags.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Case {
    /// Its name in the tables.
    pub name: String,
    /// The subcommand and its flags.
    pub flags: Vec<String>,
}

impl Case {
    /// The load given by a line of flags, with these durations.
    #[must_use]
    pub fn new(load: &str, time: &str) -> Self {
        let flags = load.split(' ').chain(time.split(' ')).map(str::to_owned).collect();
        Self { name: load.to_owned(), flags }
    }

    /// True for the load with three processes, which has its own baseline.
    #[must_use]
    pub fn is_engine(&self) -> bool {
        self.flags.first().is_some_and(|command| command == engine::COMMAND)
    }

    /// True if this is the load `engine`, with a design that fits the baseline.
    #[must_use]
    pub fn is_compared_with(&self, baseline: &engine::Baseline) -> bool {
        self.is_engine() && baseline.designs.contains(&engine::Design::of(&self.flags))
    }

    /// A relative rate, and the name of the load that it refers to.
    #[must_use]
    pub fn relative_rate(&self) -> Option<(Relative, String)> {
        let (_, _, rate) = rate_of(&self.flags)?;
        let (relative, probe) = match rate.strip_suffix('%') {
            Some(percent) => (Relative::Share(percent.parse::<f64>().ok()? / 100.0), SATURATING_RATE),
            None => (Relative::Cpus(rate.strip_suffix(CPUS)?.parse().ok()?), SINGLE_RATE),
        };
        Some((relative, self.name.replace(rate, probe)))
    }

    /// The same load at another rate, under the same name.
    #[must_use]
    pub fn at_rate(&self, rate: &str) -> Self {
        let mut case = self.clone();
        if let Some((at, flag, _)) = rate_of(&self.flags) {
            case.flags[at] = format!("{flag}{rate}");
        }
        case
    }

    /// The `--cores` flag, unless the load has its own.
    #[must_use]
    pub fn cores(&self, cores: &[usize]) -> Vec<String> {
        if self.flags.iter().any(|flag| flag == "--cores" || flag.starts_with("--cores=")) {
            return Vec::new();
        }
        let cores = cores.iter().map(ToString::to_string).collect::<Vec<_>>();
        vec!["--cores".to_owned(), cores.join(",")]
    }

    /// Its name as a file name.
    #[must_use]
    pub fn file_name(&self) -> String {
        short_name(self.name.replace("--", "").replace([' ', '/'], "-"))
    }
}

/// The loads of `quick`, which must end within three minutes with one competitor. Without a `--spin` flag the
/// default is measured.
const QUICK: [&str; 6] = [
    "push --entry-size 64",
    "push --entry-size 4096",
    "push --entry-size 64 --followers 16",
    "rtt --entry-size 64",
    "rtt --entry-size 64 --spin 50us",
    "rtt --entry-size 64 --spin 50us --cores LAST",
];

/// Loads with bursts, single messages, many followers, and an application thread.
const MORE: [&str; 19] = [
    "push --entry-size 64 --spin 0",
    "push --entry-size 64 --spin 0 --window 4096",
    "push --entry-size 64 --spin 0 --entries-per-message 16",
    "push --entry-size 1024 --spin 0",
    "push --entry-size 4096 --spin 0",
    "rtt --entry-size 64 --followers 2",
    "rtt --entry-size 64 --spin 0",
    "rtt --entry-size 64 --spin 0 --followers 128",
    "rtt --entry-size 64 --host thread",
    "push --entry-size 64 --spin 0 --host thread",
    "push --entry-size 64 --spin 0 --host thread --window 128",
    "push --entry-size 64 --spin 0 --host thread --rate 200000 --burst 64",
    "push --entry-size 64 --spin 0 --host thread --rate 200000 --burst 1024",
    "push --entry-size 64 --host thread --rate 1000 --burst 1",
    "push --entry-size 64 --host thread --rate 1000 --burst 1 --followers 16",
    "push --entry-size 128 --spin 0 --entries-per-message 64 --followers 16",
    "push --entry-size 65536 --spin 0 --window 128",
    "push --entry-size 4096 --spin 0 --followers 16 --window 256",
    "push --entry-size 64 --spin 0 --followers 128",
];

/// The same load for groups of 2 to 128 members.
const FOLLOWERS: [usize; 7] = [1, 2, 4, 8, 16, 64, 127];

/// Message rates and round trips, with few and many followers.
const FIGURES: [&str; 9] = [
    "push",
    "push --followers 16",
    "push --entry-size 4096",
    "push --host thread",
    "push --host thread --send owned --receive owned",
    "push --host thread --followers 15",
    "rtt",
    "rtt --followers 16",
    "rtt --followers 128",
];

/// The latency of a raft server that has a rate.
const QUORUM: [&str; 4] = [
    "load --followers 3 --rate 2000",
    "load --followers 3 --rate 20000",
    "load --followers 15 --rate 2000",
    "load --followers 15 --rate 20000",
];

/// The loads for all programs.
#[must_use]
pub fn cases(args: &CompareArgs) -> Vec<Case> {
    if !args.load.is_empty() {
        return by_rate(&args.load).into_iter().map(|flags| Case { name: flags.join(" "), flags }).collect();
    }
    let time = time(args.suite);
    if args.suite == Suite::Followers {
        let load = |followers| format!("push --entry-size 64 --followers {followers}");
        return FOLLOWERS.iter().map(|followers| Case::new(&load(followers), time)).collect();
    }
    if args.suite == Suite::Quorum {
        return QUORUM.iter().map(|load| Case::new(load, time)).collect();
    }
    if args.suite == Suite::Sweep {
        return sweep::loads().map(|load| Case::new(&load, time)).collect();
    }
    if args.suite == Suite::Overview {
        let skipped = overview::skipped().map(|(load, _)| load);
        let loads = overview::loads(args.details).filter(|load| Some(load.as_str()) != skipped);
        return loads.map(|load| Case::new(&load, time)).collect();
    }
    if args.suite == Suite::Figures {
        return FIGURES.iter().map(|load| Case::new(load, time)).collect();
    }
    let more: &[&str] = if args.suite == Suite::Full { &MORE } else { &[] };
    let last = args.turns.cores.last().copied().unwrap_or_default().to_string();
    QUICK.iter().chain(more).map(|load| Case::new(&load.replace("LAST", &last), time)).collect()
}

/// The flags for each rate of `load --rate A,B`, so that the programs take turns at each. Relative rates follow their probes.
fn by_rate(flags: &[String]) -> Vec<Vec<String>> {
    let Some((at, name, rates)) = rate_of(flags) else { return vec![flags.to_vec()] };
    let highest = rates.contains('%').then_some(SATURATING_RATE);
    let single = rates.contains(CPUS).then_some(SINGLE_RATE);
    let rates = highest.into_iter().chain(single).chain(rates.split(','));
    rates.map(|rate| [&flags[..at], &[format!("{name}{rate}")], &flags[at + 1..]].concat()).collect()
}

/// True if a relative rate among `cases` refers to `load`.
#[must_use]
pub fn is_probe(load: &str, cases: &[Case]) -> bool {
    cases.iter().filter_map(Case::relative_rate).any(|(_, probe)| probe == load)
}

/// The argument of a `load` that has its rate: its position, what precedes the rate in it, and the rate.
fn rate_of(flags: &[String]) -> Option<(usize, &'static str, &str)> {
    let value = flags.iter().enumerate().find_map(|(at, flag)| match flag.strip_prefix("--rate")? {
        "" => Some((at + 1, "", flags.get(at + 1)?.as_str())),
        rest => Some((at, "--rate=", rest.strip_prefix('=')?)),
    });
    value.filter(|_| flags[0] == "load")
}

/// The baselines for these loads.
#[must_use]
pub fn floors(args: &CompareArgs) -> Vec<Case> {
    let floor = |load: &str| Case::new(load, time(args.suite));
    if !args.load.is_empty() || matches!(args.suite, Suite::Quorum | Suite::Sweep) {
        return Vec::new();
    }
    if args.suite == Suite::Overview {
        return vec![floor(&overview::floor(args.turns.cores.len()))];
    }
    vec![floor("floor --entry-size 64"), floor("floor --entry-size 4096")]
}

fn time(suite: Suite) -> &'static str {
    match suite {
        Suite::Quick | Suite::Followers => "--duration 1500ms --warmup 500ms",
        Suite::Sweep => "--duration 1s --warmup 250ms",
        Suite::Overview => "--duration 500ms --warmup 150ms",
        Suite::Figures => "--duration 500ms --warmup 250ms",
        Suite::Quorum => "--duration 2s --warmup 500ms",
        Suite::Standard | Suite::Full => "--duration 4s --warmup 1s",
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn cores_of_a_load_replace_those_of_the_comparison() {
        let cores = |load: &str| Case::new(load, "--warmup 0").cores(&[0, 1]);
        assert_eq!(cores("push"), ["--cores", "0,1"]);
        assert!(cores("push --cores 2,3").is_empty() && cores("push --cores=2,3").is_empty());
    }

    #[test]
    fn each_rate_is_a_load_of_its_own() {
        let loads = |line: &str| {
            let flags: Vec<String> = line.split(' ').map(str::to_owned).collect();
            by_rate(&flags).iter().map(|flags| flags.join(" ")).collect::<Vec<_>>()
        };
        assert_eq!(
            loads("load --rate 1,2k --cores 0,1"),
            ["load --rate 1 --cores 0,1", "load --rate 2k --cores 0,1"]
        );
        assert_eq!(loads("load --rate=1,2"), ["load --rate=1", "load --rate=2"]);
        assert_eq!(loads("load --rate 2cpu"), ["load --rate 200", "load --rate 2cpu"]);
        assert_eq!(loads("load --rate"), ["load --rate"]);
        assert_eq!(loads("load --rate 1,5%"), ["load --rate 100M", "load --rate 1", "load --rate 5%"]);
    }

    #[test]
    fn a_share_refers_to_the_saturated_load() {
        let case = Case::new("load --followers 5 --rate=5%", "--warmup 0");
        assert_eq!(
            case.relative_rate(),
            Some((Relative::Share(0.05), "load --followers 5 --rate=100M".to_owned()))
        );
        assert_eq!(case.at_rate("700").flags.join(" "), "load --followers 5 --rate=700 --warmup 0");
        assert_eq!(case.at_rate("700").relative_rate(), None);
    }

    #[test]
    fn a_load_with_many_followers_has_a_file_name() {
        let followers: Vec<String> = (10..90).map(|n| format!("10.0.0.{n}:7000")).collect();
        let case = Case::new(&format!("load --followers {}", followers.join(",")), "--warmup 0");
        assert!(case.file_name().len() < 200, "{}", case.file_name());
    }

    #[test]
    fn every_case_is_a_valid_command() {
        let line = ["raftring-perf", "compare", "--suite", "full", "--cores", "0"];
        let Command::Compare(args) = Cli::parse_from(line).command else { panic!("it is a comparison") };
        let mut names = Vec::new();
        let overview = CompareArgs { suite: Suite::Overview, details: true, ..args.clone() };
        for case in [cases(&args), floors(&args), cases(&overview), floors(&overview)].concat() {
            let case = if case.relative_rate().is_some() { case.at_rate("1") } else { case };
            let cores = case.cores(&args.turns.cores);
            let flags = ["raftring-perf"].into_iter().chain(case.flags.iter().map(String::as_str));
            let flags = flags.chain(cores.iter().map(String::as_str));
            let command = Cli::try_parse_from(flags).expect("valid").command;
            if let Command::Push(push) = command {
                push.plan().expect("a plan that can be measured");
            }
            names.push(case.file_name());
        }
        let of = |suite| cases(&CompareArgs { suite, ..args.clone() }).len();
        assert_eq!((of(Suite::Followers), of(Suite::Figures)), (FOLLOWERS.len(), FIGURES.len()));
        names.sort();
        names.dedup();
        assert_eq!(
            names.len(),
            QUICK.len() + MORE.len() + 2 + cases(&overview).len() + floors(&overview).len()
        );
    }

    #[test]
    fn only_shares_have_a_probe() {
        let of = |load, case| is_probe(load, &[Case::new(case, "--warmup 0")]);
        assert!(of("load --rate 100M", "load --rate 5%"));
        assert!(!of("load --rate 5%", "load --rate 5%") && !of("load --rate 100M", "load --rate 100M"));
    }
}
