#!/usr/bin/env python3
"""Measures the peak memory, disk space, threads and descriptors of real members, for member/docs/sizing.md.

Three processes of an example fill a state and write all of it twice more. One is then killed, misses two further passes,
and catches up. Last, a fourth member joins during one more pass. The data directories are in TMPDIR.
"""

import argparse
import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

MIB = 1 << 20
VALUE_BYTES = 64 << 10
SAMPLE_SECONDS = 0.1
RETRY_SECONDS = 300

# The linearizable read of each example.
READS = {"map": "get none", "sqlite": "count", "names": "?none"}
# How `names` ends its response to a command that has succeeded.
NAMES_RESPONSES = (": added", ": taken", ": free")


def allocated_bytes(directory: Path) -> int:
    """Counts blocks, because log segments are sparse."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(parent, name)).st_blocks * 512
    return total


class Member:
    def __init__(self, program: Path, root: Path, port: int, initial_ports: list[int]) -> None:
        self.example = program.name
        self.directory = root / f"{self.example}-{port}"
        urls = [f"http://127.0.0.1:{it}" for it in [port, *initial_ports]]
        # `names` chooses this directory by itself.
        self.command = [str(program), *([] if self.example == "names" else [str(self.directory)]), *urls]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(
            self.command, cwd=self.directory.parent, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def call(self, command: str) -> None:
        """Repeats the command until it succeeds."""
        assert self.process.stdin and self.process.stdout
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            print(command, file=self.process.stdin, flush=True)
            response = next((line.strip() for line in self.process.stdout if line != "ready\n"), None)
            if response is None:
                sys.exit(f"{self.directory.name} has exited")
            if response.endswith(NAMES_RESPONSES) if self.example == "names" else not response.startswith("error"):
                return
            if time.monotonic() > deadline:
                sys.exit(f"{self.directory.name} keeps failing: {response.removeprefix(command)}")
            time.sleep(SAMPLE_SECONDS)

    def write_state(self, mib: int, is_first: bool = False) -> None:
        """Only the first pass makes the state larger."""
        prefix = {"map": "set ", "sqlite": "add ", "names": ""}[self.example]
        for key in range(mib * MIB // VALUE_BYTES):
            if self.example == "sqlite" and not is_first:
                self.call("take")
            self.call(prefix + f"{key} ".ljust(VALUE_BYTES, "0"))

    def usage(self) -> list[int]:
        """Returns the columns of the table, which are zero while the process is down."""
        proc = Path(f"/proc/{self.process.pid}")
        try:
            status = dict(line.split(":", 1) for line in (proc / "status").read_text().splitlines())
            memory = int(status["VmHWM"].split()[0]) << 10
            descriptors = len(os.listdir(proc / "fd"))
        except (OSError, KeyError):
            return [0] * 4
        return [memory // MIB, allocated_bytes(self.directory) // MIB, int(status["Threads"]), descriptors]


@contextlib.contextmanager
def phase(name: str, members: list[Member]) -> Iterator[None]:
    """Prints the highest values at any member. The phase ends when each member has served a read."""
    samples = []
    is_over = threading.Event()

    def sample() -> None:
        while not is_over.wait(SAMPLE_SECONDS):
            samples.extend([member.usage() for member in members])

    for member in members:
        # Resets VmHWM, the kernel's peak of the resident size.
        Path(f"/proc/{member.process.pid}/clear_refs").write_text("5")
    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield
        for member in members:
            member.call(READS[member.example])
    finally:
        is_over.set()
        sampler.join()
    samples.extend([member.usage() for member in members])
    print(f"| {name} |", *(f"{max(column):,} |" for column in zip(*samples, strict=True)), flush=True)


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return sorted(server.getsockname()[1] for server in servers)


def measure(program: Path, mib: int, root: Path, members: list[Member]) -> None:
    *initial_ports, last_port = free_ports(4)
    members.extend(Member(program, root, port, initial_ports) for port in initial_ports)
    writer, _, victim = members
    print("| | memory, MiB | disk, MiB | threads | descriptors |\n|---|---|---|---|---|")
    with phase("empty", members):
        writer.call(READS[writer.example])
    with phase("writes", members):
        for number in range(3):
            writer.write_state(mib, is_first=number == 0)
    with phase("a member is down, and catches up", members):
        victim.kill()
        for _ in range(2):
            writer.write_state(mib)
        victim.start()
    with phase("a fourth member joins", members):
        members.append(Member(program, root, last_port, initial_ports))
        writer.write_state(mib)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the binary of the example map, sqlite or names")
    parser.add_argument("mib", type=int, help="the size of the state in MiB")
    arguments = parser.parse_args()
    if arguments.program.name not in READS or not arguments.program.is_file():
        parser.error(f"{arguments.program} is not the binary of the example map, sqlite or names")
    members: list[Member] = []
    with tempfile.TemporaryDirectory() as root:
        try:
            measure(arguments.program.resolve(), arguments.mib, Path(root), members)
        finally:
            for member in members:
                member.kill()


if __name__ == "__main__":
    main()
