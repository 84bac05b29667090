//! The command `backup`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use raftring_member::status_report::Report;
use raftring_member::{inspect_backup_shards, verify_backup};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::client::{Client, RETRY_PAUSE};
use crate::destination::{Contents, Destination};
use crate::exit::{Exit, Problem};
use crate::interrupt::DroppedAtSignal;
use crate::operation::{Operation, Outcome, RETRY_TIME, Setback, at_any_member};
use crate::output::{Output, note};
use crate::part::Part;
use crate::partial;
use crate::shard_calls::{Sources, WORKERS, call_shard, each_shard, lock};
use crate::shard_health::{counted, short_list};
use crate::spread::require_spread;
use crate::survey::Survey;

pub(crate) const NO_CUT: &str = "This is no consistent cut across shards: the backup may have a write to one shard, and lack an earlier write to another.";

/// The size of a chunk. After a failure it is divided by 8, down to the minimum, so that a slow link gets one through in time.
const CHUNK_BYTES_MAX: usize = 4 << 20;
const CHUNK_BYTES_MIN: usize = 64 << 10;

/// The pause between two requests for a shard that waits for the download of another. A member closes an operation after a minute
/// without one.
const KEEP_OPEN_INTERVAL: Duration = Duration::from_secs(10);

/// Dropping this value deletes the file, and frees the snapshots at the members.
struct Unfinished {
    file: NamedTempFile,
    operations: [Option<Operation>; WORKERS],
}

/// The hidden file, to which one download at a time appends.
struct Target<'a> {
    unfinished: &'a DroppedAtSignal<Unfinished>,
    /// The name for messages.
    given: &'a Path,
    file: &'a File,
    /// The end of the last whole download. It is `None` while a download runs.
    end: Mutex<Option<u64>>,
    is_free: Condvar,
}

#[derive(Default)]
struct Fetched {
    /// The number of downloads from each member, by its URL.
    sources: BTreeMap<String, u16>,
    /// With shards, this is the highest index.
    index: u64,
    bytes: u64,
    is_different: bool,
}

pub(crate) fn save(
    client: &Client,
    out: &Output,
    given: &Path,
    part: Option<Part>,
    skips_failed: bool,
) -> Result<(), Problem> {
    let failed = |error: io::Error| Exit::Failed.because(error).at(given.display());
    let destination = Destination::new(given)?;
    let directory = destination.directory();
    // This check comes first, so that no member takes a snapshot for nothing.
    partial::remove_abandoned(directory);
    let unfinished = DroppedAtSignal::new(|| {
        Ok(Unfinished { file: partial::create(directory)?, operations: Default::default() })
    })
    .map_err(failed)?;
    let mut file = unfinished.lock().as_ref().expect("it is not taken").file.reopen().map_err(failed)?;

    let survey = Survey::take(client)?;
    let mut shards = shards_to_save(&survey, part)?;
    let skipped = take_failed(&survey, &mut shards, skips_failed)?;
    let count = survey.view.shard_count().unwrap_or(0);
    let contents = Contents { name: &survey.view.name, count, shards: &shards, is_different: false };
    destination.check(&contents)?;
    let target = Target {
        unfinished: &unfinished,
        given,
        file: &file,
        end: Mutex::new(Some(0)),
        is_free: Condvar::new(),
    };
    let Fetched { sources, index, bytes, is_different } = match survey.view.shard_count() {
        None => fetch_whole(client, &survey, &target)?,
        Some(_) => fetch_shards(client, &survey, &shards, &target)
            .map_err(|problem| problem.at("nothing was saved"))?,
    };
    let member =
        sources.iter().max_by_key(|(_, parts)| **parts).map(|(url, _)| url.as_str()).unwrap_or_default();
    file.sync_all().and_then(|()| file.rewind()).map_err(failed)?;
    let reader = progress("verifying", bytes).wrap_read(BufReader::with_capacity(CHUNK_BYTES_MIN, file));
    let verified = match part {
        _ if !skipped.is_empty() => inspect_backup_shards(reader, &shards).map(drop),
        Some(part) => part.inspect(reader).map(drop),
        None => verify_backup(&survey.view.name, reader),
    };
    verified.map_err(|failure| {
        let members = Vec::from_iter(sources.keys().map(String::as_str)).join(", ");
        Problem::of_file(given, failure).at(format!("nothing was saved from {members}"))
    })?;

    let mut locked = unfinished.lock();
    destination
        .replace(locked.take().expect("it is not taken").file, &Contents { is_different, ..contents })?;
    drop(locked);
    let (name, file, size) = (&survey.view.name, given.to_string_lossy(), HumanBytes(bytes));
    let mut json = json!({"file": file, "name": name, "member": member, "index": index, "bytes": bytes});
    let Some(count) = survey.view.shard_count() else {
        let done =
            format!("Saved {file}: {size} from {member}, with all writes of {name:?} up to index {index}.");
        out.report_done(&json, &[&done]);
        return Ok(());
    };
    json["shards"] = count.into();
    json["sources"] = sources.iter().map(|(url, shards)| json!({"url": url, "shards": shards})).collect();
    let sources =
        Vec::from_iter(sources.iter().map(|(url, shards)| format!("{shards} from {url}"))).join(", ");
    let mut contents = format!("the {} of {name:?}", counted(count));
    if let Some(part) = part {
        json["part"] = part.to_string().into();
        contents = format!("part {part} of {contents}");
    }
    if !skipped.is_empty() {
        contents = format!("{} of {contents}", shards.len());
    }
    let mut lines = vec![format!("Saved {file}: {size} with {contents}, {sources}."), NO_CUT.to_owned()];
    if !skipped.is_empty() {
        lines.push(format!(
            "It lacks {} that failed: {}. Keep an older backup, from which `restore --fill-from` takes them.",
            counted(skipped.len()),
            short_list(&skipped)
        ));
        json["skipped"] = skipped.into();
    }
    out.report_done(&json, &Vec::from_iter(lines.iter().map(String::as_str)));
    Ok(())
}

/// Takes out the shards that have failed at half of their members or more, and so can serve no backup.
fn take_failed(survey: &Survey, shards: &mut Vec<u16>, may_skip: bool) -> Result<Vec<u16>, Problem> {
    let members = survey.members();
    let reports = Vec::from_iter(members.iter().filter_map(|url| Some(survey.find(url).ok()?.1)));
    let has_failed = |shard: &mut u16| {
        let failed = reports.iter().filter(|report| report.has_failed(*shard)).count();
        let running = reports.iter().filter(|report| report.has_replica(*shard)).count() - failed;
        let has_leader = |report: &&Report| {
            !report.has_failed(*shard)
                && report.running_shards().is_some_and(|it| !it.leaderless.contains(shard))
        };
        failed > 0 && failed >= running && !reports.iter().any(has_leader)
    };
    let failed = Vec::from_iter(shards.extract_if(.., has_failed));
    if !failed.is_empty() && (!may_skip || shards.is_empty()) {
        let cure = if shards.is_empty() {
            "see `raftring-ctl status`"
        } else {
            "keep your last whole backup, and save the others under another name with `backup NEW_FILE --skip-failed`"
        };
        let list = short_list(&failed);
        return Err(Exit::Refused.because(format!(
            "nothing was saved: these shards have failed at most of their members: {list}; {cure}"
        )));
    }
    Ok(failed)
}

fn shards_to_save(survey: &Survey, part: Option<Part>) -> Result<Vec<u16>, Problem> {
    let Some(part) = part else { return Ok((0..survey.view.shard_count().unwrap_or(0)).collect()) };
    let count = require_spread(survey, "--part")?;
    let shards = part.shards(count);
    if shards.is_empty() {
        return Err(Exit::Usage
            .because(format!("part {part} of {} is empty: give {count} parts at most", counted(count))));
    }
    Ok(shards)
}

fn fetch_whole(client: &Client, survey: &Survey, target: &Target<'_>) -> Result<Fetched, Problem> {
    at_any_member(client, survey, None, |operation, report| {
        target.close_at_signal(0, operation);
        let Outcome { index, bytes, .. } =
            operation.run(json!({"call": "backup"})).map_err(Setback::of_snapshot)?;
        target.append(operation, bytes, &progress("downloading", bytes))?;
        let is_different = warn_if_different(survey, &report.url, None);
        Ok(Fetched { sources: BTreeMap::from([(report.url.clone(), 1)]), index, bytes, is_different })
    })
}

/// Several shards take their snapshots at once, and each is appended when it is ready.
fn fetch_shards(
    client: &Client,
    survey: &Survey,
    shards: &[u16],
    target: &Target<'_>,
) -> Result<Fetched, Problem> {
    let (members, fetched) = (Sources::new(client, survey)?, Mutex::<Fetched>::default());
    each_shard("downloading", shards, |worker, shard| {
        let (member, Outcome { index, bytes, .. }) = members.at_any(shard, |operation| {
            target.close_at_signal(worker, operation);
            let outcome = call_shard(operation, "backup", shard)?;
            target.append(operation, outcome.bytes, &ProgressBar::hidden()).map(|()| outcome)
        })?;
        let mut fetched = lock(&fetched);
        fetched.is_different |= warn_if_different(survey, &member, Some(shard));
        *fetched.sources.entry(member).or_default() += 1;
        (fetched.index, fetched.bytes) = (fetched.index.max(index), fetched.bytes + bytes);
        Ok(())
    })?;
    Ok(mem::take(&mut *lock(&fetched)))
}

/// A replica that differs is asked last, because a backup of it is still better than none. Returns true for such a replica.
fn warn_if_different(survey: &Survey, url: &str, shard: Option<u16>) -> bool {
    let is_different = survey.find(url).is_ok_and(|(_, report)| report.differs(shard));
    if is_different {
        let what = shard.map_or_else(|| "the backup".to_owned(), |shard| format!("shard {shard}"));
        note(&format!("Warning: {what} is from {url}, whose state differs from other replicas."));
    }
    is_different
}

impl Target<'_> {
    fn close_at_signal(&self, worker: usize, operation: &Operation) {
        self.unfinished.lock().as_mut().expect("it is not taken").operations[worker] =
            Some(operation.clone());
    }

    /// Waits until no other download runs. After a setback, the next download overwrites what this one has written.
    fn append(&self, operation: &Operation, size: u64, bar: &ProgressBar) -> Result<(), Setback> {
        let start = loop {
            let waited =
                self.is_free.wait_timeout_while(lock(&self.end), KEEP_OPEN_INTERVAL, |end| end.is_none());
            let end = waited.unwrap_or_else(PoisonError::into_inner).0.take();
            match end {
                Some(end) => break end,
                None => operation.keep_open(),
            }
        };
        let result = self.download(operation, start, size, bar);
        *lock(&self.end) = Some(if result.is_ok() { start + size } else { start });
        self.is_free.notify_one();
        result
    }

    fn download(
        &self,
        operation: &Operation,
        start: u64,
        size: u64,
        bar: &ProgressBar,
    ) -> Result<(), Setback> {
        let failed = |error| Setback::last(Exit::Failed.because(error).at(self.given.display()));
        self.file.set_len(start).map_err(failed)?;
        let (mut offset, mut length, mut heard) = (0, CHUNK_BYTES_MAX, Instant::now());
        while offset < size {
            let problem = match operation.fetch(offset, length) {
                Ok(reply) if reply.status == 200 && !reply.body.is_empty() => {
                    self.file.write_all_at(&reply.body, start + offset).map_err(failed)?;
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
}

/// The progress bar is drawn only if standard error is a terminal.
pub(crate) fn progress(what: &'static str, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(
        "{msg} {wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
    );
    let bar = ProgressBar::new(bytes).with_style(style.expect("the template is valid"));
    bar.with_message(what).with_finish(ProgressFinish::AndClear)
}
