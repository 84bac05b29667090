//! Available CPUs, the choice among them, and pinning threads to them.

use std::fs;
use std::ops::Deref;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Leader and followers run on two cores.
const DEFAULT_CORES: usize = 2;

/// Where the kernel describes the CPUs.
const TOPOLOGY: &str = "/sys/devices/system/cpu";

/// The flag `--cores`.
#[derive(Clone, Debug)]
pub struct Cpus(Vec<usize>);

impl Deref for Cpus {
    type Target = Vec<usize>;

    fn deref(&self) -> &Vec<usize> {
        &self.0
    }
}

impl clap::Args for Cpus {
    fn augment_args(command: Command) -> Command {
        let flag = Arg::new("cores")
            .long("cores")
            .value_name("CORES")
            .help("The CPUs to run on, such as 0,1 or 0-31 or all; the leader gets the first")
            .action(ArgAction::Append)
            .default_value(default_cores())
            .value_parser(parse);
        command.arg(flag)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Cpus {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let lists = matches.get_many::<Vec<usize>>("cores").into_iter().flatten();
        Ok(Self(lists.flatten().copied().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|cpus| *self = cpus)
    }
}

/// Parses `0,1`, `0-15,32-47` or `all`.
pub(crate) fn parse(text: &str) -> Result<Vec<usize>, String> {
    if text.trim().eq_ignore_ascii_case("all") {
        return Ok(preferred());
    }
    parse_list(text).ok_or_else(|| format!("{text:?} is no list of CPUs: write 0,1 or 0-31 or all"))
}

/// Parses a list in the kernel's format.
fn parse_list(text: &str) -> Option<Vec<usize>> {
    let mut cpus = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (usize, usize) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        if first > last || last - first >= CpuSet::MAX_CPU {
            return None;
        }
        cpus.extend(first..=last);
    }
    Some(cpus)
}

/// The default of `--cores`: two physical cores of one socket, if this process may use such.
#[must_use]
pub fn default_cores() -> &'static str {
    static CORES: LazyLock<String> = LazyLock::new(|| {
        let first: Vec<String> = preferred().iter().take(DEFAULT_CORES).map(ToString::to_string).collect();
        first.join(",")
    });
    &CORES
}

/// The CPUs that this process may use, in the order in which a run should take them.
pub(crate) fn preferred() -> Vec<usize> {
    Topology(Path::new(TOPOLOGY)).order(&allowed().unwrap_or_else(|_| vec![0, 1]))
}

/// The number of CPUs of the machine, and whether two of `cpus` are threads of one core.
pub(crate) fn describe(cpus: &[usize]) -> (usize, bool) {
    let topology = Topology(Path::new(TOPOLOGY));
    (topology.list("online").len(), cpus.iter().any(|&cpu| topology.earlier_siblings(cpu, cpus) > 0))
}

/// The kernel's files about the CPUs. Where they are hidden, each CPU counts as a core of one socket.
struct Topology<'a>(&'a Path);

impl Topology<'_> {
    fn list(&self, file: &str) -> Vec<usize> {
        fs::read_to_string(self.0.join(file)).ok().and_then(|text| parse_list(&text)).unwrap_or_default()
    }

    /// Counts the threads of this CPU's core that are among `cpus` and have a lower number.
    fn earlier_siblings(&self, cpu: usize, cpus: &[usize]) -> usize {
        let siblings = self.list(&format!("cpu{cpu}/topology/thread_siblings_list"));
        siblings.iter().filter(|sibling| **sibling < cpu && cpus.contains(sibling)).count()
    }

    /// Puts one thread of each core first, socket by socket, and the sibling threads last.
    fn order(&self, cpus: &[usize]) -> Vec<usize> {
        let socket = |cpu| self.list(&format!("cpu{cpu}/topology/physical_package_id"));
        let mut ordered = cpus.to_vec();
        ordered.sort_by_cached_key(|&cpu| (self.earlier_siblings(cpu, cpus), socket(cpu), cpu));
        ordered
    }
}

/// The CPUs that this process may use, in their order.
pub fn allowed() -> Result<Vec<usize>> {
    let allowed = sched_getaffinity(None).context("cannot ask which cores this process may use")?;
    Ok((0..CpuSet::MAX_CPU).filter(|&core| allowed.is_set(core)).collect())
}

/// Returns an error for cores that this process may not use.
pub fn check(cores: &[usize]) -> Result<()> {
    ensure!(!cores.is_empty(), "--cores names no core: give a list such as 0,1");
    let known = allowed()?;
    for (at, core) in cores.iter().enumerate() {
        ensure!(
            known.contains(core),
            "core {core} of --cores does not exist or may not be used here: choose from {known:?}"
        );
        ensure!(!cores[..at].contains(core), "--cores names core {core} twice: name each once");
    }
    Ok(())
}

/// Pins the calling thread to `core`.
pub fn pin(core: usize) -> Result<()> {
    stay_on(&[core])
}

/// Keeps the calling thread, and all threads that it starts from now on, on `cores`.
pub fn stay_on(cores: &[usize]) -> Result<()> {
    let mut set = CpuSet::new();
    cores.iter().for_each(|&core| set.set(core));
    sched_setaffinity(None, &set).with_context(|| format!("cannot keep a thread on the cores {cores:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_what_the_process_may_use() {
        let cores: Vec<usize> =
            default_cores().split(',').map(|core| core.parse().expect("a number")).collect();
        check(&cores).expect("they may be used");
    }

    /// Writes the kernel's files for 2 sockets with 16 cores of 2 threads each. `place` gives the socket and the siblings of a CPU.
    fn order_on(place: fn(usize) -> (usize, String), allowed: &str) -> Vec<usize> {
        let directory = crate::measure::scratch::Scratch::new(&std::env::temp_dir()).expect("a directory");
        for cpu in 0..64 {
            let topology = directory.path().join(format!("cpu{cpu}/topology"));
            let (socket, siblings) = place(cpu);
            fs::create_dir_all(&topology).expect("a directory");
            fs::write(topology.join("physical_package_id"), format!("{socket}\n")).expect("a file");
            fs::write(topology.join("thread_siblings_list"), format!("{siblings}\n")).expect("a file");
        }
        Topology(directory.path()).order(&parse(allowed).expect("a list"))
    }

    #[test]
    fn physical_cores_of_one_socket_come_first_however_the_cpus_are_numbered() {
        let siblings_adjacent = |cpu: usize| (cpu / 32, format!("{}-{}", cpu & !1, cpu | 1));
        let siblings_last = |cpu: usize| (cpu % 32 / 16, format!("{},{}", cpu % 32, cpu % 32 + 32));
        let sockets_alternate = |cpu: usize| (cpu % 2, format!("{},{}", cpu % 32, cpu % 32 + 32));
        let every_second = |cpus: std::ops::Range<usize>| cpus.step_by(2);
        assert_eq!(
            order_on(siblings_adjacent, "0-63"),
            Vec::from_iter(every_second(0..64).chain(every_second(1..64)))
        );
        assert_eq!(order_on(siblings_last, "0-63"), Vec::from_iter(0..64));
        assert_eq!(
            order_on(sockets_alternate, "0-63")[..32],
            Vec::from_iter(every_second(0..32).chain(every_second(1..32)))
        );
        // A thread whose sibling may not be used is as good as a core.
        assert_eq!(order_on(siblings_adjacent, "1-4"), [1, 2, 4, 3]);
        assert_eq!(Topology(Path::new("/nonexistent")).order(&[0, 1, 2]), [0, 1, 2]);
    }

    #[test]
    fn a_list_has_ranges() {
        assert_eq!(parse("4, 0-2,"), Ok(vec![4, 0, 1, 2]));
        assert_eq!(parse(" ALL").map(|cpus| cpus.len()), Ok(allowed().expect("some are").len()));
        for wrong in ["3-1", "a", "1-", "0-99999999999"] {
            assert!(parse(wrong).expect_err(wrong).contains("0-31"));
        }
    }

    #[test]
    fn cores_that_do_not_exist_are_refused() {
        assert!(check(&[CpuSet::MAX_CPU + 1]).is_err());
        assert!(check(&[]).is_err());
        assert!(check(&[0, 0]).expect_err("named twice").to_string().contains("twice"));
    }
}
