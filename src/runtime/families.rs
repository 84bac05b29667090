//! Metrics of the cores: everything in [`CoreStats`], and how long messages spent in each stage.

use std::sync::Arc;

use super::driver::Driver;
use super::message::CoreShared;
use super::stats::CoreStats;
use crate::buf::BLOCK_BYTES;
use crate::metrics::Value::{self, Count, Level};
use crate::metrics::{Families, Kind, Stage};

/// Name, help text and value. The names of counters end with `_total`.
type Series = (&'static str, &'static str, fn(&CoreStats) -> Value);

const SERIES: [Series; 18] = [
    ("raftring_core_tasks", "Running tasks.", |s| Level(s.tasks as f64)),
    ("raftring_core_operations", "I/O operations in flight.", |s| Level(s.operations as f64)),
    ("raftring_core_peers", "Peers on this core.", |s| Level(s.peers as f64)),
    ("raftring_core_epoll", "1 if the core uses epoll, 0 if it uses io_uring.", |s| {
        Level(f64::from(u8::from(s.driver == Driver::Epoll)))
    }),
    ("raftring_core_busy_ratio", "Fraction of recent time for which the core was busy.", |s| Level(s.busy)),
    ("raftring_core_late_seconds_max", "Maximum delay of a deadline check.", |s| {
        Level(s.late_max.as_secs_f64())
    }),
    ("raftring_core_turns_total", "Iterations of the core's main loop.", |s| Count(s.turns)),
    ("raftring_core_parks_total", "Times that the core slept.", |s| Count(s.parks)),
    ("raftring_core_watches_total", "Always 0; kept for dashboards that name it.", |_| Count(0)),
    ("raftring_core_spins_total", "Polling rounds that found no work.", |s| Count(s.spins)),
    ("raftring_core_wakes_total", "Wake-ups by other threads.", |s| Count(s.rung)),
    ("raftring_core_wakes_spared_total", "Wake-ups skipped because the core was awake.", |s| {
        Count(s.suppressed)
    }),
    ("raftring_core_letter_batches_total", "Iterations that found messages from other threads.", |s| {
        Count(s.letter_batches)
    }),
    ("raftring_core_letters_total", "Messages from other threads, such as queue notifications.", |s| {
        Count(s.letters)
    }),
    ("raftring_core_process_calls_total", "Calls of the application with messages of a stream.", |s| {
        Count(s.process_calls)
    }),
    (
        "raftring_core_processed_messages_total",
        "Raft messages passed to the application in these calls.",
        |s| Count(s.processed),
    ),
    (
        "raftring_core_host_full_waits_total",
        "Pauses in reading a stream because the application accepted no more messages.",
        |s| Count(s.host_full_waits),
    ),
    ("raftring_core_panics_total", "Panics caught.", |s| Count(s.panics)),
];

/// Exponents of the bucket bounds: powers of four in nanoseconds. Buckets of `Stages` end there, so counts are exact.
const STAGE_SHIFTS: [u32; 13] = [10, 12, 14, 16, 18, 20, 22, 24, 26, 28, 30, 32, 34];

/// The metrics of cores that were started together. The cores' counters are up to 100 ms old.
pub(crate) fn core_families(cores: &[Arc<CoreShared>]) -> Families {
    let mut families = Families::default();
    let stats: Vec<_> = cores.iter().map(|core| (core.index, core.stats())).collect();
    for (name, help, value) in SERIES {
        let kind = if name.ends_with("_total") { Kind::Counter } else { Kind::Gauge };
        families.begin(kind, name, &["Core"], help);
        stats.iter().for_each(|(core, stats)| families.sample([core], value(stats)));
    }
    blocks(&mut families, &stats);
    families.begin(Kind::Gauge, "raftring_queued_bytes", &[], "Payload bytes in all send queues.");
    if let Some(core) = cores.first() {
        families.sample([], Level(core.budget.bytes() as f64));
    }
    stages(&mut families, cores);
    families
}

fn blocks(families: &mut Families, stats: &[(usize, CoreStats)]) {
    let labels = &["Core", "Bytes", "State"];
    families.begin(Kind::Gauge, "raftring_core_blocks", labels, "Memory blocks by size and state.");
    for (core, stats) in stats {
        for (class, bytes) in BLOCK_BYTES.iter().enumerate() {
            let (out, idle) = (stats.blocks.out[class], stats.blocks.idle[class]);
            families.sample([core, bytes, &"out"], Level(out as f64));
            families.sample([core, bytes, &"idle"], Level(idle as f64));
        }
    }
}

fn stages(families: &mut Families, cores: &[Arc<CoreShared>]) {
    let labels = &["Core", "Stage"];
    let help = "Time that messages spent in each stage.";
    families.begin(Kind::Histogram, "raftring_stage_seconds", labels, help);
    for core in cores {
        for stage in Stage::ALL {
            let mut buckets = STAGE_SHIFTS.map(|shift| ((1_u64 << shift) as f64 / 1e9, 0_u64));
            let (mut sum, mut count) = (0.0, 0_u64);
            for (took, messages) in core.stages.each(stage) {
                let seconds = took.as_secs_f64();
                let above = buckets.iter_mut().filter(|(bound, _)| seconds <= *bound);
                above.for_each(|(_, count)| *count = count.wrapping_add(messages));
                sum += seconds * messages as f64;
                count = count.wrapping_add(messages);
            }
            let buckets = buckets.into();
            families.sample([&core.index, &stage.name()], Value::Histogram { buckets, sum, count });
        }
    }
}
