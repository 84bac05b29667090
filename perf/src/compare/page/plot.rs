//! Plots as inline SVG. Colours are classes of the page's style sheet.
//!
//! Places across are percentages, so a plot takes any width while its text keeps its size. Labels of axes are in the margins.

pub use crate::quantity::{short, show as value};
use crate::results::table::escape;

/// The height of a plot of lines, in pixels.
const HEIGHT: f64 = 180.0;

/// The height of a bar with its text.
const ROW: f64 = 38.0;

/// Labels that are closer than this part of an axis would overlap on a telephone.
const TICK_GAP_MIN: f64 = 0.14;

/// A logarithmic axis that would have more ticks has only those at powers of ten.
const LOG_TICKS_MAX: usize = 6;

/// Lines with more points have no dots.
const DOTS_MAX: usize = 20;

/// Colours of the style sheet; further programs have the first ones again, with dashes.
pub const COLOURS: usize = 6;

/// The label of an axis of nanoseconds. Its ticks name their units.
pub const TIME: &str = "ns";

/// Like [`value`], without zeros after the point.
fn tick(at: f64, label: &str) -> (f64, String) {
    let text = value(at, label == TIME);
    let (number, unit) = text.split_at(text.find(' ').unwrap_or(text.len()));
    (at, number.parse::<f64>().unwrap_or(at).to_string() + unit)
}

/// An axis.
pub struct Axis {
    /// What it shows, or [`TIME`].
    label: &'static str,
    from: f64,
    to: f64,
    is_log: bool,
    /// Values and their labels.
    pub ticks: Vec<(f64, String)>,
}

impl Axis {
    /// A logarithmic axis for positive values, with ticks at 1, and 2 and 5 if there is room.
    #[must_use]
    pub fn log(label: &'static str, values: impl Iterator<Item = f64> + Clone) -> Self {
        let values = values.filter(|value| *value > 0.0).map(|value| value.clamp(1e-3, 1e12));
        let least = values.clone().reduce(f64::min).unwrap_or(1.0);
        let most = values.fold(least * 1.01, f64::max);
        let around = |steps: &[f64]| {
            let all: Vec<f64> = (-4..=13)
                .flat_map(|decade| steps.iter().map(move |step| step * 10_f64.powi(decade)))
                .collect();
            all[all.partition_point(|at| *at <= least) - 1..=all.partition_point(|at| *at < most)].to_vec()
        };
        let ticks = Some(around(&[1.0, 2.0, 5.0]))
            .filter(|ticks| ticks.len() <= LOG_TICKS_MAX)
            .unwrap_or_else(|| around(&[1.0]));
        Self { label, from: 1.0, to: 10.0, is_log: true, ticks: Vec::new() }.at(ticks.into_iter())
    }

    /// A linear axis from zero.
    #[must_use]
    pub fn linear(label: &'static str, values: impl Iterator<Item = f64>) -> Self {
        let most = values.reduce(f64::max).filter(|most| *most > 0.0).unwrap_or(1.0);
        let decade = 10_f64.powf((most / 4.0).log10().floor());
        let step =
            [1.0, 2.0, 5.0, 10.0].map(|step| step * decade).into_iter().find(|step| step * 5.0 >= most);
        let step = step.unwrap_or(most);
        let count = (most / step).ceil();
        let ticks = (0..=count as u32).map(|tick| f64::from(tick) * step).map(|at| tick(at, label)).collect();
        Self { label, from: 0.0, to: step * count, is_log: false, ticks }
    }

    /// The same axis with ticks at these values, from the first to the last.
    #[must_use]
    pub fn with_ticks(mut self, ticks: Vec<(f64, String)>) -> Self {
        if let [(first, _), .., (last, _)] = &ticks[..]
            && first < last
        {
            (self.from, self.to) = (*first, *last);
        }
        self.ticks.clear();
        for (at, text) in ticks {
            if self.ticks.last().is_none_or(|(last, _)| self.place(at) - self.place(*last) >= TICK_GAP_MIN) {
                self.ticks.push((at, text));
            }
        }
        self
    }

    /// The same axis with ticks at these values, which are in ascending order.
    #[must_use]
    pub fn at(self, values: impl Iterator<Item = f64>) -> Self {
        let ticks = values.map(|at| tick(at, self.label)).collect();
        self.with_ticks(ticks)
    }

    /// The place of a value, from 0 to 1.
    #[must_use]
    pub fn place(&self, value: f64) -> f64 {
        let scale = |value: f64| if self.is_log { value.max(self.from).log10() } else { value };
        ((scale(value) - scale(self.from)) / (scale(self.to) - scale(self.from))).clamp(0.0, 1.0)
    }

    /// Draws it below a plot of this height, with a line for each tick from `top` on.
    fn across(&self, top: f64, height: f64) -> String {
        let ticks = self.ticks.iter().map(|(value, text)| {
            let x = 100.0 * self.place(*value);
            format!(
                "<line class=\"grid\" x1=\"{x:.2}%\" x2=\"{x:.2}%\" y1=\"{top}\" y2=\"{height}\"/>\
                 <text class=\"x\" x=\"{x:.2}%\" y=\"{}\">{text}</text>",
                height + 17.0
            )
        });
        let label = if self.label == TIME { "" } else { self.label };
        ticks.collect::<String>()
            + &format!("<text class=\"x\" x=\"50%\" y=\"{}\">{label}</text>", height + 34.0)
    }
}

/// Values across and up.
pub type Points = Vec<(f64, f64)>;

/// A line of a program.
pub struct Line {
    /// The number of the program, which decides its colour.
    pub program: usize,
    /// A further class of the style sheet: `area`, `thin`, or none.
    pub style: &'static str,
    /// In the order of `x`.
    pub points: Points,
}

/// Draws lines.
#[must_use]
pub fn lines(title: &str, x: &Axis, y: &Axis, lines: &[Line]) -> String {
    let at_y = |value| HEIGHT * (1.0 - y.place(value));
    let mut svg = x.across(0.0, HEIGHT);
    for (value, text) in &y.ticks {
        let at = at_y(*value);
        svg += &format!(
            "<line class=\"grid\" x2=\"100%\" y1=\"{at:.1}\" y2=\"{at:.1}\"/><text class=\"y\" x=\"-7\" y=\"{:.1}\">{text}</text>",
            at + 4.0
        );
    }
    for Line { program, style, points } in lines {
        let class = class(*program);
        let places = points.iter().map(|(across, up)| (100.0 * x.place(*across), at_y(*up)));
        let path: String = places.clone().map(|(x, y)| format!("{x:.2},{y:.1} ")).collect();
        svg += &format!(
            "<svg viewBox=\"0 0 100 {HEIGHT}\" preserveAspectRatio=\"none\">\
             <polyline class=\"line {class} {style}\" points=\"{path}\"/></svg>"
        );
        for (x, y) in places.filter(|_| *style != "area" && points.len() <= DOTS_MAX) {
            svg += &format!("<circle class=\"{class} {style}\" cx=\"{x:.2}%\" cy=\"{y:.1}\" r=\"2.5\"/>");
        }
    }
    figure(title, "lines", HEIGHT, &svg)
}

/// A bar of a program, with the range of its runs.
pub struct Bar {
    /// The number of the program, which decides its colour.
    pub program: usize,
    /// What stands above it.
    pub text: String,
    /// The median, the least and the most.
    pub value: [f64; 3],
}

/// Draws horizontal bars on a scale from zero.
#[must_use]
pub fn bars(title: &str, unit: &'static str, bars: &[Bar]) -> String {
    let x = Axis::linear(unit, bars.iter().map(|bar| bar.value[2]));
    let height = ROW * bars.len() as f64 + 6.0;
    let mut svg = x.across(0.0, height);
    for (row, bar) in bars.iter().enumerate() {
        let [text, top, middle] = [15.0, 21.0, 28.0].map(|down| ROW * row as f64 + down);
        let [median, least, most] = bar.value.map(|value| 100.0 * x.place(value));
        svg += &format!(
            "<text class=\"name\" x=\"4\" y=\"{text}\">{}</text><rect class=\"{}\" y=\"{top}\" width=\"{median:.2}%\" height=\"14\"/>\
             <line class=\"range\" x1=\"{least:.2}%\" x2=\"{most:.2}%\" y1=\"{middle}\" y2=\"{middle}\"/>",
            escape(&bar.text),
            class(bar.program)
        );
    }
    figure(title, "bars", height, &svg)
}

/// The classes of a program's colour.
#[must_use]
pub fn class(program: usize) -> String {
    let dashes = if program < COLOURS { "" } else { " dashed" };
    format!("c{}{dashes}", program % COLOURS)
}

fn figure(title: &str, class: &str, height: f64, svg: &str) -> String {
    let title = escape(title);
    format!(
        "<figure class=\"{class}\"><figcaption>{title}</figcaption>\
         <div><svg height=\"{height}\" role=\"img\" aria-label=\"{title}\">{svg}</svg></div></figure>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let texts = [16_540_000.0, 480_000.0, 41_200.0, 2.534, 0.0, 100.0, 1e9].map(short);
        assert_eq!(texts, ["16.5 M", "480 k", "41.2 k", "2.53", "0", "100", "1 G"]);
        assert_eq!([1_500.0, 0.1 * 3.0, 100.0].map(|at| tick(at, "").1), ["1.5 k", "0.3", "100"]);
        assert_eq!([0.0, 225.0, 86_200.0, 2e9].map(|ns| value(ns, true)), ["0", "225 ns", "86.2 us", "2 s"]);
    }

    #[test]
    fn axes_hold_all_values() {
        let log = Axis::log("us", [12.0, 900.0].into_iter());
        assert_eq!((log.place(10.0), log.place(1000.0)), (0.0, 1.0));
        assert!((log.place(100.0) - 0.5).abs() < 1e-9 && log.ticks.len() == 3);
        let linear = Axis::linear("M/s", [3.0, 16.5].into_iter());
        assert_eq!((linear.place(0.0), linear.place(20.0), linear.ticks.len()), (0.0, 1.0, 5));
        // Nothing measured, or only zeros.
        for axis in [Axis::log("us", std::iter::empty()), Axis::linear("us", [0.0].into_iter())] {
            assert!(axis.place(0.0) == 0.0 && axis.ticks.len() < 30);
        }
    }

    #[test]
    fn users_text_is_escaped() {
        let svg = bars("a & b", "us", &[Bar { program: 7, text: "<script>\"'".to_owned(), value: [1.0; 3] }]);
        assert!(
            svg.contains("a &amp; b")
                && svg.contains("&lt;script&gt;&quot;&#39;")
                && svg.contains("c1 dashed")
        );
    }
}
