//! From the histograms of a run to its report and its files.

use std::io::Write;
use std::path::Path;

use anyhow::Result;
use hdrhistogram::Histogram;

use super::meter::{Outcome, Writes, histogram};
use super::plan::Plan;
use crate::followers::Ports;
use crate::machine;
use crate::results::rates::ANSWERED_MIN;
use crate::results::report::{self, AnswersReport, BUCKETS_PER_DOUBLING, Report, print_percentiles};
use crate::results::result_line::{Proposals, ResultLine, is_reliable};

/// The percentiles of every histogram that is printed; the largest value follows them.
pub const PERCENTILES: [f64; 7] = [50.0, 75.0, 90.0, 95.0, 99.0, 99.9, 99.99];

/// The window is the limit if a run has this share of the rate that it allows.
const WINDOW_USED_MIN: f64 = 0.7;

impl Report {
    /// The report about `outcome` of `plan` with `implementation`.
    #[must_use]
    pub fn new(implementation: &str, plan: &Plan, outcome: &Outcome) -> Self {
        let elapsed = outcome.elapsed.as_secs_f64();
        let messages = outcome.messages as f64;
        let entries = messages * plan.entries_per_message as f64;
        let at = |percentile| value_us(&outcome.latencies, percentile);
        let all = outcome
            .answers
            .as_ref()
            .map(|answers| answers.followers.iter().fold(histogram(), |all, latencies| all + latencies));
        let proposals = outcome.answers.as_ref().zip(all.as_ref()).map(|(answers, all)| Proposals {
            rate: plan.pace.map_or(0.0, |pace| pace.rate as f64),
            proposals_per_s: answers.proposals as f64 / elapsed,
            answer_p50_us: value_us(all, 50.0),
            answer_p99_us: value_us(all, 99.0),
            late_p50_us: value_us(&outcome.lateness, 50.0),
            late_p99_us: value_us(&outcome.lateness, 99.0),
        });
        let answers = outcome.answers.as_ref().zip(all.as_ref()).map(|(answers, all)| AnswersReport {
            all_us: percentiles_us(all),
            followers_us: answers.followers.iter().map(percentiles_us).collect(),
            late_us: percentiles_us(&outcome.lateness),
            addresses: plan.remote.iter().flat_map(Ports::addresses).collect(),
        });
        let result = ResultLine {
            implementation: implementation.to_owned(),
            mode: plan.mode.to_string(),
            host: plan.host.to_string(),
            followers: plan.followers as u64,
            entry_size: plan.entry_size as u64,
            entries_per_message: plan.entries_per_message as u64,
            msgs_per_s: messages / elapsed,
            entries_per_s: entries / elapsed,
            bytes_per_s: entries * plan.entry_size as f64 / elapsed,
            cpu_ns_per_msg: outcome.cpu_ns as f64 / messages.max(1.0),
            p50_us: at(50.0),
            p90_us: at(90.0),
            p99_us: at(99.0),
            p999_us: at(99.9),
            max_us: at(100.0),
            dropped: outcome.dropped,
            tls: plan.tls,
            proposals,
            samples: Some(outcome.latencies.len()),
            wait_max_us: outcome.fairness.map(|fairness| fairness.wait_max as f64 / 1e3),
            share_min: outcome.fairness.map(|fairness| fairness.share_min),
            build: Some(machine::BUILD.to_owned()),
            remote_cpu_ns_per_msg: outcome.remote_cpu_ns.map(|cpu_ns| cpu_ns as f64 / messages.max(1.0)),
            unacked: outcome.answers.as_ref().map(|answers| answers.unacked).filter(|unacked| *unacked > 0),
            window_limit: limiting_window(plan, outcome),
            leader: outcome.answers.as_ref().map(|_| plan.leader.to_string()),
            ack_only: outcome.answers.as_ref().map(|_| plan.ack_only),
        };
        Self {
            result,
            percentiles_us: percentiles_us(&outcome.latencies),
            elapsed_s: elapsed,
            answers,
            run: None,
            round: None,
            failed_runs: outcome.failure.is_some().then_some(1),
            failure: outcome.failure.as_ref().map(|failure| format!("{failure:#}")),
            histogram_us: buckets_us(&outcome.latencies),
            intervals: Vec::new(),
            origin: None,
        }
    }
}

/// The window of a `load` that has not kept its rate, if the round trip has allowed little more with that window.
fn limiting_window(plan: &Plan, outcome: &Outcome) -> Option<u64> {
    let (answers, window) = (outcome.answers.as_ref()?, plan.uncommitted_max() as u64);
    let acked = answers.proposals as f64 / outcome.elapsed.as_secs_f64();
    let allowed = window as f64 * 1e9 / answers.fastest as f64;
    let is_behind = acked < ANSWERED_MIN * plan.pace?.rate as f64;
    (is_behind && acked >= WINDOW_USED_MIN * allowed && answers.proposals > 0).then_some(window)
}

/// Prints how many writes went straight to the sockets and how many through the ring, where that is known.
pub fn print_writes(out: &mut impl Write, outcome: &Outcome) -> Result<()> {
    if let Some(Writes { direct, ring }) = outcome.writes {
        writeln!(out, "  writes     {:>14} direct, {ring} through the ring", direct)?;
    }
    Ok(())
}

/// Prints how late the bursts of a schedule left; nothing if there was none.
pub fn print_lateness(out: &mut impl Write, outcome: &Outcome) -> Result<()> {
    print_percentiles(out, "sent late", &percentiles_us(&outcome.lateness))
}

/// The percentiles and the largest value of `latencies` in microseconds; none if it is empty.
#[must_use]
pub fn percentiles_us(latencies: &Histogram<u64>) -> Vec<(String, f64)> {
    let names = PERCENTILES.iter().map(|p| (format!("p{p}"), *p));
    let all = names.chain([("max".to_owned(), 100.0)]);
    all.filter_map(|(name, p)| Some((name, percentile_us(latencies, p)?))).collect()
}

/// Writes `latencies` (nanoseconds) as a `.hgrm` file in microseconds, as HdrHistogram's plotters
/// read it.
pub fn write_hgrm(latencies: &Histogram<u64>, path: &Path) -> Result<()> {
    let mut lines = Vec::new();
    write_hgrm_lines(latencies, &mut lines)?;
    report::write(path, &lines)
}

fn write_hgrm_lines(latencies: &Histogram<u64>, out: &mut impl Write) -> std::io::Result<()> {
    writeln!(out, "{:>12} {:>14} {:>10} {:>14}\n", "Value", "Percentile", "TotalCount", "1/(1-Percentile)")?;
    let mut total = 0;
    for step in latencies.iter_quantiles(5) {
        total += step.count_since_last_iteration();
        let (value, quantile) = (step.value_iterated_to() as f64 / 1e3, step.quantile_iterated_to());
        write!(out, "{value:>12.3} {quantile:>2.12} {:>10}", total)?;
        if quantile < 1.0 { writeln!(out, " {:>14.2}", 1.0 / (1.0 - quantile))? } else { writeln!(out)? }
    }
    let (mean, deviation) = (latencies.mean() / 1e3, latencies.stdev() / 1e3);
    writeln!(out, "#[Mean    = {mean:>12.3}, StdDeviation   = {deviation:>12.3}]")?;
    let (max, count) = (latencies.max() as f64 / 1e3, latencies.len());
    writeln!(out, "#[Max     = {max:>12.3}, Total count    = {count:>12}]")
}

/// A percentile in microseconds, if there are enough samples for it.
#[must_use]
pub fn percentile_us(latencies: &Histogram<u64>, percentile: f64) -> Option<f64> {
    value_us(latencies, percentile).filter(|_| is_reliable(percentile, latencies.len()))
}

pub(crate) fn value_us(latencies: &Histogram<u64>, percentile: f64) -> Option<f64> {
    (!latencies.is_empty()).then(|| latencies.value_at_percentile(percentile) as f64 / 1e3)
}

pub(crate) fn buckets_us(latencies: &Histogram<u64>) -> Vec<(f64, u64)> {
    let mut buckets: Vec<(f64, u64)> = Vec::new();
    for step in latencies.iter_recorded() {
        let us = (step.value_iterated_to() as f64 / 1e3).max(1.0);
        let bound = ((us.log2() * BUCKETS_PER_DOUBLING).ceil() / BUCKETS_PER_DOUBLING).exp2();
        match buckets.last_mut() {
            Some((last, count)) if *last == bound => *count += step.count_at_value(),
            _ => buckets.push((bound, step.count_at_value())),
        }
    }
    buckets
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::measure::meter::Answers;
    use crate::measure::plan::{Mode, Pace, tests::push};

    #[test]
    fn percentiles_are_microseconds_and_end_with_the_largest() {
        let mut latencies = histogram();
        latencies.saturating_record_n(2_000, 99_999);
        latencies.saturating_record(9_000_000);
        let percentiles = percentiles_us(&latencies);
        assert_eq!(percentiles.len(), 8);
        assert_eq!(percentiles[0], ("p50".to_owned(), 2.0));
        assert!(percentiles[7].0 == "max" && (percentiles[7].1 - 9_000.0).abs() < 10.0);
        assert!(percentiles_us(&histogram()).is_empty());
        let counts: Vec<u64> = buckets_us(&latencies).iter().map(|(_, count)| *count).collect();
        assert_eq!((buckets_us(&latencies)[0].0, counts), (2.0, vec![99_999, 1]));
    }

    #[test]
    fn a_percentile_has_ten_samples_above_it() {
        let mut latencies = histogram();
        latencies.saturating_record_n(2_000, 200);
        let names: Vec<String> = percentiles_us(&latencies).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["p50", "p75", "p90", "p95", "max"]);
    }

    #[test]
    fn the_window_is_the_limit_if_the_round_trip_allows_little_more() {
        let limit = |rate, proposals, fastest| {
            let plan = Plan { mode: Mode::Load, pace: Some(Pace { rate, burst: 1 }), ..push() };
            let answers = Some(Answers { proposals, followers: Vec::new(), unacked: 0, fastest });
            limiting_window(
                &plan,
                &Outcome { answers, ..Outcome::plain(Duration::from_secs(1), 0, histogram()) },
            )
        };
        assert_eq!(limit(50_000, 39_300, 50_000_000), Some(2048));
        assert_eq!(limit(39_000, 39_000, 50_000_000), None, "the rate is kept");
        assert_eq!(limit(50_000, 39_300, 1_000_000), None, "something else is too slow");
        assert_eq!(limit(50_000, 0, u64::MAX), None);
    }

    #[test]
    fn a_hgrm_ends_at_one() {
        let (mut latencies, mut out) = (histogram(), Vec::new());
        latencies.saturating_record_n(5_000, 10);
        write_hgrm_lines(&latencies, &mut out).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.contains("1.000000000000         10\n"), "{text}");
    }
}
