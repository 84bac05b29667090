//! Words that must not occur.

use crate::source::{File, has_word};

/// A banned word, the files where it is allowed, and the advice.
type Banned = (&'static str, &'static [&'static str], &'static str);

/// What clippy's lists of paths cannot express; see `clippy.toml` and `src/runtime/mod.rs`.
const MONOIO: [Banned; 9] = [
    ("select!", &[], "N2: it drops an operation; shut its socket down and await it"),
    ("join!", &[], "N5: a panic in one of them takes all; spawn a task each"),
    ("BufWriter", &[], "N7: monoio's overruns its buffer; fill a `Chain`"),
    ("BufReader", &[], "N7: it loses bytes; use `Conn::read_more` or `StreamReader`"),
    ("into_split", &[], "N7: halves share one descriptor unguarded; one task owns a `Conn`"),
    ("into_poll_io", &[], "N7: polling adaptors cancel operations; await them on the ring"),
    ("cancelable_", &[], "N1: a cancelled operation loses bytes; shut its socket down"),
    ("time::timeout", &[], "N2: it drops an operation; give `Deadlines::watch` a deadline"),
    ("wake_by_ref", &[], "N6: a task that wakes itself starves all others; let another wake it"),
];

/// The layers whose code runs on cores.
const ON_CORES: [&str; 5] = ["runtime", "net", "transfer", "peer", "server"];

/// The rules N1 to N8, as far as words show them.
pub(crate) fn monoio_rules(file: &File) -> Vec<String> {
    if !file.layer().is_some_and(|layer| ON_CORES.contains(&layer)) {
        return Vec::new();
    }
    let mut complaints = banned(file, &MONOIO, str::contains::<&str>);
    for (number, line) in file.code() {
        // An operation is counted and guarded only if it is awaited through `Core::operation`.
        let bare = [".readable(", ".writable("];
        if file.path.starts_with("src/runtime/driver/") {
            continue;
        }
        let called = bare.iter().any(|call| line.contains(call));
        if called && line.contains(".await") && !line.contains("operation(") {
            complaints.push(file.complain(number, "N1: await operations through `Core::operation`"));
        }
    }
    complaints
}

/// Notes about unfinished code. clippy finds the macros, such as `todo!`.
pub(crate) fn unfinished(file: &File) -> Vec<String> {
    let lines = (1..).zip(file.text.lines()).filter(|(_, line)| !file.is_a_rule() && line.contains("FIXME"));
    lines.map(|(number, _)| file.complain(number, "fix it now, or describe what is missing")).collect()
}

/// A library says what happens through its observer. clippy finds `println!`.
pub(crate) fn logging(file: &File) -> Vec<String> {
    const ADVICE: &str = "report it as an `Event`";
    const CRATES: [Banned; 2] =
        [("log", &[], ADVICE), ("tracing", &["src/event/tracing_observer.rs"], ADVICE)];
    let is_used = |line: &str, name: &str| line.contains(&format!("{name}::")) && has_word(line, name);
    if file.layer().is_some() { banned(file, &CRATES, is_used) } else { Vec::new() }
}

fn banned(file: &File, words: &[Banned], occurs: impl Fn(&str, &'static str) -> bool) -> Vec<String> {
    let mut complaints = Vec::new();
    for (number, line) in file.code() {
        for &(word, allowed, advice) in words {
            if !allowed.contains(&file.path.as_str()) && occurs(line, word) {
                complaints.push(file.complain(number, format!("`{word}`: {advice}")));
            }
        }
    }
    complaints
}

/// Folders of one machine, which mean nothing on another.
pub(crate) fn of_no_concern(file: &File) -> Vec<String> {
    const FOLDERS: [&str; 2] = ["/home/", "/Users/"];
    if file.is_a_rule() {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    for (at, line) in file.text.lines().enumerate() {
        if let Some(folder) = FOLDERS.iter().find(|folder| line.contains(**folder)) {
            let advice =
                format!("`{folder}` is a folder of one machine: name it relative to this repository");
            complaints.push(file.complain(at + 1, advice));
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_against_the_runtime_is_found_on_cores() {
        for (word, _, _) in MONOIO {
            let text = format!("let x = a.{word}(b);");
            assert_eq!(monoio_rules(&File::new("src/net/x.rs", &text)).len(), 1, "{word}");
            assert_eq!(monoio_rules(&File::new("src/proto/x.rs", &text)).len(), 0, "{word}");
        }
    }

    #[test]
    fn an_operation_that_is_awaited_unguarded_is_found() {
        let unguarded = File::new("src/net/x.rs", "poll.readable().await?;");
        assert_eq!(monoio_rules(&unguarded).len(), 1);
        let guarded = File::new("src/net/x.rs", "core.operation(poll.readable()).await?;");
        assert_eq!(monoio_rules(&guarded).len(), 0);
    }

    #[test]
    fn a_note_about_unfinished_code_is_found() {
        assert_eq!(unfinished(&File::new("tests/x.rs", "a(); // FIXME: later\nb();")).len(), 1);
    }

    #[test]
    fn logging_is_found_in_the_library_alone() {
        assert_eq!(logging(&File::new("src/x.rs", "log::warn!(\"x\")")).len(), 1);
        assert_eq!(logging(&File::new("src/x.rs", "Self::log_term::x()")).len(), 0);
        assert_eq!(logging(&File::new("perf/src/x.rs", "log::warn!(\"x\")")).len(), 0);
    }

    #[test]
    fn folders_of_a_machine_are_found_in_any_text() {
        assert_eq!(of_no_concern(&File::new("README.md", "see /home/me/notes and more")).len(), 1);
        assert_eq!(of_no_concern(&File::new("src/x.rs", "// see docs/internals/architecture.md")).len(), 0);
    }
}
