"""Validates the manifests against Kubernetes' schemas, and runs their pods in network namespaces.

    python3 kubernetes.py PROGRAM     needs the package kubernetes-validate

No part of Kubernetes runs here. This file plays the StatefulSet controller, the kubelet and the name server, with the
environment, user, probes and policies of the manifests. The exit status is 77 if the machine has no namespaces.
"""

import http.client
import itertools
import json
import os
import re
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import kubernetes_validate
import yaml

DEPLOY = Path(__file__).resolve().parent.parent / "deploy"
VERSIONS = ["1.30", "1.37"]
NAMESPACE = "shop"
SECRETS = {("kv-admin", "token"): "the-token-of-the-tests", ("kv-admin", "ctl-token"): "the-token-of-raftring-ctl"}
NETWORK = "192.0.2"
# Only a test that fails waits so long.
LONG = 180
# How long the name server lags behind the pods.
DNS_LAG = 3

OBJECTS = {
    (item["kind"], item["metadata"]["name"]): item
    for path in DEPLOY.glob("*.yaml")
    for item in yaml.safe_load_all(path.read_text())
}
SET = OBJECTS["StatefulSet", "kv"]["spec"]
TEMPLATE = SET["template"]["spec"]
CONTAINER = TEMPLATE["containers"][0]
PORTS = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}
HEADLESS = OBJECTS["Service", SET["serviceName"]]["spec"]


def validate():
    for item, version in itertools.product(OBJECTS.values(), VERSIONS):
        kubernetes_validate.validate(item, version, strict=True)
    misspelled = {**OBJECTS["StatefulSet", "kv"], "spec": {**SET, "podManagmentPolicy": "Parallel"}}
    try:
        kubernetes_validate.validate(misspelled, VERSIONS[-1], strict=True)
    except kubernetes_validate.ValidationError:
        pass
    else:
        raise AssertionError("the schema accepts an unknown field")
    # What a schema cannot know.
    labels = SET["template"]["metadata"]["labels"]
    for selector in [
        HEADLESS["selector"],
        OBJECTS["Service", "kv"]["spec"]["selector"],
        SET["selector"]["matchLabels"],
        OBJECTS["PodDisruptionBudget", "kv"]["spec"]["selector"]["matchLabels"],
        OBJECTS["NetworkPolicy", "kv"]["spec"]["podSelector"]["matchLabels"],
    ]:
        assert selector == labels, selector
    for port in HEADLESS["ports"] + OBJECTS["Service", "kv"]["spec"]["ports"]:
        assert PORTS[port["name"]] == port["port"], port
    claim = SET["volumeClaimTemplates"][0]
    assert OBJECTS["PersistentVolumeClaim", claim["metadata"]["name"] + "-kv-0"]["spec"] == claim["spec"]
    assert environment(OBJECTS["Pod", "kv-maintenance"]["spec"], "").items() <= environment(TEMPLATE, "kv-0").items()


def environment(spec, pod):
    fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
    values = {}
    for variable in spec["containers"][0]["env"]:
        match variable:
            case {"value": text}:
                value = re.sub(r"\$\((\w+)\)", lambda name: values[name[1]], text)
            case {"valueFrom": {"fieldRef": field}}:
                value = fields[field["fieldPath"]]
            case {"valueFrom": {"secretKeyRef": secret}}:
                value = SECRETS[secret["name"], secret["key"]]
        values[variable["name"]] = value
    return values


def run(command):
    subprocess.run(command, shell=True, check=True)


def wait_for(what, check):
    end = time.monotonic() + LONG
    while not check():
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
        server.sendto(query[:2] + struct.pack("!5H", flags, 1, bool(answer), 0, 0) + query[12 : end + 5] + answer, client)


def container(root, spec, pod, volume, arguments, prefix=(), **options):
    """Starts the program as the pod's user, with a directory in place of its volume."""
    values, user = environment(spec, pod), spec["securityContext"]
    directory = root / volume
    directory.mkdir(exist_ok=True)
    os.chown(directory, 0, user["fsGroup"])
    directory.chmod(0o2770)
    mount = spec["containers"][0]["volumeMounts"][0]["mountPath"]
    values["KV_DIR"] = str(directory / Path(values["KV_DIR"]).relative_to(mount))
    # No write may fail because the machine is slow.
    values |= {"KV_TIMEOUT_MS": str(LONG * 1000), "PATH": os.environ["PATH"]}
    setpriv = ["setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}", "--clear-groups"]
    with open(root / f"{volume}.log", "a") as log:
        return subprocess.Popen([*prefix, *setpriv, root / "program", *arguments], env=values, stderr=log, **options)


class Pod:
    links = itertools.count()

    def __init__(self, root, name, host):
        self.name, self.address, self.link = name, f"{NETWORK}.{host}", f"pod{next(self.links)}"
        self.url = environment(TEMPLATE, name)["KV_URL"]
        self.pause = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
        self.pause.stdout.readline()
        enter = f"nsenter --net --target {self.pause.pid}"
        run(f"ip link add {self.link} up master pods type veth peer name eth0 netns {self.pause.pid}")
        run(f"{enter} sh -ec 'ip addr add {self.address}/24 dev eth0; ip link set eth0 up; ip link set lo up'")
        run("ip neigh flush dev pods")
        self.process = container(root, TEMPLATE, name, name, [], enter.split())

    def request(self, port, method, path, body=None):
        connection = http.client.HTTPConnection(self.address, PORTS[port], timeout=LONG)
        connection.request(method, path, body, {"Authorization": "Bearer " + SECRETS["kv-admin", "token"]})
        response = connection.getresponse()
        return response.status, response.read()

    def call(self, *arguments):
        status, body = self.request(*arguments)
        assert status == 200, (self.name, arguments, status, body)
        return body

    def passes(self, probe):
        assert self.process.poll() is None, f"{self.name} has exited"
        target = CONTAINER[probe]["httpGet"]
        try:
            return self.request(target["port"], "GET", target["path"])[0] == 200
        except OSError:
            return False

    def status(self):
        return json.loads(self.call("admin", "GET", "/status"))

    def delete(self):
        self.process.terminate()
        assert self.process.wait(LONG) == 0
        self.vanish()

    def vanish(self):
        """The link goes first, so the other members get no reset."""
        run(f"ip link delete {self.link}")
        for process in self.process, self.pause:
            process.kill()
            process.wait()


class Cluster:
    def __init__(self, root):
        self.root, self.pods, self.records, self.hosts = root, {}, {}, itertools.count(10)
        run(f"ip link set lo up && ip link add pods up type bridge && ip addr add {NETWORK}.1/24 dev pods")
        # A bridge would take the lowest hardware address of its ports, and change it with them.
        run("ip link set pods address 02:00:00:00:00:01")
        resolver = f"nameserver {NETWORK}.1\nsearch {NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
        for name, text in ("resolv.conf", resolver), ("nsswitch.conf", "hosts: dns\n"):
            (root / name).write_text(text)
            (root / name).chmod(0o644)
            run(f"mount --bind {root / name} /etc/{name}")
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((f"{NETWORK}.1", 53))
        threading.Thread(target=serve_names, args=(server, self.records), daemon=True).start()

    def create(self, ordinals, hosts=None):
        """Starts pods one after the other. Their names resolve late: until then to nothing, or to their old addresses."""
        for ordinal in ordinals:
            pod = self.pods[ordinal] = Pod(self.root, f"kv-{ordinal}", next(hosts or self.hosts))
            wait_for("the liveness probe", lambda: pod.passes("livenessProbe"))
            if SET.get("podManagementPolicy") != "Parallel":
                self.publish([pod])
        self.publish([self.pods[ordinal] for ordinal in ordinals])

    def publish(self, pods):
        time.sleep(DNS_LAG)
        for pod in pods:
            if not HEADLESS.get("publishNotReadyAddresses"):
                wait_for("readiness without a name", lambda: pod.passes("readinessProbe"))
            self.records[f"{pod.name}.{SET['serviceName']}.{NAMESPACE}.svc.cluster.local"] = pod.address
        for pod in pods:
            wait_for(f"{pod.name} to be ready", lambda: pod.passes("readinessProbe"))

    def assert_keys(self, keys):
        for pod in self.pods.values():
            found, more = [], True
            while more:
                page = json.loads(pod.call("client", "GET", "/kv?after=" + "".join(found[-1:])))
                found += [record["key"] for record in page["records"]]
                more = page["more"]
            assert found == sorted(keys), pod.name


def roll(cluster, keys):
    """Replaces each pod while a client writes at all the others."""
    endpoints, lock = set(cluster.pods), threading.Lock()

    def write():
        for number in itertools.count():
            with lock:
                if not endpoints:
                    return
                cluster.pods[sorted(endpoints)[number % len(endpoints)]].call("client", "PUT", f"/kv/{number}")
            keys.append(str(number))
            time.sleep(0.02)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            for ordinal in sorted(cluster.pods, reverse=True):
                with lock:
                    endpoints.remove(ordinal)
                cluster.pods[ordinal].delete()
                cluster.create([ordinal])
                with lock:
                    endpoints.add(ordinal)
        finally:
            with lock:
                endpoints.clear()
        writer.result()


def exercise(root):
    cluster, keys, initial = Cluster(root), ["first"], range(SET["replicas"])
    pods = cluster.pods

    def passed(what):
        cluster.assert_keys(keys)
        print(f"ok: {what} ({time.monotonic() - began:.0f} s)", flush=True)

    began = time.monotonic()
    cluster.create(initial[::-1])
    pods[1].call("client", "PUT", "/kv/first")
    passed("pods start in reverse order, before their names exist")

    roll(cluster, keys)
    passed("a rolling update to new addresses fails no write")

    hosts = [pods[ordinal].address.split(".")[-1] for ordinal in initial]
    for pod in pods.values():
        pod.vanish()
    cluster.create(initial, iter(hosts[1:] + hosts[:1]))
    passed("all pods vanish, and return at each other's addresses")

    pods[0].vanish()
    shutil.rmtree(root / "kv-0")
    cluster.create([0])
    passed("kv-0 loses its node and its volume")

    cluster.create([3, 4])
    wait_for("five voters", lambda: len(pods[0].status()["voters"]) == 5)
    passed("the set is scaled to five")
    for ordinal in 4, 3:
        pods[0].call("admin", "POST", "/admin/remove?url=" + pods[ordinal].url)
        pods.pop(ordinal).vanish()
    wait_for("three voters", lambda: len(pods[0].status()["voters"]) == 3)
    passed("the set is scaled to three")

    backup = pods[2].call("admin", "GET", "/admin/backup")
    for pod in pods.values():
        pod.vanish()
        shutil.rmtree(root / pod.name)
    cluster.records.clear()
    restore = container(root, OBJECTS["Pod", "kv-maintenance"]["spec"], "", "kv-0", ["restore"], stdin=subprocess.PIPE)
    restore.communicate(backup)
    assert restore.returncode == 0
    cluster.create(initial[::-1])
    passed("the maintenance pod restores a backup, and kv-0 starts last")


def main():
    program = sys.argv[1]
    # Only the first process of new namespaces may change the network and the mounts. All pods end with it.
    if sys.argv[2:] != ["--isolated"]:
        validate()
        print(f"ok: {len(OBJECTS)} objects are valid in Kubernetes {' and '.join(VERSIONS)}", flush=True)
        os.environ["PATH"] += ":/usr/sbin:/sbin"
        unshare = "unshare --net --mount --pid --kill-child --mount-proc"
        if subprocess.run(f"{unshare} sh -ec 'ip link add v0 type veth; ip link add b0 type bridge'", shell=True).returncode:
            sys.exit(77)
        os.execvp("unshare", [*unshare.split(), sys.executable, __file__, program, "--isolated"])
    assert os.getpid() == 1
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        shutil.copy(program, root / "program")
        try:
            exercise(root)
        except BaseException:
            run(f"tail -n 30 {root}/*.log")
            raise


main()
