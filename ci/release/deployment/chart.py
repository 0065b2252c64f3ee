"""Checks that the pods of a manifest or a rendered chart would form one cluster: chart.py HOLDFAST MANIFEST PODS."""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml  # type: ignore[import-untyped]
from statefulset import CONFIG_MAP, Pod, pods_of

UNITS = {"Mi": 1 << 20, "Gi": 1 << 30, "G": 10**9}
# See docs/operations/sizing.md.
FIXED_BYTES, READER_BYTES = 1280 << 20, 24 << 10


def bytes_of(size: str) -> float:
    number, unit, _ = re.split("([A-Za-z]+)", size)
    return float(number) * UNITS[unit.removesuffix("B")]


def uses_config_map(pod: Pod) -> bool:
    """Whether it is a pod of the manifest, which takes the choice of access control from a ConfigMap."""
    return any("configMapRef" in source for source in pod.spec["containers"][0].get("envFrom", []))


def mount_secrets(pod: Pod, root: str) -> dict[str, str]:
    """Writes the files of the chart's Secrets below `root`, and returns the pod's variables with the paths adjusted."""
    mounts = {mount["name"]: mount["mountPath"] for mount in pod.spec["containers"][0]["volumeMounts"]}
    assert set(mounts) == {"data"} | {volume["name"] for volume in pod.spec.get("volumes", [])}, pod.name
    assert list(mounts.values()).count("/tmp") == 1, pod.name
    secrets = [volume["secret"] for volume in pod.spec["volumes"] if "secret" in volume]
    assert all(secret["defaultMode"] == 0o440 for secret in secrets), pod.name
    certificate = "-subj /CN=holdfast -addext subjectAltName=DNS:localhost -keyout tls.key -out tls.crt"
    commands = {
        "holdfast-tls": f"openssl req -x509 -newkey ed25519 -nodes {certificate}".split(),
        "holdfast-access": [binary, "token", "create", "reader", "--rights=read", "--file=access.toml"],
    }
    for name in commands.keys() & mounts:
        Path(root + mounts[name]).mkdir(parents=True)
        subprocess.run(commands[name], cwd=root + mounts[name], check=True, capture_output=True)
    variables = (CONFIG_MAP if uses_config_map(pod) else {}) | pod.variables()
    return {name: root + value if value.startswith("/") else value for name, value in variables.items()}


binary, manifest, count = sys.argv[1:]
documents = [document for document in yaml.safe_load_all(Path(manifest).read_text(encoding="utf-8")) if document]
statefulsets = [document for document in documents if document["kind"] == "StatefulSet"]
pods = [pod for statefulset in statefulsets for pod in pods_of(statefulset)]
by_address = {f"{pod.host}:4437": pod for pod in pods}
assert len({pod.number for pod in pods}) == len(pods) == int(count), [pod.name for pod in pods]

services = [document for document in documents if document["kind"] == "Service"]
assert {port.get("appProtocol") for service in services for port in service["spec"]["ports"]} == {"tcp"}

# An Ingress routes to the edge nodes if there are any.
by_role = {service["spec"]["selector"].get("app.kubernetes.io/component"): service for service in services}
for ingress in (document for document in documents if document["kind"] == "Ingress"):
    service = by_role.get("edge", by_role["storage"])
    backend = {"name": service["metadata"]["name"], "port": {"name": service["spec"]["ports"][0]["name"]}}
    assert all(path["backend"]["service"] == backend for path in ingress["spec"]["rules"][0]["http"]["paths"])

# No pod is ready before the bootstrap, so neither its creation, its name nor its survival may depend on readiness.
(headless,) = [service for service in services if service["spec"].get("clusterIP") == "None"]
assert headless["spec"]["publishNotReadyAddresses"]
for statefulset in statefulsets:
    spec = statefulset["spec"]
    assert (spec["serviceName"], spec["podManagementPolicy"]) == (headless["metadata"]["name"], "Parallel")
    (container,) = spec["template"]["spec"]["containers"]
    assert {container[probe]["httpGet"]["path"] for probe in ("startupProbe", "livenessProbe")} == {"/healthz"}
    if spec["selector"]["matchLabels"].get("app.kubernetes.io/component") == "storage":
        assert statefulset["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"

zones = {pod.variables().get("HOLDFAST_SERVER_ZONE") for pod in pods} - {None}
for pod in pods:
    variables = pod.variables()
    seeds = [by_address[route] for route in variables["HOLDFAST_CLUSTER_ROUTES"].split(",")]
    assert len({seed.number for seed in seeds}) == min(3, len(pods)), pod.name
    assert int(variables["HOLDFAST_CLUSTER_BOOTSTRAP_NODE_ID"]) == seeds[0].number, pod.name
    assert {seed.variables().get("HOLDFAST_SERVER_ZONE") for seed in seeds} >= zones, pod.name
    scheduled = pod.spec.get("nodeSelector", {}).get("topology.kubernetes.io/zone")
    assert variables.get("HOLDFAST_SERVER_ZONE") == scheduled, pod.name
    probes = [value for key, value in pod.spec["containers"][0].items() if key.endswith("Probe")]
    scheme = "HTTPS" if "HOLDFAST_TLS_CERTIFICATE" in variables else "HTTP"
    assert {probe["httpGet"].get("scheme", "HTTP") for probe in probes} == {scheme}, pod.name
    needed = FIXED_BYTES + int(variables["HOLDFAST_HTTP_MAX_WAITERS"]) * READER_BYTES
    needed += int(bytes_of(variables.get("HOLDFAST_HTTP_MAX_READ_MEMORY", "512MiB")))
    assert 0.8 < needed / bytes_of(pod.spec["containers"][0]["resources"]["limits"]["memory"]) <= 1, pod.name
    connections = min(int(variables["HOLDFAST_HTTP_MAX_WAITERS"]) + 10_000, 1_000_000)
    expected = None if "envFrom" in pod.spec["containers"][0] and not uses_config_map(pod) else str(connections)
    assert variables.get("HOLDFAST_HTTP_MAX_CONNECTIONS") == expected, pod.name
    assert variables["HOLDFAST_CLUSTER_HEADLESS_SERVICE_HOST"] == f"{headless['metadata']['name']}.default.svc"
    with tempfile.TemporaryDirectory() as directory:
        image = {"HOLDFAST_SERVER_LISTEN": "[::]:4437", "HOLDFAST_SERVER_DATA_DIR": f"{directory}/data"}
        environment = image | mount_secrets(pod, directory)
        subprocess.run([binary, "config", "check"], env=environment, check=True, stdout=subprocess.DEVNULL)

# Nothing but the operator's choice lets a node start.
choices = {"HOLDFAST_ACCESS_RULES", "HOLDFAST_ACCESS_REQUIRED"}
with tempfile.TemporaryDirectory() as directory:
    environment = image | mount_secrets(pods[0], directory)
    assert len(choices & environment.keys()) == 1
    undecided = {name: value for name, value in environment.items() if name not in choices}
    refusal = subprocess.run([binary, "config", "check"], env=undecided, capture_output=True, text=True, check=False)
    assert refusal.returncode == 2, refusal.stderr
    assert "access.rules" in refusal.stderr and "access.required" in refusal.stderr, refusal.stderr
