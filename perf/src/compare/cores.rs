//! The highest rate against the number of the leader's cores.

use std::io::Write;
use std::iter;

use anyhow::Result;

use super::suite::SATURATING_RATE;
use super::sweep;
use crate::results::ratio::{RATIO_NOTE, Ratio};
use crate::results::report::{OWN_NAME, Report};
use crate::results::saved::{self, Load};
use crate::results::table::Table;

/// The followers of a run without `--followers`.
pub(super) const FOLLOWERS: usize = 255;

pub(super) const NOTE: &str = "Followers in the leader's process need CPUs too, so a speed-up takes at least four, or remote followers.";

const FLAG: &str = " --leader-cores ";

/// The loads with 1, 2, 4 and more of so many CPUs. Followers in this process keep half of them, unless that leaves only one load.
pub(super) fn loads(followers: usize, cpus: usize, is_remote: bool) -> impl Iterator<Item = String> {
    let most = if is_remote { cpus } else { (cpus / 2).max(2).min(cpus) }.min(followers).max(1);
    let doublings = iter::successors(Some(1), |cores| Some(cores * 2)).take_while(move |cores| *cores < most);
    doublings
        .chain([most])
        .map(move |cores| format!("{}{FLAG}{cores}", sweep::load(followers, SATURATING_RATE)))
}

/// The runs with some number of cores.
pub(super) struct Step<'a> {
    pub(super) cores: usize,
    pub(super) runs: &'a [&'a Report],
    /// The rate, divided by that with one core in the same round.
    pub(super) speed_up: Option<Ratio>,
}

/// The name and the steps of each load that has runs with several numbers of cores.
pub(super) fn series<'a>(loads: &'a [Load<'a>]) -> Vec<(&'a str, Vec<Step<'a>>)> {
    let of = |one: &'a Load<'a>| {
        let name = one.name.strip_suffix('1')?.strip_suffix(FLAG)?;
        let step = |load: &'a Load<'a>| {
            let cores = load.name.strip_prefix(name)?.strip_prefix(FLAG)?.parse().ok()?;
            let runs = load.runs(OWN_NAME);
            Some(Step { cores, runs, speed_up: saved::ratio(runs, one.runs(OWN_NAME), sweep::acked) })
        };
        Some((name, loads.iter().filter_map(step).collect()))
    };
    loads.iter().filter_map(of).collect()
}

pub(super) fn print(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    for (name, steps) in series(&saved::by_load(reports)) {
        let mut table = Table::new("leader's cores", ["proposals/s", "speed-up"]);
        for Step { cores, runs, speed_up } in steps {
            let rate = sweep::cell(runs, ("", sweep::acked)) + sweep::mark(runs);
            let speed_up = speed_up.filter(|_| cores > 1).map_or(String::new(), |ratio| ratio.to_string());
            table.push(cores, [rate, speed_up]);
        }
        writeln!(out, "\n{name}\n{table}")?;
    }
    Ok(writeln!(out, "{RATIO_NOTE}\n{NOTE}")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::overview::tests::measured;

    #[test]
    fn the_cores_double_and_leave_half_to_local_followers() {
        let cores = |cpus, is_remote| {
            let numbers =
                loads(255, cpus, is_remote).filter_map(|load| Some(load.split_once(FLAG)?.1.to_owned()));
            Vec::from_iter(numbers).join(",")
        };
        assert_eq!([cores(1, false), cores(2, false), cores(24, false)], ["1", "1,2", "1,2,4,8,12"]);
        assert_eq!(cores(8, true), "1,2,4,8");
    }

    #[test]
    fn the_speed_up_refers_to_one_core() {
        let runs = loads(255, 4, true)
            .zip([100, 190, 300])
            .map(|(load, rate)| measured(OWN_NAME, &load, &[rate; 5]));
        let mut out = Vec::new();
        print(&mut out, &runs.flatten().collect::<Vec<_>>()).expect("it fits into memory");
        let text = Vec::from_iter(String::from_utf8_lossy(&out).split_whitespace()).join(" ");
        assert!(text.contains(" 1 100 2 190 1.90 x [1.90..1.90] 4 300 3.00 x "), "{text}");
    }
}
