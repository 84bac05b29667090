//! A progress line on terminals; no output elsewhere.

use std::io::{IsTerminal, Write, stderr};
use std::thread;
use std::time::{Duration, Instant};

use crate::signals;

/// Ten updates per second look smooth and cost next to nothing.
const TICK: Duration = Duration::from_millis(100);

/// A line that wraps cannot be replaced.
const COLUMNS_MAX: usize = 79;

/// A line that is updated in place, on standard error if that is a terminal.
pub struct Progress {
    is_shown: bool,
}

impl Progress {
    /// A progress line that is shown only on a terminal.
    #[must_use]
    pub fn to_terminal() -> Self {
        Self { is_shown: stderr().is_terminal() }
    }

    /// Replaces the line.
    pub fn say(&self, line: &str) {
        if self.is_shown {
            // Errors are ignored, because a closed terminal must not end a measurement.
            let _ = write!(stderr(), "\r\x1b[2K{line:.COLUMNS_MAX$}");
        }
    }

    /// Shows which of `all` steps runs, and the time that the rest will take if it is like the first ones.
    pub fn step(&self, done: usize, all: usize, elapsed: Duration, name: &str) {
        let left = match done {
            0 => String::new(),
            _ => format!("{} s left", elapsed.mul_f64((all - done) as f64 / done as f64).as_secs() + 1),
        };
        self.say(&format!("{} {left:>10}  {name}", bar(done as f64 / all as f64)));
    }

    /// Prints lines that stay above it.
    pub fn keep(&self, lines: &[String]) {
        for line in lines.iter().filter(|_| self.is_shown) {
            self.say(line);
            let _ = writeln!(stderr());
        }
    }

    /// Removes the line.
    pub fn clear(&self) {
        self.say("");
    }

    /// Sleeps until `end` after `start` or until a signal, and shows the progress of a run that takes `all`.
    pub fn until(&self, start: Instant, end: Duration, all: Duration, line: impl Fn(Duration) -> String) {
        while let Some(left) = end.checked_sub(start.elapsed()).filter(|left| !left.is_zero())
            && signals::check().is_ok()
        {
            thread::sleep(left.min(TICK));
            if self.is_shown {
                let elapsed = start.elapsed();
                self.say(&format!("{} {}", bar(elapsed.div_duration_f64(all)), line(elapsed)));
            }
        }
    }
}

fn bar(share: f64) -> String {
    const WIDTH: usize = 20;
    let filled = ((share * WIDTH as f64) as usize).min(WIDTH);
    format!("[{}{}]", "#".repeat(filled), ".".repeat(WIDTH - filled))
}
