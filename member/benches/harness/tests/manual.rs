//! The commands of `perf/run.sh` in the manual. This package has the parsers of all of them.

use std::fs;
use std::path::Path;

use clap::Parser;
use raftring_perf::cli::{Cli, Command, Comparison};

/// These have no manual, or name what is gone.
const SKIPPED: [&str; 3] = [".git", "target", "CHANGELOG.md"];

/// The text of all Markdown files at this path and below it.
fn manual(path: &Path) -> String {
    if path.is_symlink() || SKIPPED.iter().any(|name| path.ends_with(name)) {
        String::new()
    } else if path.is_dir() {
        path.read_dir().expect("a directory").map(|entry| manual(&entry.expect("an entry").path())).collect()
    } else if path.extension().is_some_and(|extension| extension == "md") {
        fs::read_to_string(path).expect("a page")
    } else {
        String::new()
    }
}

fn parse(arguments: &[&str]) -> Result<(), clap::Error> {
    match Cli::read(arguments)?.command {
        Command::Comparison(Comparison::Compare { load, .. }) => Cli::read(load).map(drop),
        Command::Member(_) | Command::Spread(_) => {
            raftring_member_perf::Command::try_parse_from([&["harness"], arguments].concat()).map(drop)
        }
        _ => Ok(()),
    }
}

#[test]
fn every_command_that_the_manual_shows_is_valid() {
    let manual = manual(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.."));
    let ends = ['`', '#', '\n'];
    let commands =
        Vec::from_iter(manual.split("perf/run.sh").skip(1).flat_map(|rest| rest.split(ends).next()));
    assert!(commands.iter().any(|command| command.starts_with(" member --")), "{commands:?}");
    for command in commands {
        if let Err(error) = parse(&Vec::from_iter(command.split_whitespace())) {
            // A request for help is an error with the exit code 0.
            assert_eq!(error.exit_code(), 0, "perf/run.sh{command}: {error}");
        }
    }
}
