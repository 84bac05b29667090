//! The work of a member, in all its shards: the calls of its application, and the time of its state machines.

use std::sync::Mutex;
use std::time::Duration;

use raftring::MemberId;
use raftring::metrics::{Counter, Families, Histogram, Kind, Value};

use crate::error::lock;

/// Upper bounds of the buckets of `raftring_member_call_seconds`. The last one is above a call's default timeout.
const CALL_SECONDS: [f64; 17] = [
    0.0001, 0.0002, 0.0004, 0.0008, 0.0016, 0.0032, 0.0064, 0.0128, 0.0256, 0.0512, 0.1024, 0.2048, 0.4096,
    0.8192, 1.6384, 3.2768, 6.5536,
];

/// The values of the label `Kind`, in the order of [`CallKind`].
const KINDS: [&str; 3] = ["write", "submit", "read"];

/// The values of the label `Outcome`, in the order of [`CallOutcome`].
const OUTCOMES: [&str; 3] = ["ok", "refused", "unknown"];

/// What a call of the application does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallKind {
    /// It writes, with one attempt.
    Write,
    /// It repeats a write until the outcome is certain.
    Submit,
    /// It reads or queries the state.
    Read,
}

/// How a call has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CallOutcome {
    /// It has had its effect.
    Ok,
    /// It has had no effect.
    Refused,
    /// It may have had its effect.
    Unknown,
}

/// What the state machines of a member have done and have left to do, and what a write would wait for.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkLevels {
    /// The writes that were applied.
    pub(crate) applied_writes: u64,
    /// The time that those have taken.
    pub(crate) apply_time: Duration,
    /// The time that reads and queries have taken.
    pub(crate) read_time: Duration,
    /// The entries that are committed and not applied.
    pub(crate) unapplied_entries: u64,
    /// The bytes of the entries that wait for a state machine.
    pub(crate) unapplied_bytes: u64,
    /// The name of each part of the member's delay, and its length.
    pub(crate) delays: Vec<(&'static str, Duration)>,
}

/// The metrics of a member's work. They exist before its transport, which then exports them.
#[derive(Debug)]
pub(crate) struct WorkMetrics {
    calls: [[Counter; OUTCOMES.len()]; KINDS.len()],
    latencies: [Histogram<{ CALL_SECONDS.len() }>; KINDS.len()],
    relayed_calls: Counter,
    levels: Mutex<WorkLevels>,
}

impl Default for WorkMetrics {
    fn default() -> Self {
        Self {
            calls: Default::default(),
            latencies: KINDS.map(|_| Histogram::new(&CALL_SECONDS)),
            relayed_calls: Counter::new(),
            levels: Mutex::default(),
        }
    }
}

impl WorkMetrics {
    /// Counts a call that has ended.
    #[inline]
    pub(crate) fn count_call(&self, kind: CallKind, outcome: CallOutcome) {
        self.calls[kind as usize][outcome as usize].add(1);
    }

    /// Records the latency of a call that stands for `weight` calls.
    pub(crate) fn observe_call(&self, kind: CallKind, took: Duration, weight: u32) {
        self.latencies[kind as usize].observe_many(took, weight);
    }

    /// Counts calls that were sent to the leader of their shard.
    pub(crate) fn count_relayed(&self, calls: u64) {
        self.relayed_calls.add(calls);
    }

    /// Replaces the levels.
    pub(crate) fn report(&self, levels: WorkLevels) {
        *lock(&self.levels) = levels;
    }

    /// Returns the levels of the last report.
    pub(crate) fn levels(&self) -> WorkLevels {
        lock(&self.levels).clone()
    }

    /// Returns the number of calls of any kind that have ended with this outcome.
    pub(crate) fn calls(&self, outcome: CallOutcome) -> u64 {
        self.calls.iter().map(|by_outcome| by_outcome[outcome as usize].get()).sum()
    }

    /// Returns the number of calls of any kind in the histograms, and the sum of their latencies in seconds.
    pub(crate) fn timed_calls(&self) -> (u64, f64) {
        let count = self.latencies.iter().map(Histogram::count).sum();
        (count, self.latencies.iter().map(Histogram::sum_seconds).sum())
    }
}

/// Without `work`, these metrics have no samples.
pub(crate) fn export(work: Option<&WorkMetrics>, families: &mut Families, local: MemberId) {
    let help = "Calls of the application that have ended.";
    families.begin(Kind::Counter, "raftring_member_calls_total", &["Local", "Kind", "Outcome"], help);
    for (kind, by_outcome) in KINDS.iter().zip(work.iter().flat_map(|work| &work.calls)) {
        for (outcome, calls) in OUTCOMES.iter().zip(by_outcome) {
            families.sample([&local, kind, outcome], Value::Count(calls.get()));
        }
    }

    let help = "Time from a call of the application to its answer.";
    families.begin(Kind::Histogram, "raftring_member_call_seconds", &["Local", "Kind"], help);
    for (kind, latencies) in KINDS.iter().zip(work.iter().flat_map(|work| &work.latencies)) {
        if let Some(value) = latencies.value() {
            families.sample([&local, kind], value);
        }
    }

    let levels = work.map(WorkMetrics::levels).unwrap_or_default();
    let count = |count| (Kind::Counter, Value::Count(count));
    let seconds = |time: Duration| (Kind::Counter, Value::Level(time.as_secs_f64()));
    let level = |level: u64| (Kind::Gauge, Value::Level(level as f64));
    for (name, help, (kind, value)) in [
        (
            "raftring_member_relayed_calls_total",
            "Calls that were sent to the leader of their shard.",
            count(work.map_or(0, |work| work.relayed_calls.get())),
        ),
        ("raftring_member_applied_writes_total", "Writes that were applied.", count(levels.applied_writes)),
        ("raftring_member_apply_seconds_total", "Time in `apply`.", seconds(levels.apply_time)),
        ("raftring_member_query_seconds_total", "Time in reads and queries.", seconds(levels.read_time)),
        (
            "raftring_member_unapplied_entries",
            "Entries that are committed and not applied.",
            level(levels.unapplied_entries),
        ),
        (
            "raftring_member_unapplied_bytes",
            "Bytes of the entries that wait for a state machine.",
            level(levels.unapplied_bytes),
        ),
    ] {
        families.begin(kind, name, &["Local"], help);
        if work.is_some() {
            families.sample([&local], value);
        }
    }

    let help = "How long a write would wait for each part of this member if it led.";
    families.begin(Kind::Gauge, "raftring_member_delay_seconds", &["Local", "Part"], help);
    for (part, delay) in &levels.delays {
        families.sample([&local, part], Value::Level(delay.as_secs_f64()));
    }
}
