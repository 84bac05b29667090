//! The overview of a plain `perf/run.sh`: its loads, and their summary for the screen and the page.

pub mod screen;

use std::collections::BTreeSet;

use rustix::process::{Resource, getrlimit};

use super::page::plot::{self, TIME};
use super::suite::{Case, SATURATING_RATE};
use super::sweep::{self, BUSY, IDLE, SHARE};
use crate::engine::{self, PLAIN_BASELINES};
use crate::results::ratio::digits;
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::table::Table;
use crate::rivals::{self, PLAIN_TCP, TUNED_TCP, title};

/// The screen has room for so many baselines.
const BASELINES_MAX: usize = 2;

/// The points of the sweep that the overview measures.
const FOLLOWERS: [usize; 3] = [3, 15, MANY];

/// The followers of the histogram, and of the row with owned messages.
const MANY: usize = 63;

/// A run with a p99 has so many proposals, if that takes between these many seconds.
const SAMPLES_MIN: f64 = 2_000.0;
const LATENCY_SECONDS: (f64, f64) = (1.5, 10.0);

pub(crate) const OWNED: &str = "--send owned --receive owned";

/// The only load that needs more than the common limit of 1,024 file descriptors, and a limit that is enough.
const CONCURRENT_RTT: &str = "rtt --followers 128";
const CONCURRENT_RTT_DESCRIPTORS: u64 = 2048;

pub(crate) const BULK: &str = "push --followers 16 --entry-size 1024 --entries-per-message 16";
pub(crate) const BULK_RATE: &str = "--rate 2000 --burst 8";

/// The unit of a figure, and its value. More is better unless it is a [`TIME`].
type Figure = (&'static str, fn(&ResultLine) -> Option<f64>);

const PROPOSALS: Figure = ("", sweep::acked);
const P50: Figure = (TIME, sweep::p50);
const P99: Figure = (TIME, sweep::p99);
const MESSAGES: Figure = ("", |r| Some(r.msgs_per_s));
const BYTES: Figure = ("", |r| Some(r.bytes_per_s));

/// A row of the summary: its label, the load that it measures, and the figure.
type Question = (String, String, Figure);

/// This row is below that of the p50, and names the rate of both.
const P99_LABEL: &str = "p99";
const LATENCY_TITLE: &str = "Time until a quorum acks, with entries of 64 bytes";
const RATE_TITLE: &str = "Highest sustained rate: proposals/s that a quorum acks";

/// The blocks of the first screen with their titles.
fn first_questions() -> [(String, Vec<Question>); 2] {
    let latencies = [(FOLLOWERS[0], "idle", IDLE), (FOLLOWERS[1], "idle", IDLE), (MANY, "busy", BUSY)];
    let percentiles = |(count, state, rate)| {
        let load = sweep::load(count, rate);
        [(format!("p50, {count} followers, {state}"), load.clone(), P50), (P99_LABEL.to_owned(), load, P99)]
    };
    let mut rates = points(&FOLLOWERS, SATURATING_RATE, PROPOSALS);
    rates.push((format!("{MANY} followers, owned"), owned(MANY), PROPOSALS));
    [
        (LATENCY_TITLE.to_owned(), latencies.into_iter().flat_map(percentiles).collect()),
        (RATE_TITLE.to_owned(), rates),
    ]
}

/// The blocks for the page of a sweep.
fn sweep_questions(counts: &[usize]) -> Vec<(String, Vec<Question>)> {
    let blocks = [
        (format!("{LATENCY_TITLE}: p50 of an idle leader (--rate {IDLE})"), IDLE, P50),
        (format!("The same with a busy leader (--rate {BUSY})"), BUSY, P50),
        (RATE_TITLE.to_owned(), SATURATING_RATE, PROPOSALS),
    ];
    blocks.into_iter().map(|(title, rate, figure)| (title, points(counts, rate, figure))).collect()
}

fn points(counts: &[usize], rate: &str, figure: Figure) -> Vec<Question> {
    counts.iter().map(|&count| (format!("{count} followers"), sweep::load(count, rate), figure)).collect()
}

fn owned(followers: usize) -> String {
    format!("{} {OWNED}", sweep::load(followers, SATURATING_RATE))
}

/// The blocks that `--details` adds. The rates of the latencies refer to `paced_by`.
fn further_questions(paced_by: &str) -> [(String, Vec<Question>); 5] {
    let row = |label: &str, load: &str, figure| (label.to_owned(), load.to_owned(), figure);
    let quorums = vec![
        row(&format!("p50, {MANY} followers, idle"), &sweep::load(MANY, IDLE), P50),
        row("15 followers, 16 owned entries", &(owned(15) + " --entries-per-message 16"), PROPOSALS),
    ];
    let engine = vec![
        row("tokio: requests/s, 8 clients", "engine --clients 8 --design task", MESSAGES),
        row("thread: requests/s, 8 clients", "engine --clients 8 --design thread", MESSAGES),
        row("thread: 1 client, p50", "engine --clients 1 --design thread", P50),
        row("behind a channel: 8 clients", "engine --clients 8", MESSAGES),
        row("behind a channel: 64 clients", "engine --clients 64", MESSAGES),
        row("behind a channel: 1 client, p50", "engine --clients 1", P50),
    ];
    let messages = vec![
        row("messages/s to 1 follower", "push", MESSAGES),
        row("round trip to 1 follower, p50", "rtt", P50),
        row("round trips/s to 128 followers", CONCURRENT_RTT, MESSAGES),
    ];
    // The latency of a full window only reflects its size.
    let bulk = vec![
        row("bytes/s, window of 64", &format!("{BULK} --window 64"), BYTES),
        row("bytes/s, window of 1,024", &format!("{BULK} --window 1024"), BYTES),
        row("p50 at 2,000 appends/s to each", &format!("{BULK} {BULK_RATE}"), P50),
    ];
    [
        ("Further quorums: latency, and proposals/s".to_owned(), quorums),
        (
            format!("Time until a quorum acks, p50, at {SHARE} of the highest rate of {paced_by}"),
            points(&FOLLOWERS, SHARE, P50),
        ),
        ("A server of three processes with single messages, on its own threads".to_owned(), engine),
        ("Messages of 64 bytes".to_owned(), messages),
        ("Bulk replication: appends of 16 KiB to 16 followers".to_owned(), bulk),
    ]
}

/// The loads for raftring and its baselines, in the order of the rows.
pub fn loads(has_details: bool) -> impl Iterator<Item = String> {
    let further = further_questions("").into_iter().filter(move |_| has_details);
    let all =
        first_questions().into_iter().chain(further).flat_map(|(_, rows)| rows).map(|(_, load, _)| load);
    // Only saved results have the rows of an engine behind a channel, and those at a share of the highest rate.
    let is_measured = |load: &String| {
        !load.ends_with(SHARE) && (!load.starts_with(engine::COMMAND) || load.contains("--design"))
    };
    let with_probe =
        |load: String| Case::new(&load, "").relative_rate().map(|(_, probe)| probe).into_iter().chain([load]);
    let mut seen = BTreeSet::new();
    all.filter(is_measured).flat_map(with_probe).filter(move |load| seen.insert(load.clone()))
}

/// The duration of a run at this many proposals a second, which is long enough for a p99.
#[must_use]
pub fn duration_at(rate: f64) -> String {
    format!("{:.1}s", (SAMPLES_MIN / rate).clamp(LATENCY_SECONDS.0, LATENCY_SECONDS.1))
}

/// The load that this process has too few file descriptors for, and a line that says so.
#[must_use]
pub fn skipped() -> Option<(&'static str, String)> {
    getrlimit(Resource::Nofile).maximum.filter(|limit| *limit < CONCURRENT_RTT_DESCRIPTORS)?;
    let why = format!(
        "Skipped `{CONCURRENT_RTT}`: raise ulimit -Hn to {CONCURRENT_RTT_DESCRIPTORS} file descriptors."
    );
    Some((CONCURRENT_RTT, why))
}

/// The floor of the rows with one follower, on so many cores. `floor --quorum` is no floor of the others: it does not
/// batch, so it falls behind at their rates.
#[must_use]
pub fn floor(cores: usize) -> String {
    format!("floor --wait {}", if cores > 1 { "spin" } else { "park" })
}

/// Rows under a title.
pub struct Block {
    /// What the rows have in common.
    pub title: String,
    /// At least one.
    pub rows: Vec<Row>,
}

/// The result of one load, as text.
pub struct Row {
    /// What it measures.
    pub label: String,
    /// The median of each of [`Summary::programs`], and its CPU time per message.
    pub cells: Vec<[String; 2]>,
    /// How raftring compares with each baseline.
    pub verdicts: Vec<String>,
}

/// raftring beside its baselines.
pub struct Summary<'a> {
    /// All runs.
    pub loads: Vec<Load<'a>>,
    /// raftring, and up to two baselines.
    pub programs: Vec<&'a str>,
    paced_by: &'a str,
}

impl<'a> Summary<'a> {
    /// `rivals` are in the order of the command line.
    #[must_use]
    pub fn new(reports: &'a [Report], rivals: &[&'a str]) -> Self {
        let paced_by = rivals::pacer(rivals);
        let mut baselines = rivals.to_vec();
        baselines.sort_by_key(|name| (*name != paced_by, !rivals::has_load(name)));
        baselines.truncate(BASELINES_MAX);
        Self {
            loads: saved::by_load(reports),
            programs: [OWN_NAME].into_iter().chain(baselines).collect(),
            paced_by,
        }
    }

    /// The summary of saved results; `None` unless they have loads of a sweep, as the overview also has.
    #[must_use]
    pub fn of_saved(reports: &'a [Report]) -> Option<Self> {
        let is_rival = |run: &&Report| run.program() != OWN_NAME && !PLAIN_BASELINES.contains(&run.program());
        let runs = reports.iter().filter(is_rival).filter(|run| !run.load().starts_with("floor"));
        let (mut rivals, mut seen) = (Vec::from_iter(runs.map(Report::program)), BTreeSet::new());
        rivals.retain(|name| seen.insert(*name));
        rivals.sort_by_key(|name| (*name != PLAIN_TCP, *name != TUNED_TCP));
        let summary = Self::new(reports, &rivals);
        (!sweep::points(&summary.loads, OWN_NAME, sweep::HIGHEST_RATE).is_empty()).then_some(summary)
    }

    /// All blocks as a table. `cells` chooses the columns.
    #[must_use]
    pub fn table(&self, corner: &str, cells: fn(Row) -> Vec<String>) -> Table {
        let mut table = Table::new(corner, cells(self.head()));
        for block in self.blocks() {
            table.push_heading(block.title);
            for row in block.rows {
                table.push(row.label.clone(), cells(row));
            }
        }
        table
    }

    /// The titles of the columns.
    fn head(&self) -> Row {
        Row {
            label: String::new(),
            cells: self.programs.iter().map(|program| [title(program), "CPU"].map(str::to_owned)).collect(),
            verdicts: self.programs[1..].iter().map(|program| format!("vs. {}", title(program))).collect(),
        }
    }

    /// The rows of all loads that have runs.
    #[must_use]
    pub fn blocks(&self) -> Vec<Block> {
        let mut all =
            Vec::from_iter(first_questions().into_iter().chain(further_questions(title(self.paced_by))));
        if self.is_sweep() {
            all = sweep_questions(&sweep::counts(&self.loads));
        }
        let blocks = all.into_iter().map(|(mut title, questions)| {
            let floors: Vec<_> = questions.iter().filter_map(|question| self.floor(question)).collect();
            if !floors.is_empty() {
                title += &format!(" (the floor, bare sockets without encoding: {})", floors.join(", "));
            }
            Block { title, rows: questions.into_iter().filter_map(|question| self.row(question)).collect() }
        });
        blocks.filter(|block| !block.rows.is_empty()).collect()
    }

    /// True if the fewest followers have both an idle and a busy leader, which is not so in an overview.
    fn is_sweep(&self) -> bool {
        let has_run = |count, rate| !self.runs(&sweep::load(count, rate), OWN_NAME).is_empty();
        let counts = sweep::counts(&self.loads);
        counts.first().is_some_and(|&count| [IDLE, BUSY].into_iter().all(|rate| has_run(count, rate)))
    }

    /// Lines that explain the rows.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let mut marks = Vec::new();
        if self.programs.len() > 1 {
            marks.push("vs. is raftring's speed-up: median [range of rounds]; ~ is unclear.");
        }
        if self.loads.iter().flat_map(|load| &load.programs).any(|(_, runs)| !sweep::mark(runs).is_empty()) {
            marks.push("* has disturbed runs.");
        }
        let notes = [sweep::note(&self.loads, title(self.paced_by)), marks.join(" ")];
        notes.into_iter().filter(|note| !note.is_empty()).collect()
    }

    /// The title of the histogram, and the runs of each of [`Self::programs`].
    #[must_use]
    pub fn histogram(&self) -> (String, Vec<&[&'a Report]>) {
        let is_saved = !self.runs(&sweep::load(MANY, SHARE), OWN_NAME).is_empty();
        let (rate, leader) = if is_saved { (SHARE, "") } else { (BUSY, " of a busy leader") };
        let load = sweep::load(MANY, rate);
        let runs = self.programs.iter().map(|program| self.runs(&load, program));
        (format!("Time until a quorum of {MANY} followers acks, % of proposals{leader}"), runs.collect())
    }

    /// The runs in the column of `program`. The load `engine` has its own baseline, in the first column after raftring's.
    fn runs(&self, load: &str, program: &str) -> &[&'a Report] {
        let program = engine::plain_baseline(load)
            .filter(|_| self.programs.get(1) == Some(&program))
            .unwrap_or(program);
        self.loads.iter().find(|it| it.name == load).map_or(&[], |load| load.runs(program))
    }

    fn row(&self, (mut label, load, figure): Question) -> Option<Row> {
        let runs: Vec<_> = self.programs.iter().map(|program| self.runs(&load, program)).collect();
        let first = runs.iter().find(|runs| !runs.is_empty())?;
        let shows_utilisation = [IDLE, BUSY].iter().any(|rate| load.ends_with(rate));
        match saved::median(first, |r| Some(r.proposals?.rate)).map(plot::short) {
            Some(rate) if shows_utilisation && label == P99_LABEL => {
                label += &format!(", at {rate} proposals/s")
            }
            Some(rate) if load.ends_with(SHARE) => label += &format!(", {rate} proposals/s"),
            _ => {}
        }
        let cell = |runs: &&[&Report]| {
            let cpu = match saved::median(runs, sweep::utilisation) {
                Some(percent) if shows_utilisation => format!("{percent:.0} %"),
                _ => sweep::cell(runs, (TIME, sweep::cpu)),
            };
            [sweep::cell(runs, figure) + sweep::mark(runs), cpu]
        };
        Some(Row {
            label,
            cells: runs.iter().map(cell).collect(),
            verdicts: runs[1..].iter().map(|baseline| verdict([runs[0], baseline], figure)).collect(),
        })
    }

    /// The result of bare sockets that have moved the same messages to one follower, unless a program was faster.
    fn floor(&self, (_, load, (unit, figure)): &Question) -> Option<String> {
        let result = &self.runs(load, OWN_NAME).first().filter(|run| run.result.followers == 1)?.result;
        let work = |r: &ResultLine| (r.mode.clone(), r.followers, r.entry_size, r.entries_per_message);
        let runs = self.loads.iter().flat_map(|load| &load.programs).flat_map(|(_, runs)| runs).copied();
        let runs =
            runs.filter(|run| run.result.implementation == "floor" && work(&run.result) == work(result));
        let floor = saved::median(&runs.collect::<Vec<_>>(), figure)?;
        let is_time = *unit == TIME;
        let mut medians =
            self.programs.iter().filter_map(|program| saved::median(self.runs(load, program), figure));
        let is_unbeaten = medians.all(|median| if is_time { floor <= median } else { floor >= median });
        is_unbeaten.then(|| plot::value(floor, is_time) + if is_time { "" } else { "/s" })
    }
}

/// How many times as fast as the baseline raftring is, or the reason not to rank them.
fn verdict(runs: [&[&Report]; 2], (unit, figure): Figure) -> String {
    let [dividend, divisor] = if unit == TIME { [runs[1], runs[0]] } else { runs };
    // A dropped message has no latency, so the program that drops would look faster.
    let drops = |runs: &&[&Report]| saved::median(runs, |r| Some(r.dropped as f64)) > Some(0.0);
    match saved::ratio(dividend, divisor, figure).filter(|ratio| ratio.0.min > 0.0) {
        None => "-".to_owned(),
        Some(_) if unit == TIME && runs.iter().any(drops) => "dropped messages".to_owned(),
        Some(ratio) if ratio.0.runs == 1 => format!("~{}", digits(ratio.0.median)),
        Some(ratio) => {
            format!(
                "{}{} [{}]",
                if ratio.is_ranked() { "" } else { "~" },
                digits(ratio.0.median),
                ratio.range()
            )
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::results::origin::Origin;
    use crate::results::result_line::Proposals;
    use crate::results::saved::tests::runs;

    /// Runs in which every rate is one of `values`, and the p50 is as many nanoseconds.
    pub(crate) fn measured(program: &str, load: &str, values: &[u32]) -> Vec<Report> {
        let mut all = runs(program, load, values);
        for Report { result, histogram_us, .. } in &mut all {
            let value = result.msgs_per_s;
            result.mode = load.split(' ').next().expect("a subcommand").to_owned();
            result.followers = if load.contains("--followers") { 3 } else { 1 };
            (result.bytes_per_s, result.p50_us, result.dropped) = (value, Some(value / 1e3), 0);
            result.proposals = (result.mode == "load").then_some(Proposals {
                rate: 2_600.0,
                proposals_per_s: value,
                answer_p50_us: None,
                answer_p99_us: None,
                late_p50_us: None,
                late_p99_us: None,
            });
            *histogram_us = vec![(1.0, 1), (54.0, 99), (64.0, 100), (value / 1e3, 790), (1e6, 10)];
        }
        all
    }

    /// Five rounds of all loads, in which the figures of raftring are twice those of `rival`.
    pub(crate) fn overview(rival: &str) -> Vec<Report> {
        let both = |load: String| {
            let rival = engine::plain_baseline(&load).unwrap_or(rival);
            [
                measured(OWN_NAME, &load, &[190_000, 200_000, 900_000, 200_000, 200_000]),
                measured(rival, &load, &[100_000; 5]),
            ]
            .concat()
        };
        loads(true).flat_map(both).collect()
    }

    fn verdict_of(figure: Figure, own: &[u32], baseline: &[u32], change: fn(&mut Report)) -> String {
        let [own, mut baseline] = [own, baseline].map(|values| measured("any", "load", values));
        baseline.iter_mut().for_each(change);
        verdict([&own.iter().collect::<Vec<_>>(), &baseline.iter().collect::<Vec<_>>()], figure)
    }

    #[test]
    fn a_row_is_ranked_only_if_all_rounds_agree() {
        let of = |figure, own: &[u32], baseline: &[u32]| verdict_of(figure, own, baseline, |_| ());
        let (low, high) = ([100, 100, 100, 200, 400], [125, 200, 200, 400, 800]);
        assert_eq!(of(P50, &low, &high), "2.00 [1.25..2.00]");
        assert_eq!(of(PROPOSALS, &low, &high), "0.50 [0.50..0.80]");
        assert_eq!(of(P50, &low, &[200; 5]), "~2.00 [0.50..2.00]");
        assert_eq!(of(P50, &low, &high[..4]), "-");
        assert_eq!(of(P50, &low[..4], &high[..4]), "~2.00 [1.25..2.00]");
        assert_eq!(of(P50, &low, &[]), "-");
        for (own, baseline) in [(100, 0), (0, 100), (0, 0)] {
            assert_eq!(of(PROPOSALS, &[own; 5], &[baseline; 5]), "-");
        }
    }

    #[test]
    fn disturbed_runs_are_ranked_and_latencies_with_drops_are_not() {
        let of = |figure, change| verdict_of(figure, &[100; 5], &[200; 5], change);
        let disturb =
            |run: &mut Report| run.origin = Some(Origin { others_percent: Some(60.0), ..Origin::default() });
        assert!(of(P50, disturb).starts_with("2.00"));
        assert_eq!(of(P50, |run| run.result.dropped = 5), "dropped messages");
        assert!(of(PROPOSALS, |run| run.result.dropped = 5).starts_with("0.50"));
    }

    #[test]
    fn a_floor_is_shown_only_where_no_program_beats_it() {
        let floors = |value| {
            let mut all = overview(PLAIN_TCP);
            for load in ["push", "rtt", "load --followers 3"] {
                let mut run = measured("bare sockets", load, &[value]).remove(0);
                run.run = None;
                run.result.implementation = "floor".to_owned();
                all.push(run);
            }
            let blocks = Summary::of_saved(&all).expect("an overview").blocks();
            blocks
                .iter()
                .filter_map(|block| Some(block.title.split_once("encoding: ")?.1))
                .collect::<String>()
        };
        assert_eq!([300_000, 50_000, 150_000].map(floors), ["300 k/s)", "50 us)", ""]);
    }

    #[test]
    fn each_relative_rate_follows_its_probe_and_has_enough_samples() {
        assert_eq!([duration_at(500.0), duration_at(1e5)], ["4.0s", "1.5s"]);
        let all = Vec::from_iter(loads(true));
        assert!(all.starts_with(&Vec::from_iter(loads(false))));
        for (at, load) in all.iter().enumerate() {
            let relative = Case::new(load, "").relative_rate();
            assert!(relative.is_none_or(|(_, probe)| all[..at].contains(&probe)), "{load}");
        }
    }

    #[test]
    fn the_baseline_is_the_program_that_sets_the_rate() {
        let of = |rivals: &[&'static str]| {
            let summary = Summary::new(&[], rivals);
            (summary.programs.get(1).copied(), summary.paced_by)
        };
        assert_eq!(of(&[rivals::RAFTHTTP, "tonic", PLAIN_TCP]), (Some("tonic"), "tonic"));
        assert_eq!(of(&[rivals::RAFTHTTP]), (Some(rivals::RAFTHTTP), OWN_NAME));
        assert_eq!(of(&[]), (None, OWN_NAME));
        assert!(Summary::of_saved(&measured(OWN_NAME, "push", &[1])).is_none());
    }
}
