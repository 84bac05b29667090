"""Loads the manifests, and validates them against the schemas of Kubernetes and against each other."""

import itertools
import re
from pathlib import Path

import yaml

VERSIONS = ["1.30", "1.37"]
NAMESPACE = "shop"
PAGE = Path(__file__).resolve().parents[2] / "docs" / "deployment.md"

OBJECTS = {
    (item["kind"], item["metadata"]["name"]): item
    for path in Path(__file__).resolve().parent.parent.glob("*.yaml")
    for document in yaml.safe_load_all(path.read_text())
    for item in document.get("items", [document])
}
SETS = {name: item["spec"] for (kind, name), item in OBJECTS.items() if kind == "StatefulSet"}
MAINTENANCE = OBJECTS["Pod", "kv-maintenance"]


def set_of(pod):
    return SETS[pod.rpartition("-")[0]]


def environment(template, pod):
    """Returns the variables that the kubelet gives to the container of a pod."""
    labels = template["metadata"].get("labels", {})
    fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
    fields |= {f"metadata.labels['{name}']": value for name, value in labels.items()}
    values = {}
    for variable in template["spec"]["containers"][0]["env"]:
        match variable:
            case {"value": text}:
                value = re.sub(r"\$\((\w+)\)", lambda name: values[name[1]], text)
            case {"valueFrom": {"fieldRef": field}}:
                value = fields[field["fieldPath"]]
        values[variable["name"]] = value
    return values


def ports(template):
    return {port["name"]: port["containerPort"] for port in template["spec"]["containers"][0]["ports"]}


def mount_path(template, volume):
    mounts = template["spec"]["containers"][0]["volumeMounts"]
    return next(Path(mount["mountPath"]) for mount in mounts if mount["name"] == volume)


def validate():
    validate_schemas()
    for spec in SETS.values():
        validate_set(spec)
    templates = [spec["template"] for spec in SETS.values()]
    assert len({template["metadata"]["labels"]["zone"] for template in templates}) == len(SETS)
    assert len({str(template["spec"]["nodeSelector"]) for template in templates}) == len(SETS)
    validate_maintenance()


def validate_schemas():
    # The import is slow, and the process that runs the pods does not need it.
    import kubernetes_validate

    for item, version in itertools.product(OBJECTS.values(), VERSIONS):
        kubernetes_validate.validate(item, version, strict=True)
    misspelled = {**OBJECTS["StatefulSet", "kv-a"], "spec": {**SETS["kv-a"], "podManagmentPolicy": "Parallel"}}
    try:
        kubernetes_validate.validate(misspelled, VERSIONS[-1], strict=True)
    except kubernetes_validate.ValidationError:
        return
    raise AssertionError("the schema accepts an unknown field")


def validate_set(spec):
    labels = spec["template"]["metadata"]["labels"]
    services = [OBJECTS["Service", name]["spec"] for name in (spec["serviceName"], "kv")]
    policy = OBJECTS["NetworkPolicy", "kv"]["spec"]
    assert spec["selector"]["matchLabels"] == labels
    for selector in [
        *(service["selector"] for service in services),
        OBJECTS["PodDisruptionBudget", "kv"]["spec"]["selector"]["matchLabels"],
        policy["podSelector"]["matchLabels"],
    ]:
        assert selector.items() <= labels.items(), selector

    opened = ports(spec["template"])
    assert {port["name"]: port["port"] for service in services for port in service["ports"]} == opened
    assert {port["port"] for rule in policy["ingress"] for port in rule["ports"]} == set(opened.values())

    # The manual's command makes the file that the members read.
    [volume] = spec["template"]["spec"]["volumes"]
    file = Path(environment(spec["template"], "")["RAFTRING_SECRET_FILE"])
    assert file.parent == mount_path(spec["template"], volume["name"])
    assert f"create secret generic {volume['secret']['secretName']} --from-file={file.name}=" in PAGE.read_text()

    # `kubectl apply` must not stop any pod.
    assert spec["updateStrategy"]["type"] == "OnDelete"
    assert "replicas" not in spec


def validate_maintenance():
    template, [claim] = SETS["kv-a"]["template"], SETS["kv-a"]["volumeClaimTemplates"]
    own_claim = OBJECTS["PersistentVolumeClaim", claim["metadata"]["name"] + "-kv-a-0"]
    assert own_claim["spec"] == claim["spec"]
    assert own_claim["metadata"]["labels"] == template["metadata"]["labels"]
    assert MAINTENANCE["spec"]["nodeSelector"] == template["spec"]["nodeSelector"]
    assert MAINTENANCE["spec"]["containers"][0]["image"] == template["spec"]["containers"][0]["image"]
    assert environment(MAINTENANCE, "").items() <= environment(template, "kv-a-0").items()
