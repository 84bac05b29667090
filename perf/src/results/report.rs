//! The results of a run: a table and histograms, a machine-readable line, and files.

use std::io::Write;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::histogram;
use super::origin::{self, Origin};
use crate::output::{self, Output};
use crate::results::result_line::{Fields, ResultLine, SYNTHETIC_LEADER};

/// The name of this program in comparisons.
pub const OWN_NAME: &str = "raftring";

/// Buckets of a saved histogram between a latency and twice that.
pub const BUCKETS_PER_DOUBLING: f64 = 4.0;

/// The report of one run.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Report {
    /// The values of the `RESULT` line.
    pub result: ResultLine,
    /// Name and microseconds, in ascending order; the last is `max`.
    pub percentiles_us: Vec<(String, f64)>,
    /// The measured window.
    pub elapsed_s: f64,
    /// What only `load` measures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<AnswersReport>,
    /// The program and the load with its flags, if they are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunName>,
    /// The round of its comparison, counted from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<usize>,
    /// The number of runs that failed in its comparison, if any did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_runs: Option<usize>,
    /// Why this run has failed, after it had begun to measure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The upper bounds of buckets in microseconds, in ascending order, and the number of latencies in each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub histogram_us: Vec<(f64, u64)>,
    /// What happened when; empty for the baseline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub intervals: Vec<Interval>,
    /// Where and when it was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The messages that arrived within a part of a run. The last part also has the latencies of those that arrived later.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Interval {
    /// Its end, after the start of the measurement.
    pub end_s: f64,
    /// As in [`ResultLine`].
    pub msgs_per_s: f64,
    /// The number of latencies.
    pub samples: u64,
    /// `None` if there are too few samples.
    pub p50_us: Option<f64>,
    /// See `p50_us`.
    pub p99_us: Option<f64>,
    /// See `p50_us`.
    pub max_us: Option<f64>,
}

impl Interval {
    /// The line above those of intervals.
    pub const HEAD: &str = "     time   messages/s    samples      p50 us      p99 us      max us";
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>7.2} s {:>12.0} {:>10}", self.end_s, self.msgs_per_s, self.samples)?;
        [self.p50_us, self.p99_us, self.max_us].iter().try_for_each(|us| match us {
            Some(us) => write!(f, " {us:>11.1}"),
            None => write!(f, " {:>11}", "-"),
        })
    }
}

/// What was run. Results with the same names are runs of the same load.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct RunName {
    /// The program: several builds of one implementation have different names.
    pub program: String,
    /// The subcommand and its flags.
    pub load: String,
}

/// Percentiles of `load` besides those until a quorum had answered, in the form of [`Report::percentiles_us`].
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct AnswersReport {
    /// From the scheduled time to the answer of any follower.
    pub all_us: Vec<(String, f64)>,
    /// To the answer of each follower.
    pub followers_us: Vec<Vec<(String, f64)>>,
    /// From the scheduled time until the load sent the proposal.
    pub late_us: Vec<(String, f64)>,
    /// The address of each follower, if they are in other processes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

impl Report {
    /// The `RESULT` line, with the fields that a comparison adds.
    #[must_use]
    pub fn line(&self) -> String {
        let added = [("round", self.round), ("failed_runs", self.failed_runs)];
        let added = added.into_iter().filter_map(|(name, value)| Some(format!(" {name}={}", value?)));
        self.result.to_string() + &added.collect::<String>()
    }

    /// Reads what [`Self::line`] has written.
    pub(super) fn from_line(line: &str) -> Result<Self> {
        let fields = Fields::of(line)?;
        let is_of_member = fields.has("members") && !fields.has("followers");
        ensure!(!is_of_member, "report and diff do not read the results of `member`");
        Ok(Self {
            round: fields.optional("round")?,
            failed_runs: fields.optional("failed_runs")?,
            ..Self::from(line.parse::<ResultLine>()?)
        })
    }

    /// Names the load by the values of the `RESULT` line and by `flags`, which that line does not show.
    pub fn name_load(&mut self, flags: &str) {
        let (program, load) = (self.program().to_owned(), self.load() + flags);
        self.run = Some(RunName { program, load });
    }

    /// The name of the program.
    #[must_use]
    pub fn program(&self) -> &str {
        self.run.as_ref().map_or(&self.result.implementation, |run| &run.program)
    }

    /// The share of the CPU time that other programs took, if it is known.
    #[must_use]
    pub fn others_percent(&self) -> Option<f64> {
        self.origin.as_ref()?.others_percent
    }

    /// How much other programs or pauses of the machine have disturbed the run, as a multiple of what is tolerated.
    #[must_use]
    pub fn disturbance(&self) -> f64 {
        let Some(origin) = &self.origin else { return 0.0 };
        let others = origin.others_percent.unwrap_or_default() / origin::OTHERS_PERCENT_MAX;
        others.max(origin.oversleep_us / origin::OVERSLEEP_US_MAX)
    }

    /// True if that has changed the figures.
    #[must_use]
    pub fn is_disturbed(&self) -> bool {
        self.disturbance() >= 1.0
    }

    /// Sentences on what the figures of this run do not show.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let oversleep_us = self.origin.as_ref().map(|origin| origin.oversleep_us);
        let warnings = [
            self.failure.as_ref().map(|failure| format!("The run has failed: {failure}.")),
            origin::warning(self.others_percent()),
            oversleep_us
                .filter(|us| *us >= origin::OVERSLEEP_US_MAX)
                .map(|us| format!("The machine paused the load for {:.0} ms: measure again.", us / 1e3)),
        ];
        warnings.into_iter().flatten().chain(self.bounds()).collect()
    }

    /// Sentences on the figures that are only lower bounds.
    #[must_use]
    pub fn bounds(&self) -> Vec<String> {
        let bounds = [
            self.result.unacked.map(|count| {
                format!("{count} proposals had no quorum. They count with their age, so the latencies are lower bounds.")
            }),
            self.result.window_limit.map(|window| format!("The window of {window} proposals was the limit: raise --window.")),
        ];
        bounds.into_iter().flatten().collect()
    }

    /// The subcommand and its flags, as far as they are known.
    #[must_use]
    pub fn load(&self) -> String {
        if let Some(run) = &self.run {
            // Releases before 0.9 have no word for the highest rate.
            let words = Vec::from_iter(run.load.split(' '));
            let is_max =
                |at: usize| at > 0 && words[at - 1] == "--rate" && ["100M", "100000000"].contains(&words[at]);
            return Vec::from_iter((0..words.len()).map(|at| if is_max(at) { "max" } else { words[at] }))
                .join(" ");
        }
        let r = &self.result;
        let mut load = format!("{} --followers {} --entry-size {}", r.mode, r.followers, r.entry_size);
        if r.entries_per_message != 1 {
            load += &format!(" --entries-per-message {}", r.entries_per_message);
        }
        // The baseline has its way of waiting there.
        if r.host != "core" {
            load += &format!(" --host {}", r.host);
        }
        if let Some(proposals) = &r.proposals {
            load += &format!(" --rate {}", proposals.rate_flag());
        }
        if let Some(leader) = r.leader.as_ref().filter(|leader| *leader != SYNTHETIC_LEADER) {
            load += &format!(" --leader {leader}");
        }
        if r.ack_only == Some(true) {
            load += " --ack-only";
        }
        if r.tls {
            load += " --tls";
        }
        load
    }

    /// Prints the table and the percentiles.
    pub fn print(&self, out: &mut impl Write) -> Result<()> {
        let r = &self.result;
        writeln!(
            out,
            "\n{} {}{} host={} followers={} entry_size={} entries_per_message={} over {:.2} s",
            r.implementation,
            r.mode,
            if r.tls { " tls" } else { "" },
            r.host,
            r.followers,
            r.entry_size,
            r.entries_per_message,
            self.elapsed_s
        )?;
        if let Some(origin) = &self.origin {
            writeln!(out, "  {}\n  {}", origin.software(), origin.machine())?;
        }
        self.warnings().iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        if let Some(leader) = &r.leader {
            let followers = if r.ack_only == Some(true) { "only ack" } else { "are whole transports" };
            writeln!(out, "  The leader is {leader}, and the followers {followers}.")?;
        }
        if let Some(proposals) = &r.proposals {
            writeln!(
                out,
                "  proposals  {:>14.0} /s, at --rate {}",
                proposals.proposals_per_s,
                proposals.rate_flag()
            )?;
        }
        writeln!(out, "  messages   {:>14.0} /s", r.msgs_per_s)?;
        writeln!(out, "  entries    {:>14.0} /s", r.entries_per_s)?;
        writeln!(out, "  payload    {:>14.1} MB/s", r.bytes_per_s / 1e6)?;
        writeln!(out, "  CPU time   {:>14.1} ns/message", r.cpu_ns_per_msg)?;
        if let Some(cpu_ns) = r.remote_cpu_ns_per_msg {
            writeln!(out, "  CPU time   {cpu_ns:>14.1} ns/message in the followers' processes")?;
        }
        writeln!(out, "  dropped    {:>14}", r.dropped)?;
        if let Some((wait, share)) = r.wait_max_us.zip(r.share_min) {
            writeln!(
                out,
                "  waited     {wait:>14.1} us at most: the longest time in which a follower got nothing"
            )?;
            writeln!(out, "  share      {share:>14.2} of the slowest follower, relative to the fastest")?;
        }
        if let Some(samples) = r.samples.filter(|samples| *samples > 0) {
            writeln!(out, "  samples    {samples:>14}")?;
        }
        let Some(answers) = &self.answers else {
            histogram::print(out, "  Latency, % of samples", &[("", &[self])])?;
            return print_percentiles(out, "latency", &self.percentiles_us);
        };
        histogram::print(out, "  Time until a quorum acks, % of proposals", &[("", &[self])])?;
        print_percentiles(out, "quorum", &self.percentiles_us)?;
        print_percentiles(out, "ack", &answers.all_us)?;
        answers.print_followers(out)
    }
}

/// A report with the percentiles that a `RESULT` line has.
impl From<ResultLine> for Report {
    fn from(result: ResultLine) -> Self {
        let r = result.reliable();
        let latencies = [
            ("p50", r.p50_us),
            ("p90", r.p90_us),
            ("p99", r.p99_us),
            ("p99.9", r.p999_us),
            ("max", r.max_us),
        ];
        let percentiles_us =
            latencies.iter().filter_map(|(name, us)| Some(((*name).to_owned(), (*us)?))).collect();
        Self {
            result,
            percentiles_us,
            elapsed_s: 0.0,
            answers: None,
            run: None,
            round: None,
            failed_runs: None,
            failure: None,
            histogram_us: Vec::new(),
            intervals: Vec::new(),
            origin: None,
        }
    }
}

impl AnswersReport {
    /// Prints the range of the followers' medians and tails, with the fastest and the slowest one.
    fn print_followers(&self, out: &mut impl Write) -> Result<()> {
        for name in ["p50", "p99"] {
            let of = |(at, latencies): (usize, &Vec<(String, f64)>)| {
                let (_, us) = latencies.iter().find(|(known, _)| known == name)?;
                Some((at, *us))
            };
            let mut each: Vec<(usize, f64)> = self.followers_us.iter().enumerate().filter_map(of).collect();
            each.sort_by(|(_, a), (_, b)| a.total_cmp(b));
            if let [(fastest, least), .., (slowest, most)] = each[..] {
                let [fastest, slowest] = [fastest, slowest].map(|at| {
                    self.addresses.get(at).cloned().unwrap_or_else(|| format!("follower {}", at + 1))
                });
                writeln!(
                    out,
                    "  followers {name:>4} {least:>12.1} us ({fastest}) to {most:.1} us ({slowest})"
                )?;
            }
        }
        Ok(())
    }
}

/// Writes reports or measurements as a JSON array.
pub fn write_json(results: &[impl Serialize], path: &Path) -> Result<()> {
    let mut json = serde_json::to_vec_pretty(results)?;
    json.push(b'\n');
    write(path, &json)
}

/// Writes a file and its folder, or standard output if `path` means that.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    if output::is_standard(path) {
        let mut out = Output::standard();
        out.write_all(bytes)?;
        return out.end();
    }
    make_folder(path)?;
    fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}

/// Prints percentiles in one line, if there are any.
pub fn print_percentiles(out: &mut impl Write, what: &str, percentiles: &[(String, f64)]) -> Result<()> {
    let cells = Vec::from_iter(percentiles.iter().map(|(name, us)| format!("{name} {us:.1}")));
    if !cells.is_empty() {
        writeln!(out, "  {:<14} {}", format!("{what}, us"), cells.join("  "))?;
    }
    Ok(())
}

fn make_folder(path: &Path) -> Result<()> {
    let Some(folder) = path.parent() else { return Ok(()) };
    fs::create_dir_all(folder).with_context(|| format!("cannot create the directory {}", folder.display()))
}
