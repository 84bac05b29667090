//! Saved results, grouped by load and program.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::results::origin::{self, Origin};
use crate::results::ratio::Ratio;
use crate::results::report::{self, OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::spread::Spread;

/// The file that a comparison leaves in its folder of results.
pub const COMPARISON: &str = "comparison.json";

/// A file name has up to 255 bytes, of which the program, a hash and the extension need some.
const NAME_BYTES_MAX: usize = 160;

/// All runs of one load.
pub struct Load<'a> {
    /// Its subcommand and flags.
    pub name: String,
    /// The programs and their runs, raftring first.
    pub programs: Vec<(String, Vec<&'a Report>)>,
}

impl<'a> Load<'a> {
    /// The runs of one program.
    #[must_use]
    pub fn runs(&self, program: &str) -> &[&'a Report] {
        self.programs.iter().find(|(name, _)| name == program).map_or(&[], |(_, runs)| runs)
    }

    /// A line for each program that has disturbed runs, or whose figures are only bounds.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let of = |(name, runs): &(String, Vec<&Report>)| Some(format!("{name}: {}", disturbance(runs)?));
        self.programs.iter().filter_map(of).chain(self.bounds()).collect()
    }

    /// The [`Report::bounds`] of the first such run of each program.
    #[must_use]
    pub fn bounds(&self) -> Vec<String> {
        let of = |(name, runs): &(String, Vec<&Report>)| {
            let bounds = runs.iter().map(|run| run.bounds()).find(|bounds| !bounds.is_empty())?;
            Some(format!("{name}: {}", bounds.join(" ")))
        };
        self.programs.iter().filter_map(of).collect()
    }

    /// A sentence with the number of runs of each program, unless all programs have the same rounds.
    fn unequal_rounds(&self) -> Option<String> {
        let rounds = |(_, runs): &(String, Vec<&Report>)| {
            let mut rounds: Vec<_> = runs.iter().map(|run| run.round).collect();
            rounds.sort_unstable();
            rounds
        };
        let first = rounds(self.programs.first()?);
        self.programs.iter().any(|program| rounds(program) != first).then(|| {
            let counts: Vec<_> =
                self.programs.iter().map(|(name, runs)| format!("{} of {name}", runs.len())).collect();
            format!("The programs have different rounds in `{}`. Runs: {}.", self.name, counts.join(", "))
        })
    }
}

/// The statement that a comparison had failed runs, without a full stop.
#[must_use]
pub fn invalid(failed_runs: usize) -> String {
    let runs = if failed_runs == 1 { "run" } else { "runs" };
    format!("{failed_runs} {runs} failed, so this comparison is invalid")
}

/// Lines on failed runs, and on loads whose programs have different rounds. An interrupted comparison has only the latter.
#[must_use]
pub fn missing_runs(reports: &[Report]) -> Vec<String> {
    let failed = reports.iter().filter_map(|report| report.failed_runs).max().map(|runs| invalid(runs) + ".");
    let causes =
        reports.iter().filter_map(|run| Some(format!("`{}`: {}.", run.load(), run.failure.as_ref()?)));
    failed.into_iter().chain(causes).chain(by_load(reports).iter().filter_map(Load::unequal_rounds)).collect()
}

/// A warning if some runs of `load` are from the meter of releases up to 0.9.0, and others from today's.
pub fn mixed_meters<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Option<String> {
    let loads = reports.into_iter().filter(|run| run.result.proposals.is_some());
    let (old, new): (Vec<_>, Vec<_>) = loads.partition(|run| run.result.leader.is_none());
    (!old.is_empty() && !new.is_empty()).then(|| {
        format!(
            "Not comparable: {} of {} runs of `load` are from 0.9.0 or earlier. That meter cost time for each proposal and follower, \
             and its highest rate was that of a quorum.",
            old.len(),
            old.len() + new.len()
        )
    })
}

/// Lines on where results are from, and whether other programs have disturbed them; none if the results do not say it.
#[must_use]
pub fn origin(reports: &[Report]) -> Vec<String> {
    let all = || reports.iter().filter_map(|report| report.origin.as_ref());
    // Only the results of raftring know the driver.
    let has_own = all().any(|origin| origin.driver.is_some());
    let mut lines: Vec<String> = Vec::new();
    for describe in [Origin::software, Origin::machine] {
        for line in all().filter(|origin| origin.driver.is_some() == has_own).map(describe) {
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    let most = reports.iter().filter_map(Report::others_percent).reduce(f64::max);
    lines.extend(disturbance(&Vec::from_iter(reports)).or_else(|| most.map(origin::disturbance)));
    lines
}

/// A sentence on the disturbed ones of `runs`; `None` if there are none.
#[must_use]
pub fn disturbance(runs: &[&Report]) -> Option<String> {
    let disturbed = Vec::from_iter(runs.iter().filter(|run| run.is_disturbed()).flat_map(|run| &run.origin));
    let others = disturbed.iter().filter_map(|origin| origin.others_percent).fold(0.0, f64::max);
    let paused_us = disturbed.iter().map(|origin| origin.oversleep_us).reduce(f64::max)?;
    let what = if others >= origin::OTHERS_PERCENT_MAX {
        format!("Steal time or other programs took up to {others:.0} % of the CPUs")
    } else {
        format!("The machine paused the load for up to {:.0} ms", paused_us / 1e3)
    };
    Some(format!("{what} in {} of {} runs, which count too.", disturbed.len(), runs.len()))
}

/// Shortens a name so that it fits into the name of a file. Names that differ stay different.
#[must_use]
pub fn short_name(mut name: String) -> String {
    if name.len() > NAME_BYTES_MAX {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let end = name.floor_char_boundary(NAME_BYTES_MAX);
        name.truncate(end);
        name += &format!("-{:016x}", hasher.finish());
    }
    name
}

/// Replaces the results in the folder of a comparison. An interruption leaves the previous ones.
///
/// # Errors
/// If the file cannot be written.
pub fn write_comparison(reports: &[Report], folder: &Path) -> Result<()> {
    let file = folder.join(COMPARISON);
    let part = file.with_extension("part");
    report::write_json(reports, &part)?;
    fs::rename(&part, &file).with_context(|| format!("cannot write {}", file.display()))
}

/// Reads a file that `--json` or a comparison has written, the folder of a comparison, or text with `RESULT` lines. `-` is
/// standard input.
///
/// # Errors
/// If there are no results in it.
pub fn read(path: &Path) -> Result<Vec<Report>> {
    let comparison = path.join(COMPARISON);
    let path = match path {
        folder if folder.is_dir() => comparison.as_path(),
        standard if standard == Path::new("-") => Path::new("/dev/stdin"),
        file => file,
    };
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = decode(bytes).with_context(|| format!("{} is no text in UTF-8 or UTF-16", path.display()))?;
    let reports = parse(&text).with_context(|| format!("{} has no results", path.display()))?;
    ensure!(!reports.is_empty(), "{} has no results: its list is empty", path.display());
    Ok(reports)
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, as PowerShell saves the output of programs.
fn decode(bytes: Vec<u8>) -> Result<String> {
    Ok(match bytes[..] {
        [0xff, 0xfe, ..] => String::from_utf16le(&bytes)?,
        [0xfe, 0xff, ..] => String::from_utf16be(&bytes)?,
        _ => String::from_utf8(bytes)?,
    })
}

fn parse(text: &str) -> Result<Vec<Report>> {
    let text = text.trim_start_matches('\u{feff}').trim_start();
    if text.starts_with('[') {
        return serde_json::from_str(text).context("it is no list of reports, as --json writes it");
    }
    // Logs of containers have a prefix before each line.
    let lines = text.lines().filter_map(|line| Some(line[line.find("RESULT impl=")?..].trim_end()));
    let reports = lines.map(Report::from_line).collect::<Result<Vec<_>>>()?;
    if reports.is_empty() {
        bail!("it has neither a list of reports, as --json writes it, nor RESULT lines");
    }
    Ok(reports)
}

/// Groups reports by load, in the order of their first runs.
#[must_use]
pub fn by_load(reports: &[Report]) -> Vec<Load<'_>> {
    let mut loads: Vec<Load<'_>> = Vec::new();
    for report in reports {
        let (name, program) = (report.load(), report.program());
        let at = loads.iter().position(|load| load.name == name).unwrap_or_else(|| {
            loads.push(Load { name, programs: Vec::new() });
            loads.len() - 1
        });
        let programs = &mut loads[at].programs;
        match programs.iter_mut().find(|(known, _)| known == program) {
            Some((_, runs)) => runs.push(report),
            None => programs.push((program.to_owned(), vec![report])),
        }
    }
    for load in &mut loads {
        load.programs.sort_by(|(a, _), (b, _)| (a != OWN_NAME, a).cmp(&(b != OWN_NAME, b)));
    }
    loads
}

/// The spread of a figure over several runs; `None` if none of them has it.
pub fn spread(runs: &[&Report], figure: impl Fn(&ResultLine) -> Option<f64>) -> Option<Spread> {
    Spread::of(runs.iter().filter_map(|run| figure(&run.result.reliable())).collect())
}

/// The median of [`spread`].
pub fn median(runs: &[&Report], figure: impl Fn(&ResultLine) -> Option<f64>) -> Option<f64> {
    Some(spread(runs, figure)?.median)
}

/// A figure of each run that has it, with the number of its round. Runs that do not record their round count in order.
pub fn rounds(runs: &[&Report], figure: impl Fn(&ResultLine) -> Option<f64>) -> Vec<(usize, f64)> {
    let numbered = (1..).zip(runs).map(|(place, run)| (run.round.unwrap_or(place), run.result.reliable()));
    numbered.filter_map(|(round, result)| Some((round, figure(&result)?))).collect()
}

/// False if runs do not record their round, and their numbers differ. Then it is unknown which belong together.
#[must_use]
pub fn can_pair(own: &[&Report], other: &[&Report]) -> bool {
    own.len() == other.len() || own.iter().chain(other).all(|run| run.round.is_some())
}

/// The figure of `own` divided by that of `other` in each round, if the runs can be paired.
pub fn ratio(
    own: &[&Report],
    other: &[&Report],
    figure: impl Fn(&ResultLine) -> Option<f64>,
) -> Option<Ratio> {
    Ratio::by_round(&rounds(own, &figure), &rounds(other, &figure)).filter(|_| can_pair(own, other))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::results::measurements::or_dash;
    use crate::results::result_line::tests::LINE;

    /// Runs with these messages per second.
    pub(crate) fn runs(program: &str, load: &str, rates: &[u32]) -> Vec<Report> {
        let run = |rate: &u32| {
            let line = LINE.replace("msgs_per_s=500000", &format!("msgs_per_s={rate}"));
            let mut report = Report::from(line.parse::<ResultLine>().expect("a valid line"));
            report.run =
                Some(crate::results::report::RunName { program: program.to_owned(), load: load.to_owned() });
            report
        };
        rates.iter().map(run).collect()
    }

    #[test]
    fn results_are_read_from_json_and_from_text() {
        let saved = runs("tcp-tokio", "push", &[5, 6]);
        let json = serde_json::to_string(&saved).expect("plain values");
        assert_eq!(parse(&json).expect("a list"), saved);
        assert_eq!(parse(&format!("\u{feff}{json}")).expect("with a byte-order mark"), saved);
        let text = format!("some table\r\n{LINE}\r\nleader-1  | {LINE}\r\n");
        let reports = parse(&text).expect("two lines");
        assert_eq!((reports.len(), reports[0].program()), (2, "go-rafthttp"));
        assert_eq!(reports[0].load(), "push --followers 1 --entry-size 64");
        assert_eq!(reports[0].percentiles_us.last(), Some(&("max".to_owned(), 4000.0)));
        let utf16 =
            |unit: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect();
        for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(parse(&decode(bytes).expect("text")).expect("two lines"), reports);
        }
        assert!(decode(vec![0x80]).is_err());
        let error = parse("RESULT impl=floor mode=write members=3 round=1").expect_err("it has no followers");
        assert_eq!(error.to_string(), "report and diff do not read the results of `member`");
        for wrong in ["", "{}", "[1]", "RESULT impl=x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_disturbed_run_is_reported() {
        let sentence = |percents: [f64; 4]| {
            let mut all = [runs("raftring", "push", &[1, 2, 3]), runs("raftring", "rtt", &[4])].concat();
            for (run, percent) in all.iter_mut().zip(percents) {
                run.origin = Some(Origin { others_percent: Some(percent), ..Origin::default() });
            }
            origin(&all).swap_remove(2)
        };
        assert!(sentence([0.0, 3.0, 0.0, 0.0]).ends_with("3 % of the CPU time: the machine was quiet."));
        assert!(sentence([0.0, 91.0, 0.0, 12.0]).contains("up to 91 % of the CPUs in 2 of 4 runs"));
    }

    #[test]
    fn runs_are_paired_by_their_rounds_or_else_in_order() {
        let (mut own, mut other) = (runs("a", "push", &[10, 40, 90]), runs("b", "push", &[10, 10]));
        let show = |own: &[Report], other: &[Report]| {
            let [own, other] = [own, other].map(through_lines);
            or_dash(ratio(&Vec::from_iter(&own), &Vec::from_iter(&other), |r| Some(r.msgs_per_s)))
        };
        assert_eq!(show(&own[..2], &other), "2.50 x [1.00..4.00] unclear");
        assert_eq!(show(&own, &other), "-");
        for (run, round) in own.iter_mut().chain(&mut other).zip([1, 2, 3, 1, 3]) {
            run.round = Some(round);
        }
        assert_eq!(show(&own, &other), "5.00 x [1.00..9.00] unclear");
    }

    /// Prints the runs as `RESULT` lines and reads them back.
    fn through_lines(runs: &[Report]) -> Vec<Report> {
        parse(&runs.iter().map(Report::line).collect::<Vec<_>>().join("\n")).expect("valid lines")
    }

    #[test]
    fn failed_runs_and_different_rounds_are_reported() {
        let mut all = [runs("a", "push", &[1]), runs("b", "push", &[1])].concat();
        assert!(missing_runs(&all).is_empty());
        (all[0].round, all[1].round) = (Some(1), Some(2));
        assert_eq!(
            missing_runs(&all),
            ["The programs have different rounds in `push`. Runs: 1 of a, 1 of b."]
        );
        all[0].failed_runs = Some(2);
        assert_eq!(missing_runs(&through_lines(&all)), ["2 runs failed, so this comparison is invalid."]);
    }

    #[test]
    fn runs_are_grouped_and_ours_come_first() {
        let all =
            [runs("a", "push", &[1]), runs("raftring", "push", &[2, 3]), runs("a", "rtt", &[4])].concat();
        let loads = by_load(&all);
        let names =
            |load: &Load<'_>| load.programs.iter().map(|(name, runs)| (name.clone(), runs.len())).collect();
        assert_eq!((loads.len(), loads[1].name.as_str()), (2, "rtt"));
        let first: Vec<(String, usize)> = names(&loads[0]);
        assert_eq!(first, [("raftring".to_owned(), 2), ("a".to_owned(), 1)]);
        assert_eq!(spread(&loads[0].programs[0].1, |r| Some(r.msgs_per_s)).map(|s| s.median), Some(2.5));
    }
}
