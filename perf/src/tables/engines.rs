//! The tables whose figures come from the programs in `benches/engines`.

use std::iter::once;

use anyhow::{Result, bail, ensure};

use super::cells::{CPU_BESIDE_TUNED, Figure, with_commas};
use super::runner::{Runner, find};
use crate::results::report::OWN_NAME;
use crate::results::table::Table;

const CPU_PER_WRITE: Figure = Figure::cost("CPU us/write");

pub(super) fn raft_rs(runner: &Runner<'_>) -> Result<Table> {
    const WRITES: &str = "thousand writes/s";
    let all = runner.engine("raft-rs", "raft_group", "raft-rs", &["in_memory::.*(raftring|TCP|tonic)"])?;
    let mut table = Table::new(
        "followers",
        ["clients", WRITES, "vs. plain TCP", "vs. tuned TCP", "vs. gRPC", CPU_BESIDE_TUNED],
    );
    for (followers, clients) in [(2, 64), (15, 64), (63, 64), (2, 1024), (15, 1024)] {
        let runs = find(&all, &format!("in_memory::{followers} followers, {clients} clients"))?;
        let cells = Figure::rate(WRITES, 1.0).cells(runs, OWN_NAME, &["plain TCP", "tuned TCP", "tonic"]);
        let cpu = CPU_PER_WRITE.medians(runs, [OWN_NAME, "tuned TCP"]);
        table.push(followers, once(with_commas(clients)).chain(cells).chain([cpu]));
    }
    Ok(table)
}

pub(super) fn openraft(runner: &Runner<'_>) -> Result<Table> {
    let loads = [
        ("64 clients, thousand writes/s", Figure::rate("64 clients: writes/s", 1e3)),
        ("64 clients, CPU us/write", Figure::cost("64: CPU us/write")),
        ("one client, p50 in us", Figure::cost("1: p50, us")),
    ];
    let all = runner.engine("openraft", "raftring-openraft-bench", "openraft", &["0.5"])?;
    let mut table = Table::new("openraft", ["runtimes", "load", OWN_NAME, "vs. gRPC", "vs. tuned TCP"]);
    for (version, suffix) in [("0.10", ""), ("0.9", ", openraft 0.9")] {
        let [own, grpc, tcp] = [OWN_NAME, "tonic", "tuned TCP"].map(|network| format!("{network}{suffix}"));
        for (runtimes, runs) in ["separate", "shared"].into_iter().zip(&all) {
            for (load, figure) in loads {
                let cells = figure.cells(runs, &own, &[&grpc, &tcp]);
                table.push(version, [runtimes, load].map(str::to_owned).into_iter().chain(cells));
            }
        }
    }
    Ok(table)
}

pub(super) fn many_groups(runner: &Runner<'_>) -> Result<Table> {
    let all = runner.engine("many-groups", "many_groups", "raft-rs", &[])?;
    let [idle, with_dead, busy, single, beside_idle] = &all[..] else {
        bail!("many_groups has {} loads instead of five", all.len())
    };
    let (cpu, writes) = (Figure::cost("CPU of a process, %"), Figure::rate("writes/s", 1.0));
    let mut table = Table::new("load", [OWN_NAME, "vs. gRPC"]);
    for (label, runs, figure) in [
        ("10,000 idle groups, % of a CPU for each process", idle, cpu),
        ("the same with a dead process", with_dead, cpu),
        ("10,000 idle groups, MiB for each process", idle, Figure::cost("memory of a process, MiB")),
        ("1,000 busy groups, writes/s", busy, writes),
        ("1,000 busy groups, CPU us/write", busy, CPU_PER_WRITE),
        ("one busy group, writes/s", single, writes),
        ("one busy group, CPU us/write", single, CPU_PER_WRITE),
        ("the same beside 9,999 idle groups", beside_idle, writes),
    ] {
        table.push(label, figure.cells(runs, OWN_NAME, &["tonic"]));
    }
    Ok(table)
}

pub(super) fn fan_out(runner: &Runner<'_>) -> Result<Table> {
    ensure!(rustix::process::geteuid().is_root(), "fan-out needs root, for its network namespaces");
    let p50 = Figure::cost("p50, us");
    let mut table = Table::new(
        "followers",
        ["proposals/s", "plain TCP, us", "floor", "a core", "`Inputs`", "`TokioInputs`"],
    );
    for (followers, rate) in [(15, 1_500), (63, 600), (127, 300), (63, 5_000)] {
        let arguments = [&format!("--followers={followers}"), &format!("--rate={rate}"), "--steer-acks"];
        let all = runner.engine(
            &format!("fan-out-{followers}-{rate}"),
            "raftring-fan-out",
            "raft-rs",
            &arguments,
        )?;
        let runs = find(&all, &format!("{followers} followers, {rate} proposals/s"))?;
        let speed_ups =
            ["Floor", "Core", "Inputs", "TokioInputs"].map(|leader| p50.speed_up(runs, leader, "Tokio"));
        table.push(followers, [with_commas(rate), p50.median(runs, "Tokio")].into_iter().chain(speed_ups));
    }
    Ok(table)
}
