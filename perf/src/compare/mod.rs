//! Compares the baseline, raftring and any number of competitors in turns, and judges and plots saved results.
//!
//! The speed of a shared machine changes over time. So all programs run once in each round, each in its own
//! process and in alternating order, and the report shows medians with their full spread.

pub mod child;
pub mod diff;
pub mod goals;
pub mod overview;
pub mod page;
pub mod stolen;
pub mod suite;
pub mod table;
pub mod tls;

use std::io::{IsTerminal, Write, stdout};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, bail, ensure};

use crate::cli::{CompareArgs, Suite};
use crate::output::{self, Output};
use crate::progress::Progress;
use crate::results::report::{self, Report};
use crate::results::saved;
use child::Program;
use table::Row;

/// The page of an overview, in the folder of results.
const OVERVIEW_PAGE: &str = "overview.html";

/// Runs everything and prints the results; fails if any run failed.
pub fn run(args: &CompareArgs, progress: &Progress) -> Result<()> {
    args.turns.check()?;
    let mut to_output = args.report.iter().chain(&args.json).filter(|file| output::is_standard(file));
    let mut out = Output::beside(to_output.next().map(PathBuf::as_path));
    ensure!(to_output.next().is_none(), "--report and --json both name standard output: give one a file");
    if args.turns.rivals.is_empty() {
        writeln!(out, "no competitor given: no ratios are printed")?;
    }
    let mut comparison = Comparison::new(args, progress)?;
    comparison.measure();
    progress.clear();
    // What cannot be saved is printed nevertheless.
    let saved = comparison.save().and_then(|()| comparison.publish());
    comparison.print(&mut out, saved.is_ok())?;
    saved?;
    out.end()?;
    let failures = comparison.failures;
    if failures.is_empty() {
        return Ok(());
    }
    bail!("{} runs failed, so this comparison is invalid:\n{}", failures.len(), failures.join("\n"))
}

struct Comparison<'a> {
    args: &'a CompareArgs,
    progress: &'a Progress,
    /// The baseline, raftring, and the competitors.
    programs: Vec<Program>,
    /// The baselines, and then the loads.
    rows: Vec<Row>,
    floors: usize,
    failures: Vec<String>,
}

/// One run of a comparison: the numbers of its round, row and program.
type Turn = (usize, usize, usize);

impl<'a> Comparison<'a> {
    fn new(args: &'a CompareArgs, progress: &'a Progress) -> Result<Self> {
        let own = Program::this()?;
        let mut programs = vec![own.clone(), Program { flags: args.driver.flags(), ..own }];
        programs.extend(args.turns.rivals.iter().map(|path| Program::rival(path)));
        let floors = suite::floors(args);
        let rows = floors.iter().cloned().chain(suite::cases(args)).map(Row::new).collect();
        Ok(Self { args, progress, programs, rows, floors: floors.len(), failures: Vec::new() })
    }

    /// Each round of the loads starts with another program. The baselines follow it: each one in an overview, which
    /// has their figures beside the others, otherwise the first.
    fn turns(&self) -> Vec<Turn> {
        let players = self.programs.len() - 1;
        let mut turns: Vec<Turn> = Vec::new();
        for round in 0..self.args.turns.rounds {
            for row in self.floors..self.rows.len() {
                turns.extend((0..players).map(|turn| (round, row, 1 + (turn + round) % players)));
            }
            if round == 0 || self.is_overview() {
                turns.extend((0..self.floors).map(|row| (round, row, 0)));
            }
        }
        turns
    }

    fn measure(&mut self) {
        let turns = self.turns();
        let began = Instant::now();
        for (done, &(round, row, program)) in turns.iter().enumerate() {
            let name = if program == 0 { "floor" } else { &self.programs[program].name };
            let row = &mut self.rows[row];
            self.progress.step(done, turns.len(), began.elapsed(), &format!("{name}: {}", row.case.name));
            match self.programs[program].run(
                &row.case,
                &self.args.turns.folder(round),
                &self.args.turns.cores,
            ) {
                Ok(reports) => {
                    if self.args.suite == Suite::Overview && (round, program) == (0, 1) {
                        self.progress.keep(&overview::first_figures(&row.case.name, &reports));
                    }
                    row.add(name, reports);
                }
                Err(error) => self.failures.push(format!("{name} {}: {error:#}", row.case.name)),
            }
            // A comparison that is interrupted leaves what it has measured. An error is reported by the last save.
            let _ = self.save();
        }
    }

    fn reports(&self) -> Vec<Report> {
        self.rows.iter().flat_map(Row::reports).cloned().collect()
    }

    fn is_overview(&self) -> bool {
        self.args.suite == Suite::Overview
    }

    fn page(&self) -> Option<PathBuf> {
        let of_overview = || self.is_overview().then(|| self.args.turns.results.join(OVERVIEW_PAGE));
        self.args.report.clone().or_else(of_overview)
    }

    fn save(&self) -> Result<()> {
        saved::write_comparison(&self.reports(), &self.args.turns.results)
    }

    /// Writes the page and the JSON, if they were asked for.
    fn publish(&self) -> Result<()> {
        self.page().map_or(Ok(()), |file| page::write(&self.reports(), None, &file))?;
        self.args.json.as_ref().map_or(Ok(()), |file| report::write_json(&self.reports(), file))
    }

    fn print(&self, out: &mut Output, is_saved: bool) -> Result<()> {
        let reports = self.reports();
        if !self.is_overview() || self.args.details {
            let (floors, loads) = self.rows.split_at(self.floors);
            table::print(out, floors, loads)?;
            writeln!(out)?;
        }
        if !stdout().is_terminal() {
            reports.iter().try_for_each(|report| writeln!(out, "{}", report.result))?;
            writeln!(out)?;
        }
        overview::print_origin(out, &reports)?;
        if self.is_overview() {
            overview::print(out, &reports)?;
        }
        self.page().filter(|_| is_saved).map_or(Ok(()), |file| page::print_place(out, &file))
    }
}
