//! The top of a page: the table and the histogram of the overview, and the plots of the sweep.

use super::plot::{Axis, Line, TIME};
use super::{Names, draw, histogram, xs, ys};
use crate::compare::overview::{Row, Summary};
use crate::compare::sweep;
use crate::results::table::escape;
use crate::rivals::title;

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
    if summary.blocks().is_empty() {
        return String::new();
    }
    summary.table("", |row: Row| row.cells.into_iter().flatten().chain(row.verdicts).collect()).html()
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
