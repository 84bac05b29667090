#!/usr/bin/env python3
"""Measures requests, watches and the expiry of leases of the reference service on this machine: service.py PROGRAM."""

import json
import os
import re
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

HOST = "127.0.59.9"
PEER = 2380
CLIENT = 8080
ADMIN = 9090
LEASES = 10_000
LONG = 60


def call(request: str, port: int = CLIENT, status: int = 200) -> str:
    method, path = request.split()
    with closing(HTTPConnection(HOST, port, timeout=LONG)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        body = response.read().decode()
    if response.status != status:
        raise ConnectionError(f"{request}: {response.status} {body}")
    return body


def wait_for(check: Callable[[], object]) -> None:
    end = time.monotonic() + LONG
    while time.monotonic() < end:
        with suppress(ConnectionError):
            if check():
                return
        time.sleep(0.01)
    raise TimeoutError


@contextmanager
def cluster(root: str, count: int) -> Iterator[subprocess.Popen[bytes]]:
    """Yields the process of the first member, which gets all requests."""
    urls = [f"http://{HOST}:{PEER + at}" for at in range(count)]
    processes = []
    with ExitStack() as stack:
        for at, url in enumerate(urls):
            settings = {"KV_CLUSTER": "kv", "KV_DIR": f"{root}/{count}-{at}", "KV_URL": url}
            settings |= {"KV_CLIENT_LISTEN": f"{HOST}:{CLIENT + at}", "KV_ADMIN_LISTEN": f"{HOST}:{ADMIN + at}"}
            settings |= {"KV_MEMBERS": ",".join(urls)}
            process = subprocess.Popen([sys.argv[1]], env=settings, stderr=subprocess.DEVNULL)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        wait_for(lambda: call("GET /readyz", ADMIN))
        yield processes[0]


def revision() -> int:
    return int(json.loads(call("GET /kv?prefix=none"))["revision"])


def gauge(name: str) -> int:
    return int(re.findall(rf"^{name} (\d+)", call("GET /metrics", ADMIN), re.MULTILINE)[0])


@contextmanager
def watches(prefixes: list[str]) -> Iterator[list[socket.socket]]:
    after = revision()
    with ExitStack() as stack:
        sockets = []
        for prefix in prefixes:
            sockets.append(stack.enter_context(socket.create_connection((HOST, CLIENT), LONG)))
            sockets[-1].sendall(f"GET /watch?prefix={prefix}&after={after} HTTP/1.1\r\nhost: kv\r\n\r\n".encode())
        wait_for(lambda: gauge("kv_watches") == len(prefixes))
        time.sleep(0.3)
        yield sockets
        assert gauge("kv_watches") in (0, len(prefixes)), "some watches have timed out"


def print_latency(what: str, request: str, port: int = CLIENT, status: int = 200) -> None:
    times = []
    for _ in range(100):
        began = time.monotonic()
        call(request, port, status)
        times.append((time.monotonic() - began) * 1_000)
    print(f"{what}: median {statistics.median(times):.1f} ms, maximum {max(times):.1f} ms")


def cpu_ms(process: subprocess.Popen[bytes]) -> float:
    fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) * 1_000 / os.sysconf("SC_CLK_TCK")


def measure_cpu_time(process: subprocess.Popen[bytes]) -> None:
    costs: dict[int, list[float]] = {0: [], 400: []}
    for count in [*costs] * 5:
        with watches([f"quiet{number}" for number in range(count)]):
            before = cpu_ms(process)
            for _ in range(1_000):
                call("PUT /kv/key")
            costs[count].append((cpu_ms(process) - before) / 1_000)
    for count, cost in costs.items():
        median, extremes = statistics.median(cost), f"{min(cost):.2f} to {max(cost):.2f}"
        print(f"CPU time of a write beside {count} watches: {median:.2f} ms ({extremes})")


def measure_latency() -> None:
    lease = json.loads(call("POST /leases?ttl_seconds=3600"))["lease"]
    for count in (0, 5_000):
        with watches(["all"] * count):
            print_latency(f"write beside {count} watches", "PUT /kv/key")
            print_latency(f"renewal beside {count} watches", f"PUT /leases/{lease}")
            print_latency(f"/readyz beside {count} watches", "GET /readyz", ADMIN)
    with watches(["all"] * gauge("kv_watches_max")) as sockets:
        print_latency("503 beyond the limit", "GET /watch?after=0", CLIENT, 503)
        began = time.monotonic()
        call("PUT /kv/all")
        assert all(b'"key":"all"' in watch.recv(4_096) for watch in sockets)
        print(f"a change reaches {len(sockets)} watches: {time.monotonic() - began:.2f} s")
    call(f"DELETE /leases/{lease}")


def grant(number: int) -> None:
    lease = json.loads(call("POST /leases?ttl_seconds=40"))["lease"]
    call(f"PUT /kv/leased/{number}?lease={lease}")


def measure_expiry() -> None:
    first = revision()
    wait_for(lambda: revision() > first)
    began = time.monotonic()
    wait_for(lambda: revision() == first + LEASES)
    print(f"{LEASES} leases expire, from the first to the last: {time.monotonic() - began:.2f} s")


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
with tempfile.TemporaryDirectory() as directory:
    with cluster(directory, 1) as member:
        measure_cpu_time(member)
    with cluster(directory, 3), ThreadPoolExecutor(32) as pool:
        measure_latency()
        list(pool.map(grant, range(LEASES)))
    # After this outage all leases are due together, when their grace period of 10 s ends.
    time.sleep(30)
    with cluster(directory, 3):
        measure_expiry()
