//! A page of results: plots and tables in one HTML file that needs nothing else.

pub mod plot;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;

use anyhow::Result;

use super::figures::{self, median_run};
use super::overview::Summary;
use super::{cores, suite, sweep};
use crate::cli::ReportArgs;
use crate::output::{self, Output};
use crate::results::ratio::RATIO_NOTE;
use crate::results::report::{self, BUCKETS_PER_DOUBLING, Interval, OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::Spread;
use crate::results::table::escape;
use crate::rivals;
use plot::{Axis, Bar, Line, Points, TIME};

const STYLE: &str = include_str!("style.css");

/// The name of the baselines' loads, which are listed behind all others.
const FLOOR: &str = "floor";

const SATURATED: &str = "--rate max";

/// A family of fewer loads has no plots of its own.
const FAMILY_MIN: usize = 3;

/// A plotted figure: its name, its unit, and its value.
type Figure = (&'static str, &'static str, fn(&ResultLine) -> Option<f64>);

const MESSAGES: Figure = ("Messages/s", "", |r| Some(r.msgs_per_s));
const ANSWERED: Figure = ("Proposals/s acked", "", sweep::acked);
const CPU: Figure = ("CPU time per message", TIME, |r| Some(r.all_cpu_ns_per_msg()));
const P50: Figure = ("Latency, p50", TIME, sweep::p50);
const P99: Figure = ("Latency, p99", TIME, sweep::p99);

/// Loads that differ only in one flag: its name, its value, and the figures that are plotted against it.
type Family = (Figure, &'static [Figure]);

const FAMILIES: [Family; 2] = [
    (("rate", "proposals/s", |r| Some(r.proposals?.rate)), &[P50, P99, ANSWERED, CPU]),
    (("followers", "followers", |r| Some(r.followers as f64)), &[MESSAGES, CPU]),
];

/// Makes a page of saved results.
///
/// # Errors
/// If they cannot be read, or the page cannot be written.
pub fn run(args: &ReportArgs) -> Result<()> {
    let reports = args.results.iter().map(|path| saved::read(path)).collect::<Result<Vec<_>>>()?.concat();
    write(&reports, args.title.as_deref(), &args.output)?;
    let mut out = Output::beside(Some(&args.output));
    saved::missing_runs(&reports).iter().try_for_each(|line| writeln!(out, "{line}"))?;
    saved::mixed_meters(&reports).iter().try_for_each(|line| writeln!(out, "{line}"))?;
    print_place(&mut out, &args.output)?;
    out.end()
}

/// Writes the page.
///
/// # Errors
/// If the file cannot be written.
pub fn write(reports: &[Report], title: Option<&str>, path: &Path) -> Result<()> {
    report::write(path, render(reports, title.unwrap_or("raftring-perf")).as_bytes())
}

/// Prints where the page is.
///
/// # Errors
/// If `out` fails.
pub fn print_place(out: &mut impl Write, path: &Path) -> Result<()> {
    if !output::is_standard(path) {
        let here = std::env::current_dir().unwrap_or_default();
        writeln!(out, "wrote {}: open it in a browser", path.strip_prefix(here).unwrap_or(path).display())?;
    }
    Ok(())
}

fn render(reports: &[Report], title: &str) -> String {
    let mut loads = saved::by_load(reports);
    let all = Vec::from_iter(loads.iter().map(|load| load.name.clone()));
    loads.retain(|load| !suite::is_cost_probe(&load.name, all.iter().map(String::as_str)));
    loads.sort_by_key(|load| load.name.starts_with(FLOOR));
    let names = Names::of(&loads);
    let title = escape(title);
    let mut page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\
         <style>{STYLE}</style></head>\n<body><h1>{title}</h1>\n"
    );
    let hosts: BTreeSet<&str> = reports.iter().filter_map(|run| Some(&*run.origin.as_ref()?.host)).collect();
    let origin = hosts.iter().map(|host| format!("Host: {host}")).chain(saved::origin(reports));
    let origin = origin.chain(rivals::notes(reports.iter().map(Report::program)));
    page += &format!("<p>{}</p>\n", origin.map(|line| escape(&line)).collect::<Vec<_>>().join("<br>"));
    page += &warnings(&saved::missing_runs(reports));
    page += &warnings(saved::mixed_meters(reports).as_slice());
    if let Some(summary) = Summary::of_saved(reports) {
        page += &summary::render(&summary, &names);
        page += "<h2>All loads</h2>\n";
    }
    page += &format!(
        "<p class=\"note\">Medians of all runs of a load; the line on a bar is their range. Check the ratios under \
         \"Figures and flags\" before you compare two curves. {RATIO_NOTE} Histograms have all runs, plots over time the one \
         with the median p50. CPU time is that of all members.</p>\n"
    );
    page += &speed_ups(&loads, &names);
    for family in FAMILIES {
        page += &families(&loads, family, &names);
    }
    for load in &loads {
        page += &section(load, &names);
    }
    page + "</body></html>\n"
}

fn warnings(lines: &[String]) -> String {
    lines.iter().map(|line| format!("<p class=\"warning\">{}</p>\n", escape(line))).collect()
}

/// All programs, whose places decide their colours: raftring first, baselines last.
struct Names(Vec<String>);

impl Names {
    fn of(loads: &[Load<'_>]) -> Self {
        let each = loads.iter().flat_map(|load| {
            let is_floor = load.name.starts_with(FLOOR);
            load.programs.iter().map(move |(name, _)| (is_floor, name != OWN_NAME, name.clone()))
        });
        let mut names = Vec::new();
        for (_, _, name) in each.collect::<BTreeSet<_>>() {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        Self(names)
    }

    fn number(&self, name: &str) -> usize {
        self.0.iter().position(|known| known == name).unwrap_or_default()
    }

    fn line(&self, program: &str, style: &'static str, points: Points) -> Line {
        Line { program: self.number(program), style, points }
    }

    /// Takes the name of each program, and the text to show for it.
    fn legend<'a>(&self, names: impl Iterator<Item = (&'a str, &'a str)>) -> String {
        let entries = names.map(|(name, text)| {
            let class = plot::class(self.number(name));
            let sample =
                format!("<svg viewBox=\"0 0 24 8\"><path class=\"line {class}\" d=\"M0 4H24\"/></svg>");
            format!("<span>{sample}{}</span>", escape(text))
        });
        format!("<p class=\"legend\">{}</p>\n", entries.collect::<String>())
    }
}

/// One load: its main figures, the distribution of its latencies, and what happened when.
fn section(load: &Load<'_>, names: &Names) -> String {
    let (figures, latency) = match load.name.split(' ').next() {
        Some("load") if load.name.contains(SATURATED) => {
            ([ANSWERED, CPU], "in a full window, so it only reflects the window")
        }
        Some("load") => ([P50, CPU], "until a quorum has acked"),
        Some("engine") => ([MESSAGES, P50], "of a request"),
        Some("rtt") => ([P50, MESSAGES], "of a round trip"),
        Some(FLOOR) => ([MESSAGES, P50], "over bare sockets"),
        _ => ([MESSAGES, CPU], "from sending to processing"),
    };
    let mut html = format!("<section><h2><code>{}</code></h2>\n", escape(&load.name));
    html += &format!("<p class=\"note\">Latency is the time {latency}.</p>\n");
    html += &warnings(&load.warnings());
    html += &names.legend(load.programs.iter().map(|(name, _)| (&**name, &**name)));
    html += "<div class=\"plots\">";
    html.extend(figures.map(|figure| bars(load, figure, names)));
    let of = |style, points: &dyn Fn(&[&Report]) -> Points| {
        let lines = load.programs.iter().map(|(program, runs)| names.line(program, style, points(runs)));
        lines.filter(|line| !line.points.is_empty()).collect::<Vec<_>>()
    };
    let lines = of("area", &histogram);
    html += &draw(
        "Histogram of the latency, % of samples",
        &Axis::log(TIME, xs(&lines)),
        Axis::linear("", ys(&lines)),
        &lines,
    );
    let lines = of("", &percentiles);
    let ticks = ["p50", "p90", "p99", "p99.9", "p99.99"]
        .iter()
        .filter_map(|name| Some((nines(name)?, (*name).to_owned())));
    let x = Axis::linear("", xs(&lines)).with_ticks(ticks.collect());
    html += &draw("Latency by percentile", &x, Axis::log(TIME, ys(&lines)), &lines);
    let mut lines = of("", &|runs| over_time(runs, |interval| interval.p50_us.map(ns)));
    lines.extend(of("thin", &|runs| over_time(runs, |interval| interval.max_us.map(ns))));
    let time = Axis::linear("time in s", xs(&lines));
    html += &draw("Latency: p50, maximum dotted", &time, Axis::log(TIME, ys(&lines)), &lines);
    let lines = of("", &|runs| over_time(runs, |interval| Some(interval.msgs_per_s)));
    html += &draw("Messages/s", &time, Axis::linear("", ys(&lines)), &lines);
    html + "</div>" + &details(load) + "</section>\n"
}

fn ns(us: f64) -> f64 {
    us * 1e3
}

fn xs(lines: &[Line]) -> impl Iterator<Item = f64> + Clone {
    lines.iter().flat_map(|line| &line.points).map(|(x, _)| *x)
}

fn ys(lines: &[Line]) -> impl Iterator<Item = f64> + Clone {
    lines.iter().flat_map(|line| &line.points).map(|(_, y)| *y)
}

/// A plot, unless the results have nothing for it.
fn draw(title: &str, x: &Axis, y: Axis, lines: &[Line]) -> String {
    if xs(lines).next().is_none() { String::new() } else { plot::lines(title, x, &y, lines) }
}

fn bars(load: &Load<'_>, (title, unit, figure): Figure, names: &Names) -> String {
    let bar = |(program, runs): &(String, Vec<&Report>)| {
        let Spread { median, min, max, .. } = saved::spread(runs, figure)?;
        Some(Bar {
            program: names.number(program),
            text: format!("{program}: {}", plot::value(median, unit == TIME)),
            value: [median, min, max],
        })
    };
    let bars: Vec<Bar> = load.programs.iter().filter_map(bar).collect();
    if bars.is_empty() { String::new() } else { plot::bars(title, unit, &bars) }
}

/// The outline of the buckets of all runs.
fn histogram(runs: &[&Report]) -> Points {
    let mut counts: BTreeMap<i32, f64> = BTreeMap::new();
    for (us, count) in runs.iter().flat_map(|run| &run.histogram_us) {
        *counts.entry((us.max(1.0).log2() * BUCKETS_PER_DOUBLING).round() as i32).or_default() +=
            *count as f64;
    }
    let all = counts.values().sum::<f64>().max(1.0);
    let mut points = Points::new();
    for (&bucket, count) in &counts {
        let [from, to] =
            [bucket - 1, bucket].map(|bucket| ns((f64::from(bucket) / BUCKETS_PER_DOUBLING).exp2()));
        // The outline returns to zero only beside empty buckets.
        points.extend((!counts.contains_key(&(bucket - 1))).then_some((from, 0.0)));
        points.extend([from, to].map(|bound| (bound, 100.0 * count / all)));
        points.extend((!counts.contains_key(&(bucket + 1))).then_some((to, 0.0)));
    }
    points
}

/// The median of each percentile over the runs that have it.
fn percentiles(runs: &[&Report]) -> Points {
    let at = |(name, _): &(String, f64)| {
        let same = runs.iter().flat_map(|run| &run.percentiles_us).filter(|(other, _)| other == name);
        Some((nines(name)?, Spread::of(same.map(|(_, us)| ns(*us)).collect())?.median))
    };
    median_run(runs).percentiles_us.iter().filter_map(at).collect()
}

/// The place of a percentile on an axis with the same room for each further nine. The largest value has none.
fn nines(name: &str) -> Option<f64> {
    let percentile: f64 = name.strip_prefix('p')?.parse().ok()?;
    (percentile < 100.0).then(|| -(1.0 - percentile / 100.0).log10())
}

/// A figure in the middle of each interval of the median run; nothing if the run is one interval.
fn over_time(runs: &[&Report], figure: fn(&Interval) -> Option<f64>) -> Points {
    let intervals = &median_run(runs).intervals;
    let starts = [0.0].into_iter().chain(intervals.iter().map(|interval| interval.end_s));
    let point =
        |(interval, start): (&Interval, f64)| Some((interval.end_s.midpoint(start), figure(interval)?));
    intervals.iter().zip(starts).filter(|_| intervals.len() > 1).filter_map(point).collect()
}

/// The figures and flags of a load, in a table that is folded until it is wanted.
fn details(load: &Load<'_>) -> String {
    let table = figures::of(load).table();
    let mut html = format!("<details><summary>Figures and flags</summary><div>{}</div>", table.html());
    for (program, runs) in &load.programs {
        let flags = runs[0].origin.as_ref().map_or("", |origin| &origin.flags);
        let note = format!("{program} (runs: {}) {flags}", runs.len());
        html += &format!("<p class=\"note\"><code>{}</code></p>", escape(&note));
    }
    html + "</details>\n"
}

/// Plots for each set of loads that differ only in the flag of `family`.
fn families(loads: &[Load<'_>], family: Family, names: &Names) -> String {
    let ((flag, unit, across), figures) = family;
    let mut sets: BTreeMap<String, Vec<(f64, &Load<'_>)>> = BTreeMap::new();
    let has_place =
        |load: &&Load<'_>| !(load.name.starts_with(FLOOR) || flag == "rate" && load.name.contains(SATURATED));
    for load in loads.iter().filter(has_place) {
        let Some(x) = saved::median(&load.programs[0].1, across) else { continue };
        sets.entry(without(flag, &load.name)).or_default().push((x, load));
    }
    let mut html = String::new();
    for (name, mut set) in sets.into_iter().filter(|(_, set)| set.len() >= FAMILY_MIN) {
        set.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        let programs =
            || names.0.iter().filter(|name| set.iter().any(|(_, load)| !load.runs(name).is_empty()));
        html += &format!("<section><h2><code>{}</code> by {flag}</h2>\n", escape(&name));
        html += &(names.legend(programs().map(|name| (&**name, &**name))) + "<div class=\"plots\">");
        let values = set.iter().map(|(x, _)| *x);
        let x = Axis::log(unit, values.clone()).at(values);
        // At a given rate, the messages only follow from the followers.
        let is_paced = flag == "followers" && name.starts_with("load") && !name.contains(SATURATED);
        for (title, unit, figure) in if is_paced { &[P50, P99, CPU] } else { figures } {
            let line = |program: &String| {
                let points =
                    set.iter().filter_map(|(x, load)| Some((*x, saved::median(load.runs(program), figure)?)));
                names.line(program, "", points.collect())
            };
            let lines: Vec<Line> = programs().map(line).collect();
            // Both sides of a knee differ by orders of magnitude.
            let y = if flag == "rate" { Axis::log(unit, ys(&lines)) } else { Axis::linear(unit, ys(&lines)) };
            html += &draw(title, &x, y, &lines);
        }
        html += "</div></section>\n";
    }
    html
}

/// Plots of the speed-up by the leader's cores, beside a linear one.
fn speed_ups(loads: &[Load<'_>], names: &Names) -> String {
    let mut html = String::new();
    for (name, steps) in cores::series(loads) {
        let line = |style, y: &dyn Fn(&cores::Step<'_>) -> Option<f64>| {
            names.line(
                OWN_NAME,
                style,
                steps.iter().filter_map(|step| Some((step.cores as f64, y(step)?))).collect(),
            )
        };
        let speed_up =
            [line("", &|step| Some(step.speed_up?.0.median)), line("thin", &|step| Some(step.cores as f64))];
        let rate = [line("", &|step| saved::median(step.runs, sweep::acked))];
        let x = Axis::linear("cores of the leader", xs(&rate)).at(steps.iter().map(|step| step.cores as f64));
        html += &format!(
            "<section><h2><code>{}</code> by the leader's cores</h2>\n<div class=\"plots\">",
            escape(name)
        );
        html += &draw("Speed-up; the dotted line is linear", &x, Axis::linear("", ys(&speed_up)), &speed_up);
        html += &draw(ANSWERED.0, &x, Axis::linear("", ys(&rate)), &rate);
        html += &format!("</div><p class=\"note\">{}</p></section>\n", cores::NOTE);
    }
    html
}

/// The flags of a load without one of them and its value.
fn without(flag: &str, load: &str) -> String {
    let mut words = load.split(' ');
    let mut others = Vec::new();
    while let Some(word) = words.next() {
        match word.strip_prefix("--").and_then(|name| name.strip_prefix(flag)) {
            Some("") => drop(words.next()),
            Some(value) if value.starts_with('=') => {}
            _ => others.push(word),
        }
    }
    others.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::origin::Origin;
    use crate::results::saved::tests::runs;

    #[test]
    fn a_page_stands_alone_and_escapes_what_users_typed() {
        let mut all = [
            runs("raftring", "push --followers 1", &[16_000_000, 17_000_000]),
            runs("<b>mine</b>", "push --followers 1", &[2_000_000]),
            runs("raftring", "push --followers 16", &[15_000_000]),
            runs("raftring", "push --followers 64", &[14_000_000]),
        ]
        .concat();
        all[3].result.followers = 16;
        all[4].result.followers = 64;
        all[2].origin = Some(Origin { host: "<b>".into(), flags: "<b>".into(), ..Default::default() });
        all[2].histogram_us = vec![(64.0, 1)];
        let interval = Interval {
            end_s: 1.0,
            msgs_per_s: 0.0,
            samples: 1,
            p50_us: None,
            p99_us: None,
            max_us: Some(5.0),
        };
        all[2].intervals = vec![interval, Interval { end_s: 2.0, ..interval }];
        let page = render(&all, "a < b & c");
        assert!(
            page.contains("<title>a &lt; b &amp; c</title>") && page.contains("&lt;b&gt;mine&lt;/b&gt;: 2 M")
        );
        assert!(
            !page.contains("<b>")
                && !page.contains("http")
                && !page.contains("<script")
                && !page.contains("NaN")
        );
        assert!(page.contains("<code>push</code> by followers"));
        assert!(page.contains("16500 [16000..17000]"), "{page}");
        // Only one load has a histogram and intervals.
        assert_eq!([">Histogram", ">time in s", "<table>"].map(|part| page.matches(part).count()), [1, 2, 3]);
    }

    #[test]
    fn a_page_of_an_overview_begins_with_its_table_and_plots() {
        let page = render(&crate::compare::overview::tests::overview("<b>"), "overview");
        let (top, _) = page.split_once("<section>").expect("each load has a section");
        let row =
            "63 followers, owned</th><td>200 k</td><td>3.80 us</td><td>100 k</td><td>3.80 us</td><td>2.00 [";
        assert!(top.contains(row) && top.contains(">&lt;b&gt;</th><th scope=\"col\">CPU</th>"), "{top}");
        // Three points of two programs in two plots, and a histogram.
        assert_eq!(["<figure", "<circle", " area\""].map(|part| top.matches(part).count()), [3, 12, 2]);
        assert!(!page.contains("<b>") && !page.contains("NaN"));
        assert!(!page.contains("--rate 200<") && !page.contains("by rate"), "it has no probes");
    }

    #[test]
    fn a_histogram_adds_the_runs_and_is_zero_between_buckets() {
        let mut all = runs("raftring", "rtt", &[1, 1]);
        all[0].histogram_us = vec![(2.0, 1), (8.0, 1)];
        all[1].histogram_us = vec![(2.0, 2)];
        let points = histogram(&[&all[0], &all[1]]);
        assert_eq!(
            (&points[2..4], &points[6..]),
            (&[(2e3, 75.0), (2e3, 0.0)][..], &[(8e3, 25.0), (8e3, 0.0)][..])
        );
    }

    #[test]
    fn loads_differ_only_in_followers() {
        let names = ["push --followers 3 --tls", "push --tls --followers=16", "push --tls"]
            .map(|load| without("followers", load));
        assert_eq!(names, ["push --tls"; 3]);
    }

    #[test]
    fn each_nine_has_the_same_room() {
        assert_eq!((nines("max"), nines("p100")), (None, None));
        let step = |a, b| nines(b).expect("a percentile") - nines(a).expect("a percentile");
        assert!((step("p90", "p99") - step("p99", "p99.9")).abs() < 1e-9);
    }
}
