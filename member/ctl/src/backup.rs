//! The commands `backup` and `snapshot`.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use raftring_member::verify_backup;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::interrupt::DroppedAtSignal;
use crate::operation::{Operation, Outcome, RETRY_PAUSE, RETRY_TIME, Setback, at_any_member};
use crate::output::{Output, table};
use crate::partial;
use crate::survey::Survey;

/// The size of a chunk. After a failure it is divided by 8, down to the least, so that a slow link gets one through in time.
const CHUNK_BYTES_MAX: usize = 4 << 20;
const CHUNK_BYTES_MIN: usize = 64 << 10;

/// The first bytes of a backup, in all releases.
const MAGIC: &[u8] = b"RAFTRBAK";

/// Dropping it deletes the file, and frees the snapshot at the member.
struct Unfinished {
    file: NamedTempFile,
    operation: Option<Operation>,
}

pub(crate) fn save(client: &Client, out: &Output, given: &Path) -> Result<(), Problem> {
    let failed = |error: io::Error| Exit::Failed.because(error).at(given.display());
    let path = destination(given)?;
    let directory = path.parent().expect("the path of a file is absolute");
    // Before a member takes a snapshot for nothing.
    partial::remove_abandoned(directory);
    let unfinished =
        DroppedAtSignal::new(|| Ok(Unfinished { file: partial::create(directory)?, operation: None }))
            .map_err(failed)?;
    let mut file = unfinished.lock().as_ref().expect("it is not taken").file.reopen().map_err(failed)?;

    let survey = Survey::take(client)?;
    let (member, Outcome { index, bytes, .. }) =
        at_any_member(client, &survey, None, |operation, report| {
            unfinished.lock().as_mut().expect("it is not taken").operation = Some(operation.clone());
            let outcome = operation.run(json!({"call": "backup"})).map_err(harmless)?;
            download(operation, outcome.bytes, &mut file, &failed)?;
            Ok((report.url.clone(), outcome))
        })?;
    file.sync_all().and_then(|()| file.rewind()).map_err(failed)?;
    let reader = progress("verifying", bytes).wrap_read(BufReader::with_capacity(CHUNK_BYTES_MIN, file));
    verify_backup(&survey.view.name, reader)
        .map_err(|failure| Problem::of_file(given, failure).at(format!("nothing was saved from {member}")))?;

    let mut locked = unfinished.lock();
    locked.take().expect("it is not taken").file.persist(&path).map_err(|error| failed(error.error))?;
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    drop(locked);
    let (name, file, size) = (&survey.view.name, given.to_string_lossy(), HumanBytes(bytes));
    out.report_done(
        &json!({"file": file, "name": name, "member": member, "index": index, "bytes": bytes}),
        &[&format!("Saved {file}: {size} from {member}, with all writes of {name:?} up to index {index}.")],
    );
    Ok(())
}

pub(crate) fn renew_snapshots(client: &Client, out: &Output) -> Result<(), Problem> {
    let survey = Survey::take(client)?;
    // One at a time, because a snapshot may hold up the calls of its member.
    let renew = |url: &str| {
        let (address, report) = survey.find(url)?;
        let outcome = Operation::new(client, address, report)?.run(json!({"call": "snapshot"}));
        outcome.map(|outcome| outcome.index).map_err(|setback| harmless(setback).problem)
    };
    let results = Vec::from_iter(survey.members().into_iter().map(|url| (url, renew(url))));
    let (mut members, mut rows, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (url, result) in &results {
        let (index, problem) = (result.as_ref().ok(), result.as_ref().err());
        let error = problem.map(|problem| problem.message.clone());
        members.push(json!({"url": url, "index": index, "error": error}));
        rows.push([
            url.to_string(),
            index.map(u64::to_string).unwrap_or_default(),
            error.unwrap_or_default(),
        ]);
        failed.extend(problem.map(|problem| (url.as_str(), problem.exit)));
    }
    let lines = table(["URL", "SNAPSHOT INDEX", "ERROR"], &rows);
    out.report_done(&json!({"members": members}), &Vec::from_iter(lines.iter().map(String::as_str)));
    let Some(&(_, first)) = failed.first() else { return Ok(()) };
    let is_alike = failed.len() == results.len() && failed.iter().all(|(_, exit)| *exit == first);
    let urls = Vec::from_iter(failed.iter().map(|(url, _)| *url)).join(", ");
    Err(if is_alike { first } else { Exit::Unhealthy }.because(format!("no new snapshot at {urls}")))
}

/// A snapshot changes nothing, so one with an unknown outcome can be taken elsewhere.
fn harmless(setback: Setback) -> Setback {
    match setback.problem.exit {
        Exit::Unknown => {
            Setback::local(Exit::Unreachable.because("the member has stopped responding, or restarted"))
        }
        _ => setback,
    }
}

/// The absolute path of the file, behind any symbolic link.
fn destination(given: &Path) -> Result<PathBuf, Problem> {
    let failed = |error: io::Error| Exit::Failed.because(error).at(given.display());
    let names_directory = given.file_name().is_none() || given.as_os_str().as_encoded_bytes().ends_with(b"/");
    // A rename would replace a device or a pipe.
    if given == Path::new("-") || names_directory || fs::metadata(given).is_ok_and(|found| !found.is_file()) {
        return Err(Exit::Usage.because("give the name of a regular file").at(given.display()));
    }
    if given.exists() && !may_replace(given).map_err(failed)? {
        return Err(Exit::Failed
            .because("it exists, and is no backup: give another name")
            .at(given.display()));
    }
    if given.symlink_metadata().is_ok() { fs::canonicalize(given) } else { std::path::absolute(given) }
        .map_err(failed)
}

/// True for an empty file, and for a backup, whole or not.
fn may_replace(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok(MAGIC.starts_with(&start))
}

fn download(
    operation: &Operation,
    size: u64,
    file: &mut File,
    failed: &impl Fn(io::Error) -> Problem,
) -> Result<(), Setback> {
    let failed = |error| Setback::last(failed(error));
    file.set_len(0).and_then(|()| file.rewind()).map_err(failed)?;
    let (bar, mut length) = (progress("downloading", size), CHUNK_BYTES_MAX);
    let (mut offset, mut heard) = (0, Instant::now());
    while offset < size {
        let problem = match operation.fetch(offset, length) {
            Ok(reply) if reply.status == 200 && !reply.body.is_empty() => {
                file.write_all(&reply.body).map_err(failed)?;
                (offset, heard) = (offset + reply.body.len() as u64, Instant::now());
                bar.set_position(offset);
                continue;
            }
            Ok(reply) if matches!(reply.status, 429 | 500..) => {
                Exit::Unreachable.because(Outcome::of(&reply).message)
            }
            Ok(reply) => return Err(Setback::local(Exit::Refused.because(Outcome::of(&reply).message))),
            Err(none) => none.problem,
        };
        if heard.elapsed() >= RETRY_TIME && length == CHUNK_BYTES_MIN {
            return Err(Setback::local(problem.at(format!("the download has stopped at byte {offset}"))));
        }
        length = CHUNK_BYTES_MIN.max(length / 8);
        thread::sleep(RETRY_PAUSE);
    }
    Ok(())
}

/// It is drawn only if standard error is a terminal.
pub(crate) fn progress(what: &'static str, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(
        "{msg} {wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
    );
    let bar = ProgressBar::new(bytes).with_style(style.expect("the template is valid"));
    bar.with_message(what).with_finish(ProgressFinish::AndClear)
}
