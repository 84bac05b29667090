//! The performance goals of raftring, relative to its competitors and to plain sockets.

use std::io::Write;

use anyhow::{Result, anyhow, bail};

use super::child::{self, Program, RAFTHTTP};
use super::repeat::Runs;
use super::suite::Case;
use crate::cli::TurnsArgs;
use crate::machine::Machine;
use crate::output::Output;
use crate::progress::Progress;
use crate::results::origin::ALLOCATOR_NOTE;
use crate::results::result_line::ResultLine;
use crate::results::spread::Spread;

/// A compared figure: its name and unit, its scale, and its field.
#[derive(Clone, Copy)]
struct Figure(&'static str, f64, fn(&ResultLine) -> Option<f64>);

const MESSAGES: Figure = Figure("M messages/s", 1e6, |r| Some(r.msgs_per_s));
const PAYLOAD: Figure = Figure("GB/s", 1e9, |r| Some(r.bytes_per_s));
const PROCESSOR: Figure = Figure("ns of CPU", 1.0, |r| Some(r.cpu_ns_per_msg));
const P50: Figure = Figure("us, p50", 1.0, |r| r.p50_us);
const P99: Figure = Figure("us, p99", 1.0, |r| r.p99_us);

/// The required ratio of our figure to the reference.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Wanted {
    AtLeast(f64),
    AtMost(f64),
}
use Wanted::{AtLeast, AtMost};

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

const TIME: &str = "--duration 1500ms --warmup 500ms";

/// The results of a round: ours first, then those of each reference.
type Results = Vec<ResultLine>;

/// Measures every goal in turns and prints a line for each figure. Fails if a run fails, but not if a goal is
/// missed, because machines differ.
///
/// # Errors
/// The first run that fails.
pub fn run(args: &TurnsArgs, progress: &Progress) -> Result<()> {
    args.check()?;
    let mut turns = Turns {
        args,
        own: Program::this()?,
        rivals: args.rivals.iter().map(|path| Program::rival(path)).collect(),
        runs: Runs::default(),
    };
    let mut out = Output::standard();
    if turns.rivals.is_empty() {
        writeln!(out, "no --rival given: only goals relative to plain sockets are measured")?;
    }
    let has_one_core = args.cores.len() == 1;
    if has_one_core {
        writeln!(out, "one core: goals relative to sockets that spin, which takes two, are left out")?;
    }
    let is_measured = |goal: &&Goal| match goal.reference {
        Rival => !turns.rivals.is_empty(),
        Floor(flags, _) => !(has_one_core && flags.contains("--wait spin")),
    };
    let mut rows: Vec<(&Goal, Vec<Results>)> =
        GOALS.iter().filter(is_measured).map(|goal| (goal, Vec::new())).collect();
    let machine = Machine::watch(&args.cores);
    for round in 0..args.rounds {
        for (goal, rounds) in &mut rows {
            progress.say(&format!("round {}/{}: {}", round + 1, args.rounds, goal.load));
            rounds.push(turns.results(goal, round)?);
        }
    }
    progress.clear();
    print(&mut out, &rows)?;
    let Runs { all, counted } = turns.runs;
    writeln!(out, "\n{} of {all} runs were repeated because the host took CPU time away", all - counted)?;
    write!(out, "{}", machine.summary())?;
    for note in child::notes(turns.rivals.iter().map(|rival| rival.name.as_str())) {
        writeln!(out, "{note}")?;
    }
    out.end()
}

struct Turns<'a> {
    args: &'a TurnsArgs,
    own: Program,
    rivals: Vec<Program>,
    runs: Runs,
}

impl Turns<'_> {
    /// One round, which starts with our run or with the references alternately.
    fn results(&mut self, goal: &Goal, round: usize) -> Result<Results> {
        let early = if round % 2 == 1 { Some(self.references(goal, round)?) } else { None };
        let mut results = self.measure(self.own.clone(), goal.load, round)?;
        results.truncate(1);
        results.extend(early.map_or_else(|| self.references(goal, round), Ok)?);
        Ok(results)
    }

    fn references(&mut self, goal: &Goal, round: usize) -> Result<Results> {
        match goal.reference {
            Floor(flags, mode) => {
                let results = self.measure(self.own.clone(), &format!("floor {flags}"), round)?;
                let of_mode = results.into_iter().find(|result| result.mode == mode);
                Ok(vec![of_mode.ok_or_else(|| anyhow!("floor {flags} does not report {mode}"))?])
            }
            Rival => {
                let rivals = self.rivals.clone().into_iter();
                rivals.map(|rival| Ok(self.measure(rival, goal.load, round)?.swap_remove(0))).collect()
            }
        }
    }

    fn measure(&mut self, program: Program, load: &str, round: usize) -> Result<Vec<ResultLine>> {
        let (case, folder) = (Case::new(load, TIME), self.args.folder(round));
        let reports = self.runs.undisturbed(|| program.run(&case, &folder, &self.args.cores))?;
        Ok(reports.into_iter().map(|report| report.result).collect())
    }
}

fn print(out: &mut impl Write, rows: &[(&Goal, Vec<Results>)]) -> Result<()> {
    writeln!(out, "\nMedians, and ratios within each round. {ALLOCATOR_NOTE}")?;
    for (goal, rounds) in rows {
        writeln!(out, "\n{}", goal.load)?;
        let mut figures: Vec<_> =
            goal.wanted.iter().map(|&(figure, wanted)| (figure, Some(wanted))).collect();
        if figures.iter().all(|(figure, _)| figure.0 != PROCESSOR.0) {
            figures.push((PROCESSOR, None));
        }
        for (figure, wanted) in figures {
            for reference in 1..rounds.first().map_or(0, Vec::len) {
                print_ratio(out, goal, rounds, figure, reference, wanted)?;
            }
        }
    }
    Ok(())
}

/// Prints one of our figures and that of one reference.
fn print_ratio(
    out: &mut impl Write,
    goal: &Goal,
    rounds: &[Results],
    Figure(unit, scale, figure): Figure,
    reference: usize,
    wanted: Option<Wanted>,
) -> Result<()> {
    let each = |side: usize| rounds.iter().filter_map(move |results| Some(figure(&results[side])? / scale));
    let ratios = each(0).zip(each(reference)).map(|(a, b)| a / b).collect();
    let spreads = [each(0).collect(), each(reference).collect(), ratios].map(Spread::of);
    let [Some(ours), Some(theirs), Some(ratio)] = spreads else { bail!("{}: no {unit}", goal.load) };
    let name = match goal.reference {
        Rival => &rounds[0][reference].implementation,
        Floor(..) => "plain sockets",
    };
    let is_goal = name == RAFTHTTP || matches!(goal.reference, Floor(..));
    let verdict = wanted.filter(|_| is_goal).map_or(String::new(), |wanted| wanted.judge(ratio));
    writeln!(
        out,
        "  {unit:<13} {:>8.2}   {name:<13} {:>8.2}   ratio {:.2} [{:.2}..{:.2}]   {verdict}",
        ours.median, theirs.median, ratio.median, ratio.min, ratio.max,
    )?;
    Ok(())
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
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::measure::plan::Mode;
    use crate::results::result_line::tests::LINE;

    #[test]
    fn every_goal_names_loads_that_can_be_measured() {
        for goal in &GOALS {
            let loads = match goal.reference {
                Rival => vec![goal.load.to_owned()],
                Floor(flags, _) => vec![goal.load.to_owned(), format!("floor {flags}")],
            };
            for load in loads {
                let case = Case::new(&load, TIME);
                let line = ["raftring-perf"].into_iter().chain(case.flags.iter().map(String::as_str));
                match Cli::try_parse_from(line).expect("valid").command {
                    Command::Push(push) => drop(push.plan().expect("a plan that can be measured")),
                    Command::Rtt(args) => drop(args.plan(Mode::Rtt).expect("a plan that can be measured")),
                    Command::Floor(_) => {}
                    other => panic!("{other:?} is no load"),
                }
            }
        }
    }

    #[test]
    fn a_goal_is_judged_by_the_median_of_the_ratios_of_each_round() {
        let line = |messages: u32| -> ResultLine {
            LINE.replace("=500000", &format!("={messages}")).parse().expect("a valid line")
        };
        let other = |messages| ResultLine { implementation: "tcp-tokio".to_owned(), ..line(messages) };
        let rounds = vec![
            vec![line(4_000_000), line(1_000_000), other(2_000_000)],
            vec![line(10_000_000), line(400_000), other(2_000_000)],
            vec![line(5_000_000), line(200_000), other(2_000_000)],
        ];
        let mut out = Vec::new();
        print(&mut out, &[(&GOALS[1], rounds)]).expect("memory takes everything");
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
