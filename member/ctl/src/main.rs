//! Operates a cluster of `raftring-member` through the peer port of any member. See `README.md` beside the manifest.

mod activity;
mod advice;
mod app_version;
mod backup;
mod changes;
mod check;
mod cli;
mod client;
mod destination;
mod download;
mod drain;
#[cfg(test)]
#[expect(dead_code, reason = "this program gets only some kinds of errors")]
#[path = "../../src/error_samples.rs"]
mod error_samples;
mod events;
mod exit;
mod filled;
mod findings;
mod history;
mod interrupt;
mod log;
mod offline;
mod operation;
mod output;
mod pace;
mod page;
mod part;
mod partial;
mod ready;
mod rebuild;
mod record;
mod recover_shards;
mod removal;
mod report;
mod shard_calls;
mod shard_health;
mod shards;
mod snapshot;
mod spread;
mod status;
mod survey;
mod unexpected;
mod urls;
mod verdict;
mod wait;

use std::process::ExitCode;

use clap::CommandFactory as _;
#[cfg(test)]
use raftring_member as library;
use serde_json::json;

use crate::cli::{Cli, Command};
use crate::client::{Client, default_scheme};
use crate::exit::Problem;
use crate::output::Output;

fn main() -> ExitCode {
    let cli = Cli::of_process();
    interrupt::survive_file_size_limit();
    let out = Output::new(cli.json);
    let Err(Problem { exit, message, .. }) = run(cli, &out) else { return ExitCode::SUCCESS };
    output::note(&format!("raftring-ctl: {message}"));
    if out.owes_json() {
        let _ = out.result(&json!({"error": exit, "message": message}), &[]);
    }
    ExitCode::from(exit as u8)
}

fn run(cli: Cli, out: &Output) -> Result<(), Problem> {
    let client = || Client::new(&cli.connection);
    match cli.command {
        Command::Status => status::run(&client()?, out),
        Command::Shards { sort, limit } => shards::run(&client()?, out, sort, limit),
        Command::Events { since, follow } => events::run(&client()?, out, since, follow),
        Command::Report { file } => page::save(&client()?, out, &file),
        Command::Wait { conditions, timeout, .. } if conditions.ready => {
            ready::wait(&client()?, out, timeout)
        }
        Command::Wait { conditions, timeout, skip_failed } => {
            wait::run(&client()?, out, conditions, timeout, skip_failed)
        }
        Command::Remove { url, yes } => removal::run(&client()?, out, &url, yes),
        Command::CancelRemoval { url } => changes::cancel_removal(&client()?, out, &url),
        Command::Allow { url } => changes::allow(&client()?, out, &url),
        Command::TransferLeadership { url } => changes::transfer_leadership(&client()?, out, &url),
        Command::Move { old, new } => changes::move_member(&client()?, out, &old, &new),
        Command::SuspendMoves { time } => spread::suspend_moves(&client()?, out, time),
        Command::ResumeMoves => spread::resume_moves(&client()?, out),
        Command::RecoverShard { shards, lost, lost_replica, yes } => {
            recover_shards::run(&client()?, out, &shards, &lost, &lost_replica, yes)
        }
        Command::RebuildReplica { url, shards, from } => {
            rebuild::run(&client()?, out, &url, &shards, from.as_deref())
        }
        Command::ChooseReplica { url, shards } => rebuild::choose(&client()?, out, &url, &shards),
        Command::Check { shards } => {
            let client = client()?;
            record::outcome(&client, "check", check::run(&client, out, &shards))
        }
        Command::HoldVersion => app_version::hold(&client()?, out),
        Command::ReleaseVersion => app_version::release(&client()?, out),
        Command::Backup { file, part, skip_failed } => {
            backup::save(&client()?, out, &file, part, skip_failed)
        }
        Command::Snapshot => {
            let client = client()?;
            record::outcome(&client, "snapshot", snapshot::run(&client, out))
        }
        Command::Verify { file, name, part } => offline::verify(out, &file, name.as_deref(), part),
        Command::Log { directory, shard, from, limit, full } => {
            log::run(out, &log::directory_of(directory, shard)?, from, limit, full)
        }
        Command::Compare { directories } => offline::compare(out, &directories),
        Command::Recover { directory, url, yes } => offline::recover(out, &directory, &url, yes),
        Command::Restore(arguments) => offline::restore(out, &arguments, default_scheme(&cli.connection)),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "raftring-ctl", &mut script);
            let script = String::from_utf8_lossy(&script);
            out.result(&json!({"script": script}), &[script.trim_end().to_owned()])
        }
    }
}
