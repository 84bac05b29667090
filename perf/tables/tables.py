"""The loads, rows and columns of each table in docs/internals/benchmarks.md."""

import os
from collections.abc import Callable

from markdown import number, ratio, speed_up, table
from runs import OWN, Comparison, Failed, Figure, Result, Runner

TCP = ["tcp-tokio", "tcp-tuned"]
VS_TCP = ["vs. plain TCP", "vs. tuned TCP"]
TIME = "--duration 1s --warmup 250ms"
OWNED = "--send owned --receive owned"
BULK = "push --followers 16 --entry-size 1024 --entries-per-message 16"


def scaled(field: str, unit: float = 1) -> Figure:
    return lambda result: float(result[field]) / unit


def thousand_proposals(result: Result) -> float:
    return float(result["proposals"]["proposals_per_s"]) / 1e3


P50 = scaled("p50_us")
THOUSAND_MESSAGES = scaled("msgs_per_s", 1e3)
MILLION_MESSAGES = scaled("msgs_per_s", 1e6)
GIGABYTES = scaled("bytes_per_s", 1e9)


def cells(runs: Comparison, baselines: list[str], figure: Figure, load: str | None = None) -> list[str]:
    """Returns raftring's figure, and its ratio to each baseline."""
    show = speed_up if figure is P50 else ratio
    return [number(runs.median(OWN, figure, load)), *(show(runs.ratio(name, figure, load)) for name in baselines)]


def raft_rs(runner: Runner) -> str:
    arguments = ["in_memory::.*(raftring|TCP|tonic)", f"--rounds={runner.rounds}"]
    column = "thousand writes/s"
    rows = []
    for title, printed in runner.engine("raft-rs", "raft_group", "raft-rs", arguments).items():
        followers, _, clients, _ = title.removeprefix("in_memory::").split()
        ratios = [ratio(printed[f"{OWN} / {name}"][column]) for name in ["plain TCP", "tuned TCP", "tonic"]]
        rows.append([followers, f"{int(clients):,}", number(printed[OWN][column].median), *ratios])
    return table(["followers", "clients", column, *VS_TCP, "vs. gRPC"], rows)


def openraft(runner: Runner) -> str:
    printed = runner.engine("openraft", "raftring-openraft-bench", "openraft", ["0.5", str(runner.rounds)])
    rows = []
    for version, suffix in [("0.10", ""), ("0.9", ", openraft 0.9")]:
        for runtimes, figures in zip(["separate", "shared"], printed.values(), strict=True):
            own = figures[OWN + suffix]
            pairs = [figures.get(f"{OWN}{suffix} / {name}{suffix}", {}) for name in ["tonic", "tuned TCP"]]
            for label, column, unit, show in [
                ("64 clients, thousand writes/s", "64 clients: writes/s", 1e3, ratio),
                ("one client, p50 in us", "1: p50, us", 1, speed_up),
            ]:
                ratios = [show(pair.get(column)) for pair in pairs]
                rows.append([version, runtimes, label, number(own[column].median / unit), *ratios])
    return table(["openraft", "runtimes", "load", OWN, "vs. gRPC", "vs. tuned TCP"], rows)


def many_groups(runner: Runner) -> str:
    printed = runner.engine("many-groups", "many_groups", "raft-rs", [str(runner.rounds)])
    idle, with_dead, busy, single, beside_idle = printed.values()
    cpu = "CPU of a process, %"
    rows = [
        [label, number(figures[OWN][column].median), show(figures[f"{OWN} / tonic"][column])]
        for label, figures, column, show in [
            ("10,000 idle groups, % of a CPU for each process", idle, cpu, speed_up),
            ("the same with a dead process", with_dead, cpu, speed_up),
            ("10,000 idle groups, MiB for each process", idle, "memory of a process, MiB", speed_up),
            ("1,000 busy groups, writes/s", busy, "writes/s", ratio),
            ("one busy group, writes/s", single, "writes/s", ratio),
            ("the same beside 9,999 idle groups", beside_idle, "writes/s", ratio),
        ]
    ]
    return table(["load", OWN, "vs. gRPC"], rows)


def small_server(runner: Runner) -> str:
    rows = []
    for design, calls, plain, saturated in [
        ("thread", "`Inputs`", "tcp-blocking", 64),
        ("task", "`TokioInputs`", "tcp-tasks", 1024),
    ]:
        for clients in [1, 8, saturated]:
            work = "--work 0" if clients == 1024 else ""
            flags = f"-- engine --design {design} --clients {clients} {work} {TIME}"
            runs = runner.compare(f"{design}-{clients}", [], flags)
            rows.append([calls, f"{clients:,}", *cells(runs, [plain, "tcp-flushing"], THOUSAND_MESSAGES)])
    return table(["engine", "clients", "thousand requests/s", *VS_TCP], rows)


def replication(runner: Runner) -> str:
    counts = [3, 15, 63, 127, 511]
    runs = runner.compare("sweep", TCP, f"--suite sweep --followers {','.join(map(str, counts))}")

    def row(followers: int, *figures: tuple[str, Figure]) -> list[str]:
        load = f"load --followers {followers} --rate"
        return [str(followers), *(cell for rate, figure in figures for cell in cells(runs, TCP, figure, f"{load} {rate}"))]

    rates = [row(count, ("max", thousand_proposals)) for count in counts]
    latencies = [row(count, ("0.5cpu", P50), ("5cpu", P50)) for count in counts]
    return "\n\n".join(
        [
            table(["followers", "thousand proposals/s", *VS_TCP], rates),
            table(["followers", "idle, us", *VS_TCP, "busy, us", *VS_TCP], latencies),
        ]
    )


def fan_out(runner: Runner) -> str:
    if os.geteuid() != 0:
        raise Failed("fan-out needs root, for its network namespaces")
    rows = []
    for followers, rate in [(15, 1_500), (63, 600), (127, 300), (63, 5_000)]:
        arguments = [f"--followers={followers}", f"--rate={rate}", f"--rounds={runner.rounds}", "--steer-acks"]
        [printed] = runner.engine(f"fan-out-{followers}-{rate}", "raftring-fan-out", "raft-rs", arguments).values()
        ratios = [speed_up(printed[f"{name} / Tokio"]["p50, us"]) for name in ["Floor", "Core", "Inputs", "TokioInputs"]]
        rows.append([str(followers), f"{rate:,}", number(printed["Tokio"]["p50, us"].median), *ratios])
    return table(["followers", "proposals/s", "plain TCP, us", "floor", "a core", "`Inputs`", "`TokioInputs`"], rows)


def compare_loads(runner: Runner, name: str, baselines: list[str], loads: list[tuple[str, str, Figure]]) -> list[list[str]]:
    """Returns a row for each load, which has a label, flags and a figure."""
    return [
        [label, *cells(runner.compare(f"{name}-{at}", baselines, f"-- {flags} {TIME}"), baselines, figure)]
        for at, (label, flags, figure) in enumerate(loads, 1)
    ]


def other_loads(runner: Runner) -> str:
    owned = f"load --rate max {OWNED}"
    loads = [
        ("63 followers, owned, thousand proposals/s", f"{owned} --followers 63", thousand_proposals),
        ("the same with 15 followers and 16 entries", f"{owned} --followers 15 --entries-per-message 16", thousand_proposals),
        ("bulk, window of 64, GB/s", f"{BULK} --window 64", GIGABYTES),
        ("bulk, window of 1,024, GB/s", f"{BULK} --window 1024", GIGABYTES),
        ("bulk at 0.5 GB/s, p50 in us", f"{BULK} --rate 2000 --burst 8", P50),
    ]
    return table(["load", OWN, *VS_TCP], compare_loads(runner, "other-loads", TCP, loads))


def messages(runner: Runner) -> str:
    loads = [
        ("million messages/s", "push", MILLION_MESSAGES),
        ("the same, owned, from a thread", f"push --host thread {OWNED}", MILLION_MESSAGES),
        ("thousand round trips/s, 128 followers", "rtt --followers 128", THOUSAND_MESSAGES),
    ]
    rows = compare_loads(runner, "messages", [*TCP, "tcp-monoio", "tonic", "go-rafthttp"], loads)
    return table(["load", OWN, *VS_TCP, "vs. TCP on monoio", "vs. gRPC", "vs. rafthttp"], rows)


def tls(runner: Runner) -> str:
    runs = runner.compare("tls", TCP[:1], "--suite tls")
    rows = [
        [label, number(runs.median(OWN, figure, load)), *cells(runs, TCP[:1], figure, f"{load} --tls")]
        for label, load, figure in [
            ("entries of 64 bytes, million messages/s", "push --entry-size 64", MILLION_MESSAGES),
            ("entries of 4 KiB, GB/s", "push --entry-size 4096", GIGABYTES),
            ("a round trip, p50 in us", "rtt --entry-size 64", P50),
        ]
    ]
    return table(["load", "raftring without TLS", "with TLS", "vs. plain TCP with tokio-rustls"], rows)


TABLES: dict[str, Callable[[Runner], str]] = {
    "raft-rs": raft_rs,
    "openraft": openraft,
    "many-groups": many_groups,
    "small-server": small_server,
    "replication": replication,
    "fan-out": fan_out,
    "other-loads": other_loads,
    "messages": messages,
    "tls": tls,
}
