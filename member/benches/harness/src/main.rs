//! `raftring-member-perf`: raftring-perf builds and starts it for the commands `member` and `spread`.

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use raftring_member_perf::{Command, spread};
use raftring_perf::progress::Progress;
use raftring_perf::{output, signals};

fn main() -> ExitCode {
    match run(Command::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::complain("raftring-perf", format_args!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    signals::end_process_1()?;
    match command {
        Command::Member(args) => raftring_member_perf::run(args, &Progress::to_terminal()),
        Command::Spread(args) => spread::run(args),
    }
}
