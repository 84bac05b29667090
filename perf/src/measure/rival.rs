//! The main function of competitors' programs: the flags, reports and exit code of `raftring-perf` with
//! another [`Player`].

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::{Parser, Subcommand};
use raftring::Driver;

use crate::cli::{LoadArgs, ProposeArgs, PushArgs};
use crate::measure::machine::Machine;
use crate::measure::meter::Outcome;
use crate::measure::outcome::{print_lateness, print_writes, write_hgrm};
use crate::measure::plan::{Mode, Plan, WINDOW};
use crate::measure::player::{self, Player};
use crate::output::{self, Output};
use crate::progress::Progress;
use crate::results::report::{self, Report};
use crate::signals;

/// The loads of raftring-perf over another transport, with the same flags and report.
#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Sends messages from a leader to its followers, limited by a window or at a fixed rate.
    Push(PushArgs),
    /// Measures round trips with one message in flight to each follower.
    Rtt(LoadArgs),
    /// Proposes on a schedule and measures the time until a quorum, and each follower, has answered.
    Load(ProposeArgs),
}

/// Runs the load that the command line names with `player`.
#[must_use]
pub fn main(player: &dyn Player) -> ExitCode {
    let run = || {
        signals::end_process_1()?;
        let (plan, load) = match Cli::parse().command {
            Command::Push(args) => (args.plan()?, args.load),
            Command::Rtt(args) => (args.plan(Mode::Rtt)?, args),
            Command::Load(args) => (args.plan()?, args.load),
        };
        ensure!(plan.remote.is_empty(), "all followers are in this process: give a number of --followers");
        play(player, &plan, &load)
    };
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::complain(player.name(), format_args!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Executes one run and writes its report and files. Lost messages are an error unless a fixed rate explains
/// them.
pub fn play(player: &dyn Player, plan: &Plan, args: &LoadArgs) -> Result<()> {
    let machine = Machine::watch(&plan.cores);
    let outcome = player::run(player, plan, &Progress::to_terminal())?;
    let mut report = Report::new(player.name(), plan, &outcome);
    let driver = outcome.driver.map(|driver| if driver == Driver::Epoll { "epoll" } else { "io_uring" });
    report.origin = Some(machine.origin(driver));
    report.name_load(&plan.hidden_flags(WINDOW));
    // What cannot be saved is printed nevertheless.
    let saved = save(player, plan, args, &report, &outcome);
    let mut out = Output::beside(args.json.as_deref());
    report.print(&mut out)?;
    print_writes(&mut out, &outcome)?;
    print_lateness(&mut out, &outcome)?;
    if plan.mode == Mode::Load && outcome.dropped > 0 {
        writeln!(
            out,
            "  not all proposals were answered, and the latencies are of those that were: try a lower --rate"
        )?;
    }
    writeln!(out, "{}", report.result)?;
    saved?;
    out.end()?;
    if outcome.dropped > 0 && plan.pace.is_none() {
        bail!("{} messages were dropped although the load waits for credit", outcome.dropped);
    }
    Ok(())
}

fn save(player: &dyn Player, plan: &Plan, args: &LoadArgs, report: &Report, outcome: &Outcome) -> Result<()> {
    if let Some(json) = &args.json {
        report::write_json(std::slice::from_ref(report), json)?;
    }
    if let Some(folder) = &args.hgrm {
        let name = format!("{}-{}.hgrm", player.name(), plan.label());
        write_hgrm(&outcome.latencies, &folder.join(name))?;
    }
    Ok(())
}
