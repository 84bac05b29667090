//! A page of results: plots and tables in one HTML file that needs nothing else.

pub mod plot;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

use anyhow::Result;

use super::overview;
use crate::cli::ReportArgs;
use crate::output::{self, Output};
use crate::results::report::OWN_NAME;
use crate::results::report::{self, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::Spread;
use plot::{Axis, Bar, Line, escape, short};

const STYLE: &str = include_str!("style.css");

/// The name of the baselines' loads, which are listed behind all others.
const FLOOR: &str = "floor";

type Figure = fn(&ResultLine) -> Option<f64>;

/// The columns of the tables: name and value.
const FIGURES: [(&str, Figure); 7] = [
    ("messages/s", |r| Some(r.msgs_per_s)),
    ("payload B/s", |r| Some(r.bytes_per_s)),
    ("CPU ns/message", |r| Some(r.cpu_ns_per_msg)),
    ("p50 us", |r| r.p50_us),
    ("p99 us", |r| r.p99_us),
    ("p99.9 us", |r| r.p999_us),
    ("dropped", |r| Some(r.dropped as f64)),
];

/// Makes a page of saved results.
///
/// # Errors
/// If they cannot be read, or the page cannot be written.
pub fn run(args: &ReportArgs) -> Result<()> {
    let reports = args.results.iter().map(|path| saved::read(path)).collect::<Result<Vec<_>>>()?.concat();
    write(&reports, args.title.as_deref(), &args.output)?;
    let mut out = Output::beside(Some(&args.output));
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
    loads.sort_by_key(|load| load.name.starts_with(FLOOR));
    let names = Names::of(&loads);
    let title = escape(title);
    let mut page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width\"><title>{title}</title>\
         <style>{STYLE}</style></head>\n<body><h1>{title}</h1>\n<p>Medians of all runs of a load; thin lines show the \
         range. Processor time is that of the whole process.</p>\n"
    );
    let origin: Vec<String> = overview::origin(reports).iter().map(|line| escape(line)).collect();
    page += &format!("<p>{}</p>\n", origin.join("<br>"));
    page += &by_followers(&loads, &names);
    for load in &loads {
        page += &section(load, &names);
    }
    page + "</body></html>\n"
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

    fn legend<'a>(&self, names: impl Iterator<Item = &'a String>) -> String {
        let entries = names.map(|name| {
            let class = plot::class(self.number(name));
            let sample =
                format!("<svg viewBox=\"0 0 24 8\"><path class=\"line {class}\" d=\"M0 4H24\"/></svg>");
            format!("<span>{sample}{}</span>", escape(name))
        });
        format!("<p class=\"legend\">{}</p>\n", entries.collect::<String>())
    }
}

/// One load: throughput, percentiles, and the figures of both.
fn section(load: &Load<'_>, names: &Names) -> String {
    let name = escape(&load.name);
    let bars: Vec<Bar> =
        load.programs.iter().filter_map(|(program, runs)| bar(program, runs, names)).collect();
    let mut html = format!("<section><h2><code>{name}</code></h2>\n<h3>Messages per second</h3>\n");
    html += &plot::bars(&format!("Messages per second of {}", load.name), &bars);
    html += &table(load);
    let curves: Vec<(&String, Curve)> = load
        .programs
        .iter()
        .map(|(program, runs)| (program, curve(runs)))
        .filter(|(_, curve)| !curve.is_empty())
        .collect();
    if !curves.is_empty() {
        html += &format!("<h3>{}</h3>\n", latency_of(&load.name));
        html += &names.legend(curves.iter().map(|(program, _)| *program));
        html += &percentiles(&load.name, &curves, names);
    }
    html + "</section>\n"
}

fn latency_of(load: &str) -> &'static str {
    match load.split(' ').next() {
        Some("load") => "Time until a quorum has answered",
        Some("rtt") => "Time of a round trip",
        _ => "Time from sending to processing",
    }
}

fn bar(program: &str, runs: &[&Report], names: &Names) -> Option<Bar> {
    let Spread { median, min, max } = saved::spread(runs, |r| Some(r.msgs_per_s))?;
    Some(Bar {
        program: names.number(program),
        text: format!("{program}: {}", short(median)),
        value: [median, min, max],
    })
}

fn table(load: &Load<'_>) -> String {
    let head = FIGURES.iter().map(|(name, _)| (*name).to_owned());
    let rows = load.programs.iter().map(|(program, runs)| {
        let cells = FIGURES.iter().map(|(_, figure)| saved::spread(runs, figure).map_or_else(none, show));
        (format!("{program}, {} runs", runs.len()), cells.collect())
    });
    details("program", head, rows)
}

fn show(Spread { median, min, max }: Spread) -> String {
    if min == max { short(median) } else { format!("{} [{}..{}]", short(median), short(min), short(max)) }
}

/// The cell of a figure that was not measured.
fn none() -> String {
    "-".to_owned()
}

/// A table that is folded until it is wanted. The first cell of a row is its name.
fn details(
    corner: &str,
    head: impl Iterator<Item = String>,
    rows: impl Iterator<Item = (String, Vec<String>)>,
) -> String {
    let head: String = head.map(|name| format!("<th scope=\"col\">{}</th>", escape(&name))).collect();
    let rows: String = rows
        .map(|(name, cells)| {
            let cells: String = cells.iter().map(|cell| format!("<td>{}</td>", escape(cell))).collect();
            format!("<tr><th scope=\"row\">{}</th>{cells}</tr>\n", escape(&name))
        })
        .collect();
    format!(
        "<details><summary>Figures</summary><div><table><tr><th scope=\"col\">{corner}</th>{head}</tr>\n{rows}</table>\
         </div></details>\n"
    )
}

/// The name of a percentile, and the median of all runs in microseconds.
type Curve = Vec<(String, f64)>;

fn curve(runs: &[&Report]) -> Curve {
    let names = runs.first().map_or(&[][..], |run| &run.percentiles_us);
    let at = |name: &String| {
        let of_run =
            |run: &&Report| run.percentiles_us.iter().find(|(other, _)| other == name).map(|(_, us)| *us);
        Some((name.clone(), Spread::of(runs.iter().filter_map(of_run).collect())?.median))
    };
    names.iter().filter_map(|(name, _)| at(name)).collect()
}

/// The place of a percentile on an axis with the same room for each further nine. The largest value has none.
fn nines(name: &str) -> Option<f64> {
    let percentile: f64 = name.strip_prefix('p')?.parse().ok()?;
    (percentile < 100.0).then(|| -(1.0 - percentile / 100.0).log10())
}

fn percentiles(load: &str, curves: &[(&String, Curve)], names: &Names) -> String {
    let points =
        |curve: &Curve| curve.iter().filter_map(|(name, us)| Some((nines(name)?, *us))).collect::<Vec<_>>();
    let lines: Vec<Line> = curves
        .iter()
        .map(|(program, curve)| Line { program: names.number(program), points: points(curve) })
        .collect();
    let ticks = ["p50", "p90", "p99", "p99.9", "p99.99"];
    let ticks = ticks.iter().filter_map(|name| Some((nines(name)?, (*name).to_owned()))).collect();
    let x = Axis::linear("percentile", std::iter::empty()).with_ticks(ticks);
    let y = Axis::log("us", lines.iter().flat_map(|line| line.points.iter().map(|(_, us)| *us)));
    let plot = plot::lines(&format!("Percentiles of the latency of {load} in microseconds"), &x, &y, &lines);
    let columns: Vec<&String> =
        curves.first().map_or(Vec::new(), |(_, curve)| curve.iter().map(|(name, _)| name).collect());
    let rows = curves.iter().map(|(program, curve)| {
        let cell = |name: &&String| {
            curve.iter().find(|(other, _)| other == *name).map_or_else(none, |(_, us)| short(*us))
        };
        ((*program).clone(), columns.iter().map(cell).collect())
    });
    format!(
        "<p class=\"unit\">us</p>\n{plot}{}",
        details("us", columns.iter().map(|name| (*name).clone()), rows)
    )
}

/// Plots of throughput and processor time for loads that differ only in their number of followers.
fn by_followers(loads: &[Load<'_>], names: &Names) -> String {
    let mut families: Vec<(String, Vec<&Load<'_>>)> = Vec::new();
    for load in loads.iter().filter(|load| !load.name.starts_with(FLOOR)) {
        let name = without_followers(&load.name);
        match families.iter_mut().find(|(known, _)| *known == name) {
            Some((_, members)) => members.push(load),
            None => families.push((name, vec![load])),
        }
    }
    let plots = families.iter().filter(|(_, members)| members.len() > 1);
    plots.map(|(name, members)| family(name, members, names)).collect()
}

/// The flags of a load without those for the number of followers.
fn without_followers(load: &str) -> String {
    let mut words = load.split(' ');
    let mut others = Vec::new();
    while let Some(word) = words.next() {
        if word == "--followers" {
            words.next();
        } else if !word.starts_with("--followers=") {
            others.push(word);
        }
    }
    others.join(" ")
}

fn family(name: &str, loads: &[&Load<'_>], names: &Names) -> String {
    let programs: BTreeSet<(bool, &String)> = loads
        .iter()
        .flat_map(|load| load.programs.iter().map(|(name, _)| (name != OWN_NAME, name)))
        .collect();
    let programs: Vec<&String> = programs.into_iter().map(|(_, name)| name).collect();
    let mut html = format!("<section><h2><code>{}</code> by number of followers</h2>\n", escape(name));
    html += &names.legend(programs.iter().copied());
    let figures: [(&str, Figure); 2] = [
        ("Messages per second", |r| Some(r.msgs_per_s)),
        ("CPU time per message in ns", |r| Some(r.cpu_ns_per_msg)),
    ];
    for (title, figure) in figures {
        let lines: Vec<Line> = programs
            .iter()
            .map(|program| Line { program: names.number(program), points: points(program, loads, figure) })
            .collect();
        let all = || lines.iter().flat_map(|line| &line.points);
        let mut counts: Vec<f64> = all().map(|(followers, _)| *followers).collect();
        counts.sort_by(f64::total_cmp);
        counts.dedup();
        let ticks = counts.iter().map(|count| (*count, count.to_string())).collect();
        let x = Axis::log("followers", counts.iter().copied()).with_ticks(ticks);
        let y = Axis::linear("", all().map(|(_, value)| *value));
        html += &format!(
            "<h3>{title}</h3>\n{}",
            plot::lines(&format!("{title} of {name} by followers"), &x, &y, &lines)
        );
        let rows = programs.iter().zip(&lines).map(|(program, line)| {
            let of = |count: &f64| {
                line.points
                    .iter()
                    .find(|(other, _)| other == count)
                    .map_or_else(none, |(_, value)| short(*value))
            };
            ((*program).clone(), counts.iter().map(of).collect())
        });
        html += &details("followers", counts.iter().map(f64::to_string), rows);
    }
    html + "</section>\n"
}

/// The medians of a program, in the order of the number of followers.
fn points(program: &str, loads: &[&Load<'_>], figure: Figure) -> Vec<(f64, f64)> {
    let point = |load: &&Load<'_>| {
        let (_, runs) = load.programs.iter().find(|(name, _)| name == program)?;
        Some((runs.first()?.result.followers as f64, saved::spread(runs, figure)?.median))
    };
    let mut points: Vec<_> = loads.iter().filter_map(point).collect();
    points.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    points
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved::tests::runs;

    #[test]
    fn a_page_stands_alone_and_escapes_what_users_typed() {
        let mut all = [
            runs("raftring", "push --followers 1", &[16_000_000, 17_000_000]),
            runs("<b>mine</b>", "push --followers 1", &[2_000_000]),
            runs("raftring", "push --followers 16", &[15_000_000]),
        ]
        .concat();
        all[3].result.followers = 16;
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
        assert!(page.contains("<code>push</code> by number of followers"));
        assert!(page.contains("16.5 M [16 M..17 M]"), "{page}");
        // Each plot has a table: two of the family, and two of each load.
        assert_eq!([page.matches("role=\"img\"").count(), page.matches("<table>").count()], [6, 6]);
    }

    #[test]
    fn loads_differ_only_in_followers() {
        let names =
            ["push --followers 3 --tls", "push --tls --followers=16", "push --tls"].map(without_followers);
        assert_eq!(names, ["push --tls"; 3]);
    }

    #[test]
    fn each_nine_has_the_same_room() {
        assert_eq!((nines("max"), nines("p100")), (None, None));
        let step = |a, b| nines(b).expect("a percentile") - nines(a).expect("a percentile");
        assert!((step("p90", "p99") - step("p99", "p99.9")).abs() < 1e-9);
    }
}
