//! `docs/troubleshooting.md` has an entry for each error, warning and alert, and for nothing that is gone.
//!
//! All text in quotation marks on that page is part of one string in the source. An ellipsis skips some of the string.

use crate::assert_tidy;
use crate::source::{File, Tree};

const PAGE: &str = "docs/troubleshooting.md";
const ALERTS: &str = "docs/alerts.yml";

/// The public enums of the member that are no errors.
const NO_ERRORS: [&str; 6] = ["Compression", "ClusterKind", "Cure", "Place", "Severity", "StartProgress"];

/// Has a value of each variant of each error, which the tests of cures and of front ends go through.
const SAMPLES: &str = "member/src/error_samples.rs";

/// The calls with which a member warns.
const WARNINGS: [&str; 4] = [".warn(", "warn!(", "error!(", "crit!("];

/// Warnings whose text is made elsewhere: the file, a part of the call, and a quote that the page must have.
const INDIRECT: [(&str, &str, &str); 9] = [
    ("api/events.rs", "line", "cannot be reached"),
    ("apply/applier.rs", "ahead", "which are not applied again"),
    ("group/node/snapshots.rs", "BackupIsCancelled", "a backup is cancelled, because writes need its space"),
    ("group/node/snapshots.rs", "CopyIsNotFrozen", "writes have changed the copy of the state"),
    ("group/node/calls.rs", "Warning::Behind", "the state machine is too far behind the log"),
    ("group/node/calls.rs", "Warning::NoLink", "this member has no link to the leader"),
    ("group/warnings.rs", "text()", "the disk hangs: a probe has waited for"),
    ("system/directory.rs", "exposure", "open to all users of the machine"),
    ("system/meter.rs", "problem", "both run, but connections between them fail or are slow"),
];

/// Further calls and functions whose messages the page must all quote.
const MESSAGES: [(&str, &str); 11] = [
    ("member/src/diagnosis.rs", "Diagnosis::new("),
    ("member/src/io_cure.rs", "fn disk_cure("),
    ("member/src/cluster/discovery.rs", "fn decide("),
    ("member/src/group/status/obstacle.rs", "Diagnosis::new("),
    ("member/ctl/src/shard_health.rs", "fn notes("),
    ("member/ctl/src/shard_health.rs", "fn problems("),
    ("member/ctl/src/status.rs", "fn notes("),
    ("member/ctl/src/status.rs", "fn problem("),
    ("member/ctl/src/status.rs", "problems.push("),
    ("member/ctl/src/wait.rs", "fn can_lose_voter("),
    ("member/ctl/src/wait.rs", "fn placed("),
];

/// The page, the alerts, and the product's code without comments and tests.
struct Sources(Vec<File>);

impl Sources {
    fn read() -> Self {
        let keep = |file: File| {
            let path = file.path.as_str();
            let is_product = ["src/", "member/src/", "member/ctl/src/"].iter().any(|it| path.starts_with(it));
            if !is_product || !path.ends_with(".rs") || path.contains("/sim/") || path.ends_with("/tests.rs")
            {
                return [PAGE, ALERTS].contains(&path).then_some(file);
            }
            let code = Vec::from_iter(file.code().map(|(_, line)| line.trim())).join("\n");
            // Joins continued strings, and leaves only the quotation marks that delimit a string.
            let code = ["\\\\", "\\\n", "'\"'", "\\\""].iter().fold(code, |code, it| code.replace(it, ""));
            Some(File::new(path, &code))
        };
        Self(Tree::read().files.into_iter().filter_map(keep).collect())
    }

    fn text(&self, path: &str) -> &str {
        &self.0.iter().find(|file| file.path == path).unwrap_or_else(|| panic!("{path} is gone")).text
    }

    fn below(&self, directory: &str) -> impl Iterator<Item = &File> {
        self.0.iter().filter(move |file| file.path.starts_with(directory))
    }
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2)
}

fn is_part_of(quote: &str, message: &str) -> bool {
    quote.split(" … ").try_fold(message, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

/// The strings with at least three words beside their placeholders.
fn messages(code: &str) -> impl Iterator<Item = &str> {
    quoted(code).filter(|text| text.split_whitespace().filter(|word| !word.contains('{')).count() >= 3)
}

fn identifier(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// Each call or item that begins with `start`, up to its closing bracket.
fn blocks<'a>(code: &'a str, start: &str) -> Vec<&'a str> {
    let is_item = start.starts_with("fn ") || start.starts_with("pub enum ");
    let (open, close) = if is_item { ('{', '}') } else { ('(', ')') };
    let block = |(at, _)| {
        let (rest, mut depth, mut in_string): (&str, _, _) = (&code[at..], 0, false);
        let end = rest.find(|c| {
            in_string ^= c == '"';
            if !in_string {
                depth += i32::from(c == open) - i32::from(c == close);
            }
            !in_string && c == close && depth == 0
        });
        &rest[..end.expect("a closing bracket")]
    };
    code.match_indices(start).map(block).collect()
}

/// The variants of `Event` that can be a warning or an error.
fn warning_events(sources: &Sources) -> Vec<&str> {
    let (mut events, mut arm) = (Vec::new(), Vec::new());
    for piece in blocks(sources.text("src/event/text.rs"), "fn level(")[0].split("Level::") {
        if ["Warn", "Error"].contains(&identifier(piece)) {
            events.append(&mut arm);
        }
        // The arms of a nested `match` name no event.
        if piece.contains("Self::") {
            arm = piece.split("Self::").skip(1).map(identifier).collect();
        }
    }
    events
}

/// Compares the names that exist with those on the page.
fn differences(kind: &str, existing: &[&str], listed: &[&str]) -> Vec<String> {
    let missing = existing.iter().filter(|name| !listed.contains(name));
    let gone = listed.iter().filter(|name| !existing.contains(name));
    missing
        .map(|name| format!("{PAGE}: add an entry for {kind}{name}"))
        .chain(gone.map(|name| format!("{PAGE}: {kind}{name} does not exist: remove its entry")))
        .collect()
}

/// The public enums of the member that are errors, each with its variants.
fn error_enums(sources: &Sources) -> Vec<(&str, Vec<&str>)> {
    let mut enums = Vec::new();
    for item in sources.below("member/src/").flat_map(|file| blocks(&file.text, "pub enum ")) {
        let name = identifier(&item["pub enum ".len()..]);
        let variants = item.lines().filter(|line| line.starts_with(char::is_uppercase)).map(identifier);
        if !NO_ERRORS.contains(&name) {
            enums.push((name, variants.collect()));
        }
    }
    enums
}

fn variants(sources: &Sources) -> Vec<String> {
    let mut enums = error_enums(sources);
    enums.push(("Event", warning_events(sources)));
    let compare = |(name, variants): &(&str, Vec<&str>)| {
        let listed = Vec::from_iter(sources.text(PAGE).split(&format!("`{name}::")).skip(1).map(identifier));
        differences(&format!("{name}::"), variants, &listed)
    };
    enums.iter().flat_map(compare).collect()
}

fn missing_samples(sources: &Sources) -> Vec<String> {
    let mut complaints = Vec::new();
    for (name, variants) in error_enums(sources) {
        let samples =
            Vec::from_iter(sources.text(SAMPLES).split(&format!("{name}::")).skip(1).map(identifier));
        for variant in variants.iter().filter(|variant| !samples.contains(variant)) {
            complaints.push(format!("{SAMPLES}: add a value of {name}::{variant}"));
        }
    }
    complaints
}

fn unquoted_messages(sources: &Sources) -> Vec<String> {
    let (mut needed, mut complaints) = (Vec::new(), Vec::new());
    for File { path, text } in sources.below("member/") {
        needed.extend(messages(text).filter(|message| message.contains("Warning:")));
        for call in WARNINGS.iter().flat_map(|start| blocks(text, start)) {
            needed.extend(messages(call));
            if messages(call).next().is_none() {
                match INDIRECT.iter().find(|(file, part, _)| path.ends_with(file) && call.contains(part)) {
                    Some((_, _, quote)) => needed.push(quote),
                    None => complaints.push(format!("{path}: `{call})` has no text: add it to `INDIRECT`")),
                }
            }
        }
    }
    for (path, start) in MESSAGES {
        let blocks = blocks(sources.text(path), start);
        assert!(!blocks.is_empty(), "{path} has no `{start}`: correct `MESSAGES`");
        needed.extend(blocks.into_iter().flat_map(messages));
    }
    let quotes = Vec::from_iter(quoted(sources.text(PAGE)));
    needed.retain(|message| !quotes.iter().any(|quote| is_part_of(quote, message)));
    complaints.extend(needed.iter().map(|message| format!("{PAGE}: add an entry that quotes {message:?}")));
    complaints
}

fn stale_quotes(sources: &Sources) -> Vec<String> {
    let code = sources.below("member/").chain(sources.below("src/"));
    let strings = Vec::from_iter(code.flat_map(|file| quoted(&file.text)).filter(|it| it.contains(' ')));
    quoted(sources.text(PAGE))
        .filter(|quote| !strings.iter().any(|string| is_part_of(quote, string)))
        .map(|quote| format!("{PAGE}: no message has {quote:?}: correct the quote, or remove its entry"))
        .collect()
}

fn alerts(sources: &Sources) -> Vec<String> {
    let rules = || sources.text(ALERTS).split("- alert: ").skip(1);
    let (_, section) = sources.text(PAGE).split_once("\n## Alerts\n").expect("the last section");
    let headings = Vec::from_iter(section.lines().filter_map(|line| line.strip_prefix("### ")));
    let mut complaints = differences("the alert ", &Vec::from_iter(rules().map(identifier)), &headings);
    for rule in rules() {
        let link = format!("runbook: {PAGE}#{}", identifier(rule).to_lowercase());
        if !rule.lines().any(|line| line.trim() == link) {
            complaints.push(format!("{ALERTS}: {} needs the annotation `{link}`", identifier(rule)));
        }
    }
    complaints
}

#[test]
fn the_page_has_each_error_warning_and_alert_and_no_other() {
    let sources = Sources::read();
    assert_tidy(&[variants, unquoted_messages, stale_quotes, alerts].map(|rule| rule(&sources)).concat());
}

#[test]
fn each_variant_of_an_error_has_a_sample() {
    assert_tidy(&missing_samples(&Sources::read()));
}

#[test]
fn a_change_on_either_side_is_found() {
    let sources = Sources::read();
    let check = |rule: fn(&Sources) -> Vec<String>, old: &str, new: &str, path: &str, expected: &str| {
        let change = |file: &File| match file.path.ends_with(path) {
            true => File::new(&file.path, &file.text.replace(old, new)),
            false => File::new(&file.path, &file.text),
        };
        let complaints = rule(&Sources(sources.0.iter().map(change).collect())).join("\n");
        assert!(complaints.contains(expected), "{expected:?} is not in {complaints:?}");
    };
    check(variants, "\nLocked,", "\nLocked,\nWet(u8),", "error.rs", "entry for Failure::Wet");
    check(variants, "\nBusy,", "", "error.rs", "Refusal::Busy does not exist");
    check(variants, "=> Level::Debug", "=> Level::Warn", "text.rs", "entry for Event::StreamUp");
    check(unquoted_messages, "disk hangs:", "disk spins:", "health/tracker.rs", "the disk spins");
    check(unquoted_messages, "so heartbeats are late", "gone", PAGE, "a turn of the shards");
    check(unquoted_messages, "may have no room", "has no space", "status.rs", "has no space");
    check(unquoted_messages, "Warning::NoLink", "Warning::Wet", "calls.rs", "add it to `INDIRECT`");
    check(missing_samples, "\nLocked,", "\nLocked,\nWet(u8),", "error.rs", "a value of Failure::Wet");
    check(stale_quotes, "the term is over", "too late", ".rs", "the term is over");
    check(alerts, "RaftringPanic", "RaftringWet", ALERTS, "entry for the alert RaftringWet");
    check(alerts, "RaftringPanic", "RaftringWet", PAGE, "RaftringWet does not exist");
    check(alerts, "#raftringpanic", "#panic", ALERTS, "RaftringPanic needs the annotation");
}
