//! The commands for backups, and for the data directories of stopped members.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use raftring_member::{Config, Failure, Inspected, InspectedBackup, count_shards, inspect, inspect_backup};
use serde_json::json;

use crate::backup::{NO_CUT, progress};
use crate::exit::{Exit, Problem};
use crate::output::{Output, confirm, date, escape, note, table};
use crate::shard_health::counted;
use crate::urls;

const READ_BYTES: usize = 256 << 10;

pub(crate) fn verify(out: &Output, file: &Path, expected: Option<&str>) -> Result<(), Problem> {
    let found =
        inspect_backup(open(file, "verifying")?).map_err(|failure| Problem::of_file(file, failure))?;
    let InspectedBackup { name, index, last_write, shards, .. } = found;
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
    out.say(
        &json,
        &[&format!("The backup is whole. It has the {} of {name:?}.{last}", counted(shards)), NO_CUT],
    )
}

pub(crate) fn restore(
    out: &Output,
    name: &str,
    file: &Path,
    directory: &Path,
    url: &str,
    others: &[String],
    scheme: &str,
) -> Result<(), Problem> {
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
    let texts = Vec::from_iter([url].into_iter().chain(urls::split(others)));
    let urls = urls::of_new_cluster(&texts, scheme).inspect_err(block_start)?;
    let config = Config::new(name, &urls[0], &urls);
    let backup = open(file, "restoring").inspect_err(block_start)?;
    let index = raftring_member::restore(directory, &config, backup).map_err(|failure| match failure {
        Failure::Backup(_) | Failure::OtherCluster { .. } | Failure::Format(_) => {
            Problem::of_file(file, failure)
        }
        failure => Problem::of_file(directory, failure),
    })?;
    // A backup has no URLs, so it cannot say whether its cluster used TLS.
    let has_chosen_http = scheme == "http" && texts.iter().any(|text| urls::has_scheme(text));
    if urls::scheme_of(&config.url) == "http" && !has_chosen_http {
        note(
            "Warning: the new cluster will not use TLS. If it should, empty the directory, and restore again with https:// URLs.",
        );
    }
    let mut start = format!("Start the member in {path} at {}", config.url);
    if urls.len() > 1 {
        start += &format!(", and the others with empty directories at {}", urls[1..].join(", "));
    }
    let mut json = json!({"name": name, "index": index, "urls": urls});
    // The restore has succeeded, also if the member has started already.
    let shards = count_shards(directory).unwrap_or(0);
    if shards == 0 {
        out.report_done(&json, &[&format!("Restored all writes up to index {index}. {start}.")]);
        return Ok(());
    }
    json["shards"] = shards.into();
    let count = counted(shards);
    out.report_done(
        &json,
        &[
            &format!("Restored {count}."),
            NO_CUT,
            "Next:",
            &format!("1. {start}. Each member must open {count}."),
            "2. Wait until `raftring-ctl status` shows all members as voters, and no under-replicated shard.",
            "3. Keep the backup until then: at first this directory has the only replica of each shard.",
        ],
    );
    Ok(())
}

pub(crate) fn compare(out: &Output, directories: &[PathBuf]) -> Result<(), Problem> {
    let (mut listed, mut rows, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for directory in directories {
        // It may have the latest writes, so only the operator can decide to do without it.
        let found = inspect(directory).map_err(|failure| match failure {
            Failure::Layout(_) => Problem::of_file(directory, failure),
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
    let best = all.iter().max_by_key(|(_, found)| (found.last_term, found.last_index));
    let (best, latest) = best.expect("the command line requires a directory");
    if let Some((other, _)) = all.iter().find(|(_, found)| found.cluster != latest.cluster) {
        return Err(Exit::Failed.because(format!(
            "{best} and {other} are of different clusters, or one is already recovered: leave one out"
        )));
    }
    let mut lines = table(["DIRECTORY", "URL", "CLUSTER", "LAST TERM", "LAST INDEX"], &rows);
    lines.push(escape(format!("Recover {best}: it has the latest writes.")));
    out.result(&json!({"latest": best, "directories": listed}), &lines)
}

pub(crate) fn recover(out: &Output, directory: &Path, url: &str, is_confirmed: bool) -> Result<(), Problem> {
    let failed = |failure| Problem::of_file(directory, failure);
    urls::complete(url, "http")?;
    let Inspected { name, url: former, last_term, last_index, .. } = inspect(directory).map_err(failed)?;
    let url = urls::complete(url, urls::scheme_of(&former))?;
    if (urls::scheme_of(&former), urls::scheme_of(&url)) == ("https", "http") {
        note(&format!("Warning: the member ran at {former}, and at {url} it will not use TLS."));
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
