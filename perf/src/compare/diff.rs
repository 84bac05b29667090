//! What differs between two saved results beyond the noise.
//!
//! Their runs were not interleaved, so there is no ratio within a round. Figures differ if their ranges do not overlap.

use std::io::Write;

use anyhow::{Result, ensure};

use crate::cli::DiffArgs;
use crate::output::Output;
use crate::results::report::Report;
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::Spread;

/// With fewer runs on a side, ranges that do not overlap say nothing.
const RUNS_MIN: usize = 3;

type Figure = (&'static str, fn(&ResultLine) -> Option<f64>);

const FIGURES: [Figure; 5] = [
    ("messages/s", |r| Some(r.msgs_per_s)),
    ("cpu ns/msg", |r| Some(r.all_cpu_ns_per_msg())),
    ("p50 us", |r| r.p50_us),
    ("p99 us", |r| r.p99_us),
    ("dropped", |r| Some(r.dropped as f64)),
];

#[derive(Default)]
struct Counts {
    different: usize,
    same: usize,
    unjudged: usize,
    /// The lowest and the highest number of runs behind a figure that was judged.
    runs: Option<(usize, usize)>,
}

/// Prints the figures whose ranges do not overlap.
///
/// # Errors
/// If a file cannot be read, or they have no load in common.
pub fn run(args: &DiffArgs) -> Result<()> {
    let (before, after) = (saved::read(&args.before)?, saved::read(&args.after)?);
    let mut out = Output::standard();
    for (side, reports) in [("first", &before), ("second", &after)] {
        let lines = [saved::origin(reports), saved::missing_runs(reports)].concat();
        lines.iter().try_for_each(|line| writeln!(out, "{side}: {line}"))?;
    }
    saved::mixed_meters(before.iter().chain(&after)).iter().try_for_each(|line| writeln!(out, "{line}"))?;
    print(&mut out, &before, &after)?;
    out.end()
}

fn print(out: &mut impl Write, before: &[Report], after: &[Report]) -> Result<()> {
    let (before, after) = (saved::by_load(before), saved::by_load(after));
    let mut counts = Counts::default();
    for load in &after {
        for (program, runs) in &load.programs {
            match runs_of(&before, &load.name, program) {
                Some(earlier) => counts.add(out, &format!("{program} {}", load.name), [earlier, runs])?,
                None => writeln!(out, "{program} {}: only in the second", load.name)?,
            }
        }
    }
    for load in &before {
        for (program, _) in &load.programs {
            if runs_of(&after, &load.name, program).is_none() {
                writeln!(out, "{program} {}: only in the first", load.name)?;
            }
        }
    }
    let Counts { different, same, unjudged, runs } = counts;
    ensure!(different + same + unjudged > 0, "the two have no load of the same program in common");
    writeln!(out, "\n{different} figures differ beyond the noise, {same} do not")?;
    if let Some((least, _)) = runs {
        let chance = chance(least);
        writeln!(
            out,
            "ranges of {least} runs each are apart by chance in 1 of {chance} figures that have not changed"
        )?;
    }
    if unjudged > 0 {
        writeln!(
            out,
            "{unjudged} figures are not judged: that takes {RUNS_MIN} runs on each side (compare --rounds 5)"
        )?;
    }
    Ok(())
}

fn runs_of<'a, 'r>(loads: &'a [Load<'r>], name: &str, program: &str) -> Option<&'a Vec<&'r Report>> {
    let load = loads.iter().find(|load| load.name == name)?;
    load.programs.iter().find(|(known, _)| known == program).map(|(_, runs)| runs)
}

impl Counts {
    fn add(&mut self, out: &mut impl Write, title: &str, sides: [&Vec<&Report>; 2]) -> Result<()> {
        let runs = sides.map(Vec::len);
        let is_judged = runs.iter().all(|&runs| runs >= RUNS_MIN);
        let mut has_title = false;
        for (name, figure) in FIGURES {
            let [Some(before), Some(after)] = sides.map(|runs| saved::spread(runs, figure)) else { continue };
            if !is_judged {
                self.unjudged += 1;
            } else if is_apart(before, after) {
                self.different += 1;
            } else {
                self.same += 1;
                continue;
            }
            if !std::mem::replace(&mut has_title, true) {
                writeln!(out, "{title}")?;
            }
            let note = if is_judged { "" } else { "   (too few runs)" };
            writeln!(out, "  {name:<11} {} -> {}{}{note}", show(before), show(after), change(before, after))?;
        }
        if is_judged {
            let (least, most) = (runs[0].min(runs[1]), runs[0].max(runs[1]));
            self.runs = Some(self.runs.map_or((least, most), |(a, b)| (a.min(least), b.max(most))));
        }
        Ok(())
    }
}

fn is_apart(before: Spread, after: Spread) -> bool {
    before.runs.min(after.runs) >= RUNS_MIN && (before.max < after.min || after.max < before.min)
}

fn show(Spread { median, min, max, .. }: Spread) -> String {
    format!("{median:>10.1} [{min:.1}..{max:.1}]")
}

fn change(before: Spread, after: Spread) -> String {
    if before.median == 0.0 {
        return String::new();
    }
    format!("   {:+.1} %", (after.median / before.median - 1.0) * 100.0)
}

/// One of this many pairs of equal samples with `runs` runs each has ranges that do not overlap: half of the ways to
/// choose `runs` of `2 * runs`.
fn chance(runs: usize) -> u64 {
    // Above 30 the number no longer matters, and it would not fit.
    let runs = runs.min(30) as u64;
    (1..=runs).fold(1, |ways, k| ways * (runs + k) / k) / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved::tests::runs;

    #[test]
    fn only_ranges_that_are_apart_differ() {
        let before =
            [runs("raftring", "push", &[100, 110, 120]), runs("raftring", "rtt", &[10, 12, 14])].concat();
        let after =
            [runs("raftring", "push", &[130, 140, 150]), runs("raftring", "rtt", &[13, 15, 17])].concat();
        let mut out = Vec::new();
        print(&mut out, &before, &after).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("raftring push\n  messages/s       110.0 [100.0..120.0] -> "), "{text}");
        assert!(text.contains("+27.3 %") && !text.contains("raftring rtt"), "{text}");
        assert!(text.contains("1 figures differ beyond the noise") && text.contains("1 of 10 "), "{text}");
    }

    #[test]
    fn single_runs_are_shown_and_not_judged() {
        let (before, after) = (runs("raftring", "push", &[100]), runs("raftring", "push", &[900]));
        let mut out = Vec::new();
        print(&mut out, &before, &after).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("(too few runs)") && text.contains("0 figures differ"), "{text}");
        let other = runs("tcp-tokio", "push", &[1]);
        assert!(print(&mut Vec::new(), &before, &other).is_err());
    }

    #[test]
    fn chances_are_those_of_a_rank_test() {
        assert_eq!([chance(3), chance(5)], [10, 126]);
        assert!(chance(1000) > 1_000_000);
    }
}
