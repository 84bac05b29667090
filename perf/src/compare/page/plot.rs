//! Plots as inline SVG. Colours are classes of the page's style sheet.

use std::fmt::Write;

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 300.0;
const LEFT: f64 = 64.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 46.0;

/// Colours of the style sheet; further programs have the first ones again, with dashes.
pub const COLOURS: usize = 6;

/// The longest text beside a bar.
const NAME_CHARS_MAX: usize = 80;

/// Replaces the characters that have a meaning in HTML.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// A number with three digits and a decimal prefix: `16.5 M`.
#[must_use]
pub fn short(value: f64) -> String {
    let (scaled, prefix) = match value.abs() {
        size if size >= 1e9 => (value / 1e9, " G"),
        size if size >= 1e6 => (value / 1e6, " M"),
        size if size >= 1e3 => (value / 1e3, " k"),
        _ => (value, ""),
    };
    let digits = match scaled.abs() {
        size if size >= 100.0 || size.fract() == 0.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    format!("{scaled:.digits$}{prefix}")
}

/// An axis.
pub struct Axis {
    /// What it shows.
    pub label: &'static str,
    from: f64,
    to: f64,
    is_log: bool,
    ticks: Vec<(f64, String)>,
}

impl Axis {
    /// A logarithmic axis for positive values, with ticks at 1, and 2 and 5 if there is room.
    #[must_use]
    pub fn log(label: &'static str, values: impl Iterator<Item = f64> + Clone) -> Self {
        let positive = values.filter(|value| *value > 0.0);
        let least = positive.clone().fold(f64::INFINITY, f64::min).min(1e12);
        let most = positive.fold(least, f64::max);
        let first = least.log10().floor() as i32;
        let last = (most.log10().ceil() as i32).max(first + 1);
        let steps: &[f64] = if last - first <= 2 { &[1.0, 2.0, 5.0] } else { &[1.0] };
        let decades =
            (first..=last).flat_map(|decade| steps.iter().map(move |step| step * 10_f64.powi(decade)));
        let to = 10_f64.powi(last);
        let ticks = decades.filter(|tick| *tick <= to * 1.001).map(|tick| (tick, short(tick))).collect();
        Self { label, from: 10_f64.powi(first), to, is_log: true, ticks }
    }

    /// A linear axis from zero.
    #[must_use]
    pub fn linear(label: &'static str, values: impl Iterator<Item = f64>) -> Self {
        let most = values.fold(0.0, f64::max).max(1e-9);
        let decade = 10_f64.powf((most / 4.0).log10().floor());
        let step =
            [1.0, 2.0, 5.0, 10.0].map(|step| step * decade).into_iter().find(|step| step * 5.0 >= most);
        let step = step.unwrap_or(most);
        let count = (most / step).ceil();
        let ticks = (0..=count as u32).map(|tick| f64::from(tick) * step).map(|at| (at, short(at))).collect();
        Self { label, from: 0.0, to: step * count, is_log: false, ticks }
    }

    /// The same axis with ticks at these values, from the first to the last.
    #[must_use]
    pub fn with_ticks(mut self, ticks: Vec<(f64, String)>) -> Self {
        if let [(first, _), .., (last, _)] = &ticks[..] {
            (self.from, self.to) = (*first, *last);
        }
        self.ticks = ticks;
        self
    }

    /// The place of a value, from 0 to 1.
    fn place(&self, value: f64) -> f64 {
        let scale = |value: f64| if self.is_log { value.max(self.from).log10() } else { value };
        ((scale(value) - scale(self.from)) / (scale(self.to) - scale(self.from))).clamp(0.0, 1.0)
    }
}

/// A line of a program.
pub struct Line {
    /// The number of the program, which decides its colour.
    pub program: usize,
    /// In the order of `x`.
    pub points: Vec<(f64, f64)>,
}

/// Draws lines. `title` describes the plot to those who do not see it.
#[must_use]
pub fn lines(title: &str, x: &Axis, y: &Axis, lines: &[Line]) -> String {
    let at_x = |value| LEFT + x.place(value) * (WIDTH - LEFT - RIGHT);
    let at_y = |value| HEIGHT - BOTTOM - y.place(value) * (HEIGHT - TOP - BOTTOM);
    let mut svg = open(title, HEIGHT);
    for (value, text) in &y.ticks {
        let at = at_y(*value);
        svg += &format!("<path class=\"grid\" d=\"M{LEFT} {at:.1}H{:.1}\"/>", WIDTH - RIGHT);
        svg +=
            &format!("<text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{text}</text>", LEFT - 8.0, at + 4.0);
    }
    for (value, text) in &x.ticks {
        let (at, below) = (at_x(*value), HEIGHT - BOTTOM);
        svg += &format!("<path class=\"grid\" d=\"M{at:.1} {TOP}V{below:.1}\"/>");
        svg += &format!("<text x=\"{at:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{text}</text>", below + 17.0);
    }
    let (middle, bottom) = (f64::midpoint(LEFT, WIDTH - RIGHT), HEIGHT - 8.0);
    svg += &format!(
        "<text x=\"{middle:.1}\" y=\"{bottom:.1}\" text-anchor=\"middle\">{}</text>",
        escape(x.label)
    );
    for line in lines {
        let class = class(line.program);
        let places = line.points.iter().map(|(x, y)| (at_x(*x), at_y(*y)));
        let path = places.clone().fold(String::new(), |mut path, (x, y)| {
            let _ = write!(path, "{}{x:.1} {y:.1}", if path.is_empty() { 'M' } else { 'L' });
            path
        });
        svg += &format!("<path class=\"line {class}\" d=\"{path}\"/>");
        for (x, y) in places {
            svg += &format!("<circle class=\"{class}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\"/>");
        }
    }
    svg + "</svg>"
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

/// Draws horizontal bars from zero.
#[must_use]
pub fn bars(title: &str, bars: &[Bar]) -> String {
    const ROW: f64 = 40.0;
    let most = bars.iter().map(|bar| bar.value[2]).fold(1e-9, f64::max);
    let width = |value: f64| value / most * (WIDTH - 2.0);
    let mut svg = open(title, ROW * bars.len() as f64);
    for (row, bar) in bars.iter().enumerate() {
        let top = ROW * row as f64;
        let text: String = bar.text.chars().take(NAME_CHARS_MAX).collect();
        svg += &format!("<text x=\"0\" y=\"{:.1}\">{}</text>", top + 14.0, escape(&text));
        let (class, [median, least, most]) = (class(bar.program), bar.value.map(width));
        svg += &format!(
            "<rect class=\"{class}\" x=\"0\" y=\"{:.1}\" width=\"{median:.1}\" height=\"12\"/>",
            top + 20.0
        );
        svg += &format!("<path class=\"range\" d=\"M{least:.1} {0:.1}H{most:.1}\"/>", top + 26.0);
    }
    svg + "</svg>"
}

/// The classes of a program's colour.
#[must_use]
pub fn class(program: usize) -> String {
    let dashes = if program < COLOURS { "" } else { " dashed" };
    format!("c{}{dashes}", program % COLOURS)
}

fn open(title: &str, height: f64) -> String {
    format!("<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{}\">", escape(title))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let texts = [16_540_000.0, 480_000.0, 41_200.0, 2.534, 0.0, 100.0, 1e9].map(short);
        assert_eq!(texts, ["16.5 M", "480 k", "41.2 k", "2.53", "0", "100", "1 G"]);
    }

    #[test]
    fn axes_hold_all_values() {
        let log = Axis::log("us", [12.0, 900.0].into_iter());
        assert_eq!((log.place(10.0), log.place(1000.0)), (0.0, 1.0));
        assert!((log.place(100.0) - 0.5).abs() < 1e-9 && log.ticks.len() == 7);
        let linear = Axis::linear("M/s", [3.0, 16.5].into_iter());
        assert_eq!((linear.place(0.0), linear.place(20.0), linear.ticks.len()), (0.0, 1.0, 5));
        // Nothing measured, or only zeros.
        for axis in [Axis::log("us", std::iter::empty()), Axis::linear("us", [0.0].into_iter())] {
            assert!(axis.place(0.0) == 0.0 && axis.ticks.len() < 30);
        }
    }

    #[test]
    fn users_text_is_escaped() {
        let svg = bars("a & b", &[Bar { program: 7, text: "<script>\"'".to_owned(), value: [1.0; 3] }]);
        assert!(
            svg.contains("a &amp; b")
                && svg.contains("&lt;script&gt;&quot;&#39;")
                && svg.contains("c1 dashed")
        );
    }
}
