//! Compares the baseline, raftring and any number of competitors in turns, and judges and plots saved results.
//!
//! The speed of a shared machine changes over time. So all programs run once in each round, each in its own
//! process and in alternating order, and they are ranked by their [ratio](crate::results::ratio) within each round.

pub mod child;
mod cores;
pub mod diff;
pub mod figures;
pub mod overview;
pub mod page;
pub mod repeat;
pub mod suite;
pub mod sweep;

use std::io::{IsTerminal, Write, stdout};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::cli::{CompareArgs, DriverName, Suite};
use crate::control;
use crate::engine::{BASELINES, PLAIN_BASELINES};
use crate::followers::Ports;
use crate::output::Output;
use crate::progress::Progress;
use crate::results::report::{self, Report, RunName};
use crate::results::{rates, saved};
use crate::{affinity, rivals, signals};
use child::Program;
use overview::{Summary, screen};
use repeat::Runs;
use suite::Case;

/// A comparison waits so long for followers on other machines, which may still be building their programs.
const FOLLOWERS_WAIT_MAX: Duration = Duration::from_secs(600);

/// The plot of a sweep, in the directory of results.
const SWEEP_PLOT: &str = "sweep.svg";

/// Runs everything and prints the results, also after a signal. It fails if any run failed.
pub fn run(suite: Suite<'_>, args: &CompareArgs, progress: &Progress) -> Result<()> {
    signals::deferring(|| compare(suite, args, progress))
}

fn compare(suite: Suite<'_>, args: &CompareArgs, progress: &Progress) -> Result<()> {
    ensure!(args.rounds > 0, "--rounds 0 compares nothing: give at least 1");
    affinity::check(&args.cores)?;
    let mut out = args.files.output(args.report.as_deref())?;
    let mut comparison = Comparison::new(suite, args, progress)?;
    if matches!(suite, Suite::Load(_))
        && args.rivals.is_empty()
        && !comparison.cases.iter().all(Case::is_engine)
    {
        writeln!(out, "no --rival given: no ratios are printed")?;
    }
    control::wait_for(&comparison.processes(), FOLLOWERS_WAIT_MAX)?;
    let measured = comparison.measure();
    progress.clear();
    // What cannot be saved is printed nevertheless.
    let saved = comparison.save().and_then(|()| comparison.publish());
    comparison.print(&mut out, saved.is_ok())?;
    saved?;
    out.end()?;
    let failures = comparison.failures;
    if failures.is_empty() {
        return measured;
    }
    let end =
        measured.err().map_or(String::new(), |error| format!("\nthe comparison has ended early: {error:#}"));
    bail!("{}:\n{}{end}", saved::invalid(failures.len()), by_cause(&failures))
}

/// Returns the order in which `systems` run in this round. Each round starts with the next system.
#[must_use]
pub fn interleave<S>(round: usize, mut systems: Vec<S>) -> Vec<S> {
    let first = round.checked_rem(systems.len()).unwrap_or(0);
    systems.rotate_left(first);
    systems
}

/// A run that failed.
struct Failure {
    program: String,
    load: String,
    cause: String,
}

/// One line for each program and cause, with the first load that it hit.
fn by_cause(failures: &[Failure]) -> String {
    let mut lines = Vec::new();
    for (at, Failure { program, load, cause }) in failures.iter().enumerate() {
        let is_same = |other: &&Failure| (&other.program, &other.cause) == (program, cause);
        if !failures[..at].iter().any(|other| is_same(&other)) {
            lines.push(match failures.iter().filter(is_same).count() {
                1 => format!("{program} {load}: {cause}"),
                runs => format!("{program} {load}, the first of {runs} runs: {cause}"),
            });
        }
    }
    lines.join("\n")
}

struct Comparison<'a> {
    suite: Suite<'a>,
    args: &'a CompareArgs,
    progress: &'a Progress,
    /// The baseline, raftring, and the competitors.
    programs: Vec<Program>,
    /// The baselines, and then the loads.
    cases: Vec<Case>,
    floors: usize,
    reports: Vec<Report>,
    failures: Vec<Failure>,
}

/// The programs with these names or paths, without optional ones that were not built.
fn find_rivals(names: &[&str], driver: DriverName) -> Result<Vec<Program>> {
    let mut found: Vec<Program> = Vec::new();
    for name in names {
        let Some(rival) = Program::find(name)? else { continue };
        // Tables and files identify the programs by name.
        let is_taken = rival.name == report::OWN_NAME || found.iter().any(|other| other.name == rival.name);
        ensure!(!is_taken, "another program has the same name as {name}: rename the file");
        found.push(rival.with_driver(driver));
    }
    Ok(found)
}

/// One run of a comparison: the numbers of its round, case and program.
type Turn = (usize, usize, usize);

impl<'a> Comparison<'a> {
    fn new(suite: Suite<'a>, args: &'a CompareArgs, progress: &'a Progress) -> Result<Self> {
        let own = Program::this()?;
        let mut programs = vec![own.clone(), Program { flags: args.driver.flags(), ..own }];
        programs.extend(find_rivals(&args.rivals_of(suite), args.driver)?);
        let floors = Vec::from_iter(suite::floor(suite, args));
        let loads = suite::cases(suite, args)?;
        ensure!(
            suite != Suite::Cores || args.rivals.is_empty(),
            "only raftring has a leader with several cores: leave --rival out"
        );
        for program in &programs {
            ensure!(
                loads.iter().any(|case| program.has(case)),
                "{} has no `{}`: leave it out",
                program.name,
                loads[0].flags[0]
            );
        }
        for baseline in &BASELINES {
            // A suite has only the usual baselines.
            let is_wanted = PLAIN_BASELINES.contains(&baseline.name) || matches!(suite, Suite::Load(_));
            if is_wanted && loads.iter().any(|load| load.is_compared_with(baseline)) {
                programs.push(Program::of_engine(baseline)?);
            }
        }
        let cases = floors.iter().cloned().chain(loads).collect();
        Ok(Self {
            suite,
            args,
            progress,
            programs,
            cases,
            floors: floors.len(),
            reports: Vec::new(),
            failures: Vec::new(),
        })
    }

    /// Each round of the loads starts with another program. Bare sockets follow every second round.
    fn turns(&self) -> Vec<Turn> {
        let mut turns: Vec<Turn> = Vec::new();
        for round in 0..self.args.rounds {
            for case in self.floors..self.cases.len() {
                let has_case = |program: &usize| self.programs[*program].has(&self.cases[case]);
                let mut players = Vec::from_iter((1..self.programs.len()).filter(has_case));
                let names = self.cases.iter().map(|case| case.name.as_str());
                if !matches!(self.suite, Suite::Load(_))
                    && suite::is_cost_probe(&self.cases[case].name, names)
                {
                    players.retain(|program| self.programs[*program].name == self.baseline());
                }
                turns.extend(interleave(round, players).into_iter().map(|program| (round, case, program)));
            }
            if round % 2 == 0 {
                turns.extend((0..self.floors).map(|case| (round, case, 0)));
            }
        }
        turns
    }

    /// The processes of followers that the loads use.
    fn processes(&self) -> Vec<Ports> {
        self.cases.last().map(|case| case.followers().processes).unwrap_or_default()
    }

    /// Fails after a signal, or if followers are gone. The runs until then are kept.
    fn measure(&mut self) -> Result<()> {
        let turns = self.turns();
        let (began, mut runs) = (Instant::now(), Runs::default());
        let mut lines_shown = 0;
        for (done, &(round, case, program)) in turns.iter().enumerate() {
            let name = if program == 0 { "floor" } else { &self.programs[program].name };
            let case = &self.cases[case];
            self.progress.step(done, turns.len(), began.elapsed(), &format!("{name}: {}", case.name));
            let (folder, cores) = (self.args.folder(round), &self.args.cores);
            let run = |case: Case| runs.undisturbed(|| self.programs[program].run(&case, &folder, cores));
            let reports = self.with_rate(case).and_then(run);
            let has_failed = reports.is_err();
            if has_failed {
                signals::check()?;
            }
            match reports {
                Ok(reports) => {
                    for report in reports {
                        // Results of the baseline are distinguished by mode and way of waiting.
                        let r = &report.result;
                        let program =
                            if program == 0 { format!("{} {}", r.mode, r.host) } else { name.to_owned() };
                        self.reports.push(Report {
                            run: Some(RunName { program, load: case.name.clone() }),
                            round: Some(round + 1),
                            ..report
                        });
                    }
                }
                Err(error) => self.failures.push(Failure {
                    program: name.to_owned(),
                    load: case.name.clone(),
                    cause: format!("{error:#}"),
                }),
            }
            let failed_runs = Some(self.failures.len()).filter(|runs| *runs > 0);
            self.reports.iter_mut().for_each(|report| report.failed_runs = failed_runs);
            let ends_load = turns.get(done + 1).is_none_or(|next| next.1 != turns[done].1);
            if self.is_overview() && round == 0 && program > 0 && ends_load {
                let lines = screen::first_figures(&self.summary());
                self.progress.keep(lines.get(lines_shown..).unwrap_or_default());
                lines_shown = lines.len();
            }
            // A comparison that is interrupted leaves what it has measured. An error is reported by the last save.
            let _ = self.save();
            signals::check()?;
            if has_failed {
                control::wait_for(&self.processes(), control::LATE_MAX)?;
            }
        }
        if lines_shown > 0 {
            self.progress.keep(&[String::new()]);
        }
        Ok(())
    }

    /// Replaces a relative rate by a number, from the baseline's run of this round. The speed of a shared machine
    /// changes, and with it the load that a fixed rate is.
    fn with_rate(&self, case: &Case) -> Result<Case> {
        let Some((relative, probe)) = case.relative_rate() else { return Ok(case.clone()) };
        let baseline = self.baseline();
        let run = self.reports.iter().rfind(|run| run.load() == probe && run.program() == baseline);
        let rate = match relative {
            suite::Relative::Share(share) => {
                let highest = run.and_then(|run| sweep::acked(&run.result));
                let highest =
                    highest.with_context(|| format!("the highest rate of {baseline} was not measured"))?;
                ensure!(
                    highest > 0.0,
                    "the highest rate of {baseline} is zero, so no share of it can be offered"
                );
                share * highest
            }
            suite::Relative::Cpus(cpus) => {
                let cost_ns = run.map(|run| run.result.all_cpu_ns_per_msg() * run.result.followers as f64);
                let cost_ns = cost_ns.filter(|cost| cost.is_normal());
                cpus * 1e9
                    / cost_ns
                        .with_context(|| format!("the cost of a proposal with {baseline} was not measured"))?
            }
        };
        let case = case.at_rate(&format!("{:.0}", rate.ceil()));
        Ok(if self.is_overview() { case.with("--duration", &overview::duration_at(rate)) } else { case })
    }

    fn baseline(&self) -> &str {
        rivals::pacer(&self.names()[1..])
    }

    fn summary(&self) -> Summary<'_> {
        Summary::new(&self.reports, &self.names()[1..])
    }

    /// raftring and its competitors, without the baseline of `engine`.
    fn names(&self) -> Vec<&str> {
        let names = self.programs[1..].iter().map(|program| program.name.as_str());
        names.filter(|name| !PLAIN_BASELINES.contains(name)).collect()
    }

    fn sweep_plot(&self) -> Option<PathBuf> {
        (self.suite == Suite::Sweep).then(|| self.args.results.join(SWEEP_PLOT))
    }

    fn is_overview(&self) -> bool {
        self.suite == Suite::Overview
    }

    fn page(&self) -> Option<PathBuf> {
        let name = match self.suite {
            Suite::Overview => Some("overview.html"),
            Suite::Sweep => Some("sweep.html"),
            Suite::Cores => Some("cores.html"),
            _ => None,
        };
        self.args.report.clone().or_else(|| Some(self.args.results.join(name?)))
    }

    fn save(&self) -> Result<()> {
        saved::write_comparison(&self.reports, &self.args.results)
    }

    /// Writes the page and the other files, if they were asked for.
    fn publish(&self) -> Result<()> {
        self.page().map_or(Ok(()), |file| page::write(&self.reports, None, &file))?;
        if let Some(file) = self.sweep_plot() {
            report::write(&file, sweep::svg(&self.reports, &self.names(), self.baseline()).as_bytes())?;
        }
        self.args.files.write(&self.reports)
    }

    fn print(&self, out: &mut Output, is_saved: bool) -> Result<()> {
        let reports = &self.reports;
        let (suite, details) = (self.suite, self.args.details);
        let has_rates =
            matches!(suite, Suite::Load([command, ..]) if command == "load") && self.cases.len() > 1;
        let has_summary = has_rates || matches!(suite, Suite::Overview | Suite::Sweep | Suite::Cores);
        if !has_summary || details {
            figures::print(out, reports)?;
            writeln!(out)?;
        }
        if !stdout().is_terminal() {
            reports.iter().try_for_each(|report| writeln!(out, "{}", report.line()))?;
            writeln!(out)?;
        }
        screen::print_origin(out, reports)?;
        saved::mixed_meters(reports).iter().try_for_each(|line| writeln!(out, "{line}"))?;
        if !self.is_overview() || details {
            rivals::notes(reports.iter().map(Report::program))
                .iter()
                .try_for_each(|note| writeln!(out, "{note}"))?;
        }
        match suite {
            Suite::Overview => screen::print(out, &self.summary())?,
            Suite::Cores => cores::print(out, reports)?,
            _ => {}
        }
        if self.is_overview() && details {
            overview::skipped().iter().try_for_each(|(_, why)| writeln!(out, "{why}"))?;
        }
        if let Some(file) = self.sweep_plot() {
            sweep::print(out, reports, &self.names(), self.baseline())?;
            if is_saved {
                page::print_place(out, &file)?;
            }
        }
        if has_rates {
            rates::print_table(out, reports)?;
        }
        if has_summary && !self.is_overview() {
            rates::print_bounds(out, reports)?;
        }
        if has_rates {
            let given = reports.iter().filter(|run| !suite::is_probe(&run.load(), &self.cases));
            rates::print_knees(out, &given.cloned().collect::<Vec<_>>())?;
        }
        if self.is_overview() && !details {
            write!(out, "more: --details, `perf/run.sh tables`; ")?;
        }
        self.page().filter(|_| is_saved).map_or(Ok(()), |file| page::print_place(out, &file))
    }
}
