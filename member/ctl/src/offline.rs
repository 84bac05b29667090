//! The commands for backups, and for the data directories of stopped members.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use raftring_member::ctl::{find_backup_part, inspect_backup_shards};
use raftring_member::{
    Config, Failure, FilledShard, Inspected, InspectedBackup, count_shards, fill_backup, inspect,
    inspect_backup, restore_part, split_backup,
};
use serde_json::{Value, json};

use crate::backup::{NO_CUT, progress};
use crate::cli::Restore;
use crate::exit::{Exit, Problem};
use crate::output::{Output, confirm, date, escape, note, table};
use crate::part::Part;
use crate::shard_health::{counted, short_list};
use crate::{filled, urls};

const READ_BYTES: usize = 256 << 10;

pub(crate) fn verify(
    out: &Output,
    file: &Path,
    expected: Option<&str>,
    part: Option<Part>,
) -> Result<(), Problem> {
    let backup = open(file, "verifying")?;
    let found = match part {
        Some(part) => part.inspect(backup),
        None => inspect_backup(backup)
            .or_else(|failure| inspect_kept(file).ok_or_else(|| suggest_part(file, failure))),
    };
    let found = found.map_err(|failure| Problem::of_file(file, failure))?;
    let InspectedBackup { name, index, last_write, shards, replicas, kept_shard, .. } = found;
    if let Some(expected) = expected.filter(|expected| *expected != name) {
        return Err(Exit::Failed
            .because(format!("it is of cluster {name:?}, not of {expected:?}"))
            .at(file.display()));
    }
    let last_write = last_write.map(date);
    let last = last_write.as_ref().map(|time| format!(", the last one at {time}")).unwrap_or_default();
    let mut json = json!({"name": name, "index": index, "last_write": last_write});
    if shards == 0 {
        return out.say(
            &json,
            &[&format!("The backup is whole. It has all writes of {name:?} up to index {index}{last}.")],
        );
    }
    json["shards"] = shards.into();
    let last =
        last_write.map(|time| format!(" The latest write in any shard is of {time}.")).unwrap_or_default();
    let mut contents = format!("the {} of {name:?}", counted(shards));
    if replicas > 0 {
        json["replicas"] = replicas.into();
        contents += &format!(", which are spread with {replicas} replicas each");
    }
    if let Some(shard) = kept_shard {
        json["kept_shard"] = shard.into();
        let verdict =
            format!("The file is whole. It begins with the kept state of shard {shard} of {contents}.{last}");
        return out.say(
            &json,
            &[&verdict, "`restore --fill-from` takes the shards that it lacks, if any, from a backup."],
        );
    }
    let verdict = match part {
        Some(part) => {
            json["part"] = part.to_string().into();
            format!("Part {part} is whole. It has {} of {contents}.{last}", part.shards(shards).len())
        }
        None => format!("The backup is whole. It has {contents}.{last}"),
    };
    out.say(&json, &[&verdict, NO_CUT])
}

/// The state of a kept replica is whole without the other shards. This reads the file again, which is impossible for a pipe.
fn inspect_kept(path: &Path) -> Option<InspectedBackup> {
    let inspect = |shards: &[u16]| inspect_backup_shards(open(path, "verifying").ok()?, shards).ok();
    let shard = path.is_file().then(|| inspect(&[]))??.kept_shard?;
    inspect(&[shard])
}

/// Adds advice if the file at `path` was read as a whole backup, and is a part.
fn suggest_part(path: &Path, failure: Failure) -> Failure {
    match failure {
        Failure::Backup(cause) if is_part(path) => {
            Failure::Backup(format!("{cause}: give --part, or join all parts with `cat`"))
        }
        Failure::Backup(cause) if only_lacks_shards(path) => Failure::Backup(format!(
            "{cause}; its other shards are whole: after `backup --skip-failed`, or for a kept replica, restore it with --fill-from"
        )),
        failure => failure,
    }
}

/// Reads the backup again, which is impossible for a pipe.
fn is_part(path: &Path) -> bool {
    let path = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
    path.is_file() && open(path, "reading").is_ok_and(|backup| find_backup_part(backup).is_some())
}

pub(crate) fn restore(out: &Output, arguments: &Restore, scheme: &str) -> Result<(), Problem> {
    let Restore { name, file, directory, url, others, part, .. } = arguments;
    let path = directory.to_string_lossy();
    // The members would then start in their real directories, and bootstrap an empty cluster.
    if !directory.is_dir() && urls::complete(&path, "http").is_ok() {
        return Err(Exit::Usage.because(format!(
            "{path} looks like a URL: give the directory before the URLs, or write ./{path}"
        )));
    }
    // Like any restore that fails, this keeps a member from bootstrapping an empty cluster there.
    let block_start = |_: &Problem| {
        if directory.is_dir() {
            drop(raftring_member::restore(directory, &Config::new(name, url, others), io::empty()));
        }
    };
    let texts = Vec::from_iter([url.as_str()].into_iter().chain(urls::split(others)));
    let urls = urls::of_new_cluster(&texts, scheme).inspect_err(block_start)?;
    let config = Config::new(name, &urls[0], &urls);
    let (backup, mut filled) = open_to_restore(arguments).inspect_err(block_start)?;
    let failed = |failure| match failure {
        Failure::Backup(_) | Failure::OtherCluster { .. } | Failure::Format(_) => {
            Problem::of_file(file, failure)
        }
        failure => Problem::of_file(directory, failure),
    };
    let (mut json, mut lines) = if *part {
        let needs = format!("{} needs part {}", urls[0], Part::of_member(&urls[0], &urls));
        let shards = restore_part(directory, &config, backup).map_err(|failure| match failure {
            Failure::Backup(_) => failed(failure).at(needs),
            failure => failed(failure),
        })?;
        filled.retain(|filled| shards.contains(&filled.shard));
        describe_part(arguments, &urls, &shards)
    } else {
        let restored = raftring_member::restore(directory, &config, backup);
        let index = restored.map_err(|failure| failed(suggest_part(file, failure)))?;
        describe_whole(name, directory, &urls, index)
    };
    if let Some(older) = &arguments.fill_from {
        // The first line says what was restored, and the later lines say what to do next.
        lines.splice(1..1, filled::describe(older, &filled, &mut json));
    }
    out.report_done(&json, &Vec::from_iter(lines.iter().map(String::as_str)));
    // A backup has no URLs, so it cannot say whether its cluster used TLS.
    let has_chosen_http = scheme == "http" && texts.iter().any(|text| urls::has_scheme(text));
    if urls::scheme_of(&config.url) == "http" && !has_chosen_http {
        note(
            "Warning: the new cluster will not use TLS. If it should, empty the directory, and restore again with https:// URLs.",
        );
    }
    Ok(())
}

/// Opens the backup, with the shards of `--fill-from`, and split as `--shards` says. Also returns the shards that are filled.
fn open_to_restore(
    Restore { file, shards, fill_from, .. }: &Restore,
) -> Result<(Box<dyn Read>, Vec<FilledShard>), Problem> {
    let open_file = |path: &Path| {
        if path == Path::new("-") || path.exists() && !path.is_file() {
            return Err(Exit::Usage
                .because("--shards and --fill-from need regular files")
                .at(path.display()));
        }
        let opened = File::open(path).map_err(|error| Exit::Failed.because(error).at(path.display()))?;
        Ok(BufReader::with_capacity(READ_BYTES, opened))
    };
    let failed = |failure| Problem::of_file(file, failure);
    match (fill_from, shards) {
        (Some(older), _) => {
            let backup = fill_backup(open_file(file)?, open_file(older)?, *shards)
                .map_err(|failure| failed(failure).at(format!("with {}", older.display())))?;
            let filled = backup.filled().to_vec();
            Ok((Box::new(backup), filled))
        }
        (None, Some(shards)) => {
            Ok((Box::new(split_backup(open_file(file)?, *shards).map_err(failed)?), Vec::new()))
        }
        (None, None) => Ok((open(file, "restoring")?, Vec::new())),
    }
}

fn only_lacks_shards(path: &Path) -> bool {
    path.is_file() && open(path, "reading").is_ok_and(|backup| inspect_backup_shards(backup, &[]).is_ok())
}

/// The first URL is that of the restored member.
fn describe_part(
    Restore { name, directory, shards, .. }: &Restore,
    urls: &[String],
    restored: &[u16],
) -> (Value, Vec<String>) {
    let part = Part::of_member(&urls[0], urls);
    let mut lines = vec![
        format!("Restored part {part}, with {}: {}", counted(restored.len()), short_list(restored)),
        NO_CUT.to_owned(),
        "Next:".to_owned(),
        "1. Restore each part at its member, with the same URLs:".to_owned(),
    ];
    lines.extend(
        BTreeSet::from_iter(urls)
            .into_iter()
            .map(|url| format!("   {} at {url}", Part::of_member(url, urls))),
    );
    let layout = shards.map_or_else(|| "the former layout".to_owned(), counted);
    lines.push(format!("2. Start all members with {layout}, this one in {}.", directory.display()));
    lines.push("3. Keep the backup until `raftring-ctl wait --balanced` succeeds.".to_owned());
    let json = json!({"name": name, "urls": urls, "part": part.to_string(), "restored": restored});
    (json, lines)
}

fn describe_whole(name: &str, directory: &Path, urls: &[String], index: u64) -> (Value, Vec<String>) {
    let mut start = format!("Start the member in {} at {}", directory.display(), urls[0]);
    let others = Vec::from_iter(urls.iter().map(String::as_str).filter(|url| *url != urls[0]));
    if !others.is_empty() {
        start += &format!(", and the others with empty directories at {}", others.join(", "));
    }
    let mut json = json!({"name": name, "index": index, "urls": urls});
    // The restore has succeeded, also if the member has started already.
    let shards = count_shards(directory).unwrap_or(0);
    if shards == 0 {
        return (json, vec![format!("Restored all writes up to index {index}. {start}.")]);
    }
    json["shards"] = shards.into();
    let count = counted(shards);
    let lines = vec![
        format!("Restored {count}."),
        NO_CUT.to_owned(),
        "Next:".to_owned(),
        format!("1. {start}. Each member must open {count}."),
        "2. Wait until `raftring-ctl status` shows all members as voters, and no under-replicated shard."
            .to_owned(),
        "3. Keep the backup until then: at first this directory has the only replica of each shard."
            .to_owned(),
    ];
    (json, lines)
}

pub(crate) fn compare(out: &Output, directories: &[PathBuf]) -> Result<(), Problem> {
    let (mut listed, mut rows, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for directory in directories {
        // This directory may have the latest writes, so only the operator can decide to do without it.
        let found = inspect(directory).map_err(|failure| match failure {
            Failure::Layout(_) => cannot_recover(directory, failure),
            _ => Problem::of_file(directory, failure)
                .at("nothing was compared; correct or leave out a directory"),
        })?;
        let Inspected { name, url, last_term, last_index, .. } = found.clone();
        let (path, cluster) = (directory.to_string_lossy().into_owned(), format!("{:x}", found.cluster));
        listed.push(json!({
            "directory": path, "name": name, "cluster": cluster, "url": url, "last_term": last_term,
            "last_index": last_index,
        }));
        let cluster = format!("{name} ({cluster})");
        rows.push([path.clone(), url, cluster, last_term.to_string(), last_index.to_string()]);
        all.push((path, found));
    }
    let best = all.iter().max_by_key(|(_, found)| (found.last_term, found.last_index, !found.is_different));
    let (best, latest) = best.expect("the command line requires a directory");
    if let Some((other, _)) = all.iter().find(|(_, found)| found.cluster != latest.cluster) {
        return Err(Exit::Failed.because(format!(
            "{best} and {other} are of different clusters, or one is already recovered: leave one out"
        )));
    }
    if latest.is_different {
        return Err(Exit::Failed.because(format!(
            "{best} has the latest writes, but its state differs from the others: leave it out, unless you know that it is right"
        )));
    }
    let mut lines = table(["DIRECTORY", "URL", "CLUSTER", "LAST TERM", "LAST INDEX"], &rows);
    lines.push(escape(format!("Recover {best}: it has the latest writes.")));
    out.result(&json!({"latest": best, "directories": listed}), &lines)
}

pub(crate) fn recover(out: &Output, directory: &Path, url: &str, is_confirmed: bool) -> Result<(), Problem> {
    let failed = |failure| cannot_recover(directory, failure);
    urls::complete(url, "http")?;
    let Inspected { name, url: former, last_term, last_index, is_different, .. } =
        inspect(directory).map_err(failed)?;
    let url = urls::complete(url, urls::scheme_of(&former))?;
    if (urls::scheme_of(&former), urls::scheme_of(&url)) == ("https", "http") {
        note(&format!("Warning: the member ran at {former}, and at {url} it will not use TLS."));
    }
    if is_different {
        note("Warning: the state in this directory differs from the others, and all members will get it.");
    }
    if !is_confirmed {
        note(&format!("The log of {former} of {name:?} ends with entry {last_index} of term {last_term}."));
        note(
            "Writes that it does not have will be lost. Stop all members first, and keep copies of their directories.",
        );
        confirm(&format!("Turn {} into a new cluster, whose only member is {url}?", directory.display()))?;
    }
    let done = raftring_member::recover(directory, &url).map_err(failed)?;
    let json = json!({
        "name": done.name, "url": done.url, "last_term": done.last_term, "last_index": done.last_index,
        "uncommitted": done.uncommitted,
    });
    out.report_done(&json, &Vec::from_iter(done.to_string().lines()));
    Ok(())
}

/// Names the command for the recovery of a shard, to which the library's message only alludes.
fn cannot_recover(directory: &Path, failure: Failure) -> Problem {
    let has_shards = matches!(failure, Failure::Layout(_));
    let mut problem = Problem::of_file(directory, failure);
    if has_shards {
        problem.message += "; a spread shard is recovered with `recover-shard`";
    }
    problem
}

fn open(path: &Path, what: &'static str) -> Result<Box<dyn Read>, Problem> {
    if path == Path::new("-") {
        if io::stdin().is_terminal() {
            return Err(Exit::Usage.because("standard input is a terminal: give the name of the backup"));
        }
        return Ok(Box::new(BufReader::with_capacity(READ_BYTES, io::stdin())));
    }
    let failed = |error: io::Error| Exit::Failed.because(error).at(path.display());
    let file = File::open(path).map_err(failed)?;
    let found = file.metadata().map_err(failed)?;
    if found.is_dir() {
        return Err(Exit::Usage.because("it is a directory: give the file of a backup").at(path.display()));
    }
    Ok(Box::new(BufReader::with_capacity(READ_BYTES, progress(what, found.len()).wrap_read(file))))
}
