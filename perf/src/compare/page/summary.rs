//! The top of a page: the table and the histogram of the overview, and the plots of the sweep.

use super::plot::{Axis, Line, TIME, escape};
use super::{Names, draw, histogram, xs, ys};
use crate::compare::overview::{Row, Summary, title};
use crate::compare::sweep;

pub(super) fn render(summary: &Summary<'_>, names: &Names) -> String {
    let notes = escape(&summary.notes().join(" "))
        + " CPU is the time for each message, or the utilisation in % of one CPU.";
    let legend = names.legend(summary.programs.iter().map(|program| (*program, title(program))));
    format!(
        "<div class=\"summary\">{}</div>\n<p class=\"note\">{notes}</p>\n{legend}<div class=\"plots\">{}</div>\n",
        table(summary),
        plots(summary, names)
    )
}

fn table(summary: &Summary<'_>) -> String {
    let cells = |tag: &str, row: &Row| {
        let texts = row.cells.iter().flatten().chain(&row.verdicts);
        texts.map(|text| format!("<{tag}>{}</{tag}>", escape(text))).collect::<String>()
    };
    if summary.blocks().is_empty() {
        return String::new();
    }
    let head = summary.head();
    let columns = 1 + 2 * head.cells.len() + head.verdicts.len();
    let mut html = format!("<table><tr><td></td>{}</tr>\n", cells("th", &head));
    for block in summary.blocks() {
        html += &format!("<tr><th colspan=\"{columns}\">{}</th></tr>\n", escape(&block.title));
        for row in block.rows {
            let cells = cells("td", &row);
            html += &format!("<tr><th scope=\"row\">{}</th>{cells}</tr>\n", escape(&row.label));
        }
    }
    html + "</table>"
}

fn plots(summary: &Summary<'_>, names: &Names) -> String {
    let mut html = String::new();
    for panel in [sweep::P50, sweep::BUSY_P50, sweep::SAVED_P50, sweep::HIGHEST_RATE] {
        let line = |program: &&str| {
            let points = sweep::points(&summary.loads, program, panel);
            names.line(program, "", points.iter().map(|(x, y)| (*x, y.median)).collect())
        };
        let lines: Vec<Line> = summary.programs.iter().map(line).collect();
        let mut followers: Vec<f64> = xs(&lines).collect();
        followers.sort_by(f64::total_cmp);
        followers.dedup();
        if followers.len() < 2 {
            continue;
        }
        let x = Axis::log("followers", xs(&lines)).at(followers.into_iter());
        html += &draw(panel.0, &x, Axis::log(panel.1, ys(&lines)), &lines);
    }
    let (heading, runs) = summary.histogram();
    let lines =
        summary.programs.iter().zip(runs).map(|(program, runs)| names.line(program, "area", histogram(runs)));
    let lines: Vec<Line> = lines.collect();
    html + &draw(&heading, &Axis::log(TIME, xs(&lines)), Axis::linear("", ys(&lines)), &lines)
}
