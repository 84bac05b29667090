#!/usr/bin/env python3
"""Takes three members of the Redis example through a service's life, each under a memory limit, and prints their peaks.

It needs root and the memory controller of cgroups v1. It fails if a member is killed, a write is refused, or a key is lost.
"""

import argparse
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

MIB = 1 << 20
HOST = "127.0.59.11"
SHARDS = 16
CONNECTIONS = 6
PIPELINE_BYTES = 256 << 10
PIPELINE_MAX = 128
WAIT = "--timeout=30m"


def request(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def url(member: int) -> str:
    return f"http://{HOST}:238{member}"


def allocated_mib(directory: Path) -> int:
    blocks = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(OSError):
                file = os.lstat(Path(parent, name))
                blocks[file.st_ino] = file.st_blocks
    return sum(blocks.values()) * 512 // MIB


def exchange(member: int, requests: list[bytes]) -> list[bytes]:
    """Sends the requests in short pipelines, and returns the replies, which must be single lines."""
    replies: list[bytes] = []
    length = max(1, min(PIPELINE_MAX, PIPELINE_BYTES // len(requests[0])))
    with socket.create_connection((HOST, 6380 + member)) as connection, connection.makefile("rb") as lines:
        for start in range(0, len(requests), length):
            pipeline = requests[start : start + length]
            connection.sendall(b"".join(pipeline))
            replies += [lines.readline().strip() for _ in pipeline]
    return replies


def for_each_key(keys: range, words: Callable[[bytes], list[bytes]], reply: bytes) -> None:
    def send(start: int) -> set[bytes]:
        return set(exchange(1 + start // 256 % 3, [request(*words(b"key:%d" % key)) for key in keys[start : start + 256]]))

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        if wrong := set().union(*pool.map(send, range(0, len(keys), 256))) - {reply}:
            raise SystemExit(f"wrong replies: {wrong}")


def write(keys: range, value: bytes) -> None:
    for_each_key(keys, lambda key: [b"SET", key, value], b"+OK")


def leave_replies_unread() -> None:
    """Twelve clients ask 200 times for a value of 1 MiB, and read nothing."""
    exchange(1, [request(b"SET", b"large", bytes(MIB))])
    with ExitStack() as connections:
        for _ in range(12):
            connection = connections.enter_context(socket.create_connection((HOST, 6381)))
            connection.sendall(request(b"GET", b"large") * 200)
        time.sleep(5)
    exchange(1, [request(b"DEL", b"large")])


class Cluster:
    def __init__(self, programs: Path, root: Path, limit_mib: int) -> None:
        self.programs = programs
        self.root = root
        self.limit_mib = limit_mib
        self.shards = SHARDS
        self.members: dict[int, subprocess.Popen[bytes]] = {}
        own = next(line for line in Path("/proc/self/cgroup").read_text().splitlines() if ":memory:" in line)
        self.cgroups = Path("/sys/fs/cgroup/memory" + own.split(":")[2])
        self.environment = os.environ | {"RAFTRING_TOKEN": os.urandom(16).hex(), "RAFTRING_ENDPOINTS": url(1)}

    def cgroup(self, member: int) -> Path:
        return self.cgroups / f"redis-life-{os.getpid()}-{member}"

    def start(self, member: int) -> None:
        cgroup = self.cgroup(member)
        cgroup.mkdir()
        (cgroup / "memory.limit_in_bytes").write_text(str(self.limit_mib * MIB))
        settings = {
            "KV_CLUSTER": "life",
            "KV_DIR": str(self.root / str(member)),
            "KV_URL": url(member),
            "KV_MEMBERS": ",".join(map(url, [1, 2, 3])),
            "KV_CLIENT_LISTEN": f"{HOST}:638{member}",
            "KV_SHARDS": str(self.shards),
        }
        command = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$1"', str(cgroup), str(self.programs / "raftring-redis")]
        self.members[member] = subprocess.Popen(command, env=self.environment | settings)

    def start_all(self) -> None:
        for member in [1, 2, 3]:
            self.start(member)
        self.await_balance()

    def kill(self, member: int, *, wipes: bool) -> None:
        process = self.members.pop(member)
        process.kill()
        process.wait()
        self.cgroup(member).rmdir()
        if wipes:
            shutil.rmtree(self.root / str(member))

    def wipe_all(self) -> None:
        for member in list(self.members):
            self.kill(member, wipes=True)

    def ctl(self, *arguments: str) -> None:
        command = [str(self.programs / "raftring-ctl"), *arguments]
        subprocess.run(command, env=self.environment, cwd=self.root, stdout=subprocess.DEVNULL, check=True)

    def await_balance(self) -> None:
        for member in self.members:
            self.ctl("wait", "--ready", WAIT, "--endpoints", url(member))
        self.ctl("wait", "--balanced", "--can-lose-voter", WAIT)

    def usage(self, member: int) -> tuple[int, int]:
        """The memory and the disk space of a member, in MiB."""
        status = Path(f"/proc/{self.members[member].pid}/status").read_text().splitlines()
        memory = next((int(line.split()[1]) >> 10 for line in status if line.startswith("VmHWM:")), 0)
        return memory, allocated_mib(self.root / str(member))

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        for process in self.members.values():
            # This resets the peak of the resident size.
            Path(f"/proc/{process.pid}/clear_refs").write_text("5")
        samples = [(0, 0)]
        has_ended = threading.Event()

        def sample() -> None:
            for member in list(self.members):
                with suppress(KeyError, OSError):
                    samples.append(self.usage(member))

        def watch() -> None:
            while not has_ended.wait(1):
                sample()

        threading.Thread(target=watch, daemon=True).start()
        began = time.monotonic()
        yield
        has_ended.set()
        sample()
        if any(process.poll() is not None for process in self.members.values()):
            raise SystemExit(f"a member has exited during: {name}")
        memory, disk = (max(column) for column in zip(*samples, strict=True))
        print(f"{name:28} {time.monotonic() - began:4.0f} s, {memory:4} MiB of memory, {disk:5} MiB of disk", flush=True)


def operate(cluster: Cluster, keys: range, value: bytes) -> None:
    cluster.start_all()
    with cluster.step("load"):
        write(keys, value)
    with cluster.step("clients that do not read"):
        leave_replies_unread()
    with cluster.step("restart after a kill"):
        cluster.kill(3, wipes=False)
        cluster.start(3)
        cluster.await_balance()
    with cluster.step("check"):
        cluster.ctl("check")
    with cluster.step("backup under writes"), ThreadPoolExecutor() as pool:
        backup = pool.submit(cluster.ctl, "backup", "backup")
        while not backup.done():
            write(keys[:512], value)
        backup.result()
    with cluster.step("add a member"):
        cluster.start(4)
        cluster.await_balance()
    with cluster.step("remove it"):
        cluster.ctl("remove", "--yes", url(4))
        cluster.kill(4, wipes=True)
    with cluster.step("replace a disk"):
        cluster.kill(3, wipes=True)
        cluster.start(3)
        cluster.await_balance()


def restore(cluster: Cluster, keys: range, shards: int) -> None:
    cluster.wipe_all()
    cluster.shards = shards
    with cluster.step(f"restore into {shards} shards"):
        cluster.ctl("restore", "--name=life", f"--shards={shards}", "backup", "./1", *map(url, [1, 2, 3]))
        cluster.start_all()
        if (count := exchange(2, [request(b"DBSIZE")])) != [b":%d" % len(keys)]:
            raise SystemExit(f"DBSIZE is {count}")


def delete(cluster: Cluster, keys: range) -> None:
    def largest_database() -> int:
        return max(allocated_mib(cluster.root / str(member) / "database") for member in cluster.members)

    peak = largest_database()
    with cluster.step("delete all, down to a tenth"):
        for_each_key(keys, lambda key: [b"DEL", key], b":1")
        while largest_database() >= peak / 10:
            time.sleep(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with raftring-redis and raftring-ctl")
    parser.add_argument("mib", type=int, help="the size of all values")
    parser.add_argument("--value-bytes", type=int, default=64 << 10, help="the size of one value")
    parser.add_argument("--limit", type=int, default=496, help="the memory limit of each member, in MiB")
    arguments = parser.parse_args()
    keys = range(arguments.mib * MIB // arguments.value_bytes)
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(arguments.programs.resolve(), Path(root), arguments.limit)
        try:
            operate(cluster, keys, os.urandom(arguments.value_bytes))
            restore(cluster, keys, SHARDS)
            restore(cluster, keys, 4 * SHARDS)
            delete(cluster, keys)
        finally:
            cluster.wipe_all()


if __name__ == "__main__":
    main()
