//! The performance goals of raftring, relative to its competitors and to plain sockets.

use std::io::Write;

use anyhow::Result;

use super::child::RAFTHTTP;
use super::table;
use crate::cli::TurnsArgs;
use crate::results::origin::ALLOCATOR_NOTE;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::Spread;

/// A compared figure: its name and unit, its scale, and its field.
#[derive(Clone, Copy)]
struct Figure(&'static str, f64, fn(&ResultLine) -> Option<f64>);

const MESSAGES: Figure = Figure("M messages/s", 1e6, |r| Some(r.msgs_per_s));
const PAYLOAD: Figure = Figure("GB/s", 1e9, |r| Some(r.bytes_per_s));
const PROCESSOR: Figure = Figure("ns of CPU", 1.0, |r| Some(r.all_cpu_ns_per_msg()));
const P50: Figure = Figure("us, p50", 1.0, |r| r.p50_us);
const P99: Figure = Figure("us, p99", 1.0, |r| r.p99_us);

/// The required ratio of our figure to the reference.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Wanted {
    AtLeast(f64),
    AtMost(f64),
}
use Wanted::{AtLeast, AtMost};

const SOCKETS: &str = "plain sockets";

/// The reference of a goal.
#[derive(Clone, Copy)]
enum Reference {
    /// The same load over each competitor. The goal applies to the ratio to etcd's rafthttp.
    Rival,
    /// Plain sockets: the flags of `floor`, and which of its two loads.
    Floor(&'static str, &'static str),
}
use Reference::{Floor, Rival};

struct Goal {
    load: &'static str,
    reference: Reference,
    wanted: &'static [(Figure, Wanted)],
}

/// Targets that a user would consider good, relative to etcd's rafthttp and plain sockets. Spinning is disabled
/// except in loads about it or about the defaults.
const GOALS: [Goal; 11] = [
    Goal {
        load: "push --entry-size 64 --spin 0 --host thread",
        reference: Rival,
        wanted: &[(MESSAGES, AtLeast(10.0))],
    },
    Goal { load: "push --entry-size 64 --spin 0", reference: Rival, wanted: &[(MESSAGES, AtLeast(10.0))] },
    Goal {
        load: "push --entry-size 64 --spin 0 --followers 16",
        reference: Rival,
        wanted: &[(MESSAGES, AtLeast(10.0))],
    },
    Goal {
        load: "push --entry-size 4096 --spin 0",
        reference: Floor("--entry-size 4096 --wait spin", "push"),
        wanted: &[(PAYLOAD, AtLeast(0.7))],
    },
    Goal {
        load: "push --entry-size 64 --spin 0 --host thread --rate 200000 --burst 64",
        reference: Rival,
        wanted: &[(PROCESSOR, AtMost(0.5))],
    },
    Goal {
        load: "push --entry-size 64 --host thread --rate 1000 --burst 1",
        reference: Rival,
        wanted: &[(PROCESSOR, AtMost(0.8)), (P50, AtMost(1.0)), (P99, AtMost(1.0))],
    },
    Goal {
        load: "push --entry-size 64 --host thread --rate 1000 --burst 1 --followers 16",
        reference: Rival,
        wanted: &[(PROCESSOR, AtMost(0.7))],
    },
    Goal { load: "rtt --entry-size 64", reference: Rival, wanted: &[(P50, AtMost(1.0)), (P99, AtMost(1.0))] },
    Goal {
        load: "rtt --entry-size 64 --spin 0",
        reference: Floor("--entry-size 64 --wait park", "rtt"),
        wanted: &[(P50, AtMost(1.5))],
    },
    Goal {
        load: "rtt --entry-size 64 --spin 50us",
        reference: Floor("--entry-size 64 --wait spin", "rtt"),
        wanted: &[(P50, AtMost(1.5))],
    },
    Goal {
        load: "rtt --entry-size 64 --spin 0 --followers 128",
        reference: Rival,
        wanted: &[(MESSAGES, AtLeast(2.0))],
    },
];

/// The goals that these programs and CPUs can measure. Sockets that spin take two CPUs.
fn measured(args: &TurnsArgs) -> impl Iterator<Item = &'static Goal> {
    GOALS.iter().filter(|goal| match goal.reference {
        Rival => !args.rivals.is_empty(),
        Floor(flags, _) => args.cores.len() > 1 || !flags.contains("--wait spin"),
    })
}

pub(super) fn loads(args: &TurnsArgs) -> Vec<String> {
    measured(args).map(|goal| goal.load.to_owned()).collect()
}

pub(super) fn floors(args: &TurnsArgs) -> Vec<String> {
    let floor = |goal: &Goal| {
        if let Floor(flags, _) = goal.reference { Some(format!("floor {flags}")) } else { None }
    };
    measured(args).filter_map(floor).collect()
}

/// Prints a line for each figure and reference. A missed goal is no failure, because machines differ.
pub(super) fn print(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    writeln!(out, "\nMedians, and ratios within each round. {ALLOCATOR_NOTE}")?;
    let loads = saved::by_load(reports);
    let find = |name: &str| loads.iter().find(|load| load.name == name);
    for goal in &GOALS {
        let Some(load) = find(goal.load) else { continue };
        writeln!(out, "\n{}", goal.load)?;
        let references = match goal.reference {
            Rival => Vec::from_iter(table::baselines(load).iter().map(|(name, runs)| (name.as_str(), runs))),
            Floor(flags, mode) => {
                let variants = find(&format!("floor {flags}")).into_iter().flat_map(|floor| &floor.programs);
                variants.filter(|(name, _)| name.starts_with(mode)).map(|(_, runs)| (SOCKETS, runs)).collect()
            }
        };
        let mut figures = Vec::from_iter(goal.wanted.iter().map(|&(figure, wanted)| (figure, Some(wanted))));
        if figures.iter().all(|(figure, _)| figure.0 != PROCESSOR.0) {
            figures.push((PROCESSOR, None));
        }
        for (figure, wanted) in figures {
            references
                .iter()
                .try_for_each(|(name, runs)| print_ratio(out, load, (name, runs), figure, wanted))?;
        }
    }
    Ok(())
}

/// Prints one of our figures and that of one reference.
fn print_ratio(
    out: &mut impl Write,
    load: &Load<'_>,
    (name, theirs): (&str, &[&Report]),
    Figure(unit, scale, figure): Figure,
    wanted: Option<Wanted>,
) -> Result<()> {
    let ours = load.runs(OWN_NAME);
    let medians = saved::median(ours, figure).zip(saved::median(theirs, figure));
    let Some(((ours, theirs), ratio)) = medians.zip(saved::ratio(ours, theirs, figure)) else {
        return Ok(());
    };
    let is_goal = [RAFTHTTP, SOCKETS].contains(&name);
    let verdict = wanted.filter(|_| is_goal).map_or(String::new(), |wanted| wanted.judge(ratio.0));
    let (ours, theirs, Spread { median, min, max, .. }) = (ours / scale, theirs / scale, ratio.0);
    Ok(writeln!(
        out,
        "  {unit:<13} {ours:>8.2}   {name:<13} {theirs:>8.2}   ratio {median:.2} [{min:.2}..{max:.2}]   {verdict}"
    )?)
}

impl Wanted {
    /// Judges the median of the rounds' ratios, and says if some rounds disagree with it.
    pub(super) fn judge(self, ratio: Spread) -> String {
        let ratios = [ratio.median, ratio.min, ratio.max];
        let ([median, min, max], words) = match self {
            AtLeast(goal) => (ratios.map(|ratio| ratio >= goal), format!("at least {goal}")),
            AtMost(goal) => (ratios.map(|ratio| ratio <= goal), format!("at most {goal}")),
        };
        let doubt = if min == max { "" } else { ", but not in every round" };
        format!("{words}: {}{doubt}", if median { "reached" } else { "MISSED" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved::tests::runs;

    #[test]
    fn a_goal_is_judged_by_the_median_of_the_ratios_of_each_round() {
        let reports = [
            runs(OWN_NAME, GOALS[1].load, &[4_000_000, 10_000_000, 5_000_000]),
            runs(RAFTHTTP, GOALS[1].load, &[1_000_000, 400_000, 200_000]),
            runs("tcp-tokio", GOALS[1].load, &[2_000_000; 3]),
        ];
        let mut out = Vec::new();
        print(&mut out, &reports.concat()).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(
            text.contains("ratio 25.00 [4.00..25.00]   at least 10: reached, but not in every round"),
            "{text}"
        );
        // Goals refer to rafthttp; ratios to other competitors are only shown.
        assert!(text.contains("ratio 2.50 [2.00..5.00]   \n"), "{text}");
        let ratio = |ratio| Spread::of(vec![ratio]).expect("one round");
        assert_eq!(AtMost(0.8).judge(ratio(0.81)), "at most 0.8: MISSED");
        assert_eq!(AtLeast(0.8).judge(ratio(0.79)), "at least 0.8: MISSED");
    }
}
