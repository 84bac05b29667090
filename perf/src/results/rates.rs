//! Runs of `load` in one table, and the rate from which a program no longer keeps up.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::Result;

use super::measurements::or_dash;
use super::ratio::RATIO_NOTE;
use super::report::{OWN_NAME, Report};
use super::result_line::{RATE_MAX, ResultLine};
use super::saved::{self, Load};
use super::table::Table;

/// A program keeps up while a quorum answers this share of the proposals,
pub(crate) const ANSWERED_MIN: f64 = 0.95;
/// and its p50 is at most this many times the lowest one at lower rates.
const P50_GROWTH_MAX: f64 = 10.0;

/// The medians of a program at one rate.
struct Step {
    rate: f64,
    answered: f64,
    p50_us: Option<f64>,
    window_limit: Option<f64>,
}

/// Prints the medians of all runs of `load`: a block of rows for each figure, and a column for each program. With several
/// programs, further blocks have the ratios of raftring to the others.
pub fn print_table(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    type Cell = fn(&[&Report]) -> String;
    let blocks: [(&str, Cell); 3] = [
        ("quorum: p50 / p99 in us", |runs| {
            format!("{} / {}", cell(runs, 0, |r| r.p50_us), cell(runs, 0, |r| r.p99_us))
        }),
        ("CPU time per message in us", |runs| cell(runs, 1, |r| Some(r.all_cpu_ns_per_msg() / 1e3))),
        ("proposals/s acked", |runs| cell(runs, 0, |r| Some(r.proposals?.proposals_per_s))),
    ];
    let loads = saved::by_load(reports);
    let programs = programs(&loads);
    for (title, cell) in blocks {
        print_block(out, title, &loads, &programs, |load, program| cell(load.runs(program)))?;
    }
    let [OWN_NAME, others @ ..] = &programs[..] else { return Ok(()) };
    if others.is_empty() {
        return Ok(());
    }
    type Figure = fn(&ResultLine) -> Option<f64>;
    let ratios: [(&str, Figure); 2] = [
        ("p50, raftring / this", |r| r.p50_us),
        ("acked, raftring / this", |r| Some(r.proposals?.proposals_per_s)),
    ];
    for (title, figure) in ratios {
        print_block(out, title, &loads, others, |load, program| {
            or_dash(saved::ratio(load.runs(OWN_NAME), load.runs(program), figure))
        })?;
    }
    Ok(writeln!(out, "{RATIO_NOTE}")?)
}

/// Prints which figures are only bounds, because proposals had no quorum or the window was the limit.
pub fn print_bounds(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    for load in saved::by_load(reports) {
        load.bounds().iter().try_for_each(|line| writeln!(out, "{}, {line}", load.name))?;
    }
    Ok(())
}

/// Prints a row for each load, and a column for each of `programs`.
fn print_block(
    out: &mut impl Write,
    title: &str,
    loads: &[Load<'_>],
    programs: &[&str],
    cell: impl Fn(&Load<'_>, &str) -> String,
) -> Result<()> {
    let mut table = Table::new(title, programs);
    for load in loads {
        let runs = &load.programs[0].1;
        let Some(rate) = saved::median(runs, |r| Some(r.proposals?.rate)) else { continue };
        let rate = if rate >= RATE_MAX as f64 { "max".to_owned() } else { format!("{rate:.0}/s") };
        let first = &runs[0].result;
        let followers = if first.followers == 1 { "follower" } else { "followers" };
        let name = format!("{} {followers}, {rate}", first.followers);
        table.push(name, programs.iter().map(|program| cell(load, program)));
    }
    Ok(writeln!(out, "\n{table}")?)
}

/// Prints the knee of each program, for each number of followers that has several rates.
pub fn print_knees(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    let counts = BTreeSet::from_iter(reports.iter().map(|run| run.result.followers));
    for &count in &counts {
        let runs = Vec::from_iter(reports.iter().filter(|run| run.result.followers == count).cloned());
        let label = if counts.len() > 1 { format!(" with {count} followers") } else { String::new() };
        print_knee(out, &saved::by_load(&runs), &label)?;
    }
    Ok(())
}

fn print_knee(out: &mut impl Write, loads: &[Load<'_>], label: &str) -> Result<()> {
    if loads.len() < 2 {
        return Ok(());
    }
    writeln!(out)?;
    for program in programs(loads) {
        let step = |load: &Load<'_>| {
            let runs = load.runs(program);
            Some(Step {
                rate: saved::median(runs, |r| Some(r.proposals?.rate))?,
                answered: saved::median(runs, |r| Some(r.proposals?.proposals_per_s))?,
                p50_us: saved::median(runs, |r| r.p50_us),
                window_limit: saved::median(runs, |r| Some(r.window_limit? as f64)),
            })
        };
        writeln!(out, "{program}{label}: {}", knee(loads.iter().filter_map(step).collect()))?;
    }
    Ok(())
}

fn knee(mut steps: Vec<Step>) -> String {
    steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
    let (mut kept, mut best_us) = (None, f64::INFINITY);
    for Step { rate, answered, p50_us, window_limit } in steps {
        if let Some(window) = window_limit {
            return format!(
                "no knee up to {answered:.0}/s, where the window of {window} was the limit: raise --window"
            );
        }
        let symptom = match p50_us {
            _ if answered < ANSWERED_MIN * rate => format!("{:.0} % are acked", 100.0 * answered / rate),
            Some(us) if us > P50_GROWTH_MAX * best_us => {
                format!("the p50 is {:.0} times its lowest", us / best_us)
            }
            _ => {
                kept = Some(rate);
                best_us = p50_us.map_or(best_us, |us| us.min(best_us));
                continue;
            }
        };
        return match kept {
            Some(kept) => format!("the knee is between {kept:.0}/s and {rate:.0}/s, where {symptom}"),
            None => format!("the knee is below {rate:.0}/s, where {symptom}: add lower rates"),
        };
    }
    format!("no knee up to {:.0}/s: add higher rates", kept.unwrap_or_default())
}

fn programs<'a>(loads: &'a [Load<'_>]) -> Vec<&'a str> {
    let names =
        loads.iter().flat_map(|load| &load.programs).map(|(name, _)| (name != OWN_NAME, name.as_str()));
    names.collect::<BTreeSet<_>>().into_iter().map(|(_, name)| name).collect()
}

fn cell(runs: &[&Report], digits: usize, figure: fn(&ResultLine) -> Option<f64>) -> String {
    or_dash(saved::median(runs, figure).map(|median| format!("{median:.digits$}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_knee_is_before_the_first_rate_that_is_not_kept() {
        let of = |steps: &[(f64, f64, f64)]| {
            knee(
                steps
                    .iter()
                    .map(|&(rate, answered, us)| Step {
                        rate,
                        answered,
                        p50_us: Some(us),
                        window_limit: None,
                    })
                    .collect(),
            )
        };
        assert_eq!(of(&[(10.0, 10.0, 90.0), (20.0, 19.0, 900.0)]), "no knee up to 20/s: add higher rates");
        assert_eq!(
            of(&[(40.0, 40.0, 600.0), (10.0, 10.0, 90.0), (20.0, 20.0, 50.0), (80.0, 1.0, 1e6)]),
            "the knee is between 20/s and 40/s, where the p50 is 12 times its lowest"
        );
        assert_eq!(of(&[(10.0, 5.0, 90.0)]), "the knee is below 10/s, where 50 % are acked: add lower rates");
        let limited = Step { rate: 50.0, answered: 39.0, p50_us: None, window_limit: Some(2.0) };
        assert_eq!(
            knee(vec![limited]),
            "no knee up to 39/s, where the window of 2 was the limit: raise --window"
        );
    }
}
