//! Quorum latency and the highest sustained rate against the number of followers, as a table and as an SVG.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::Result;

use super::page::plot::{self, Axis, TIME};
use super::suite::{SATURATING_RATE, SINGLE_RATE};
use crate::results::measurements::or_dash;
use crate::results::ratio::{RATIO_NOTE, Ratio, digits};
use crate::results::report::Report;
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::Spread;
use crate::results::table::{Table, escape};

pub(super) const FOLLOWERS: [usize; 8] = [3, 7, 15, 31, 63, 127, 255, 511];

/// The rate of a mostly idle leader. The leader and the followers together take about this much.
pub(crate) const IDLE: &str = "0.5cpu";

/// The rate of a busy leader. The baseline sustains it because several proposals share each write.
pub(crate) const BUSY: &str = "5cpu";

/// Saved results of releases before 0.8 have their latencies at this rate.
pub(super) const SHARE: &str = "5%";

/// A figure: its title, its unit, the rate of the runs that have it, and its value.
pub(super) type Panel = (&'static str, &'static str, &'static str, fn(&ResultLine) -> Option<f64>);

pub(super) const P50: Panel = ("Quorum latency when idle, p50", TIME, IDLE, p50);
pub(super) const BUSY_P50: Panel = ("Quorum latency when busy, p50", TIME, BUSY, p50);
pub(super) const SAVED_P50: Panel = ("Quorum latency, p50", TIME, SHARE, p50);
const P99: Panel = ("Quorum latency when idle, p99", TIME, IDLE, p99);
pub(super) const HIGHEST_RATE: Panel = ("Highest sustained proposals/s", "", SATURATING_RATE, acked);

const CPU: Panel = ("CPU time per message at the highest rate", TIME, SATURATING_RATE, cpu);

const PANELS: [Panel; 7] = [
    P50,
    P99,
    ("Utilisation when idle, % of one CPU", "", IDLE, utilisation),
    BUSY_P50,
    ("Utilisation when busy, % of one CPU", "", BUSY, utilisation),
    HIGHEST_RATE,
    CPU,
];

/// A p99 varies too much between rounds for a plot. The table marks where it ranks nothing.
const PLOTTED: [Panel; 3] = [HIGHEST_RATE, BUSY_P50, P50];

/// The explanation of [`mark`].
pub(super) const DISTURBED_NOTE: &str = "* has runs that the machine has disturbed.";

/// The figures of a program, by the number of followers.
pub(super) type Points = Vec<(f64, Spread)>;

const COLOURS: [&str; 4] = ["#0067b0", "#c44e00", "#00805a", "#a8457f"];

/// The size of a plot without its labels, and the distance from one to the next, in pixels.
const WIDTH: f64 = 232.0;
const HEIGHT: f64 = 240.0;
const STEP: f64 = 304.0;

/// The loads of a sweep for one number of followers.
pub(super) fn loads(followers: usize) -> [String; 4] {
    [SATURATING_RATE, SINGLE_RATE, IDLE, BUSY].map(|rate| load(followers, rate))
}

/// The numbers of followers that have loads of a sweep, in ascending order.
pub(super) fn counts(loads: &[Load<'_>]) -> Vec<usize> {
    let count = |it: &Load<'_>| {
        let (count, rate) = it.name.strip_prefix("load --followers ")?.split_once(" --rate ")?;
        count.parse().ok().filter(|_| [SATURATING_RATE, IDLE, BUSY, SHARE].contains(&rate))
    };
    BTreeSet::from_iter(loads.iter().filter_map(count)).into_iter().collect()
}

/// The CPU time of all members, in percent of one CPU.
pub(super) fn utilisation(result: &ResultLine) -> Option<f64> {
    Some((result.all_cpu_ns_per_msg() * result.msgs_per_s / 1e7).round())
}

/// In nanoseconds.
pub(super) fn p50(result: &ResultLine) -> Option<f64> {
    Some(result.p50_us? * 1e3)
}

/// In nanoseconds.
pub(super) fn p99(result: &ResultLine) -> Option<f64> {
    Some(result.p99_us? * 1e3)
}

/// In nanoseconds for each message.
pub(super) fn cpu(result: &ResultLine) -> Option<f64> {
    Some(result.all_cpu_ns_per_msg())
}

/// Proposals per second that a quorum has acked.
pub(super) fn acked(result: &ResultLine) -> Option<f64> {
    Some(result.proposals?.proposals_per_s)
}

pub(crate) fn load(followers: usize, rate: &str) -> String {
    format!("load --followers {followers} --rate {rate}")
}

/// The median of a figure with its unit, as text.
pub(super) fn cell(runs: &[&Report], (unit, figure): (&str, fn(&ResultLine) -> Option<f64>)) -> String {
    or_dash(saved::median(runs, figure).map(|median| plot::value(median, unit == TIME)))
}

/// What follows a figure of these runs.
pub(super) fn mark(runs: &[&Report]) -> &'static str {
    if runs.iter().any(|run| run.is_disturbed()) { "*" } else { "" }
}

fn runs_of<'a, 'r>(loads: &'a [Load<'r>], program: &str, followers: usize, rate: &str) -> &'a [&'r Report] {
    loads.iter().find(|it| it.name == load(followers, rate)).map_or(&[], |load| load.runs(program))
}

pub(super) fn points(loads: &[Load<'_>], program: &str, (_, _, rate, figure): Panel) -> Points {
    let point = |followers| {
        Some((followers as f64, saved::spread(runs_of(loads, program, followers, rate), figure)?))
    };
    counts(loads).into_iter().filter_map(point).collect()
}

/// The meaning of the rates, and where the members are.
pub(super) fn note(loads: &[Load<'_>], baseline: &str) -> String {
    let mut runs = loads.iter().flat_map(|load| &load.programs).flat_map(|(_, runs)| runs);
    let is_remote = runs.any(|run| run.result.remote_cpu_ns_per_msg.is_some());
    let place = if is_remote { "Followers are remote" } else { "One process, loopback" };
    format!("Idle: {baseline} takes half a CPU. Busy: ten times that rate. {place}, no disk.")
}

/// Prints a block of rows for each figure, with the ratios of the first program to the others, and then the rates at which the
/// latencies were measured.
pub fn print(out: &mut impl Write, reports: &[Report], programs: &[&str], baseline: &str) -> Result<()> {
    let loads = saved::by_load(reports);
    let counts = counts(&loads);
    let mut table = Table::new("followers", &counts);
    let offered: Panel = ("Proposals/s when idle", "", IDLE, |r| Some(r.proposals?.rate));
    for ((title, unit, rate, figure), programs) in
        PANELS.map(|panel| (panel, programs)).into_iter().chain([(offered, &[baseline][..])])
    {
        table.push_heading(title);
        let loads = &loads;
        let of = |program| counts.iter().map(move |&followers| runs_of(loads, program, followers, rate));
        for program in programs {
            table.push(program, of(program).map(|runs| cell(runs, (unit, figure)) + mark(runs)));
        }
        for other in programs.iter().skip(1) {
            let ratios = of(programs[0]).zip(of(other)).map(|(own, other)| saved::ratio(own, other, figure));
            let median = |ratio: Ratio| {
                format!("{}{} x", if ratio.is_ranked() { "" } else { "~" }, digits(ratio.0.median))
            };
            table.push(
                format!("{} / {other}", programs[0]),
                ratios.clone().map(|ratio| or_dash(ratio.map(median))),
            );
            table.push("", ratios.map(|ratio| ratio.map_or(String::new(), Ratio::range)));
        }
    }
    writeln!(out, "\n{table}")?;
    writeln!(out, "{RATIO_NOTE}\n~ is unclear. {DISTURBED_NOTE} - has too few samples.")?;
    Ok(writeln!(out, "{}", note(&loads, baseline))?)
}

/// The plots as an SVG file without a style sheet, which any viewer can show.
#[must_use]
pub fn svg(reports: &[Report], programs: &[&str], baseline: &str) -> String {
    let loads = saved::by_load(reports);
    let mut svg =
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 920 390\" font-family=\"sans-serif\" \
                   font-size=\"13\" fill=\"#333\">\n<rect width=\"920\" height=\"390\" fill=\"#fff\"/>\n"
            .to_owned();
    for (number, panel) in PLOTTED.into_iter().enumerate() {
        let lines: Vec<Points> = programs.iter().map(|program| points(&loads, program, panel)).collect();
        let left = 62.0 + STEP * number as f64;
        svg += &format!(
            "<g transform=\"translate({left} 40)\">\n{}</g>\n",
            draw(panel, &counts(&loads), &lines)
        );
    }
    for (number, (program, colour)) in programs.iter().zip(COLOURS.iter().cycle()).enumerate() {
        let left = 62 + 130 * number;
        svg += &format!("<path d=\"M{left} 346h22\" stroke=\"{colour}\" stroke-width=\"3\"/>");
        svg += &text(left as f64 + 28.0, 350.0, "start", program);
    }
    svg += &text(902.0, 350.0, "end", "Dots are medians, vertical lines the range of the rounds.");
    svg + &text(62.0, 374.0, "start", &note(&loads, baseline)) + "</svg>\n"
}

fn draw((title, unit, ..): Panel, counts: &[usize], lines: &[Points]) -> String {
    let followers = counts.iter().map(|&followers| followers as f64);
    let x = Axis::log("", followers.clone()).at(followers);
    let y = Axis::log(unit, lines.iter().flatten().flat_map(|(_, y)| [y.min, y.max]));
    let (across, down) = (|value| WIDTH * x.place(value), |value| HEIGHT * (1.0 - y.place(value)));
    let mut svg = format!("<text y=\"-16\" font-size=\"14\" font-weight=\"bold\">{title}</text>\n");
    for (value, label) in &x.ticks {
        svg += &format!("<path d=\"M{:.1} 0v{HEIGHT}\" stroke=\"#e3e5e8\"/>", across(*value));
        svg += &text(across(*value), HEIGHT + 18.0, "middle", label);
    }
    for (value, label) in &y.ticks {
        svg += &format!("<path d=\"M0 {:.1}h{WIDTH}\" stroke=\"#e3e5e8\"/>", down(*value));
        svg += &text(-8.0, down(*value) + 4.0, "end", label);
    }
    for (number, (points, colour)) in lines.iter().zip(COLOURS.iter().cycle()).enumerate() {
        // Side by side, so that ranges which overlap do not hide each other.
        let shift = 3.0 * (number as f64 - (lines.len() - 1) as f64 / 2.0);
        svg.extend(points.iter().map(|(x, y)| {
            let (x, from, to) = (across(*x) + shift, down(y.min), down(y.max));
            format!("<path d=\"M{x:.1} {from:.1}V{to:.1}\" stroke=\"{colour}\"/>\n")
        }));
        let places = points.iter().map(|(x, y)| (across(*x) + shift, down(y.median)));
        let path: String = places.clone().map(|(x, y)| format!("{x:.1},{y:.1} ")).collect();
        svg +=
            &format!("<polyline points=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n");
        svg.extend(
            places.map(|(x, y)| format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>\n")),
        );
    }
    svg + &text(WIDTH / 2.0, HEIGHT + 38.0, "middle", "followers")
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{}</text>\n", escape(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::origin::Origin;
    use crate::results::saved::tests::runs;

    #[test]
    fn a_point_is_the_median_of_all_runs_and_is_marked_if_one_was_disturbed() {
        let run = |followers, p50_us, others_percent| {
            let mut run = runs("<a>", &load(followers, IDLE), &[1]).remove(0);
            (run.result.p50_us, run.result.p99_us) = (Some(p50_us), None);
            Report {
                origin: Some(Origin { others_percent: Some(others_percent), ..Origin::default() }),
                ..run
            }
        };
        let reports = [run(3, 100.0, 0.0), run(3, 300.0, 52.0), run(7, 9e3, 91.0), run(63, 1500.0, 1.0)];
        let mut out = Vec::new();
        print(&mut out, &reports, &["<a>"], "<a>").expect("it fits into memory");
        let table = String::from_utf8(out).expect("it is text");
        let row: Vec<&str> = table.lines().nth(3).expect("the first row").split_whitespace().collect();
        assert_eq!(row.join(" "), "<a> 200 us* 9 ms* 1.50 ms");
        let svg = svg(&reports, &["<a>"], "<a>");
        assert!(svg.matches("<circle").count() == 3 && !svg.contains("<a>") && !svg.contains("NaN"), "{svg}");
    }

    #[test]
    fn a_ratio_is_marked_unless_one_program_wins_every_round() {
        let mut reports = Vec::new();
        for (program, p50s) in [("a", [1, 2, 3, 4, 5]), ("b", [2, 4, 6, 8, 20]), ("c", [2, 4, 6, 8, 4])] {
            for (mut run, p50) in runs(program, &load(3, IDLE), &[1; 5]).into_iter().zip(p50s) {
                run.result.p50_us = Some(f64::from(p50));
                reports.push(run);
            }
        }
        let mut out = Vec::new();
        print(&mut out, &reports, &["a", "b", "c"], "b").expect("it fits into memory");
        let table = String::from_utf8_lossy(&out).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(table.contains("a / b 0.50 x 0.25..0.50 a / c ~0.50 x 0.50..1.25"), "{table}");
    }
}
