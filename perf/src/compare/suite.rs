//! The loads of a comparison.

use anyhow::{Result, ensure};

use super::{cores, overview, sweep};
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

/// The suite `tls` runs each of these without TLS, and with it.
pub(crate) const TLS_LOADS: [&str; 3] =
    ["push --entry-size 64", "push --entry-size 4096", "rtt --entry-size 64"];

/// The loads for all programs.
///
/// # Errors
/// If the suite cannot have the followers that are given.
pub fn cases(suite: Suite<'_>, args: &CompareArgs) -> Result<Vec<Case>> {
    let followers = args.followers.clone().unwrap_or_default();
    ensure!(
        followers.counts.is_empty() || matches!(suite, Suite::Sweep | Suite::Cores),
        "this suite has its own numbers of followers: write perf/run.sh sweep --followers {followers}"
    );
    followers.each().iter().try_for_each(|one| one.of_one_run().map(drop))?;
    let loads: Vec<String> = match suite {
        Suite::Load(flags) => {
            let each = by_followers(flags).into_iter().flat_map(|flags| by_rate(&flags));
            return Ok(each.map(|flags| Case { name: flags.join(" "), flags }).collect());
        }
        Suite::Overview => {
            let skipped = overview::skipped().map(|(load, _)| load);
            overview::loads(args.details).filter(|load| Some(load.as_str()) != skipped).collect()
        }
        Suite::Sweep => counts(&followers, &sweep::FOLLOWERS).into_iter().flat_map(sweep::loads).collect(),
        Suite::Cores => {
            let is_remote = followers.remote() > 0;
            let counts = counts(&followers, if is_remote { &[] } else { &[cores::FOLLOWERS] });
            counts.into_iter().flat_map(|count| cores::loads(count, args.cores.len(), is_remote)).collect()
        }
        Suite::Tls => {
            TLS_LOADS.into_iter().flat_map(|load| [load.to_owned(), format!("{load} --tls")]).collect()
        }
    };
    let cases = loads.iter().map(|load| Case::new(load, time(suite)));
    let cases = Vec::from_iter(cases.filter_map(|case| case.on(&followers.processes)));
    ensure!(!cases.is_empty(), "this suite needs more followers than {followers}: give a range of ports");
    Ok(cases)
}

/// The numbers of followers that are given, or else the `usual` ones, up to all remote followers.
fn counts(followers: &Followers, usual: &[usize]) -> Vec<usize> {
    match followers.remote() {
        _ if !followers.counts.is_empty() => followers.counts.clone(),
        0 => usual.to_vec(),
        all => usual.iter().copied().filter(|count| *count < all).chain([all]).collect(),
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

/// The run of bare sockets in the details of an overview. It has no followers in other processes.
#[must_use]
pub fn floor(suite: Suite<'_>, args: &CompareArgs) -> Option<Case> {
    let is_remote = args.followers.as_ref().is_some_and(|followers| followers.remote() > 0);
    let is_wanted = suite == Suite::Overview && args.details && !is_remote;
    is_wanted.then(|| Case::new(&overview::floor(args.cores.len()), time(suite)))
}

fn time(suite: Suite<'_>) -> &'static str {
    match suite {
        Suite::Overview => "--duration 500ms --warmup 150ms",
        _ => "--duration 1s --warmup 250ms",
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

    /// The loads and the floor of a comparison.
    fn cases_of(line: &str) -> Result<Vec<Case>> {
        let line = ["raftring-perf"].into_iter().chain(line.split(' '));
        let Command::Comparison(comparison) = Cli::parse_from(line).command else {
            panic!("it is a comparison")
        };
        let (suite, args) = comparison.parts();
        Ok(cases(suite, args)?.into_iter().chain(floor(suite, args)).collect())
    }

    #[test]
    fn every_case_of_every_suite_is_a_valid_command_with_its_own_file() {
        for suite in ["overview", "sweep", "cores", "tls"] {
            for flags in ["--details --rival x", "--followers a:1-100,b:1-100"] {
                let all = cases_of(&format!("{suite} --cores 0 {flags}")).expect("it has some");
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
            let mut each = Vec::from_iter(cases_of(flags)?.iter().map(|case| case.followers().to_string()));
            each.dedup();
            anyhow::Ok(each.join(" "))
        };
        assert_eq!(followers("sweep --followers 5,1k").expect("valid"), "5 1000");
        assert_eq!(followers("sweep --followers a:1-9").expect("valid"), "3,a:1-9 7,a:1-9 9,a:1-9");
        assert_eq!(followers("compare -- load --followers=2,4,a:1-9").expect("valid"), "2,a:1-9 4,a:1-9");
        assert!(followers("sweep --followers 10,a:1-9").is_err());
        assert!(followers("overview --followers 5").is_err());
    }

    #[test]
    fn only_shares_have_a_probe() {
        let of = |load, case| is_probe(load, &[Case::new(case, "--warmup 0")]);
        assert!(of("load --rate max", "load --rate 5%"));
        assert!(!of("load --rate 5%", "load --rate 5%") && !of("load --rate max", "load --rate max"));
    }
}
