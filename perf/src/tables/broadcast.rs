//! The tables of a leader that encodes each proposal once for all followers.

use std::iter::once;

use anyhow::{Context, Result};

use super::cells::Figure;
use super::runner::Runner;
use crate::compare::figures;
use crate::measure::floor;
use crate::results::measurements::Measurements;
use crate::results::report::OWN_NAME;
use crate::results::table::Table;
use crate::rivals::{AERON, SHARED_TCP, TUNED_TCP, ZEROMQ, title};

/// A saturated run is longer if it needs that for enough windows.
const TIME: &str = "--duration 400ms --warmup 100ms";

const THOUSAND_PROPOSALS: Figure = Figure::rate(figures::PROPOSALS, 1.0);

const ALL_COUNTS: &[usize] = &[3, 15, 63, 511];

/// With 511 followers, the slower loads would take most of the time.
const FEWER_COUNTS: &[usize] = &[3, 15, 63];

/// A label, the flags of `load`, and the numbers of followers.
type Row = (&'static str, &'static str, &'static [usize]);

const SYNTHETIC: Row = ("synthetic leader, whole transports", "", ALL_COUNTS);

const ROWS: [Row; 7] = [
    ("raft-rs leader, followers that only ack", "--leader raft-rs --ack-only", ALL_COUNTS),
    ("raft-rs leader, whole transports", "--leader raft-rs", ALL_COUNTS),
    ("synthetic leader, followers that only ack", "--ack-only", ALL_COUNTS),
    SYNTHETIC,
    ("the first row with entries of 1 KiB", "--leader raft-rs --ack-only --entry-size 1024", ALL_COUNTS),
    (
        "the first row with one proposal in each call",
        "--leader raft-rs --ack-only --proposals-per-call 1",
        FEWER_COUNTS,
    ),
    ("the second row with TLS", "--leader raft-rs --tls", FEWER_COUNTS),
];

/// Returns raftring's rates, its ratios to both kinds of TCP and to the messaging libraries, and its share of bare sockets.
pub(super) fn tables(runner: &Runner<'_>) -> Result<Vec<Table>> {
    let tcp = [TUNED_TCP, SHARED_TCP];
    let mut rates = Table::new("thousand proposals/s, with followers", ALL_COUNTS);
    let mut ratios = tcp.map(|rival| Table::new(format!("vs. {}, with followers", title(rival)), ALL_COUNTS));
    for (number, (label, flags, counts)) in (1..).zip(ROWS) {
        let all = measure(runner, &format!("broadcast-{number}"), &tcp, flags, counts)?;
        rates.push(label, cells(&all, |runs| THOUSAND_PROPOSALS.median(runs, OWN_NAME)));
        for (table, rival) in ratios.iter_mut().zip(tcp) {
            table.push(label, cells(&all, |runs| THOUSAND_PROPOSALS.speed_up(runs, OWN_NAME, rival)));
        }
    }
    Ok(once(rates).chain(ratios).chain([libraries(runner)?, bare_sockets(runner)?]).collect())
}

/// Returns the runs for each number of followers.
fn measure(
    runner: &Runner<'_>,
    name: &str,
    rivals: &[&str],
    flags: &str,
    counts: &[usize],
) -> Result<Vec<Measurements>> {
    let counts = Vec::from_iter(counts.iter().map(usize::to_string)).join(",");
    runner.suite(name, "compare", rivals, &format!("-- load --rate max --followers {counts} {flags} {TIME}"))
}

/// One cell for each of [`ALL_COUNTS`].
fn cells(all: &[Measurements], cell: impl Fn(&Measurements) -> String) -> Vec<String> {
    (0..ALL_COUNTS.len()).map(|at| all.get(at).map(&cell).unwrap_or_default()).collect()
}

fn libraries(runner: &Runner<'_>) -> Result<Table> {
    let (rivals, (label, flags, _)) = ([AERON, ZEROMQ], SYNTHETIC);
    let all = measure(runner, "broadcast-libraries", &rivals, flags, FEWER_COUNTS)?;
    let mut table = Table::new(format!("{label}, with followers"), FEWER_COUNTS);
    for rival in rivals {
        let speed_ups = all.iter().map(|runs| THOUSAND_PROPOSALS.speed_up(runs, OWN_NAME, rival));
        table.push(format!("vs. {}", title(rival)), speed_ups);
    }
    Ok(table)
}

/// The floor is another command, so this interleaves comparisons of one round. Its entries are large, so that nearly all its bytes count.
fn bare_sockets(runner: &Runner<'_>) -> Result<Table> {
    let loads = [
        (OWN_NAME, "load --rate max --followers 63 --ack-only"),
        (floor::NAME, "floor --entry-size 4096 --wait spin"),
    ];
    let single = Runner { rounds: 1, ..*runner };
    let mut runs = Measurements::new("bare sockets", []);
    for round in 1..=usize::from(runner.rounds) {
        for (system, load) in loads {
            let name = format!("broadcast-bytes-{system}-{round}");
            let reports = single.reports(&name, "compare", &[], &format!("-- {load} {TIME}"))?;
            // The floor also measures round trips, which move fewer bytes.
            let bytes = reports.iter().map(|run| run.result.bytes_per_s).reduce(f64::max);
            runs.add(system, round, figures::PAYLOAD, bytes.context("it has saved no run")?);
        }
    }
    let gigabytes = Figure::rate(figures::PAYLOAD, 1e9);
    let mut table = Table::new("payload", ["bare sockets, GB/s", "raftring, GB/s", "of bare sockets"]);
    let cells =
        once(gigabytes.median(&runs, floor::NAME)).chain(gigabytes.cells(&runs, OWN_NAME, &[floor::NAME]));
    table.push("synthetic leader, 63 followers that only ack", cells);
    Ok(table)
}
