//! The overview of a plain `perf/run.sh`: its loads, and their summary for the screen and the page.

pub mod screen;

use rustix::process::{Resource, getrlimit};

use super::child;
use super::page::plot::{self, TIME};
use super::suite::SATURATING_RATE;
use super::sweep::{self, SHARE};
use crate::results::report::{OWN_NAME, Report};
use crate::results::result_line::ResultLine;
use crate::results::saved::{self, Load};
use crate::results::spread::{RUNS_MIN, Spread};

/// Medians that differ by less than this factor are not ranked: two series of one program differ as much.
const NOISE: f64 = 1.1;

/// The default baseline.
const PLAIN_TCP: &str = "tcp-tokio";

/// The points of the sweep that the overview measures.
const FOLLOWERS: [usize; 3] = [3, 15, MANY];

/// The followers of the histogram, and of the row with owned messages.
const MANY: usize = 63;

/// The only load that needs more than the common limit of 1,024 file descriptors, and a limit that is enough.
const CONCURRENT_RTT: &str = "rtt --followers 128";
const CONCURRENT_RTT_DESCRIPTORS: u64 = 2048;

const BULK: &str = "push --followers 16 --entry-size 1024 --entries-per-message 16";
const BULK_RATE: &str = "--rate 2000 --burst 8";

/// The unit of a figure, and its value. More is better unless it is a [`TIME`].
type Figure = (&'static str, fn(&ResultLine) -> Option<f64>);

const PROPOSALS: Figure = ("", sweep::acked);
const P50: Figure = (TIME, sweep::p50);
const MESSAGES: Figure = ("", |r| Some(r.msgs_per_s));
const BYTES: Figure = ("", |r| Some(r.bytes_per_s));

/// A row of the summary: its label, the load that it measures, and the figure.
type Question = (String, String, Figure);

/// The blocks of the summary with their titles. Latencies are measured at a share of the rate of `paced_by`.
fn questions(paced_by: &str) -> [(String, Vec<Question>); 4] {
    let row = |label: &str, load: &str, figure| (label.to_owned(), load.to_owned(), figure);
    let points = |rate, figure| {
        FOLLOWERS.map(|count| (format!("{count} followers"), sweep::load(count, rate), figure)).to_vec()
    };
    let mut rates = points(SATURATING_RATE, PROPOSALS);
    let owned = sweep::load(MANY, SATURATING_RATE) + " --send owned --receive owned";
    rates.push((format!("{MANY} followers, owned messages"), owned, PROPOSALS));
    let messages = vec![
        row("messages/s to 1 follower", "push", MESSAGES),
        row("round trip to 1 follower, p50", "rtt", P50),
        row("round trips/s to 128 followers", CONCURRENT_RTT, MESSAGES),
    ];
    // The latency of a full window only reflects its size.
    let bulk = vec![
        row("bytes/s, window of 64 appends", &format!("{BULK} --window 64"), BYTES),
        row("bytes/s, window of 1,024 appends", &format!("{BULK} --window 1024"), BYTES),
        row("p50 at 2,000 appends/s to each", &format!("{BULK} {BULK_RATE}"), P50),
    ];
    [
        ("Highest sustained rate: proposals/s of 64 bytes that a quorum acks".to_owned(), rates),
        (
            format!("Time until a quorum acks, p50, at {SHARE} of the highest rate of {paced_by}"),
            points(SHARE, P50),
        ),
        ("Messages of 64 bytes".to_owned(), messages),
        ("Bulk replication: appends of 16 KiB to 16 followers".to_owned(), bulk),
    ]
}

/// The loads for raftring and its baselines, in the order of the rows. Only `--details` has those in which the programs
/// differ by less than their rounds do.
pub fn loads(has_details: bool) -> impl Iterator<Item = String> {
    let is_detail = |load: &str| load == sweep::load(FOLLOWERS[0], SHARE) || load.ends_with(BULK_RATE);
    let all = questions("").into_iter().flat_map(|(_, rows)| rows).map(|(_, load, _)| load);
    all.filter(move |load| has_details || !is_detail(load))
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

/// The name of a program for readers.
#[must_use]
pub fn title(program: &str) -> &str {
    if program == PLAIN_TCP { "plain TCP" } else { program }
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
    /// The median of each of [`Summary::programs`].
    pub medians: Vec<String>,
    /// Empty unless bare sockets did the same work, and no program was faster.
    pub floor: String,
    /// How raftring compares with the baseline; empty without one.
    pub verdict: String,
}

/// raftring beside one baseline.
pub struct Summary<'a> {
    /// All runs.
    pub loads: Vec<Load<'a>>,
    /// raftring, and the baseline if there is one.
    pub programs: Vec<&'a str>,
    paced_by: &'a str,
}

impl<'a> Summary<'a> {
    /// `rivals` are in the order of the command line.
    #[must_use]
    pub fn new(reports: &'a [Report], rivals: &[&'a str]) -> Self {
        let paced_by = child::baseline(rivals);
        let baseline = rivals.iter().copied().min_by_key(|name| *name != paced_by);
        Self {
            loads: saved::by_load(reports),
            programs: [OWN_NAME].into_iter().chain(baseline).collect(),
            paced_by,
        }
    }

    /// The summary of saved results; `None` unless they have a highest rate of the overview, as a sweep also has.
    #[must_use]
    pub fn of_saved(reports: &'a [Report]) -> Option<Self> {
        let loads: Vec<String> = loads(true).collect();
        let rivals = reports.iter().filter(|run| run.program() != OWN_NAME && loads.contains(&run.load()));
        let summary = Self::new(reports, &rivals.map(Report::program).collect::<Vec<_>>());
        let has_rate = |count| !summary.runs(&sweep::load(count, SATURATING_RATE), OWN_NAME).is_empty();
        FOLLOWERS.into_iter().any(has_rate).then_some(summary)
    }

    /// The rows of all loads that have runs.
    #[must_use]
    pub fn blocks(&self) -> Vec<Block> {
        let blocks = questions(title(self.paced_by)).into_iter().map(|(title, questions)| Block {
            title,
            rows: questions.into_iter().filter_map(|question| self.row(question)).collect(),
        });
        blocks.filter(|block| !block.rows.is_empty()).collect()
    }

    /// True if a row has a floor.
    #[must_use]
    pub fn has_floor(&self) -> bool {
        self.blocks().iter().flat_map(|block| &block.rows).any(|row| !row.floor.is_empty())
    }

    /// Lines that explain the rows.
    #[must_use]
    pub fn notes(&self) -> Vec<&'static str> {
        let notes = [
            (
                true,
                "All members run in one process over loopback, without a disk. Medians of interleaved rounds.",
            ),
            (true, "raftring uses its zero-copy calls, except with owned messages, which raft-rs needs."),
            (
                self.programs.contains(&PLAIN_TCP),
                "Plain TCP: batches of prost messages on tokio, whose idle threads sleep while raftring's poll.",
            ),
            (self.has_floor(), "Floor: bare sockets with the same bytes, without encoding or decoding."),
            (
                self.programs.len() > 1,
                "Within the noise: the ranges of the rounds overlap, or the medians differ by less than 10 %.",
            ),
        ];
        notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect()
    }

    /// The title of the histogram, and the runs of each of [`Self::programs`].
    #[must_use]
    pub fn histogram(&self) -> (String, Vec<&[&'a Report]>) {
        let load = sweep::load(MANY, SHARE);
        let runs = self.programs.iter().map(|program| self.runs(&load, program));
        (format!("Time until a quorum of {MANY} followers acks, % of proposals"), runs.collect())
    }

    fn runs(&self, load: &str, program: &str) -> &[&'a Report] {
        self.loads.iter().find(|it| it.name == load).map_or(&[], |load| load.runs(program))
    }

    fn row(&self, (mut label, load, figure): Question) -> Option<Row> {
        let runs: Vec<_> = self.programs.iter().map(|program| self.runs(&load, program)).collect();
        let first = runs.iter().find(|runs| !runs.is_empty())?;
        if let Some(rate) =
            saved::median(first, |r| Some(r.proposals?.rate)).filter(|_| load.ends_with(SHARE))
        {
            label += &format!(", {} proposals/s", plot::short(rate));
        }
        let is_time = figure.0 == TIME;
        let medians: Vec<_> = runs.iter().map(|runs| saved::median(runs, figure.1)).collect();
        let is_unbeaten = |floor: &f64| {
            medians.iter().flatten().all(|median| if is_time { floor <= median } else { floor >= median })
        };
        let floor = saved::median(&self.floor_of(&first[0].result), figure.1).filter(is_unbeaten);
        let text = |median| plot::value(median, is_time);
        Some(Row {
            label,
            medians: medians.iter().map(|median| median.map_or_else(|| "-".to_owned(), text)).collect(),
            floor: floor.map(text).unwrap_or_default(),
            verdict: if let [own, baseline] = runs[..] {
                verdict([own, baseline], figure)
            } else {
                String::new()
            },
        })
    }

    /// The runs of bare sockets that have moved the same messages as `result`, to one follower.
    fn floor_of(&self, result: &ResultLine) -> Vec<&'a Report> {
        let work = |r: &ResultLine| (r.mode.clone(), r.followers, r.entry_size, r.entries_per_message);
        let runs = self.loads.iter().flat_map(|load| &load.programs).flat_map(|(_, runs)| runs).copied();
        runs.filter(|run| {
            run.result.implementation == "floor" && result.followers == 1 && work(&run.result) == work(result)
        })
        .collect()
    }
}

/// Ranks the runs of raftring against those of the baseline, or names the reason not to.
fn verdict(runs: [&[&Report]; 2], (unit, figure): Figure) -> String {
    let unranked = |why| format!("unranked: {why}");
    let [Some(own), Some(baseline)] = runs.map(|runs| saved::spread(runs, figure)) else {
        return unranked("no result");
    };
    // A dropped message has no latency, so the program that drops would look faster.
    let drops = |runs: &&[&Report]| saved::median(runs, |r| Some(r.dropped as f64)) > Some(0.0);
    let speed = |dividend: Spread, divisor: Spread| dividend.median / divisor.median;
    match if unit == TIME { speed(baseline, own) } else { speed(own, baseline) } {
        speed if !speed.is_normal() => unranked("a result is zero"),
        _ if unit == TIME && runs.iter().any(drops) => unranked("dropped messages"),
        _ if runs.concat().iter().any(|run| run.is_disturbed()) => unranked("busy machine"),
        _ if own.runs.min(baseline.runs) < RUNS_MIN => unranked("few rounds"),
        speed if own.is_apart_from(baseline) && speed >= NOISE => format!("{speed:.1} times as fast"),
        speed if own.is_apart_from(baseline) && speed <= 1.0 / NOISE => {
            format!("{:.1} times as slow", 1.0 / speed)
        }
        _ => "within the noise".to_owned(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::results::origin::Origin;
    use crate::results::result_line::Proposals;
    use crate::results::saved::tests::runs;

    /// Runs in which every rate is one of `values`, and the p50 is as many nanoseconds.
    fn measured(program: &str, load: &str, values: &[u32]) -> Vec<Report> {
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

    /// Three rounds of all loads, in which the figures of raftring are twice those of `rival`.
    pub(crate) fn overview(rival: &str) -> Vec<Report> {
        let both = |load: String| {
            [measured(OWN_NAME, &load, &[190_000, 200_000, 900_000]), measured(rival, &load, &[100_000; 3])]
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
        assert_eq!(of(P50, &[90, 100, 110], &[190, 200, 210]), "2.0 times as fast");
        assert_eq!(of(PROPOSALS, &[90, 100, 110], &[190, 200, 210]), "2.0 times as slow");
        assert_eq!(of(P50, &[90, 100, 195], &[190, 200, 210]), "within the noise");
        assert_eq!(of(P50, &[190, 200, 210], &[90, 100, 195]), "within the noise");
        assert_eq!(of(P50, &[100; 3], &[105; 3]), "within the noise");
        assert_eq!(of(P50, &[100; 3], &[200; 2]), "unranked: few rounds");
        assert_eq!(of(P50, &[100; 3], &[]), "unranked: no result");
        for (own, baseline) in [(100, 0), (0, 100), (0, 0)] {
            assert_eq!(of(PROPOSALS, &[own; 3], &[baseline; 3]), "unranked: a result is zero");
        }
    }

    #[test]
    fn disturbed_runs_and_latencies_with_drops_are_not_ranked() {
        let of = |figure, change| verdict_of(figure, &[100; 3], &[200; 3], change);
        let disturb =
            |run: &mut Report| run.origin = Some(Origin { others_percent: Some(60.0), ..Origin::default() });
        assert_eq!(of(P50, disturb), "unranked: busy machine");
        assert_eq!(of(P50, |run| run.result.dropped = 5), "unranked: dropped messages");
        // Past saturation, most proposals are never sent.
        assert_eq!(of(PROPOSALS, |run| run.result.dropped = 5), "2.0 times as slow");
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
            let rows = blocks.iter().flat_map(|block| &block.rows).filter(|row| !row.floor.is_empty());
            rows.map(|row| format!("{}: {}", row.label, row.floor)).collect::<Vec<_>>()
        };
        assert_eq!(floors(300_000), ["messages/s to 1 follower: 300 k"]);
        assert_eq!(floors(50_000), ["round trip to 1 follower, p50: 50 us"]);
        assert!(floors(150_000).is_empty());
    }

    #[test]
    fn details_add_two_latencies_and_each_share_follows_its_highest_rate() {
        let [plain, all] = [false, true].map(|has_details| loads(has_details).collect::<Vec<_>>());
        assert_eq!(all.len() - plain.len(), 2);
        for (at, load) in plain.iter().enumerate().filter(|(_, load)| load.ends_with(SHARE)) {
            assert!(plain[..at].contains(&load.replace(SHARE, SATURATING_RATE)), "{load}");
        }
    }

    #[test]
    fn the_baseline_is_the_program_that_sets_the_rate() {
        let of = |rivals: &[&'static str]| {
            let summary = Summary::new(&[], rivals);
            (summary.programs.get(1).copied(), summary.paced_by)
        };
        assert_eq!(of(&[child::RAFTHTTP, "tonic", PLAIN_TCP]), (Some("tonic"), "tonic"));
        assert_eq!(of(&[child::RAFTHTTP]), (Some(child::RAFTHTTP), OWN_NAME));
        assert_eq!(of(&[]), (None, OWN_NAME));
        assert!(Summary::of_saved(&measured(OWN_NAME, "push", &[1])).is_none());
    }
}
