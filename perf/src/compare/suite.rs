//! The loads of a comparison.

use anyhow::{Result, ensure};

use super::{cores, goals, overview, sweep, tls};
use crate::cli::{CompareArgs, Suite};
use crate::engine;
use crate::followers::{Followers, Ports};
use crate::results::saved::short_name;

/// With this, `load` measures the highest rate that a program sustains.
pub const SATURATING_RATE: &str = "max";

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
        self.with("--rate", rate)
    }

    /// The same load with this value of a flag, under the same name.
    #[must_use]
    pub fn with(&self, flag: &str, value: &str) -> Self {
        let mut case = self.clone();
        match value_of(&self.flags, flag) {
            Some((at, before, _)) => case.flags[at] = format!("{before}{value}"),
            None => case.flags.extend([flag, value].map(str::to_owned)),
        }
        case
    }

    /// The value of its `--followers`. The program itself refuses an invalid one.
    #[must_use]
    pub fn followers(&self) -> Followers {
        let value = value_of(&self.flags, "--followers").map_or("1", |(.., value)| value);
        Followers::parse(value).unwrap_or_default()
    }

    /// The same load with followers in these processes; `None` if it cannot have them, or needs more.
    fn on(self, processes: &[Ports]) -> Option<Self> {
        if processes.is_empty() {
            return Some(self);
        }
        let followers = Followers { processes: processes.to_vec(), ..self.followers() };
        let is_possible = !self.is_engine() && followers.of_one_run().is_ok();
        is_possible.then(|| self.with("--followers", &followers.to_string()))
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
///
/// # Errors
/// If the suite cannot have the followers that are given.
pub fn cases(args: &CompareArgs) -> Result<Vec<Case>> {
    if !args.load.is_empty() {
        let each = by_followers(&args.load).into_iter().flat_map(|flags| by_rate(&flags));
        return Ok(each.map(|flags| Case { name: flags.join(" "), flags }).collect());
    }
    let followers = args.followers.clone().unwrap_or_default();
    ensure!(
        followers.counts.is_empty() || matches!(args.suite, Suite::Sweep | Suite::Followers | Suite::Cores),
        "this suite has its own numbers of followers: write perf/run.sh sweep --followers {followers}"
    );
    followers.each().iter().try_for_each(|one| one.of_one_run().map(drop))?;
    let cases = loads(args, &followers).into_iter().map(|load| Case::new(&load, time(args.suite)));
    let cases = Vec::from_iter(cases.filter_map(|case| case.on(&followers.processes)));
    ensure!(!cases.is_empty(), "this suite needs more followers than {followers}: give a range of ports");
    Ok(cases)
}

fn loads(args: &CompareArgs, followers: &Followers) -> Vec<String> {
    let counts = |usual: &[usize]| match followers.remote() {
        _ if !followers.counts.is_empty() => followers.counts.clone(),
        0 => usual.to_vec(),
        all => usual.iter().copied().filter(|count| *count < all).chain([all]).collect(),
    };
    let last = args.turns.cores.last().copied().unwrap_or_default().to_string();
    let listed = |loads: &[&str]| loads.iter().map(|load| load.replace("LAST", &last)).collect();
    match args.suite {
        Suite::Quick | Suite::Standard => listed(&QUICK),
        Suite::Full => listed(&[&QUICK[..], &MORE].concat()),
        Suite::Figures => listed(&FIGURES),
        Suite::Quorum => listed(&QUORUM),
        Suite::Followers => counts(&FOLLOWERS)
            .iter()
            .map(|count| format!("push --entry-size 64 --followers {count}"))
            .collect(),
        Suite::Sweep => counts(&sweep::FOLLOWERS).into_iter().flat_map(sweep::loads).collect(),
        Suite::Cores => {
            let is_remote = followers.remote() > 0;
            let counts = counts(if is_remote { &[] } else { &[cores::FOLLOWERS] });
            counts
                .into_iter()
                .flat_map(|count| cores::loads(count, args.turns.cores.len(), is_remote))
                .collect()
        }
        Suite::Overview => {
            let skipped = overview::skipped().map(|(load, _)| load);
            overview::loads(args.details).filter(|load| Some(load.as_str()) != skipped).collect()
        }
        Suite::Goals => goals::loads(&args.turns),
        Suite::Tls => tls::loads(),
    }
}

/// The flags for each number of `--followers A,B`, so that the programs take turns at each.
fn by_followers(flags: &[String]) -> Vec<Vec<String>> {
    let case = Case { name: String::new(), flags: flags.to_vec() };
    match &case.followers().each()[..] {
        [_] => vec![case.flags],
        each => each.iter().map(|one| case.with("--followers", &one.to_string()).flags).collect(),
    }
}

/// The flags for each rate of `load --rate A,B`, so that the programs take turns at each. Relative rates follow their probes.
fn by_rate(flags: &[String]) -> Vec<Vec<String>> {
    let Some((at, name, rates)) = rate_of(flags) else { return vec![flags.to_vec()] };
    let is_given = rates.split(',').any(|rate| rate == SATURATING_RATE);
    let highest = (rates.contains('%') && !is_given).then_some(SATURATING_RATE);
    let single = rates.contains(CPUS).then_some(SINGLE_RATE);
    let mut rates = Vec::from_iter(highest.into_iter().chain(single).chain(rates.split(',')));
    if rates.iter().any(|rate| rate.ends_with('%')) {
        rates.sort_by_key(|rate| *rate != SATURATING_RATE);
    }
    rates.iter().map(|rate| [&flags[..at], &[format!("{name}{rate}")], &flags[at + 1..]].concat()).collect()
}

/// True for a load that only measures the cost of a proposal, for a rate such as `0.5cpu` of one of `others`.
pub fn is_cost_probe<'a>(load: &str, mut others: impl Iterator<Item = &'a str>) -> bool {
    others.any(|other| matches!(Case::new(other, "").relative_rate(), Some((Relative::Cpus(_), probe)) if probe == load))
}

/// True if a relative rate among `cases` refers to `load`.
#[must_use]
pub fn is_probe(load: &str, cases: &[Case]) -> bool {
    cases.iter().filter_map(Case::relative_rate).any(|(_, probe)| probe == load)
}

/// The argument that has the value of a flag: its position, what precedes the value in it, and the value.
fn value_of<'a>(flags: &'a [String], name: &str) -> Option<(usize, &'a str, &'a str)> {
    flags.iter().enumerate().find_map(|(at, flag)| match flag.strip_prefix(name)? {
        "" => Some((at + 1, "", flags.get(at + 1)?.as_str())),
        rest => rest.strip_prefix('=').map(|value| (at, &flag[..=name.len()], value)),
    })
}

fn rate_of(flags: &[String]) -> Option<(usize, &str, &str)> {
    value_of(flags, "--rate").filter(|_| flags[0] == "load")
}

/// The runs of bare sockets beside these loads. They have no followers in other processes.
#[must_use]
pub fn floors(args: &CompareArgs) -> Vec<Case> {
    let is_remote = args.followers.as_ref().is_some_and(|followers| followers.remote() > 0);
    let loads = match args.suite {
        _ if is_remote || !args.load.is_empty() => Vec::new(),
        Suite::Overview if args.details => vec![overview::floor(args.turns.cores.len())],
        Suite::Overview | Suite::Quorum | Suite::Sweep | Suite::Cores | Suite::Tls => Vec::new(),
        Suite::Goals => goals::floors(&args.turns),
        _ => vec!["floor --entry-size 64".to_owned(), "floor --entry-size 4096".to_owned()],
    };
    loads.iter().map(|load| Case::new(load, time(args.suite))).collect()
}

fn time(suite: Suite) -> &'static str {
    match suite {
        Suite::Quick | Suite::Followers | Suite::Goals | Suite::Tls => "--duration 1500ms --warmup 500ms",
        Suite::Sweep | Suite::Cores => "--duration 1s --warmup 250ms",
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
        assert_eq!(loads("load --rate 1,5%"), ["load --rate max", "load --rate 1", "load --rate 5%"]);
    }

    #[test]
    fn a_share_refers_to_the_saturated_load() {
        let case = Case::new("load --followers 5 --rate=5%", "--warmup 0");
        assert_eq!(
            case.relative_rate(),
            Some((Relative::Share(0.05), "load --followers 5 --rate=max".to_owned()))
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

    fn compare(flags: &str) -> CompareArgs {
        let line = ["raftring-perf", "compare", "--cores", "0"].into_iter().chain(flags.split(' '));
        let Command::Compare(args) = Cli::parse_from(line).command else { panic!("it is a comparison") };
        args
    }

    #[test]
    fn every_case_of_every_suite_is_a_valid_command_with_its_own_file() {
        for &suite in <Suite as clap::ValueEnum>::value_variants() {
            for flags in ["--details --rival x", "--followers a:1-100,b:1-100"] {
                let args = CompareArgs { suite, ..compare(flags) };
                let all = [cases(&args).expect("it has some"), floors(&args)].concat();
                for case in &all {
                    let case = if case.relative_rate().is_some() { case.at_rate("1") } else { case.clone() };
                    let line = [&["raftring-perf".to_owned()], &case.flags[..], &case.cores(&[0])].concat();
                    match Cli::try_parse_from(line).expect("valid").command {
                        Command::Push(push) => drop(push.plan().expect("it can be measured")),
                        Command::Load(load) => drop(load.plans().expect("it can be measured")),
                        _ => {}
                    }
                }
                let names = std::collections::BTreeSet::from_iter(all.iter().map(Case::file_name));
                assert_eq!(names.len(), all.len(), "{suite:?}");
            }
        }
    }

    #[test]
    fn a_sweep_takes_numbers_and_addresses_of_followers() {
        let followers = |flags| {
            let mut each =
                Vec::from_iter(cases(&compare(flags))?.iter().map(|case| case.followers().to_string()));
            each.dedup();
            anyhow::Ok(each.join(" "))
        };
        assert_eq!(followers("--suite sweep --followers 5,1k").expect("valid"), "5 1000");
        assert_eq!(followers("--suite sweep --followers a:1-9").expect("valid"), "3,a:1-9 7,a:1-9 9,a:1-9");
        assert_eq!(followers("-- load --followers=2,4,a:1-9").expect("valid"), "2,a:1-9 4,a:1-9");
        assert!(followers("--suite sweep --followers 10,a:1-9").is_err());
        assert!(followers("--suite quorum --followers 5").is_err());
    }

    #[test]
    fn only_shares_have_a_probe() {
        let of = |load, case| is_probe(load, &[Case::new(case, "--warmup 0")]);
        assert!(of("load --rate max", "load --rate 5%"));
        assert!(!of("load --rate 5%", "load --rate 5%") && !of("load --rate max", "load --rate max"));
    }
}
