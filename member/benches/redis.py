#!/usr/bin/env python3
"""Measures SET and GET of the Redis example on three members, beside Redis with `appendfsync always` and three etcd members.

It builds the example, and needs redis-benchmark. Without redis-server, or without Go for etcd, it leaves that row out.
"""

import argparse
import csv
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
HOST = "127.0.59.10"
CLIENTS = 50
PIPELINE = 16
VALUE_BYTES = 256
# Most writes add a key. Reads go to the first keys, nearly all of which exist.
WRITTEN_KEYS = 10_000_000
READ_KEYS = 85_000
LOAD_SECONDS_MAX = 1_200
START_SECONDS_MAX = 300
# Shards elect and spread their leaders during the first load.
WARMUP_SECONDS = 12
CPU = "CPU us for each"
DISK = "bytes to one disk"

Process = subprocess.Popen[bytes]


@dataclass(frozen=True)
class Load:
    command: str
    keys: int
    clients: int = CLIENTS
    pipeline: int = PIPELINE
    # The load runs for this share of `--seconds`.
    share: float = 1


SET = Load("set", WRITTEN_KEYS)
GET = Load("get", READ_KEYS, share=0.25)
LOADS = [SET, GET, Load("get", READ_KEYS, 1, 1, share=0.125), Load("set", WRITTEN_KEYS, 1, 1, share=0.125)]


@dataclass
class Result:
    rate: float
    # The CPU time of all servers for one call.
    cpu_micros: float
    p50_micros: float | None = None
    # What one server sends to the disk for one call.
    disk_bytes: float | None = None

    def figures(self) -> dict[str, float | None]:
        return {"calls/s": self.rate, "p50, us": self.p50_micros, CPU: self.cpu_micros, DISK: self.disk_bytes}


Round = dict[Load, Result]


@contextmanager
def running(command: list[str], environment: dict[str, str]) -> Iterator[Process]:
    with subprocess.Popen(command, env=os.environ | environment, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def client(program: str, port: int, *arguments: str) -> str:
    command = [program, "-h", HOST, "-p", str(port), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=LOAD_SECONDS_MAX).stdout


def wait_for_pong(port: int) -> None:
    deadline = time.monotonic() + START_SECONDS_MAX
    while True:
        try:
            client("redis-cli", port, "ping")
            return
        except subprocess.CalledProcessError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


@contextmanager
def example(program: Path, shards: int, directory: Path) -> Iterator[list[Process]]:
    """Runs three members. The first one serves clients at port 6380."""
    urls = [f"http://{HOST}:{2380 + at}" for at in range(3)]
    with ExitStack() as stack:
        members = []
        for at, url in enumerate(urls):
            environment = {
                "KV_CLUSTER": "redis",
                "KV_DIR": str(directory / str(at)),
                "KV_URL": url,
                "KV_MEMBERS": ",".join(urls),
                "KV_CLIENT_LISTEN": f"{HOST}:{6380 + at}",
                "KV_SHARDS": str(shards),
            }
            members.append(stack.enter_context(running([str(program)], environment)))
        for at in range(3):
            wait_for_pong(6380 + at)
        yield members


def cpu_seconds(process: Process) -> float:
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    user, system = fields[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def written_bytes(process: Process) -> int:
    fields = dict(line.split(": ") for line in Path(f"/proc/{process.pid}/io").read_text().splitlines())
    return int(fields["write_bytes"])


def send(load: Load, calls: int) -> tuple[float, float]:
    """Returns the rate, and the p50 in microseconds."""
    flags = f"-t {load.command} -d {VALUE_BYTES} -r {load.keys} -c {load.clients} -P {load.pipeline} -n {calls} --csv"
    (row,) = csv.DictReader(client("redis-benchmark", 6380, *flags.split()).splitlines()[-2:])
    return float(row["rps"]), float(row["p50_latency_ms"]) * 1e3


def write_read_keys() -> int:
    """Random keys repeat, so three times as many writes reach 95 % of them. Returns the number of writes."""
    send(Load("set", READ_KEYS), 3 * READ_KEYS)
    return 3 * READ_KEYS


def measure(servers: list[Process], load: Load, warmup_seconds: float, seconds: float) -> Result:
    warm = time.monotonic() + warmup_seconds
    trial_calls = 400 * load.clients
    rate, _ = send(load, trial_calls)
    while time.monotonic() < warm:
        rate, _ = send(load, trial_calls)
    calls = round(rate * seconds * load.share)
    cpu = sum(map(cpu_seconds, servers))
    written = sum(map(written_bytes, servers))
    rate, p50 = send(load, calls)
    cpu = sum(map(cpu_seconds, servers)) - cpu
    written = sum(map(written_bytes, servers)) - written
    return Result(rate, cpu / calls * 1e6, p50, written / calls / len(servers))


def measure_example(program: Path, shards: int, fill_mb: int, seconds: float, directory: Path) -> Round:
    """The first round fills the cluster, and the later ones start it again."""
    is_new = not any(directory.iterdir())
    with example(program, shards, directory) as members:
        if is_new:
            send(SET, max(1, fill_mb * 1_000_000 // VALUE_BYTES - write_read_keys()))
        return {load: measure(members, load, WARMUP_SECONDS if load == SET and not is_new else 0, seconds) for load in LOADS}


def measure_redis(seconds: float, directory: Path) -> Round:
    """Redis keeps all keys in memory, so each round begins without them."""
    flags = ["--bind", HOST, "--port", "6380", "--protected-mode", "no"]
    durability = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    with (
        tempfile.TemporaryDirectory(dir=directory) as data,
        running(["redis-server", "--dir", data, *flags, *durability], {}) as server,
    ):
        wait_for_pong(6380)
        write_read_keys()
        return {load: measure([server], load, 0, seconds) for load in LOADS}


def build_etcd() -> None:
    for name, package in ("go-writes", "."), ("etcd-3.7", "go.etcd.io/etcd/server/v3"):
        subprocess.run(["go", "build", "-o", TARGET / name, package], cwd=ROOT / "perf/rivals/go-writes", check=True)


def measure_etcd(seconds: float, directory: Path) -> Round:
    """etcd gets as many calls in flight, through its own client."""
    results = {}
    for load, mode in (SET, []), (GET, ["--reads"]):
        flags = f"--clients {CLIENTS * PIPELINE} --value-size {VALUE_BYTES} --rounds 1 --duration {seconds * load.share}s".split()
        command = [str(TARGET / "go-writes"), "--etcd", f"etcd={TARGET}/etcd-3.7", "--dir", str(directory), *flags, *mode]
        output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        fields = dict(re.findall(r"(\w+)=([\d.]+)", output))
        results[load] = Result(float(fields["writes_per_s"]), float(fields["server_cpu_us_per_write"]))
    return results


def print_footprint(program: Path, directory: Path) -> None:
    with example(program, 1024, directory) as members:
        write_read_keys()
        keys = int(client("redis-cli", 6380, "dbsize"))
        descriptors = max(len(os.listdir(f"/proc/{member.pid}/fd")) for member in members)
        usage = subprocess.run(["du", "-sm", directory / "0/database", directory / "0"], capture_output=True, text=True, check=True)
        database, rest = (int(line.split()[0]) for line in usage.stdout.splitlines())
    print(f"1,024 shards with {keys * VALUE_BYTES / 1e6:.0f} MB of values: {descriptors} descriptors,", end=" ")
    print(f"{database} MiB in the database, {rest} MiB in the member's own files")


def measurements(load: Load, rounds: dict[str, list[Round]]) -> dict[str, object]:
    """Returns the runs of a load in the format of perf/src/results/measurements.rs."""
    values = [
        {"system": system, "round": number, "figure": figure, "value": value}
        for system, runs in rounds.items()
        for number, run in enumerate(runs, 1)
        if load in run
        for figure, value in run[load].figures().items()
        if value is not None
    ]
    return {
        "title": f"{load.command.upper()}, {load.clients * load.pipeline} in flight",
        "pairs": [(own, other) for own in rounds if own.startswith("example") for other in rounds if other != own],
        "unranked": [CPU, DISK],
        "values": values,
    }


def print_tables(rounds: dict[str, list[Round]]) -> None:
    file = TARGET / "redis.json"
    file.write_text(json.dumps([measurements(load, rounds) for load in LOADS]))
    print("\nThe example uses mimalloc. The other servers use the allocators that they were built with.", flush=True)
    subprocess.run([ROOT / "perf/run.sh", "print", file], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=15, help="the time of each measurement of SET")
    parser.add_argument("--shards", type=int, nargs="+", default=[16])
    parser.add_argument("--fill", type=int, default=200, metavar="MB", help="the values that a cluster gets before its first round")
    parser.add_argument("--beside", type=Path, metavar="PROGRAM", help="another server with the example's variables")
    parser.add_argument("--footprint", action="store_true", help="also print the descriptors and the disk space of 1,024 shards")
    options = parser.parse_args()

    build = ["cargo", "build", "--release", "--locked", "--package", "raftring-redis", "--package", "raftring-ctl"]
    subprocess.run(build, cwd=ROOT, check=True)
    program = TARGET / "release/raftring-redis"
    systems: dict[str, Callable[[Path], Round]] = {}
    for shards in options.shards:
        for name, server in ("example", program), ("beside", options.beside):
            if server:
                systems[f"{name}, {shards} shards"] = partial(measure_example, server, shards, options.fill, options.seconds)
    if shutil.which("redis-server"):
        systems["redis-server, one"] = partial(measure_redis, options.seconds)
    if shutil.which("go"):
        build_etcd()
        systems["etcd 3.7"] = partial(measure_etcd, options.seconds)

    rounds: dict[str, list[Round]] = {name: [] for name in systems}
    with tempfile.TemporaryDirectory(dir=TARGET) as parent:
        order = deque((name, system, Path(tempfile.mkdtemp(dir=parent))) for name, system in systems.items())
        for _ in range(options.rounds):
            for name, system, directory in order:
                rounds[name].append(system(directory))
                print(name, *rounds[name][-1].values(), sep="\n    ", flush=True)
            order.rotate(-1)
        print_tables(rounds)
        if options.footprint:
            print_footprint(program, Path(parent))


if __name__ == "__main__":
    main()
