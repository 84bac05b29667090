//! Measures compression on real records: `docs/internals/benchmarks.md` has the command and its results.
//!
//! A leader sends each entry to two followers, and counts it as committed at the first ack.

mod cluster;
mod path;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Parser;
use raftring_perf::results::measurements::Measurements;

use self::cluster::{Load, Method};
use self::path::Path;

/// The entries end at the first line end after this many bytes, in turn.
const ENTRY_BYTES: [usize; 3] = [1_000, 2_000, 3_000];

/// With fewer records a link's history would see them twice.
const RECORD_BYTES_MIN: usize = 10_000_000;

const NARROW: Path = Path { bytes_per_second: 50_000_000 / 8, one_way: Duration::from_millis(10) };

/// Compares links without compression, compression of each entry by the application, and compression by the link.
#[derive(Debug, Parser)]
struct Flags {
    /// Text files with at least 10 MB of records, such as JSON.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// The runs of each method, which are interleaved. The median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

fn read_entries(files: &[PathBuf]) -> Result<Vec<Bytes>> {
    let mut text = Vec::new();
    for file in files {
        text.extend(fs::read(file).with_context(|| format!("cannot read {}", file.display()))?);
    }
    ensure!(text.len() >= RECORD_BYTES_MIN, "the files have {} bytes: give at least 10 MB", text.len());
    let mut text = Bytes::from(text);
    let mut entries = Vec::new();
    for least in ENTRY_BYTES.into_iter().cycle() {
        let Some(rest) = text.get(least..) else { break };
        let line = rest.iter().take(200).position(|byte| *byte == b'\n');
        entries.push(text.split_to(least + line.map_or(0, |end| end + 1)));
    }
    Ok(entries)
}

/// Far more bytes than a history holds, from a xorshift generator.
fn noise(entry_bytes: usize) -> Vec<Bytes> {
    let mut state = 1_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    let all = Bytes::from_iter((0..2 << 20).flat_map(|_| next()));
    all.chunks(entry_bytes).map(|entry| all.slice_ref(entry)).collect()
}

/// Prints the figures of each method. The first method is the base of the ratios.
fn compare(title: &str, load: &Load<'_>, methods: &[Method], rounds: u8) -> Result<()> {
    let mut measurements =
        Measurements::new(title, methods.iter().map(|method| (method.name(), methods[0].name())));
    for round in 1..=usize::from(rounds) {
        for method in methods {
            let outcome = cluster::run(load, *method)?;
            measurements.add(method.name(), round, "writes/s", outcome.writes_per_second);
            if let Some(bytes) = outcome.wire_bytes_per_write {
                measurements.add(method.name(), round, "wire bytes/write", bytes);
            }
        }
    }
    println!("\n{measurements}");
    Ok(())
}

fn main() -> Result<()> {
    let Flags { files, rounds } = Flags::parse();
    let entries = read_entries(&files)?;
    let all = [Method::None, Method::EachEntry, Method::Link];
    let unlimited = Path { bytes_per_second: u32::MAX, one_way: Duration::ZERO };
    let single = Load { entries: &entries, path: Some(unlimited), in_flight: 1, time: None };
    compare("all records, one write in flight, through a relay", &single, &all, 1)?;
    let time = Some(Duration::from_secs(2));
    let narrow = Load { entries: &entries, path: Some(NARROW), in_flight: 1_024, time };
    compare("records over 50 Mbit/s and 20 ms", &narrow, &all, rounds)?;
    for bytes in [2_000, 64 << 10] {
        let load = Load { entries: &noise(bytes), path: None, in_flight: (2 << 20) / bytes, time };
        compare(
            &format!("random entries of {bytes} bytes over loopback"),
            &load,
            &[Method::None, Method::Link],
            rounds,
        )?;
    }
    Ok(())
}
