//! The screen of a plain `perf/run.sh`: a row for each question, and one histogram.

use std::io::Write;

use anyhow::Result;

use super::page::plot::short;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved;
use crate::results::spread::{RUNS_MIN, Spread};

const COLUMNS: usize = 80;

/// Rows of the histogram. Each has twice the latency of the one before.
const BARS: usize = 5;

/// Medians that differ by less than this factor are not ranked: two series of one program differ as much.
const NOISE: f64 = 1.1;

/// The competitor of the overview, unless only others have run.
const PLAIN_TCP: &str = "tcp-tokio";

const PUSH: &str = "push";
const PUSH_4_KIB: &str = "push --entry-size 4096";
const RTT: &str = "rtt";
const QUORUM_3: &str = "load --followers 3 --rate 2000";
const QUORUM_15: &str = "load --followers 15 --rate 2000";
const QUORUM_63: &str = "load --followers 63 --rate 2000";

type Figure = fn(&ResultLine) -> Option<f64>;

/// What a row asks, the load that answers it, and the figure. Those with a unit are times.
const ROWS: [(&str, &str, Figure, &str); 9] = [
    ("messages/s, 64 bytes each", PUSH, |r| Some(r.msgs_per_s), ""),
    ("bytes/s, 4 KiB a message", PUSH_4_KIB, |r| Some(r.bytes_per_s), ""),
    ("round trip, p50", RTT, |r| r.p50_us, " us"),
    ("quorum, 3 followers, p50", QUORUM_3, |r| r.p50_us, " us"),
    ("                     p99", QUORUM_3, |r| r.p99_us, " us"),
    ("quorum, 15 followers, p50", QUORUM_15, |r| r.p50_us, " us"),
    ("                      p99", QUORUM_15, |r| r.p99_us, " us"),
    ("quorum, 63 followers, p50", QUORUM_63, |r| r.p50_us, " us"),
    ("                      p99", QUORUM_63, |r| r.p99_us, " us"),
];

/// The loads for raftring and its competitors.
#[must_use]
pub fn loads() -> [&'static str; 6] {
    [PUSH, PUSH_4_KIB, RTT, QUORUM_3, QUORUM_15, QUORUM_63]
}

/// The baselines of these loads on so many cores.
#[must_use]
pub fn floors(cores: usize) -> [String; 5] {
    let wait = if cores > 1 { "spin" } else { "park" };
    let quorum = |load: &str| load.replace("load", "floor --quorum");
    let plain = format!("floor --wait {wait}");
    [plain.clone(), plain + " --entry-size 4096", quorum(QUORUM_3), quorum(QUORUM_15), quorum(QUORUM_63)]
}

/// Prints where the results are from, and whether other programs have disturbed them.
pub fn print_origin(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    for line in saved::origin(reports) {
        writeln!(out, "{line:.COLUMNS$}")?;
    }
    Ok(())
}

/// Prints the table and the histogram.
pub fn print(out: &mut impl Write, reports: &[Report]) -> Result<()> {
    let is_rival = |run: &&Report| run.program() != OWN_NAME && run.result.implementation != "floor";
    let rivals = reports.iter().filter(is_rival).map(Report::program);
    let rival = rivals.min_by_key(|name| *name != PLAIN_TCP).unwrap_or(PLAIN_TCP);
    let (title, note) = match rival {
        PLAIN_TCP => ("plain TCP", "Plain TCP: prost on tokio. "),
        other => (other, ""),
    };
    writeln!(out, "{OWN_NAME:>36} {title:>10}{:>9}   raftring is", "floor")?;
    for (question, load, figure, unit) in ROWS {
        let own = runs(reports, load, OWN_NAME);
        let runs = [&own, &runs(reports, load, rival), &baseline(reports, own.first().copied())];
        let spreads = runs.map(|runs| saved::spread(runs, figure));
        let [own, rival, floor] = spreads.map(|spread| cell(spread.map(|spread| spread.median), unit));
        let verdict = spreads[0].zip(spreads[1]).map_or(String::new(), |(own, rival)| {
            if unit.is_empty() { verdict(own, rival) } else { verdict(rival, own) }
        });
        writeln!(
            out,
            "{}",
            format!("{question:<26}{own:>10} {rival:>10} {floor:>8}   {verdict}").trim_end()
        )?;
    }
    writeln!(out, "All members run in one process over loopback. Quorums at 2,000 proposals/s.")?;
    writeln!(out, "{note}Floor: bare sockets on CPUs that never sleep.")?;
    writeln!(out, "Medians of interleaved rounds, ranked only if their ranges do not overlap.\n")?;
    print_histogram(out, &runs(reports, QUORUM_3, OWN_NAME))
}

/// The rows that the first run of a load answers, to be shown while the others run.
#[must_use]
pub fn first_figures(load: &str, reports: &[Report]) -> Vec<String> {
    let rows = ROWS.iter().filter(|(_, of, ..)| *of == load);
    let first = |figure: &Figure| figure(&reports.first()?.result.reliable());
    rows.map(|(question, _, figure, unit)| format!("{question:<26}{:>10}", cell(first(figure), unit)))
        .collect()
}

fn cell(figure: Option<f64>, unit: &str) -> String {
    match figure {
        Some(rate) if unit.is_empty() => short(rate),
        Some(time) => format!("{time:.0}{unit}"),
        None => "-".to_owned(),
    }
}

fn runs<'a>(reports: &'a [Report], load: &str, program: &str) -> Vec<&'a Report> {
    let loads = saved::by_load(reports);
    loads.iter().find(|it| it.name == load).map_or(Vec::new(), |load| load.runs(program).to_vec())
}

/// The runs of plain sockets that have moved the same messages as `own`.
fn baseline<'a>(reports: &'a [Report], own: Option<&Report>) -> Vec<&'a Report> {
    let load = |r: &ResultLine| (r.mode.clone(), r.followers, r.entry_size);
    let own = own.map(|own| load(&own.result));
    let programs = saved::by_load(reports).into_iter().flat_map(|load| load.programs);
    programs
        .flat_map(|(_, runs)| runs)
        .filter(|run| run.result.implementation == "floor" && own == Some(load(&run.result)))
        .collect()
}

/// `dividend / divisor` is the speed of raftring, relative to the other program.
fn verdict(dividend: Spread, divisor: Spread) -> String {
    let is_apart = dividend.is_apart_from(divisor);
    match dividend.median / divisor.median {
        _ if dividend.runs.min(divisor.runs) < RUNS_MIN => "unranked: few rounds".to_owned(),
        speed if is_apart && speed >= NOISE => format!("{speed:.1} times as fast"),
        speed if is_apart && speed <= 1.0 / NOISE => format!("{:.1} times as slow", 1.0 / speed),
        _ => "within the noise".to_owned(),
    }
}

fn print_histogram(out: &mut impl Write, runs: &[&Report]) -> Result<()> {
    let buckets = || runs.iter().flat_map(|run| &run.histogram_us);
    let doublings = |us: f64| us.log2().ceil().max(0.0) as usize;
    let Some(first) = buckets().map(|(us, _)| doublings(*us)).min() else { return Ok(()) };
    let mut counts = [0; BARS];
    for (us, count) in buckets() {
        counts[(doublings(*us) - first).min(BARS - 1)] += count;
    }
    let all = counts.iter().sum::<u64>();
    writeln!(out, "Quorum latency of raftring with 3 followers, {all} proposals:")?;
    for (bar, count) in counts.into_iter().enumerate() {
        let (word, doublings) =
            if bar + 1 < BARS { ("up to", first + bar) } else { ("above", first + bar - 1) };
        let share = count as f64 / all as f64;
        let line = format!(
            "  {word} {:>6} us {:>5.1} % {}",
            1_u64 << doublings,
            share * 100.0,
            "#".repeat((share * 50.0).ceil() as usize)
        );
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::origin::Origin;
    use crate::results::saved::tests::runs;

    #[test]
    fn the_overview_fits_one_screen_and_judges_each_row() {
        let mut reports = Vec::new();
        for load in loads() {
            reports.extend(runs(OWN_NAME, load, &[20_000_000, 21_000_000, 90_000_000]));
            reports.extend(runs(PLAIN_TCP, load, &[5_000_000; 3]));
        }
        for report in &mut reports {
            report.histogram_us = vec![(54.0, 10), (64.0, 10), (76.0, 79), (1e6, 1)];
            report.origin =
                Some(Origin { cpu: "long ".repeat(20), others_percent: Some(60.0), ..Origin::default() });
            report.result.p99_us = Some(if report.program() == OWN_NAME { 300.0 } else { 200.0 });
        }
        let mut out = Vec::new();
        print_origin(&mut out, &reports)
            .and_then(|()| print(&mut out, &reports))
            .expect("it fits into memory");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.lines().count() < 24 && text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        let expected = [
            "took up to 60 % of the CPUs in 36 of 36 runs: measure again",
            "21 M        5 M        -   4.2 times as fast",
            "300 us     200 us        -   1.5 times as slow",
            "up to     64 us  20.0 % ##########\n",
            "above    512 us   1.0 % #\n",
        ];
        assert!(expected.iter().all(|part| text.contains(part)), "{text}");
    }

    #[test]
    fn a_p99_is_ranked_only_if_all_rounds_agree() {
        let verdict = |own: &[f64], rival: &[f64]| {
            let mut reports = Vec::new();
            for (program, p99s) in [(OWN_NAME, own), (PLAIN_TCP, rival)] {
                for &p99 in p99s {
                    let mut run = runs(program, QUORUM_3, &[1]).remove(0);
                    run.result.p99_us = Some(p99);
                    reports.push(run);
                }
            }
            let mut out = Vec::new();
            print(&mut out, &reports).expect("it fits into memory");
            let text = String::from_utf8(out).expect("it is text");
            let row = text.lines().find(|row| row.contains("p99")).expect("the row of 3 followers");
            row.rsplit("   ").next().expect("a last column").to_owned()
        };
        assert_eq!(verdict(&[90.0, 100.0, 110.0], &[190.0, 200.0, 210.0]), "2.0 times as fast");
        assert_eq!(verdict(&[90.0, 100.0, 195.0], &[190.0, 200.0, 210.0]), "within the noise");
        assert_eq!(verdict(&[190.0, 200.0, 210.0], &[90.0, 100.0, 195.0]), "within the noise");
        assert_eq!(verdict(&[100.0; 3], &[105.0; 3]), "within the noise");
        assert_eq!(verdict(&[100.0; 3], &[200.0; 2]), "unranked: few rounds");
    }
}
