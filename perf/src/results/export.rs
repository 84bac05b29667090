//! Results as JSON, as CSV, and in the text format of Prometheus.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;

use super::report::{self, Report};
use super::result_line::ResultLine;
use crate::output::{self, Output};

/// The files for results.
#[derive(clap::Args, Clone, Debug)]
pub struct Files {
    /// Write the results to this file as JSON. With `-` they go to standard output, and the rest to standard error.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// The same as CSV, with a row for each run.
    #[arg(long, value_name = "FILE")]
    pub csv: Option<PathBuf>,
    /// The same in the text format of Prometheus.
    #[arg(long, value_name = "FILE")]
    pub prometheus: Option<PathBuf>,
}

impl Files {
    /// Where to print beside these files and a `page`.
    ///
    /// # Errors
    /// If several of them are standard output.
    pub fn output(&self, page: Option<&Path>) -> Result<Output> {
        let files = [self.json.as_deref(), self.csv.as_deref(), self.prometheus.as_deref(), page];
        let mut standard = files.into_iter().flatten().filter(|file| output::is_standard(file));
        let out = Output::beside(standard.next());
        ensure!(standard.next().is_none(), "several flags name standard output: give all but one a file");
        Ok(out)
    }

    /// Writes those that were asked for.
    pub fn write(&self, reports: &[Report]) -> Result<()> {
        self.json.iter().try_for_each(|file| report::write_json(reports, file))?;
        self.csv.iter().try_for_each(|file| report::write(file, csv(reports)?.as_bytes()))?;
        self.prometheus.iter().try_for_each(|file| report::write(file, prometheus(reports).as_bytes()))
    }
}

/// The columns: where the JSON has them, and their names there.
const COLUMNS: [(&str, &str); 6] = [
    ("run", "program load"),
    (
        "result",
        "mode followers entry_size entries_per_message tls msgs_per_s entries_per_s bytes_per_s cpu_ns_per_msg",
    ),
    ("result", "samples p50_us p90_us p99_us p999_us max_us dropped wait_max_us share_min"),
    ("result/proposals", "rate proposals_per_s answer_p50_us answer_p99_us late_p50_us late_p99_us"),
    ("origin", "date host cpu cpus kernel release commit build driver flags others_percent"),
    ("result", "remote_cpu_ns_per_msg unacked window_limit leader ack_only"),
];

fn csv(reports: &[Report]) -> Result<String> {
    let columns = || COLUMNS.iter().flat_map(|(part, names)| names.split(' ').map(move |name| (part, name)));
    let mut text = columns().map(|(_, name)| name).collect::<Vec<_>>().join(",") + "\n";
    for report in reports {
        let json = serde_json::to_value(Report { result: report.result.reliable(), ..report.clone() })?;
        let cells = columns().map(|(part, name)| match json.pointer(&format!("/{part}/{name}")) {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => quote(text),
            Some(number) => number.to_string(),
        });
        text += &(cells.collect::<Vec<_>>().join(",") + "\n");
    }
    Ok(text)
}

/// Text that a spreadsheet would run as a formula begins with an apostrophe.
fn quote(text: &str) -> String {
    let mark = if text.starts_with(['=', '+', '-', '@', '\t', '\r']) { "'" } else { "" };
    format!("\"{mark}{}\"", text.replace('"', "\"\""))
}

/// A gauge: its name, its help text, and its samples for one run, each with further labels.
type Gauge = (&'static str, &'static str, fn(&Report) -> Vec<(String, f64)>);

const GAUGES: [Gauge; 9] = [
    ("info", "Where and when the run was measured.", info),
    ("messages_per_second", "Messages that followers processed.", |run| one(run, |r| Some(r.msgs_per_s))),
    ("payload_bytes_per_second", "Data of their entries.", |run| one(run, |r| Some(r.bytes_per_s))),
    ("proposals_per_second", "Proposals that a quorum acked.", |run| {
        one(run, |r| Some(r.proposals?.proposals_per_s))
    }),
    ("message_cpu_seconds", "CPU time for each message.", |run| one(run, |r| Some(r.cpu_ns_per_msg / 1e9))),
    ("dropped_messages", "Messages that never arrived.", |run| one(run, |r| Some(r.dropped as f64))),
    ("latency_samples", "The number of latencies.", |run| one(run, |r| Some(r.samples? as f64))),
    ("latency_seconds", "Percentiles with at least ten samples above them, and the maximum.", |run| {
        run.percentiles_us.iter().map(|(name, us)| (label("percentile", name), us / 1e6)).collect()
    }),
    ("other_programs_cpu_ratio", "The share of the CPU time that other programs took.", |run| {
        run.others_percent().iter().map(|percent| (String::new(), percent / 100.0)).collect()
    }),
];

fn one(run: &Report, figure: fn(&ResultLine) -> Option<f64>) -> Vec<(String, f64)> {
    figure(&run.result).iter().map(|value| (String::new(), *value)).collect()
}

fn info(run: &Report) -> Vec<(String, f64)> {
    let Some(origin) = &run.origin else { return Vec::new() };
    let labels = [
        label("date", &origin.date),
        label("host", &origin.host),
        label("cpu", &origin.cpu),
        label("kernel", &origin.kernel),
        label("release", &origin.release),
        label("commit", origin.commit.as_deref().unwrap_or_default()),
        label("build", &origin.build),
        label("driver", origin.driver.as_deref().unwrap_or_default()),
        label("flags", &origin.flags),
    ];
    vec![(labels.concat(), 1.0)]
}

/// A label that follows another one.
fn label(name: &str, value: &str) -> String {
    format!(",{name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

fn prometheus(reports: &[Report]) -> String {
    let runs: Vec<String> =
        reports.iter().map(|run| label("program", run.program()) + &label("load", &run.load())).collect();
    let mut text = String::new();
    for (name, help, samples) in GAUGES {
        text += &format!("# HELP raftring_perf_{name} {help}\n# TYPE raftring_perf_{name} gauge\n");
        for (at, (report, run)) in reports.iter().zip(&runs).enumerate() {
            let round = runs[..=at].iter().filter(|earlier| *earlier == run).count();
            for (labels, value) in samples(report) {
                text += &format!("raftring_perf_{name}{{round=\"{round}\"{run}{labels}}} {value}\n");
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved::tests::runs;

    #[test]
    fn each_run_has_a_row_and_a_series_and_text_stays_text() {
        let mut reports = runs("=a,\"b\"", "push\\\n", &[5, 6]);
        reports[1].result.samples = Some(999);
        let csv = csv(&reports).expect("plain values");
        assert!(csv.starts_with("program,load,mode,followers,"), "{csv}");
        assert!(csv.contains("\n\"'=a,\"\"b\"\"\",\"push\\\n\",\"push\",1,64,1,false,5.0,"), "{csv}");
        assert!(csv.contains(",999,1800.0,2000.1,,,4000.0,0,"), "{csv}");
        let text = prometheus(&reports);
        let second = r#"messages_per_second{round="2",program="=a,\"b\"",load="push\\\n"} 6"#;
        assert!(text.contains(second) && text.contains(",percentile=\"max\"} 0.004\n"), "{text}");
    }
}
