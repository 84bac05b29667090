//! Calls `raftring_member::restore`. It works for the backup of any application.

use std::env;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use raftring_member::{Config, restore};

const USAGE: &str = "usage: raftring-restore NAME DIRECTORY URL [OTHER_URL...] < BACKUP
       raftring-restore --version

Prepares the empty DIRECTORY for the member at URL of a new cluster, which has the state in BACKUP. NAME is that of the cluster
that was backed up. The other URLs are those of the other initial members, which start with empty directories.";

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    if arguments == ["--version"] {
        println!("raftring-restore {}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    let ([name, dir, url, others @ ..], false) = (&arguments[..], io::stdin().is_terminal()) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let others = others.iter().map(|url| url.to_string_lossy());
    let config = Config::new(name.to_string_lossy(), url.to_string_lossy(), others);
    match restore(dir, &config, io::stdin().lock()) {
        Ok(index) => {
            println!(
                "Restored all writes up to index {index}. Start this member, and the others with empty directories."
            );
            ExitCode::SUCCESS
        }
        Err(failure) => {
            eprintln!("raftring-restore: {failure}");
            ExitCode::FAILURE
        }
    }
}
