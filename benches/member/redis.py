#!/usr/bin/env python3
"""Measures SET of the Redis example on three members, beside Redis with `appendfsync always` and three etcd members.

It builds the example, and needs redis-benchmark. Without redis-server, or without Go for etcd, it leaves that row out.
"""

import argparse
import os
import re
import shutil
import statistics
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
KEYS = 85_000
START_SECONDS_MAX = 300
# Shards elect and spread their leaders during the first load.
WARMUP_SECONDS = 12
# The rule for a ranking is that of perf/README.md.
ROUNDS_MIN = 5

Process = subprocess.Popen[bytes]


@dataclass
class Result:
    rate: float
    # The CPU time of all servers for one write.
    cpu_micros: float
    # What one server sends to the disk for one write.
    disk_bytes: float | None


@contextmanager
def running(command: list[str], environment: dict[str, str]) -> Iterator[Process]:
    with subprocess.Popen(command, env=os.environ | environment, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def client(program: str, port: int, *arguments: str) -> str:
    command = [program, "-h", HOST, "-p", str(port), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=START_SECONDS_MAX).stdout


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


def load(writes: int) -> float:
    flags = f"-t set -d {VALUE_BYTES} -r {KEYS} -c {CLIENTS} -P {PIPELINE} -n {writes} --csv"
    row = client("redis-benchmark", 6380, *flags.split()).splitlines()[-1]
    return float(row.split(",")[1].strip('"'))


def measure(servers: list[Process], warmup_seconds: float, seconds: float) -> Result:
    warm = time.monotonic() + warmup_seconds
    rate = load(20_000)
    while time.monotonic() < warm:
        rate = load(20_000)
    writes = round(rate * seconds)
    cpu = sum(map(cpu_seconds, servers))
    written = sum(map(written_bytes, servers))
    rate = load(writes)
    cpu = sum(map(cpu_seconds, servers)) - cpu
    written = sum(map(written_bytes, servers)) - written
    return Result(rate, cpu / writes * 1e6, written / writes / len(servers))


def measure_example(program: Path, shards: int, seconds: float, directory: Path) -> Result:
    with example(program, shards, directory) as members:
        return measure(members, WARMUP_SECONDS, seconds)


def measure_redis(seconds: float, directory: Path) -> Result:
    flags = ["--bind", HOST, "--port", "6380", "--protected-mode", "no", "--dir", str(directory)]
    durability = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    with running(["redis-server", *flags, *durability], {}) as server:
        wait_for_pong(6380)
        return measure([server], 1, seconds)


def build_etcd() -> None:
    for name, package in ("go-writes", "."), ("etcd-3.6", "go.etcd.io/etcd/server/v3"):
        subprocess.run(["go", "build", "-o", TARGET / name, package], cwd=ROOT / "perf/rivals/go-writes", check=True)


def measure_etcd(seconds: float, directory: Path) -> Result:
    """etcd gets as many writes in flight, through its own client."""
    flags = f"--clients {CLIENTS * PIPELINE} --value-size {VALUE_BYTES} --rounds 1 --duration {seconds}s".split()
    command = [str(TARGET / "go-writes"), "--etcd", f"etcd={TARGET}/etcd-3.6", "--dir", str(directory), *flags]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    fields = dict(re.findall(r"(\w+)=([\d.]+)", output))
    return Result(float(fields["writes_per_s"]), float(fields["server_cpu_us_per_write"]), None)


def print_footprint(program: Path, directory: Path) -> None:
    with example(program, 1024, directory) as members:
        # Random keys repeat, so three times as many writes reach 95 % of them.
        load(3 * KEYS)
        keys = int(client("redis-cli", 6380, "dbsize"))
        descriptors = max(len(os.listdir(f"/proc/{member.pid}/fd")) for member in members)
        usage = subprocess.run(["du", "-sm", directory / "0/database", directory / "0"], capture_output=True, text=True, check=True)
        database, rest = (int(line.split()[0]) for line in usage.stdout.splitlines())
    print(f"1,024 shards with {keys * VALUE_BYTES / 1e6:.0f} MB of values: {descriptors} descriptors,", end=" ")
    print(f"{database} MiB in the database, {rest} MiB in the member's own files")


def spread(values: list[float]) -> str:
    if not values:
        return "-"
    return f"{statistics.median(values):,.0f} ({min(values):,.0f}-{max(values):,.0f})"


def ratio(own: list[Result], other: list[Result]) -> str:
    """Divides the rates within each round. The ratio is unclear unless the same system wins every round."""
    ratios = [dividend.rate / divisor.rate for dividend, divisor in zip(own, other, strict=True)]
    is_ranked = len(ratios) >= ROUNDS_MIN and (min(ratios) > 1 or max(ratios) < 1)
    return f"{statistics.median(ratios):.2f} x [{min(ratios):.2f}..{max(ratios):.2f}]{'' if is_ranked else ' unclear'}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=ROUNDS_MIN)
    parser.add_argument("--seconds", type=float, default=15, help="the time of each measurement")
    parser.add_argument("--shards", type=int, default=256)
    parser.add_argument("--beside", type=Path, metavar="PROGRAM", help="another server with the example's variables")
    options = parser.parse_args()

    build = ["cargo", "build", "--release", "--locked", "--package", "raftring-redis", "--package", "raftring-ctl"]
    subprocess.run(build, cwd=ROOT, check=True)
    program = TARGET / "release/raftring-redis"
    systems: dict[str, Callable[[Path], Result]] = {}
    for server in filter(None, [program, options.beside]):
        systems[str(server.name)] = partial(measure_example, server, options.shards, options.seconds)
    if shutil.which("redis-server"):
        systems["redis-server, one"] = partial(measure_redis, options.seconds)
    if shutil.which("go"):
        build_etcd()
        systems["etcd 3.6"] = partial(measure_etcd, options.seconds)

    results: dict[str, list[Result]] = {name: [] for name in systems}
    order = deque(systems.items())
    for _ in range(options.rounds):
        for name, system in order:
            with tempfile.TemporaryDirectory(dir=TARGET) as directory:
                results[name].append(system(Path(directory)))
            print(name, results[name][-1], flush=True)
        order.rotate(-1)
    print("\nThe example uses mimalloc. The other servers use the allocators that they were built with.")
    print(f"{'':20}{'writes/s':>28}{'CPU us for each':>22}{'bytes to one disk':>26}  example / this")
    for name, rounds in results.items():
        rates = spread([result.rate for result in rounds])
        cpu = spread([result.cpu_micros for result in rounds])
        disk = spread([result.disk_bytes for result in rounds if result.disk_bytes is not None])
        lead = "" if name == program.name else ratio(results[program.name], rounds)
        print(f"{name:20}{rates:>28}{cpu:>22}{disk:>26}  {lead}".rstrip())
    with tempfile.TemporaryDirectory(dir=TARGET) as directory:
        print_footprint(program, Path(directory))


main()
