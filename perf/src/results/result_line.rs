//! The machine-readable line at the end of each run: writing and parsing.
//!
//! ```text
//! RESULT impl=raftring mode=push host=core followers=1 entry_size=64 … max_us=812.0 dropped=0
//! ```

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};

const MARK: &str = "RESULT";

/// The `rate` of `load --rate max`, which is more than any program sustains.
pub const RATE_MAX: u64 = 100_000_000;

/// The `leader` of a `load` without `--leader`.
pub const SYNTHETIC_LEADER: &str = "synthetic";

/// A percentile with fewer samples above it is not shown: it would be the maximum, or chance.
const SAMPLES_ABOVE_MIN: u64 = 10;

/// Whether so many samples are enough for a percentile, in steps of 0.01. The maximum needs one.
#[must_use]
pub fn is_reliable(percentile: f64, samples: u64) -> bool {
    match ((100.0 - percentile) * 100.0).round() as u64 {
        0 => samples > 0,
        above_in_10_000 => samples.saturating_mul(above_in_10_000) >= SAMPLES_ABOVE_MIN * 10_000,
    }
}

/// The figures of one run, as every implementation prints them.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ResultLine {
    /// The name of the implementation.
    #[serde(rename = "impl")]
    pub implementation: String,
    /// `push`, `rtt`, `load` or `engine`.
    pub mode: String,
    /// Where the application ran; for the baseline, how it waited.
    pub host: String,
    /// Followers of the one leader.
    pub followers: u64,
    /// Bytes of data in one entry.
    pub entry_size: u64,
    /// Entries in one message.
    pub entries_per_message: u64,
    /// Messages that reached the followers' `process`.
    pub msgs_per_s: f64,
    /// Their entries.
    pub entries_per_s: f64,
    /// The data of their entries.
    pub bytes_per_s: f64,
    /// User and system time of the whole process for each of them.
    pub cpu_ns_per_msg: f64,
    /// From `send` to `process`, or a round trip; `None` if no latency was measured.
    pub p50_us: Option<f64>,
    /// See `p50_us`.
    pub p90_us: Option<f64>,
    /// See `p50_us`.
    pub p99_us: Option<f64>,
    /// See `p50_us`.
    pub p999_us: Option<f64>,
    /// See `p50_us`.
    pub max_us: Option<f64>,
    /// Messages that never arrived.
    pub dropped: u64,
    /// Whether connections were encrypted; false if a competitor does not print it.
    #[serde(default)]
    pub tls: bool,
    /// The figures that only `load` has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposals: Option<Proposals>,
    /// The number of latencies behind the percentiles, including those of messages in flight at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub samples: Option<u64>,
    /// The longest time in which one follower processed nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_max_us: Option<f64>,
    /// The messages of the slowest follower, divided by those of the fastest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_min: Option<f64>,
    /// The profile with which cargo has built the program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// The CPU time of followers in other processes for each message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_cpu_ns_per_msg: Option<f64>,
    /// Proposals without a quorum at the end, if there are any. They count with their age, so the latencies are lower bounds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unacked: Option<u64>,
    /// The window of `load`, if it has limited the rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window_limit: Option<u64>,
    /// The `--leader` of `load`. Releases up to 0.9.0 have none, and their meter worked for each proposal and follower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Whether the followers of `load` only checked and acked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ack_only: Option<bool>,
}

/// The figures of an open loop. The latencies of its `RESULT` line are those until a quorum had answered.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Proposals {
    /// Proposals per second that were due.
    pub rate: f64,
    /// Proposals per second that a quorum answered; with `--rate max`, that all followers answered.
    pub proposals_per_s: f64,
    /// From the scheduled time to the answer of any follower.
    pub answer_p50_us: Option<f64>,
    /// See `answer_p50_us`.
    pub answer_p99_us: Option<f64>,
    /// How late the load sent the proposals.
    pub late_p50_us: Option<f64>,
    /// See `late_p50_us`.
    pub late_p99_us: Option<f64>,
}

impl ResultLine {
    /// The CPU time of all members for each message, in nanoseconds.
    #[must_use]
    pub fn all_cpu_ns_per_msg(&self) -> f64 {
        self.cpu_ns_per_msg + self.remote_cpu_ns_per_msg.unwrap_or_default()
    }

    /// The line without the percentiles that have too few samples. The line itself has them, because scripts expect numbers.
    #[must_use]
    pub fn reliable(&self) -> Self {
        let keep = |percentile, us: Option<f64>| {
            us.filter(|_| self.samples.is_none_or(|samples| is_reliable(percentile, samples)))
        };
        Self {
            p50_us: keep(50.0, self.p50_us),
            p90_us: keep(90.0, self.p90_us),
            p99_us: keep(99.0, self.p99_us),
            p999_us: keep(99.9, self.p999_us),
            proposals: self.proposals.map(|all| Proposals {
                answer_p50_us: keep(50.0, all.answer_p50_us),
                answer_p99_us: keep(99.0, all.answer_p99_us),
                late_p50_us: keep(50.0, all.late_p50_us),
                late_p99_us: keep(99.0, all.late_p99_us),
                ..all
            }),
            ..self.clone()
        }
    }
}

impl Proposals {
    /// The rate as `--rate` takes it.
    #[must_use]
    pub fn rate_flag(&self) -> String {
        if self.rate >= RATE_MAX as f64 { "max".to_owned() } else { format!("{:.0}", self.rate) }
    }
}

impl fmt::Display for ResultLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MARK} impl={} mode={} host={}", self.implementation, self.mode, self.host)?;
        write!(f, " followers={} entry_size={}", self.followers, self.entry_size)?;
        write!(f, " entries_per_message={}", self.entries_per_message)?;
        write!(f, " msgs_per_s={:.0} entries_per_s={:.0}", self.msgs_per_s, self.entries_per_s)?;
        write!(f, " bytes_per_s={:.0} cpu_ns_per_msg={:.1}", self.bytes_per_s, self.cpu_ns_per_msg)?;
        let latencies = [
            ("p50_us", self.p50_us),
            ("p90_us", self.p90_us),
            ("p99_us", self.p99_us),
            ("p999_us", self.p999_us),
            ("max_us", self.max_us),
        ];
        write_latencies(f, &latencies)?;
        write!(f, " dropped={} tls={}", self.dropped, self.tls)?;
        self.proposals.iter().try_for_each(|proposals| proposals.fmt(f))?;
        self.samples.iter().try_for_each(|samples| write!(f, " samples={samples}"))?;
        self.wait_max_us.iter().try_for_each(|wait| write!(f, " wait_max_us={wait:.1}"))?;
        self.share_min.iter().try_for_each(|share| write!(f, " share_min={share:.2}"))?;
        self.build.iter().try_for_each(|build| write!(f, " build={build}"))?;
        self.remote_cpu_ns_per_msg.iter().try_for_each(|cpu| write!(f, " remote_cpu_ns_per_msg={cpu:.1}"))?;
        self.unacked.iter().try_for_each(|unacked| write!(f, " unacked={unacked}"))?;
        self.window_limit.iter().try_for_each(|window| write!(f, " window_limit={window}"))?;
        self.leader.iter().try_for_each(|leader| write!(f, " leader={leader}"))?;
        self.ack_only.iter().try_for_each(|ack_only| write!(f, " ack_only={ack_only}"))
    }
}

impl fmt::Display for Proposals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, " rate={:.0} proposals_per_s={:.0}", self.rate, self.proposals_per_s)?;
        let latencies = [
            ("answer_p50_us", self.answer_p50_us),
            ("answer_p99_us", self.answer_p99_us),
            ("late_p50_us", self.late_p50_us),
            ("late_p99_us", self.late_p99_us),
        ];
        write_latencies(f, &latencies)
    }
}

fn write_latencies(f: &mut fmt::Formatter<'_>, latencies: &[(&str, Option<f64>)]) -> fmt::Result {
    latencies.iter().try_for_each(|(name, latency)| match latency {
        Some(latency) => write!(f, " {name}={latency:.1}"),
        None => write!(f, " {name}=-"),
    })
}

impl FromStr for ResultLine {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> Result<Self> {
        let fields = Fields::of(line)?;
        Ok(Self {
            implementation: fields.get("impl")?,
            mode: fields.get("mode")?,
            host: fields.get("host")?,
            followers: fields.get("followers")?,
            entry_size: fields.get("entry_size")?,
            entries_per_message: fields.get("entries_per_message")?,
            msgs_per_s: fields.get("msgs_per_s")?,
            entries_per_s: fields.get("entries_per_s")?,
            bytes_per_s: fields.get("bytes_per_s")?,
            cpu_ns_per_msg: fields.get("cpu_ns_per_msg")?,
            p50_us: fields.latency("p50_us")?,
            p90_us: fields.latency("p90_us")?,
            p99_us: fields.latency("p99_us")?,
            p999_us: fields.latency("p999_us")?,
            max_us: fields.latency("max_us")?,
            dropped: fields.get("dropped")?,
            tls: fields.has("tls") && fields.get("tls")?,
            proposals: fields.has("proposals_per_s").then(|| fields.proposals()).transpose()?,
            samples: fields.optional("samples")?,
            wait_max_us: fields.optional("wait_max_us")?,
            share_min: fields.optional("share_min")?,
            build: fields.optional("build")?,
            remote_cpu_ns_per_msg: fields.optional("remote_cpu_ns_per_msg")?,
            unacked: fields.optional("unacked")?,
            window_limit: fields.optional("window_limit")?,
            leader: fields.optional("leader")?,
            ack_only: fields.optional("ack_only")?,
        })
    }
}

/// The name-value pairs of a line. Unknown names are ignored, because competitors may print more.
pub(super) struct Fields<'a>(HashMap<&'a str, &'a str>);

impl<'a> Fields<'a> {
    pub(super) fn of(line: &'a str) -> Result<Self> {
        let mut words = line.split_ascii_whitespace();
        if words.next() != Some(MARK) {
            bail!("not a {MARK} line: {line:?}");
        }
        let pair = |word| str::split_once(word, '=').ok_or_else(|| anyhow!("{word:?} is not name=value"));
        Ok(Self(words.map(pair).collect::<Result<_>>()?))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    fn text(&self, name: &str) -> Result<&str> {
        self.0.get(name).copied().ok_or_else(|| anyhow!("the {MARK} line lacks {name}="))
    }

    fn get<T: FromStr<Err: Into<anyhow::Error>>>(&self, name: &str) -> Result<T> {
        let text = self.text(name)?;
        let value = text.parse::<T>().map_err(Into::into);
        value.with_context(|| format!("{name}={text} of the {MARK} line is no such value"))
    }

    pub(super) fn optional<T: FromStr<Err: Into<anyhow::Error>>>(&self, name: &str) -> Result<Option<T>> {
        self.has(name).then(|| self.get(name)).transpose()
    }

    fn proposals(&self) -> Result<Proposals> {
        Ok(Proposals {
            rate: self.get("rate")?,
            proposals_per_s: self.get("proposals_per_s")?,
            answer_p50_us: self.latency("answer_p50_us")?,
            answer_p99_us: self.latency("answer_p99_us")?,
            late_p50_us: self.latency("late_p50_us")?,
            late_p99_us: self.latency("late_p99_us")?,
        })
    }

    fn latency(&self, name: &str) -> Result<Option<f64>> {
        if self.text(name)? == "-" { Ok(None) } else { self.get(name).map(Some) }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const LINE: &str = "RESULT impl=go-rafthttp mode=push host=core followers=1 entry_size=64 \
        entries_per_message=1 msgs_per_s=500000 entries_per_s=500000 bytes_per_s=32000000 \
        cpu_ns_per_msg=3800.5 p50_us=1800.0 p90_us=2000.1 p99_us=2500.0 p999_us=- max_us=4000.0 dropped=0 tls=false";

    #[test]
    fn what_is_written_is_read_back() {
        let line: ResultLine = LINE.parse().expect("a valid line");
        assert_eq!(line.to_string(), LINE);
        assert_eq!((line.cpu_ns_per_msg, line.p999_us), (3800.5, None));
        assert_eq!(
            LINE.replace(" tls=false", "").parse::<ResultLine>().expect("a line of a competitor"),
            line
        );
        let open_loop = format!(
            "{LINE} rate=10000 proposals_per_s=9999 answer_p50_us=80.5 answer_p99_us=100.0 late_p50_us=- late_p99_us=3.0 \
             samples=7 wait_max_us=12.5 share_min=0.97 build=lto remote_cpu_ns_per_msg=8.5 unacked=3 window_limit=2048 \
             leader=raft-rs ack_only=true"
        );
        let line: ResultLine = open_loop.parse().expect("a valid line");
        assert_eq!(line.to_string(), open_loop);
        let json = serde_json::to_string(&line).expect("plain values");
        assert_eq!(serde_json::from_str::<ResultLine>(&json).expect("it was just written"), line);
    }

    #[test]
    fn a_percentile_needs_ten_samples_above_it() {
        for (percentile, least) in [(50.0, 20), (99.0, 1_000), (99.9, 10_000), (99.99, 100_000), (100.0, 1)] {
            assert!(is_reliable(percentile, least) && !is_reliable(percentile, least - 1), "{percentile}");
        }
        let line: ResultLine = format!("{LINE} samples=200").parse().expect("a valid line");
        assert_eq!(
            (line.p99_us, line.reliable().p99_us, line.reliable().p90_us),
            (Some(2500.0), None, Some(2000.1))
        );
    }

    #[test]
    fn a_bad_line_says_what_is_wrong() {
        let wrong = |line: &str| line.parse::<ResultLine>().expect_err("a bad line").to_string();
        assert!(wrong("hello").contains("RESULT"));
        assert!(wrong("RESULT impl=x mode=push").contains("host="));
        assert!(wrong("RESULT impl").contains("name=value"));
        assert!(wrong(&LINE.replace("followers=1", "followers=one")).contains("followers=one"));
    }
}
