//! The tables whose figures come from comparisons of this program.

use std::iter::once;

use anyhow::Result;

use super::cells::{CPU_BESIDE_TUNED, Figure, with_commas};
use super::runner::{Runner, find};
use crate::compare::overview::{BULK, BULK_RATE, OWNED};
use crate::compare::suite::{SATURATING_RATE, TLS_LOADS};
use crate::compare::{figures, sweep};
use crate::results::report::OWN_NAME;
use crate::results::table::Table;
use crate::rivals::{GRPC, PLAIN_TCP, RAFTHTTP, TUNED_TCP, title};

const TCP: [&str; 2] = [PLAIN_TCP, TUNED_TCP];

const P50: Figure = Figure::cost(figures::P50);
const CPU_US: Figure = Figure::cost(figures::CPU).in_units_of(1e3);
const THOUSAND_PROPOSALS: Figure = Figure::rate(figures::PROPOSALS, 1.0);
const THOUSAND_MESSAGES: Figure = Figure::rate(figures::MESSAGES, 1.0);
const MILLION_MESSAGES: Figure = Figure::rate(figures::MESSAGES, 1e3);
const GIGABYTES: Figure = Figure::rate(figures::PAYLOAD, 1e3);

/// The titles of [`Figure::cells`].
fn titles(own: &str, rivals: &[&str]) -> Vec<String> {
    once(own.to_owned()).chain(rivals.iter().map(|rival| format!("vs. {}", title(rival)))).collect()
}

pub(super) fn small_server(runner: &Runner<'_>) -> Result<Table> {
    let rates = titles("thousand requests/s", &TCP);
    let mut table =
        Table::new("engine", once("clients".to_owned()).chain(rates).chain([CPU_BESIDE_TUNED.to_owned()]));
    for (design, calls, plain, most) in
        [("thread", "`Inputs`", "tcp-blocking", 64), ("task", "`TokioInputs`", "tcp-tasks", 1024)]
    {
        for clients in [1, 8, most] {
            let work = if clients == 1024 { "--work 0" } else { "" };
            let load = format!("engine --design {design} --clients {clients} {work}");
            let runs = runner.load(&format!("{design}-{clients}"), &[], &load)?;
            let cells = THOUSAND_MESSAGES.cells(&runs, OWN_NAME, &[plain, "tcp-flushing"]);
            let cpu = CPU_US.medians(&runs, [OWN_NAME, "tcp-flushing"]);
            table.push(calls, once(with_commas(clients)).chain(cells).chain([cpu]));
        }
    }
    Ok(table)
}

/// Returns the highest rates, and the latencies.
pub(super) fn replication(runner: &Runner<'_>) -> Result<Vec<Table>> {
    let counts = [3, 15, 63, 127, 511];
    let flags = format!("--followers {}", counts.map(|count| count.to_string()).join(","));
    let all = runner.suite("sweep", "sweep", &TCP, &flags)?;
    let mut rates = Table::new("followers", titles("thousand proposals/s", &TCP));
    let mut latencies =
        Table::new("followers", [titles("idle, us", &TCP), titles("busy, us", &TCP)].concat());
    for count in counts {
        let cells = |rate, figure: Figure| {
            find(&all, &sweep::load(count, rate)).map(|runs| figure.cells(runs, OWN_NAME, &TCP))
        };
        rates.push(count, cells(SATURATING_RATE, THOUSAND_PROPOSALS)?);
        latencies.push(count, [cells(sweep::IDLE, P50)?, cells(sweep::BUSY, P50)?].concat());
    }
    Ok(vec![rates, latencies])
}

pub(super) fn other_loads(runner: &Runner<'_>) -> Result<Table> {
    let owned = |flags| format!("load --rate max {OWNED} {flags}");
    let rows = [
        ("63 followers, owned, thousand proposals/s", owned("--followers 63"), THOUSAND_PROPOSALS),
        (
            "the same with 15 followers and 16 entries",
            owned("--followers 15 --entries-per-message 16"),
            THOUSAND_PROPOSALS,
        ),
        ("bulk, window of 64, GB/s", format!("{BULK} --window 64"), GIGABYTES),
        ("bulk, window of 1,024, GB/s", format!("{BULK} --window 1024"), GIGABYTES),
        ("bulk at 0.5 GB/s, p50 in us", format!("{BULK} {BULK_RATE}"), P50),
    ];
    of_loads(runner, "other-loads", &TCP, &rows)
}

pub(super) fn messages(runner: &Runner<'_>) -> Result<Table> {
    let rows = [
        ("million messages/s", "push".to_owned(), MILLION_MESSAGES),
        ("the same, owned, from a thread", format!("push --host thread {OWNED}"), MILLION_MESSAGES),
        ("thousand round trips/s, 128 followers", "rtt --followers 128".to_owned(), THOUSAND_MESSAGES),
    ];
    of_loads(runner, "messages", &[PLAIN_TCP, TUNED_TCP, GRPC, RAFTHTTP], &rows)
}

/// Each row has a label, the flags of its load, and a figure.
fn of_loads(
    runner: &Runner<'_>,
    name: &str,
    rivals: &[&str],
    rows: &[(&str, String, Figure)],
) -> Result<Table> {
    let mut table = Table::new("load", titles(OWN_NAME, rivals));
    for (number, (label, load, figure)) in (1..).zip(rows) {
        let runs = runner.load(&format!("{name}-{number}"), rivals, load)?;
        table.push(label, figure.cells(&runs, OWN_NAME, rivals));
    }
    Ok(table)
}

pub(super) fn tls(runner: &Runner<'_>) -> Result<Table> {
    let all = runner.suite("tls", "tls", &[PLAIN_TCP], "")?;
    let [small, large, round_trip] = TLS_LOADS;
    let mut table =
        Table::new("load", ["raftring without TLS", "with TLS", "vs. plain TCP with tokio-rustls"]);
    for (label, load, figure) in [
        ("entries of 64 bytes, million messages/s", small, MILLION_MESSAGES),
        ("entries of 4 KiB, GB/s", large, GIGABYTES),
        ("a round trip, p50 in us", round_trip, P50),
    ] {
        let without = figure.median(find(&all, load)?, OWN_NAME);
        let with = figure.cells(find(&all, &format!("{load} --tls"))?, OWN_NAME, &[PLAIN_TCP]);
        table.push(label, once(without).chain(with));
    }
    Ok(table)
}
