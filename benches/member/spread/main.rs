//! Spread shards in real processes, with three replicas and default settings.
//!
//! ```sh
//! cargo bench --manifest-path member/Cargo.toml --bench spread [-- resize | relay | idle [MEMBERS...] | soak [MINUTES]]
//! ```
//!
//! Without a scenario it runs all but `soak`. The files are in `TMPDIR`, which must be on the disk to measure. A scenario that writes
//! verifies every replica at the end, and fails if a write is lost or was applied twice.

mod cluster;
mod idle;
mod load;
mod member;
mod relay;
mod resize;
mod soak;
mod state;
mod usage;

use std::env;

const MIB: u64 = 1 << 20;
const REPLICAS: u8 = 3;

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

fn main() -> Result<()> {
    let arguments: Vec<_> = env::args().skip(1).filter(|argument| argument != "--bench").collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => resize::run().and_then(|()| relay::run()).and_then(|()| idle::run(&idle::MEMBERS)),
        ["resize"] => resize::run(),
        ["relay"] => relay::run(),
        ["idle"] => idle::run(&idle::MEMBERS),
        ["idle", ref counts @ ..] => {
            idle::run(&counts.iter().map(|it| it.parse()).collect::<Result<Vec<_>, _>>()?)
        }
        ["soak"] => soak::run(soak::MINUTES),
        ["soak", minutes] => soak::run(minutes.parse()?),
        ["member", settings] => member::run(serde_json::from_str(settings)?),
        _ => Err("give nothing, `resize`, `relay`, `idle` and member counts, or `soak` and minutes".into()),
    }
}

/// Returns the default for no values.
fn percentile<T: Copy + Default + Ord>(values: impl IntoIterator<Item = T>, percent: usize) -> T {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) * percent / 100).copied().unwrap_or_default()
}

/// Begins a Markdown table.
fn print_head(columns: &str) {
    println!("\n| {columns} |\n|{}", "---|".repeat(columns.split('|').count()));
}
