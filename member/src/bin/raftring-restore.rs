//! Calls `raftring_member::restore`. This program works for the backup of any application.

use std::env;
use std::ffi::OsStr;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use raftring_member::{Config, Failure, count_shards, restore, verify_backup};

const USAGE: &str = "usage: raftring-restore NAME DIRECTORY URL [OTHER_URL...] < BACKUP
       raftring-restore --verify NAME < BACKUP
       raftring-restore --version

Prepares the empty DIRECTORY for the member at URL of a new cluster, which has the state in BACKUP. NAME is that of the cluster
that was backed up. The other URLs are those of the other initial members, which start with empty directories.
For a cluster with shards, BACKUP is the backups of all shards, one after another.

--verify only reads BACKUP. Run it before you delete the data that BACKUP replaces.";

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    if arguments == ["--version"] {
        println!("raftring-restore {}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    let result = match (&arguments[..], io::stdin().is_terminal()) {
        ([flag, name], false) if flag == "--verify" => verify(name),
        ([name, dir, url, others @ ..], false)
            if !name.as_encoded_bytes().starts_with(b"--") && !dir.to_string_lossy().contains("://") =>
        {
            let others = others.iter().map(|url| url.to_string_lossy());
            restore_into(dir, &Config::new(name.to_string_lossy(), url.to_string_lossy(), others))
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Err(failure) = result {
        eprintln!("raftring-restore: {failure}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn verify(name: &OsStr) -> Result<(), Failure> {
    verify_backup(&name.to_string_lossy(), io::stdin().lock())?;
    println!("The backup is whole.");
    Ok(())
}

fn restore_into(dir: &OsStr, config: &Config) -> Result<(), Failure> {
    let index = restore(dir, config, io::stdin().lock())?;
    let next = "Start this member, and the others with empty directories.";
    match count_shards(dir)? {
        0 => println!("Restored all writes up to index {index}. {next}"),
        shards => println!(
            "Restored {shards} shards, each from its own moment: this is no consistent cut across shards. {next}
All members need the same number of shards. Until the others have joined, this directory has the only replica of each."
        ),
    }
    Ok(())
}
