"""Plays the StatefulSet controller, the kubelet and the name server, with a network namespace for each pod."""

import itertools
import os
import secrets
import shutil
import socket
import struct
import subprocess
import threading
import time
from pathlib import Path

from manifests import NAMESPACE, OBJECTS, environment, mount_path, ports, set_of

NETWORK = "192.0.2"
# This pod has the settings of a member, and another secret.
STRANGER = "kv-a-9"
# Only a test that fails waits so long.
LONG_SECONDS = 180
# The name server lags behind the pods by this time.
DNS_LAG_SECONDS = 1
OVERRIDES = {
    # No write may fail because the machine is slow.
    "KV_TIMEOUT_MS": str(LONG_SECONDS * 1000),
    # The client of the test needs no time to notice that a pod leaves.
    "KV_DRAIN_MS": "0",
    # Six members still get three replicas each, and a rebalance is short.
    "KV_SHARDS": "6",
}


def run(command):
    subprocess.run(command, shell=True, check=True)


def wait_for(what, check, *arguments):
    end = time.monotonic() + LONG_SECONDS
    while not check(*arguments):
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.1)


def serve_names(server, records):
    """Answers questions for IPv4 addresses from `records`."""
    while True:
        query, client = server.recvfrom(512)
        end, labels = 12, []
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += 1 + length
        address, answer = records.get(".".join(labels)), b""
        if address and query[end + 1 : end + 3] == b"\0\1":
            answer = struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(address)
        flags = 0x8580 if address else 0x8583
        header = query[:2] + struct.pack("!5H", flags, 1, bool(answer), 0, 0)
        server.sendto(header + query[12 : end + 5] + answer, client)


def mount_secret(owner, spec):
    """Returns the file with the secret of `owner`, as the kubelet makes it."""
    file = owner.with_suffix(".secret")
    if not file.exists():
        file.write_text(secrets.token_hex(32) + "\n")
        os.chown(file, 0, spec["securityContext"]["fsGroup"])
        file.chmod(spec["volumes"][0]["secret"]["defaultMode"])
    return file


def start_container(root, template, pod, command, prefix=(), **options):
    """Starts a command as the user of `template`, with a directory in place of the volume of `pod`."""
    spec, values = template["spec"], environment(template, pod)
    user = spec["securityContext"]
    volume = root / pod
    volume.mkdir(exist_ok=True)
    os.chown(volume, 0, user["fsGroup"])
    volume.chmod(0o2770)
    values["KV_DIR"] = str(volume / Path(values["KV_DIR"]).relative_to(mount_path(template, "data")))
    if "RAFTRING_SECRET_FILE" in values:
        values["RAFTRING_SECRET_FILE"] = str(mount_secret(root / (STRANGER if pod == STRANGER else "cluster"), spec))
    values |= OVERRIDES | {"PATH": f"{root / 'image'}:{os.environ['PATH']}"}
    setpriv = ["setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}", "--clear-groups"]
    with open(root / f"{pod}.log", "a") as log:
        return subprocess.Popen([*prefix, *setpriv, *command], env=values, stderr=log, **options)


class Pod:
    links = itertools.count()

    def __init__(self, root, name, host):
        self.root = root
        self.name = name
        self.host = host
        self.address = f"{NETWORK}.{host}"
        self.template = set_of(name)["template"]
        self.url = environment(self.template, name)["KV_URL"]
        self.link = f"pod{next(self.links)}"
        pause = ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"]
        self.pause = subprocess.Popen(pause, stdout=subprocess.PIPE)
        self.pause.stdout.readline()
        self.enter = f"nsenter --net --target {self.pause.pid}"
        run(f"ip link add {self.link} up master pods type veth peer name eth0 netns {self.pause.pid}")
        run(f"{self.enter} sh -ec 'ip addr add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up'")
        run("ip neigh flush dev pods")
        self.start()

    def start(self):
        self.process = self.spawn(["kv-server"])

    def spawn(self, command, **options):
        return start_container(self.root, self.template, self.name, command, self.enter.split(), **options)

    def execute(self, *command):
        """Returns the output of a command in this pod, as `kubectl exec` does."""
        process = self.spawn(command, stdout=subprocess.PIPE)
        output, _ = process.communicate(timeout=LONG_SECONDS)
        assert process.returncode == 0, (command, output)
        return output

    def passes(self, probe):
        assert self.process.poll() is None, f"{self.name} has exited"
        settings = self.template["spec"]["containers"][0][probe]
        if "exec" in settings:
            return self.spawn(settings["exec"]["command"], stdout=subprocess.DEVNULL).wait(LONG_SECONDS) == 0
        with socket.socket() as connection:
            return connection.connect_ex((self.address, ports(self.template)[settings["tcpSocket"]["port"]])) == 0

    def delete(self):
        self.process.terminate()
        assert self.process.wait(LONG_SECONDS) == 0
        self.vanish()

    def vanish(self):
        """The link goes first, so the other members get no reset."""
        run(f"ip link delete {self.link}")
        for process in self.process, self.pause:
            process.kill()
            process.wait()


class Cluster:
    def __init__(self, root):
        self.root = root
        self.pods = {}
        self.records = {}
        self.hosts = itertools.count(10)
        run(f"ip link set lo up && ip link add pods up type bridge && ip addr add {NETWORK}.1/24 dev pods")
        # A bridge would take the lowest hardware address of its ports, and change it with them.
        run("ip link set pods address 02:00:00:00:00:01")
        domains = f"{NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local"
        resolver = f"nameserver {NETWORK}.1\nsearch {domains}\noptions ndots:5\n"
        for name, text in ("resolv.conf", resolver), ("nsswitch.conf", "hosts: dns\n"):
            (root / name).write_text(text)
            (root / name).chmod(0o644)
            run(f"mount --bind {root / name} /etc/{name}")
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((f"{NETWORK}.1", 53))
        threading.Thread(target=serve_names, args=(server, self.records), daemon=True).start()

    def create(self, names, hosts=None):
        """Starts pods in this order, and waits until they are ready.

        Their names resolve late: until then to nothing, or to their old addresses.
        """
        for name, host in zip(names, hosts or self.hosts):
            pod = self.pods[name] = Pod(self.root, name, host)
            wait_for(f"{name} to start", pod.passes, "startupProbe")
        time.sleep(DNS_LAG_SECONDS)
        for name in names:
            assert self.pods[name].passes("livenessProbe")
            self.publish(self.pods[name])
        for name in names:
            wait_for(f"{name} to be ready", self.pods[name].passes, "readinessProbe")

    def publish(self, pod):
        service = set_of(pod.name)["serviceName"]
        if not OBJECTS["Service", service]["spec"].get("publishNotReadyAddresses"):
            wait_for("readiness without a name", pod.passes, "readinessProbe")
        self.records[f"{pod.name}.{service}.{NAMESPACE}.svc.cluster.local"] = pod.address

    def delete_claim(self, name):
        shutil.rmtree(self.root / name)
