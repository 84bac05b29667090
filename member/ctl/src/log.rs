//! The command `log`.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, BufWriter, Write as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use raftring_member::{Failure, LogEntry, read_log};
use serde_json::json;

use crate::exit::{Exit, Problem};
use crate::output::{Output, date, escape, json_text, note, written};

/// Without `--full`, a line has at most this many bytes of a write.
const SHOWN_BYTES: usize = 120;

/// Returns the subdirectory with the replica of a shard. After a crash an earlier replica may still be there, with a lower id.
pub(crate) fn directory_of(data: PathBuf, shard: Option<u16>) -> Result<PathBuf, Problem> {
    let Some(shard) = shard else { return Ok(data) };
    let entries = fs::read_dir(&data).map_err(|error| Exit::Failed.because(error).at(data.display()))?;
    let prefix = format!("shard-{shard}-");
    let id_of = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_prefix(&prefix)?.parse::<u64>().ok();
    match entries.flatten().filter_map(id_of).max() {
        Some(id) => Ok(data.join(format!("{prefix}{id}"))),
        None => Err(Exit::Failed
            .because(format!(
                "it has no replica of shard {shard}: give the data directory of a member that has one"
            ))
            .at(data.display())),
    }
}

pub(crate) fn run(
    out: &Output,
    directory: &Path,
    from: Option<u64>,
    limit: Option<u64>,
    is_full: bool,
) -> Result<(), Problem> {
    let (mut to, mut result) = (BufWriter::new(io::stdout().lock()), Ok(()));
    let (mut printed, mut range) = (0, None);
    let read = read_log(directory, |entry| {
        range.get_or_insert((entry.index, 0)).1 = entry.index;
        if from.is_some_and(|from| entry.index < from) {
            return ControlFlow::Continue(());
        }
        let mut line = if out.is_json { json_line(&entry) } else { text_line(&entry, is_full) };
        if printed == 0 && !out.is_json {
            let heading = format!(
                "{:>8} {:>10} {:>6}  {:9}  {:27}  {:11}  DATA",
                "INDEX", "RAFT INDEX", "TERM", "COMMITTED", "TIME", "KIND"
            );
            line = format!("{heading}\n{line}");
        }
        result = writeln!(to, "{}", line.trim_end());
        printed += 1;
        if result.is_ok() && Some(printed) != limit {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    written(result.and_then(|()| to.flush()))?;
    read.map_err(|failure| explain(directory, failure))?;
    match (range, from) {
        (None, _) => note("The log has no entries after its checkpoint."),
        (Some((first, _)), Some(from)) if from < first => note(&format!("The log begins at index {first}.")),
        (Some((_, last)), _) if printed == 0 => note(&format!("The log ends at index {last}.")),
        _ => {}
    }
    Ok(())
}

/// `status` advises this command for each replica that was set aside, also for one whose files were missing.
fn explain(directory: &Path, failure: Failure) -> Problem {
    if matches!(failure, Failure::NoData) && directory.join("set-aside").exists() {
        let message = "this replica had lost its log when it was set aside, so its writes cannot be listed";
        return Exit::Failed.because(message).at(directory.display());
    }
    Problem::of_file(directory, failure)
}

fn text_line(entry: &LogEntry<'_>, is_full: bool) -> String {
    let LogEntry { index, raft_index, term, kind, data, .. } = *entry;
    let committed = if entry.is_committed { "yes" } else { "unknown" };
    let time = entry.time.map_or_else(|| "-".to_owned(), date);
    let once =
        entry.once.map(|(client, number)| format!("(client {client}, number {number}) ")).unwrap_or_default();
    let shown = if is_full { data } else { &data[..data.len().min(SHOWN_BYTES)] };
    let rest = if shown.len() < data.len() { format!("... ({} bytes)", data.len()) } else { String::new() };
    format!(
        "{index:8} {raft_index:10} {term:6}  {committed:9}  {time:27}  {kind:11}  {once}{}{rest}",
        escape(shown)
    )
}

fn json_line(entry: &LogEntry<'_>) -> String {
    let text = str::from_utf8(entry.data).ok();
    let hex = text.is_none().then(|| {
        let mut hex = String::new();
        entry.data.iter().for_each(|byte| _ = write!(hex, "{byte:02x}"));
        hex
    });
    json_text(&json!({
        "index": entry.index, "raft_index": entry.raft_index, "term": entry.term, "committed": entry.is_committed,
        "time": entry.time.map(date), "kind": entry.kind, "client": entry.once.map(|once| once.0),
        "number": entry.once.map(|once| once.1), "text": text, "hex": hex,
    }))
}
