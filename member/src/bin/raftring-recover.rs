//! Calls `raftring_member::inspect` and `recover`. This program works for the data directory of any application.

use std::env;
use std::error::Error;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use raftring_member::{Failure, Inspected, inspect, recover};

const USAGE: &str = "usage: raftring-recover --compare DIRECTORY...
       raftring-recover DIRECTORY URL
       raftring-recover --version

The first form names the data directory with the latest writes, and changes nothing.

The second form turns that directory into a new cluster, whose only member is at URL. Writes that this member had not
received are lost. Stop all members first, and keep copies of their directories.

Neither works for a cluster with shards: restore a backup with raftring-restore.";

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    if arguments == ["--version"] {
        println!("raftring-recover {}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    let result = match &arguments[..] {
        [flag, dirs @ ..] if flag == "--compare" && !dirs.is_empty() => compare(dirs),
        [dir, url] => recover(dir, &url.to_string_lossy()).map(|done| println!("{done}")).map_err(Into::into),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = result {
        eprintln!("raftring-recover: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn compare(dirs: &[OsString]) -> Result<(), Box<dyn Error>> {
    let mut usable = Vec::new();
    for dir in dirs.iter().map(Path::new) {
        match inspect(dir) {
            Ok(found) => {
                let Inspected { name, url, last_term, last_index, .. } = &found;
                println!(
                    "{}: last term {last_term}, last index {last_index} ({url} of {name:?})",
                    dir.display()
                );
                usable.push((dir, found));
            }
            Err(failure @ Failure::Layout(_)) => return Err(format!("{}: {failure}", dir.display()).into()),
            Err(failure) => println!("{}: cannot be used: {failure}", dir.display()),
        }
    }
    let best =
        usable.iter().max_by_key(|(_, found)| (found.last_term, found.last_index, !found.is_different));
    let (best, latest) = best.ok_or("none of the directories can be used")?;
    if let Some((other, _)) = usable.iter().find(|(_, found)| found.cluster != latest.cluster) {
        let best = best.display();
        let other = other.display();
        return Err(format!(
            "{best} and {other} are of different clusters, or one is already recovered: leave one out"
        )
        .into());
    }
    if latest.is_different {
        let best = best.display();
        return Err(format!(
            "{best} has the latest writes, but its state differs from the others: leave it out, unless you know that it is right"
        )
        .into());
    }
    println!(
        "Recover {}: it has the latest writes of the {} that can be used.",
        best.display(),
        usable.len()
    );
    Ok(())
}
