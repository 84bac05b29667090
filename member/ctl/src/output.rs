//! Standard output, standard error and questions. Text from members and files is escaped here.

use std::cell::Cell;
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
pub(crate) use raftring_member::ctl::escape;
use serde_json::Value;

use crate::exit::{Exit, Problem};

/// The time between two lines about a wait.
pub(crate) const NOTE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Output {
    pub(crate) is_json: bool,
    has_result: Cell<bool>,
}

impl Output {
    pub(crate) const fn new(is_json: bool) -> Self {
        Self { is_json, has_result: Cell::new(false) }
    }

    /// With `--json` a command prints one value, also if it fails.
    pub(crate) fn owes_json(&self) -> bool {
        self.is_json && !self.has_result.get()
    }

    /// Prints `json`, or else `lines`, which are escaped already.
    pub(crate) fn result(&self, json: &Value, lines: &[String]) -> Result<(), Problem> {
        self.has_result.set(true);
        let text = if self.is_json { json_text(json) } else { lines.join("\n") };
        written(writeln!(io::stdout(), "{text}"))
    }

    /// Prints `json`, or else `lines`, which it escapes first.
    pub(crate) fn say(&self, json: &Value, lines: &[&str]) -> Result<(), Problem> {
        self.result(json, &Vec::from_iter(lines.iter().map(escape)))
    }

    /// Prints the result of a change. An error is only noted, because the exit code must say that the change was made.
    pub(crate) fn report_done(&self, json: &Value, lines: &[&str]) {
        if let Err(Problem { message, .. }) = self.say(json, lines) {
            note(&format!("raftring-ctl: the result was not printed, but the exit code is valid: {message}"));
        }
    }
}

/// A reader that has closed the pipe, as `head` does, is no error.
pub(crate) fn written(result: io::Result<()>) -> Result<(), Problem> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Exit::Failed.because(error).at("standard output"))
        }
        _ => Ok(()),
    }
}

/// Prints a line on standard error.
pub(crate) fn note(line: &str) {
    let _ = writeln!(io::stderr(), "{}", escape(line));
}

/// Succeeds if the user at the terminal agrees.
pub(crate) fn confirm(question: &str) -> Result<(), Problem> {
    if !io::stdin().is_terminal() {
        return Err(Exit::Usage.because("nothing was changed: there is no terminal to ask, so add --yes"));
    }
    let (_, mut answer) = (write!(io::stderr(), "{} [y/N] ", escape(question)), String::new());
    match io::stdin().read_line(&mut answer).map(|_| answer.trim().to_lowercase()).as_deref() {
        Ok("y" | "yes") => Ok(()),
        _ => Err(Exit::Usage.because("nothing was changed")),
    }
}

/// Returns the value as one line of ASCII. JSON itself would leave some control characters as they are.
pub(crate) fn json_text(json: &Value) -> String {
    let mut text = String::new();
    for unit in json.to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => text.push(byte.into()),
            _ => _ = write!(text, "\\u{unit:04x}"),
        }
    }
    text
}

/// Escapes and aligns the cells. A column that has only its heading is left out.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: &[[String; N]]) -> Vec<String> {
    let rows = rows.iter().map(|row| row.each_ref().map(escape));
    let rows = Vec::from_iter([headings.map(str::to_owned)].into_iter().chain(rows));
    let mut lines = vec![String::new(); rows.len()];
    for column in (0..N).filter(|column| rows[1..].iter().any(|row| !row[*column].is_empty())) {
        let width = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        for (line, row) in lines.iter_mut().zip(&rows) {
            let cell = if row[column].is_empty() { "-" } else { &row[column] };
            line.extend([cell, &" ".repeat(width + 2 - cell.chars().count())]);
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

/// Returns a time in milliseconds since 1970 as in RFC 3339, in UTC and to the second.
pub(crate) fn second(time_ms: u64) -> String {
    let time = Timestamp::from_second((time_ms / 1_000) as i64);
    time.map_or_else(|_| "invalid".to_owned(), |time| time.to_string())
}

/// Returns the time as in RFC 3339, in UTC and to the microsecond.
pub(crate) fn date(time: SystemTime) -> String {
    Timestamp::try_from(time).map_or_else(|_| "invalid".to_owned(), |time| format!("{time:.6}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "é \"日\"\u{1b}[2J\r\n\u{7f}\u{9b}\u{202e}";

    #[test]
    fn text_cannot_control_a_terminal() {
        assert_eq!(escape(TEXT), r#"é "日"\u{1b}[2J\r\n\u{7f}\u{9b}\u{202e}"#);
        assert_eq!(escape(b"a\xff\0"), r"a\xff\0");
    }

    #[test]
    fn json_is_printable_ascii_and_loses_nothing() {
        let json = Value::from(format!("{TEXT}\u{1f600}"));
        assert!(json_text(&json).bytes().all(|byte| matches!(byte, b' '..=b'~')));
        assert_eq!(serde_json::from_str::<Value>(&json_text(&json)).ok(), Some(json));
    }

    #[test]
    fn a_table_is_aligned_without_its_empty_columns() {
        let rows = [["a\n", "", "1"], ["long", "", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(table(["A", "B", "C"], &rows), ["A     C", "a\\n   1", "long  -"]);
    }
}
