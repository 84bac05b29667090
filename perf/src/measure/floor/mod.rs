//! The baseline: what plain TCP sockets reach on the same cores with the same bytes.
//!
//! No transport can be faster than this, so it must be as fast as sockets can be: a slow baseline would make
//! every transport look good. Its design:
//!
//! - one connection over loopback, `TCP_NODELAY`, each end on a thread pinned to its core;
//! - the very frames of the load, encoded once before the clock starts (no HTTP chunk headers, no
//!   encoding, no decoding, no hand-over between threads: all of that is overhead to be seen);
//! - *spin*: both ends non-blocking, asking again at once; *park*: both ends block in the kernel;
//!   *park-one-core*: the same with both on the first core, which is quicker for a round trip
//!   wherever a wake-up of another core is slow, as in most virtual machines;
//! - round trip ([`rtt`]): an AppEntries frame there, a MsgAppResp frame back;
//! - one way ([`push`]): buffers full of frames, the best of several write sizes, and reads of
//!   whatever is there. Socket buffers are left to the kernel: setting them turns
//!   its own tuning off and is capped by `wmem_max`, below what the tuning reaches;
//! - on a schedule ([`schedule`]), which is measured instead of the others: parked ends alone, for the
//!   sender sleeps until a burst is due;
//! - proposals on a schedule ([`quorum`]), also instead of the others: a connection to each follower.
//!
//! Ratios to it need care. `--quorum` does not batch, so it is no floor once it falls behind its rate. On loopback, a
//! write just above a multiple of the segment size (65,483 bytes) can be much slower than a smaller write.
//! `park-one-core` is the most stable variant.

pub mod frames;
pub mod link;
pub mod push;
pub mod quorum;
pub mod rtt;
pub mod schedule;

use std::io::Write;

use anyhow::{Result, ensure};
use raftring::Spin;

use crate::cli::{FloorArgs, LoadArgs};
use crate::machine::Machine;
use crate::measure::meter::Outcome;
use crate::measure::outcome::{print_lateness, write_hgrm};
use crate::measure::plan::{Mode, Pace, Plan, short_name};
use crate::output::Output;
use crate::progress::Progress;
use crate::results::report::Report;
use crate::results::saved;
use frames::Frames;
use link::Wait;

/// The name in `RESULT impl=`.
pub const NAME: &str = "floor";

/// Measures the baseline of a plan and reports it.
pub fn run(args: &FloorArgs, progress: &Progress) -> Result<()> {
    let (plan, load) = (args.plan()?, &args.load);
    ensure!(plan.followers == 1 || args.quorum, "the baseline uses one connection: leave --followers out");
    let machine = Machine::watch(&plan.cores);
    let mut out = load.files.output(None)?;
    let mut reports = match plan.pace {
        Some(pace) if args.quorum => {
            let wait = if plan.cores.len() > 1 { Wait::Spin } else { Wait::Park };
            let outcome = quorum::measure(&plan, pace, wait)?;
            vec![finish(&mut out, Mode::Load, &wait, &plan, &outcome, load)?]
        }
        Some(pace) => on_schedule(&mut out, &plan, pace, load, progress)?,
        None => {
            let waits = waits(&mut out, &plan, args.wait)?;
            at_full_speed(&mut out, &plan, &waits, load, progress)?
        }
    };
    let origin = machine.origin(None);
    reports.iter_mut().for_each(|report| report.origin = Some(origin.clone()));
    // What cannot be saved is printed nevertheless.
    let saved = load.files.write(&reports);
    saved::origin(&reports).iter().try_for_each(|line| writeln!(out, "{line}"))?;
    for report in &reports {
        writeln!(out, "{}", report.result)?;
    }
    saved?;
    out.end()
}

/// Measures round trips and one-way messages for each way of waiting.
fn at_full_speed(
    out: &mut Output,
    plan: &Plan,
    waits: &[Wait],
    args: &LoadArgs,
    progress: &Progress,
) -> Result<Vec<Report>> {
    let frames = Frames::new(plan);
    let mut reports = Vec::new();
    for wait in waits {
        progress.say(&format!("floor: round trip, {wait}"));
        let outcome = rtt::measure(plan, &frames, wait)?;
        reports.push(finish(out, Mode::Rtt, wait, plan, &outcome, args)?);
        if *wait == Wait::ParkShared {
            // One-way messages are not measured on a shared core, which only halves the rate.
            continue;
        }
        progress.say(&format!("floor: one way, {wait}"));
        let (outcome, bytes) = push::measure(plan, &frames, wait)?;
        let report = finish(out, Mode::Push, wait, plan, &outcome, args)?;
        print_wire(out, &report, &frames, bytes)?;
        reports.push(report);
    }
    Ok(reports)
}

/// Measures one-way messages on the schedule of `plan`, and the cost of the schedule itself.
fn on_schedule(
    out: &mut Output,
    plan: &Plan,
    pace: Pace,
    args: &LoadArgs,
    progress: &Progress,
) -> Result<Vec<Report>> {
    ensure!(
        !matches!(plan.spin, Spin::Always(_)),
        "the baseline of a schedule always blocks: leave --spin out"
    );
    let slept = schedule::measure_sleep(plan, pace, progress)?;
    let mut reports = Vec::new();
    for wait in [Wait::Park, Wait::ParkShared] {
        let outcome = schedule::measure(plan, pace, wait, progress)?;
        let report = finish(out, Mode::Push, &wait, plan, &outcome, args)?;
        print_lateness(out, &outcome)?;
        print_sleep(out, &report, plan, &slept)?;
        reports.push(report);
    }
    Ok(reports)
}

/// The ways of waiting to measure: `only` one, or all possible ones.
fn waits(out: &mut Output, plan: &Plan, only: Option<Wait>) -> Result<Vec<Wait>> {
    if plan.cores.len() > 1 {
        return Ok(only.map_or_else(|| vec![Wait::Spin, Wait::Park, Wait::ParkShared], |wait| vec![wait]));
    }
    // Two ends that spin on one core would only block each other.
    ensure!(only != Some(Wait::Spin), "spinning needs two cores: give two, or --wait park");
    writeln!(out, "floor: spinning needs two cores, so only the blocking baseline is measured")?;
    Ok(vec![only.unwrap_or(Wait::Park)])
}

fn finish(
    out: &mut Output,
    mode: Mode,
    wait: &Wait,
    plan: &Plan,
    outcome: &Outcome,
    args: &LoadArgs,
) -> Result<Report> {
    let mut report = Report::new(NAME, &Plan { mode, ..plan.clone() }, outcome);
    report.result.host = wait.to_string();
    report.name_load(&plan.hidden_flags(usize::MAX));
    Progress::to_terminal().clear();
    report.print(out)?;
    if let Some(folder) = args.hgrm.as_ref().filter(|_| !outcome.latencies.is_empty()) {
        let pace = plan.pace.map(|pace| format!("-{pace}")).unwrap_or_default();
        let (size, count) = (plan.entry_size, plan.entries_per_message);
        let end = plan.label_end(usize::MAX);
        let name = short_name(format!("{NAME}-{mode}-{wait}-e{size}x{count}{pace}{end}")) + ".hgrm";
        write_hgrm(&outcome.latencies, &folder.join(name))?;
    }
    Ok(report)
}

/// Prints the part of the CPU time that the schedule itself takes.
fn print_sleep(out: &mut Output, report: &Report, plan: &Plan, slept: &Outcome) -> Result<()> {
    let sleep = Report::new(NAME, plan, slept).result.cpu_ns_per_msg;
    let share = 100.0 * sleep / report.result.cpu_ns_per_msg;
    writeln!(
        out,
        "  sleep      {sleep:>14.1} ns/message  ({share:.0} % of the CPU time: the schedule, nothing sent)"
    )?;
    Ok(())
}

fn print_wire(out: &mut Output, report: &Report, frames: &Frames, write_bytes: usize) -> Result<()> {
    let wire = report.result.msgs_per_s * frames.append.len() as f64 / 1e9;
    writeln!(
        out,
        "  wire       {wire:>14.2} GB/s  (frames of {} bytes, best with writes of about {write_bytes})",
        frames.append.len(),
    )?;
    Ok(())
}
