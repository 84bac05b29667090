//! The command `backup`.

use std::collections::BTreeMap;
use std::io::{self, BufReader, IsTerminal as _, Read, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{mem, thread};

use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use raftring_member::ctl::{Report, inspect_backup_shards};
use raftring_member::{Failure, Refusal, verify_backup};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::client::Client;
use crate::destination::{Contents, Destination};
use crate::download::{CHUNK_BYTES_MIN, Sink, Target};
use crate::exit::{Exit, Problem};
use crate::interrupt::DroppedAtSignal;
use crate::operation::{Operation, Outcome, Setback, at_any_member};
use crate::output::{Output, note};
use crate::part::Part;
use crate::shard_calls::{Sources, WORKERS, call_shard, each_shard, lock};
use crate::shard_health::{counted, short_list};
use crate::spread::require_spread;
use crate::survey::Survey;
use crate::{partial, record};

pub(crate) const NO_CUT: &str = "This is no consistent cut across shards: the backup may have a write to one shard, and lack an earlier write to another.";

/// Dropping this value deletes the file, and frees the snapshots at the members.
#[derive(Default)]
struct Unfinished {
    /// A stream has no file.
    file: Option<NamedTempFile>,
    operations: [Option<Operation>; WORKERS],
}

/// What a backup is to have.
struct Plan {
    survey: Survey,
    part: Option<Part>,
    shards: Vec<u16>,
    /// The shards that have failed or differ at all replicas, and are left out.
    skipped: Vec<u16>,
}

#[derive(Default)]
struct Fetched {
    /// The number of downloads from each member, by its URL.
    sources: BTreeMap<String, u16>,
    /// With shards, this is the highest index.
    index: u64,
    bytes: u64,
}

pub(crate) fn save(
    client: &Client,
    out: &Output,
    given: &Path,
    part: Option<Part>,
    skips_failed: bool,
) -> Result<(), Problem> {
    let plan = || Plan::new(client, part, skips_failed);
    if given == Path::new("-") {
        return record::failure(client, "backup", stream(client, out, plan));
    }
    // The backup is saved, so the history records no failure. But a job must not take this for an ordinary night.
    record::failure(client, "backup", save_file(client, out, given, plan))?.map_or(Ok(()), |aside| {
        let aside = aside.display();
        Err(Exit::Unhealthy.because(format!(
            "the new backup is saved, but the former one may have writes that the cluster lacks, and is kept as {aside}: \
             restore that file if the cluster has lost data, and otherwise delete it"
        )))
    })
}

/// Returns the new name of the former file, if that is set aside.
fn save_file(
    client: &Client,
    out: &Output,
    given: &Path,
    plan: impl FnOnce() -> Result<Plan, Problem>,
) -> Result<Option<PathBuf>, Problem> {
    let failed = |error: io::Error| Exit::Failed.because(error).at(given.display());
    let destination = Destination::new(given)?;
    let directory = destination.directory();
    // This check comes first, so that no member takes a snapshot for nothing.
    partial::remove_abandoned(directory);
    let unfinished = DroppedAtSignal::new(|| {
        Ok(Unfinished { file: Some(partial::create(directory)?), ..Unfinished::default() })
    })
    .map_err(failed)?;
    let reopened = unfinished.lock().as_ref().and_then(|it| Some(it.file.as_ref()?.reopen()));
    let mut file = reopened.expect("the file is not taken").map_err(failed)?;

    let plan = plan()?;
    let count = plan.survey.view.shard_count().unwrap_or(0);
    let contents = Contents { name: &plan.survey.view.name, count, shards: &plan.shards };
    destination.check(&contents)?;
    let target = Target::new(Sink::File(&file), given.display().to_string());
    let fetched = plan.fetch(client, &target, &unfinished);
    let fetched =
        fetched.map_err(|problem| if count > 0 { problem.at("nothing was saved") } else { problem })?;
    file.sync_all().and_then(|()| file.rewind()).map_err(failed)?;
    plan.verify(progress("verifying", fetched.bytes).wrap_read(file)).map_err(|failure| {
        Problem::of_file(given, failure).at(format!("nothing was saved from {}", fetched.members()))
    })?;

    let mut locked = unfinished.lock();
    let file = locked.take().and_then(|it| it.file).expect("the file is not taken");
    let aside = destination.replace(file, &contents)?;
    drop(locked);
    plan.record(client);
    let (mut json, lines) = plan.describe(&given.to_string_lossy(), &fetched);
    if let Some(aside) = &aside {
        json["set_aside"] = aside.to_string_lossy().into();
    }
    out.report_done(&json, &Vec::from_iter(lines.iter().map(String::as_str)));
    Ok(aside)
}

/// Writes the backup to standard output while it is verified. Only the exit code tells the reader that it is whole.
fn stream(
    client: &Client,
    out: &Output,
    plan: impl FnOnce() -> Result<Plan, Problem>,
) -> Result<(), Problem> {
    if out.is_json {
        return Err(Exit::Usage.because("standard output takes the backup: leave out --json, or give a file"));
    }
    if io::stdout().is_terminal() {
        return Err(Exit::Usage.because("standard output is a terminal: give a file, or add a pipe"));
    }
    let failed = |error: io::Error| Exit::Failed.because(error);
    let unfinished = DroppedAtSignal::new(|| Ok(Unfinished::default())).map_err(failed)?;
    let plan = plan()?;
    let (copy, verifier) = io::pipe().map_err(failed)?;
    let fetched = thread::scope(|scope| {
        let verifying = thread::Builder::new().spawn_scoped(scope, || plan.verify(copy)).map_err(failed)?;
        let target = Target::new(Sink::Stream(verifier), "standard output".to_owned());
        let fetched = plan.fetch(client, &target, &unfinished)?;
        // This ends the verifier's input.
        drop(target);
        verifying.join().expect("the verifier does not panic").map_err(|failure| {
            Problem::of_file(Path::new("-"), failure).at(format!("from {}", fetched.members()))
        })?;
        Ok(fetched)
    });
    let fetched = fetched.map_err(|problem: Problem| problem.at("the output is no whole backup"))?;
    plan.record(client);
    let (_, lines) = plan.describe("to standard output", &fetched);
    lines.iter().for_each(|line| note(line));
    Ok(())
}

impl Fetched {
    fn members(&self) -> String {
        Vec::from_iter(self.sources.keys().map(String::as_str)).join(", ")
    }
}

impl Plan {
    fn new(client: &Client, part: Option<Part>, skips_failed: bool) -> Result<Self, Problem> {
        let survey = Survey::take(client)?;
        let mut shards = shards_to_save(&survey, part)?;
        let mut skipped = Vec::new();
        for (cause, is_unusable) in UNUSABLE {
            skipped.extend(take_unusable(&survey, &mut shards, skips_failed, cause, is_unusable)?);
        }
        skipped.sort_unstable();
        Ok(Self { survey, part, shards, skipped })
    }

    fn fetch(
        &self,
        client: &Client,
        target: &Target<'_>,
        unfinished: &DroppedAtSignal<Unfinished>,
    ) -> Result<Fetched, Problem> {
        let close_at_signal = |worker: usize, operation: &Operation| {
            unfinished.lock().as_mut().expect("it is not taken").operations[worker] = Some(operation.clone());
        };
        match self.survey.view.shard_count() {
            None => fetch_whole(client, &self.survey, target, close_at_signal),
            Some(_) => fetch_shards(client, &self.survey, &self.shards, target, close_at_signal),
        }
    }

    /// Tells the cluster's history that the backup is saved.
    fn record(&self, client: &Client) {
        let lack = if self.skipped.is_empty() {
            self.part.map(|part| format!("it is only part {part}"))
        } else {
            Some(format!("it lacks these shards: {}", short_list(&self.skipped)))
        };
        record::success(client, &self.survey, "backup", lack);
    }

    fn verify(&self, backup: impl Read) -> Result<(), Failure> {
        let backup = BufReader::with_capacity(CHUNK_BYTES_MIN, backup);
        match self.part {
            _ if !self.skipped.is_empty() => inspect_backup_shards(backup, &self.shards).map(drop),
            Some(part) => part.inspect(backup).map(drop),
            None => verify_backup(&self.survey.view.name, backup),
        }
    }

    /// Returns the result as JSON, and as lines of text.
    fn describe(&self, file: &str, Fetched { sources, index, bytes }: &Fetched) -> (Value, Vec<String>) {
        let Self { survey, part, shards, skipped } = self;
        let member =
            sources.iter().max_by_key(|(_, parts)| **parts).map(|(url, _)| url.as_str()).unwrap_or_default();
        let name = &survey.view.name;
        let size = HumanBytes(*bytes);
        let mut json = json!({"file": file, "name": name, "member": member, "index": index, "bytes": bytes});
        let Some(count) = survey.view.shard_count() else {
            let done = format!(
                "Saved {file}: {size} from {member}, with all writes of {name:?} up to index {index}."
            );
            return (json, vec![done]);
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
                short_list(skipped)
            ));
            json["skipped"] = skipped.as_slice().into();
        }
        (json, lines)
    }
}

/// Tells from the reports of the members whether a shard can serve no backup.
type IsUnusable = fn(&[&Report], u16) -> bool;

/// Each reason for which a shard can serve no backup, with its words.
const UNUSABLE: [(&str, IsUnusable); 2] = [
    ("have failed at most of their members", has_failed),
    ("differ at each member that responds", differs_everywhere),
];

/// True if the shard has failed at half of its members or more.
fn has_failed(reports: &[&Report], shard: u16) -> bool {
    let failed = reports.iter().filter(|report| report.has_failed(shard)).count();
    let running = reports.iter().filter(|report| report.has_replica(shard)).count() - failed;
    let has_leader = |report: &&Report| {
        !report.has_failed(shard) && report.running_shards().is_some_and(|it| !it.leaderless.contains(&shard))
    };
    failed > 0 && failed >= running && !reports.iter().any(has_leader)
}

fn differs_everywhere(reports: &[&Report], shard: u16) -> bool {
    let mut running = reports.iter().filter(|it| it.has_replica(shard) && !it.has_failed(shard)).peekable();
    running.peek().is_some() && running.all(|report| report.differs(Some(shard)))
}

/// Takes out the shards that can serve no backup for this cause.
fn take_unusable(
    survey: &Survey,
    shards: &mut Vec<u16>,
    may_skip: bool,
    cause: &str,
    is_unusable: IsUnusable,
) -> Result<Vec<u16>, Problem> {
    let members = survey.members();
    let reports = Vec::from_iter(members.iter().filter_map(|url| Some(survey.find(url).ok()?.1)));
    let unusable = Vec::from_iter(shards.extract_if(.., |shard| is_unusable(&reports, *shard)));
    if !unusable.is_empty() && (!may_skip || shards.is_empty()) {
        let cure = if shards.is_empty() {
            "see `raftring-ctl status`"
        } else {
            "keep your last whole backup, and save the others under another name with `backup NEW_FILE --skip-failed`"
        };
        let list = short_list(&unusable);
        return Err(Exit::Refused.because(format!("nothing was saved: these shards {cause}: {list}; {cure}")));
    }
    Ok(unusable)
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

fn fetch_whole(
    client: &Client,
    survey: &Survey,
    target: &Target<'_>,
    close_at_signal: impl Fn(usize, &Operation),
) -> Result<Fetched, Problem> {
    at_any_member(client, survey, None, |operation, report| {
        refuse_different(report, None)?;
        close_at_signal(0, operation);
        let Outcome { index, bytes, .. } =
            operation.run(json!({"call": "backup"})).map_err(Setback::of_snapshot)?;
        let bytes = target.append(operation, bytes, &progress("downloading", bytes))?;
        Ok(Fetched { sources: BTreeMap::from([(report.url.clone(), 1)]), index, bytes })
    })
}

/// Several shards take their snapshots at once, and each is appended when it is ready.
fn fetch_shards(
    client: &Client,
    survey: &Survey,
    shards: &[u16],
    target: &Target<'_>,
    close_at_signal: impl Fn(usize, &Operation) + Sync,
) -> Result<Fetched, Problem> {
    let (members, fetched) = (Sources::new(client, survey)?, Mutex::<Fetched>::default());
    each_shard("downloading", shards, |worker, shard| {
        let (member, (index, bytes)) = members.at_any(shard, |operation, report| {
            refuse_different(report, Some(shard))?;
            close_at_signal(worker, operation);
            let outcome = call_shard(operation, "backup", shard)?;
            target
                .append(operation, outcome.bytes, &ProgressBar::hidden())
                .map(|bytes| (outcome.index, bytes))
        })?;
        let mut fetched = lock(&fetched);
        *fetched.sources.entry(member).or_default() += 1;
        (fetched.index, fetched.bytes) = (fetched.index.max(index), fetched.bytes + bytes);
        Ok(())
    })?;
    Ok(mem::take(&mut *lock(&fetched)))
}

/// A member of release 0.9.0 or earlier would serve the backup of a replica that differs.
fn refuse_different(report: &Report, shard: Option<u16>) -> Result<(), Setback> {
    if report.differs(shard) {
        return Err(Setback::local(Exit::Refused.because(format!("refused: {}", Refusal::DifferentReplica))));
    }
    Ok(())
}

/// The progress bar is drawn only if standard error is a terminal.
pub(crate) fn progress(what: &'static str, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(
        "{msg} {wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
    );
    let bar = ProgressBar::new(bytes).with_style(style.expect("the template is valid"));
    bar.with_message(what).with_finish(ProgressFinish::AndClear)
}
