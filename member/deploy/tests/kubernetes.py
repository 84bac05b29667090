"""Validates the manifests, and takes their pods through the procedures of member/docs/deployment.md.

    python3 kubernetes.py SERVER CTL     the paths of raftring-redis and raftring-ctl

It needs the package kubernetes-validate. No part of Kubernetes runs here: see pods.py. The exit status is 77 if the
machine has no namespaces.
"""

import itertools
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import manifests
from pods import LONG_SECONDS, STRANGER, Cluster, Pod, run, start_container, wait_for

NO_NAMESPACES = 77
UNAUTHORIZED = 6
INITIAL = [f"{name}-0" for name in manifests.SETS]
ADDED = [f"{name}-1" for name in manifests.SETS]
# So many keys reach every shard.
FIRST_KEYS = 60
WRITE_PAUSE_SECONDS = 0.02


def redis(pod, *words):
    """Returns the reply to one command, which must not be an error."""
    port = manifests.ports(pod.template)["client"]
    request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    with socket.create_connection((pod.address, port), LONG_SECONDS) as connection:
        connection.sendall(request.encode())
        reply = connection.makefile().readline().strip()
    assert reply.startswith(("+", ":")), (pod.name, words, reply)
    return reply[1:]


class Scenario:
    def __init__(self, root):
        self.cluster = Cluster(root)
        self.pods = self.cluster.pods
        self.keys = 0

    def write(self, pod):
        redis(pod, "SET", f"key{self.keys}", "value")
        self.keys += 1

    def assert_no_key_is_lost(self):
        for pod in self.pods.values():
            assert int(redis(pod, "DBSIZE")) == self.keys, pod.name

    def ctl(self, *arguments):
        return json.loads(self.pods["kv-a-0"].execute("raftring-ctl", "--json", *arguments))

    def assert_each_zone_has_one_copy(self):
        self.ctl("wait", "--balanced", "--can-lose-voter")
        status = self.ctl("status")
        assert {member["url"] for member in status["members"]} == {pod.url for pod in self.pods.values()}
        zones = {}
        for member in status["members"]:
            spread = member["status"]["shards"]["spread"]
            assert spread["local"], member["url"]
            zones.setdefault(spread["zone"], []).extend(spread["local"])
        shards = list(range(status["shards"]["count"]))
        assert {zone: sorted(local) for zone, local in zones.items()} == dict.fromkeys("abc", shards)

    def start(self):
        """pods start in reverse order, before their names exist"""
        self.cluster.create(INITIAL[::-1])
        for _ in range(FIRST_KEYS):
            self.write(self.pods["kv-b-0"])

    def keep_stranger_out(self):
        """a pod without the secret can neither ask nor join"""
        stranger = Pod(self.cluster.root, STRANGER, next(self.cluster.hosts))
        self.cluster.publish(stranger)
        plain = self.pods["kv-a-0"].url.replace("https:", "http:")
        without_secret = ["env", "RAFTRING_SECRET_FILE=", "raftring-ctl", "--endpoints", plain]
        for ctl in ["raftring-ctl"], without_secret:
            assert stranger.spawn([*ctl, "status"]).wait(LONG_SECONDS) == UNAUTHORIZED
        log = self.cluster.root / f"{STRANGER}.log"
        wait_for("its join to fail", lambda: re.search("has not joined.*another secret", log.read_text()))
        self.assert_each_zone_has_one_copy()
        stranger.vanish()

    def roll(self):
        """pods are replaced as soon as the last one is ready, and no write fails"""
        endpoints, lock = set(self.pods), threading.Lock()

        def write_at_endpoints():
            for number in itertools.count():
                with lock:
                    if not endpoints:
                        return
                    self.write(self.pods[sorted(endpoints)[number % len(endpoints)]])
                time.sleep(WRITE_PAUSE_SECONDS)

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_at_endpoints)
            try:
                for name in INITIAL:
                    with lock:
                        endpoints.remove(name)
                    self.pods[name].delete()
                    self.cluster.create([name])
                    with lock:
                        endpoints.add(name)
            finally:
                with lock:
                    endpoints.clear()
            writer.result()

    def swap_addresses(self):
        """all pods vanish, and return at each other's addresses"""
        hosts = [self.pods[name].host for name in INITIAL]
        for pod in self.pods.values():
            pod.vanish()
        self.cluster.create(INITIAL, hosts[1:] + hosts[:1])

    def lose_volume(self):
        """kv-a-0 loses its node and its volume"""
        self.pods["kv-a-0"].vanish()
        self.cluster.delete_claim("kv-a-0")
        self.cluster.create(["kv-a-0"])

    def scale_up(self):
        """each zone gets a second member"""
        self.cluster.create(ADDED)
        self.assert_each_zone_has_one_copy()

    def scale_down(self):
        """the second members are drained, and stay out when the kubelet restarts them"""
        for name in ADDED:
            pod = self.pods.pop(name)
            self.ctl("remove", "--yes", pod.url)
            assert pod.process.wait(LONG_SECONDS) == 0
            pod.start()
            assert pod.process.wait(LONG_SECONDS) == 0
            pod.vanish()
            self.cluster.delete_claim(name)
        self.assert_each_zone_has_one_copy()

    def scale_up_again(self):
        """a new member joins under the name of a removed one"""
        self.cluster.create(ADDED[:1])
        self.assert_each_zone_has_one_copy()

    def restore(self):
        """the maintenance pod restores a backup, and kv-a-0 starts last"""
        file = self.cluster.root / "kv-a-0" / "kv.backup"
        self.ctl("backup", file)
        backup = self.pods["kv-a-0"].execute("cat", file)
        for name in list(self.pods):
            self.pods.pop(name).vanish()
            self.cluster.delete_claim(name)
        self.cluster.records.clear()
        command = ["sh", "-c", "raftring-ctl restore --name $KV_CLUSTER - $KV_DIR $KV_URL $KV_MEMBERS"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL}
        restore = start_container(self.cluster.root, manifests.MAINTENANCE, "kv-a-0", command, **pipes)
        restore.communicate(backup)
        assert restore.returncode == 0
        self.cluster.create(INITIAL[::-1])

    def run(self):
        began = time.monotonic()
        for step in [
            self.start,
            self.keep_stranger_out,
            self.roll,
            self.swap_addresses,
            self.lose_volume,
            self.scale_up,
            self.scale_down,
            self.scale_up_again,
            self.restore,
        ]:
            step()
            self.assert_no_key_is_lost()
            print(f"ok: {step.__doc__} ({time.monotonic() - began:.0f} s)", flush=True)


def restart_in_namespaces():
    """Only the first process of new namespaces may change the network and the mounts. All pods end with it."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    unshare = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
    trial = [*unshare, "sh", "-ec", "ip link add v0 type veth; ip link add b0 type bridge"]
    if subprocess.run(trial, check=False).returncode:
        sys.exit(NO_NAMESPACES)
    os.execvp("unshare", [*unshare, sys.executable, *sys.argv, "--isolated"])


def main():
    server, ctl, *flags = sys.argv[1:]
    if flags != ["--isolated"]:
        manifests.validate()
        versions = " and ".join(manifests.VERSIONS)
        print(f"ok: {len(manifests.OBJECTS)} objects are valid in Kubernetes {versions}", flush=True)
        restart_in_namespaces()
    assert os.getpid() == 1
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        (root / "image").mkdir()
        shutil.copy(server, root / "image" / "kv-server")
        shutil.copy(ctl, root / "image" / "raftring-ctl")
        try:
            Scenario(root).run()
        except BaseException:
            run(f"tail -n 30 {root}/*.log")
            raise


main()
