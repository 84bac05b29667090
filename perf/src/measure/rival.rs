//! The main function of competitors' programs: the flags, reports and exit code of `raftring-perf` with
//! another [`Player`].

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use raftring::{Driver, Spin};

use crate::cli::{FollowArgs, LoadArgs, ProposeArgs, PushArgs};
use crate::machine::Machine;
use crate::measure::follow;
use crate::measure::meter::Outcome;
use crate::measure::outcome::{print_lateness, print_writes, write_hgrm};
use crate::measure::plan::{Mode, Plan, WINDOW};
use crate::measure::player::{self, Player};
use crate::measure::timeline::Timeline;
use crate::output::{self, Output};
use crate::progress::Progress;
use crate::results::origin::Origin;
use crate::results::report::{Interval, Report};
use crate::results::{rates, saved};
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
    /// Proposes on a schedule and measures the time until a quorum, and each follower, has acked.
    Load(ProposeArgs),
    /// Serves a run that `raftring-perf follow` hands over.
    #[command(hide = true)]
    Follow(FollowArgs),
}

/// Runs the load that the command line names with `player`.
pub fn main(player: &dyn Player) -> ExitCode {
    let run = || {
        signals::end_process_1()?;
        let matches = Cli::command().get_matches();
        let (plans, load) = match Cli::from_arg_matches(&matches)?.command {
            Command::Push(args) => (args.plans()?, args.load),
            Command::Rtt(args) => (args.plans(Mode::Rtt)?, args),
            Command::Load(args) => (args.plans()?, args.load),
            Command::Follow(args) => return follow::take_over(player, &args),
        };
        let source = matches.subcommand().and_then(|(_, flags)| flags.value_source("spin"));
        let asks_to_spin = source == Some(ValueSource::CommandLine) && load.spin != Spin::Never;
        ensure!(
            player.can_spin() || !asks_to_spin,
            "idle threads always sleep: give --spin never, or leave it out"
        );
        signals::deferring(|| play_all(player, &plans, &load))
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
    play_all(player, std::slice::from_ref(plan), args)
}

/// Like [`play`], for plans that differ in their followers and their rate. Several of `load` end with a table and the
/// knee.
pub fn play_all(player: &dyn Player, plans: &[Plan], args: &LoadArgs) -> Result<()> {
    let mut out = args.files.output(None)?;
    let (mut reports, mut saved) = (Vec::new(), Ok(()));
    // What cannot be saved is printed nevertheless, and a run that fails is saved with those before it.
    let played = plans.iter().try_for_each(|plan| {
        let (report, mut outcome, timeline) = measure(&mut out, player, plan, args)?;
        if let Some(folder) = args.hgrm.as_ref().filter(|_| saved.is_ok()) {
            let file = |extension| folder.join(format!("{}-{}.{extension}", player.name(), plan.label()));
            saved = write_hgrm(&outcome.latencies, &file("hgrm"))
                .and_then(|()| timeline.write_log(&file("hlog")));
        }
        let failure = outcome.failure.take();
        reports.push((report, outcome));
        failure.map_or_else(signals::check, Err)
    });
    let (reports, outcomes): (Vec<Report>, Vec<Outcome>) = reports.into_iter().unzip();
    if reports.is_empty() {
        return played;
    }
    let saved = args.files.write(&reports).and(saved);
    if reports.len() == 1 || plans[0].mode != Mode::Load {
        reports.iter().zip(&outcomes).try_for_each(|(report, outcome)| print(&mut out, report, outcome))?;
    } else {
        let lines = [saved::origin(&reports), saved::missing_runs(&reports)].concat();
        lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
        rates::print_table(&mut out, &reports)?;
        rates::print_bounds(&mut out, &reports)?;
        rates::print_knees(&mut out, &reports)?;
    }
    reports.iter().try_for_each(|report| writeln!(out, "{}", report.line()))?;
    played.and(saved)?;
    out.end()?;
    let dropped: u64 = outcomes.iter().map(|outcome| outcome.dropped).sum();
    if dropped > 0 && plans[0].pace.is_none() {
        bail!("{dropped} messages were dropped although the load waits for credit");
    }
    Ok(())
}

fn measure(
    out: &mut Output,
    player: &dyn Player,
    plan: &Plan,
    args: &LoadArgs,
) -> Result<(Report, Outcome, Timeline)> {
    let progress = Progress::to_terminal();
    let mut timeline = Timeline::new(plan, args.interval);
    if args.interval.is_some() {
        writeln!(out, "{}", Interval::HEAD)?;
    }
    let mut print_last = |timeline: &Timeline| {
        if let Some(interval) = args.interval.and_then(|_| timeline.intervals().next_back()) {
            progress.clear();
            // `Output` keeps its errors until the end.
            let _ = writeln!(out, "{interval}");
        }
    };
    let machine = Machine::watch(&plan.cores);
    let outcome = player::record(player, plan, &progress, &mut timeline, &mut print_last)?;
    let mut report = Report::new(player.name(), plan, &outcome);
    let driver = outcome.driver.map(|driver| if driver == Driver::Epoll { "epoll" } else { "io_uring" });
    report.origin =
        Some(Origin { oversleep_us: outcome.oversleep_max as f64 / 1e3, ..machine.origin(driver) });
    report.intervals = timeline.intervals().collect();
    report.name_load(&plan.hidden_flags(WINDOW));
    Ok((report, outcome, timeline))
}

fn print(out: &mut Output, report: &Report, outcome: &Outcome) -> Result<()> {
    report.print(out)?;
    print_writes(out, outcome)?;
    print_lateness(out, outcome)
}
