"""Checks which upgrades the chart rejects: upgrades.py CHART. Helm looks up the installed objects in a mock of the Kubernetes API."""

import json
import os
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from statefulset import Manifest, pods_of

KINDS = {"v1": ["PersistentVolumeClaim", "Service"], "apps/v1": ["StatefulSet"], "policy/v1": ["PodDisruptionBudget"]}
ZONES = "zones={a,b,c},storage.replicasPerZone=2"

# The installed values, the new values, and the error; None if the upgrade is accepted.
UPGRADES = [
    (ZONES, "image.tag=next", "the layout cannot be changed"),
    (ZONES, "zones={b,a,c},storage.replicasPerZone=2", "the layout cannot be changed"),
    (ZONES, "zones={a,b},storage.replicasPerZone=2,removedNodes={301,302}", "the layout cannot be changed"),
    ("", ZONES, "the layout cannot be changed"),
    (ZONES, "zones={a,b,c}", "no storage node 102"),
    (ZONES, "zones={a,b,c},removedNodes={102,202}", "no storage node 302"),
    (ZONES, "zones={a,b,c},removedNodes={102,202,302}", None),
    (ZONES, "zones={a,b,c,d},storage.replicasPerZone=3,edge.replicas=1,image.tag=next", None),
    ("storage.replicas=6", "image.tag=next", "no storage node 4"),
    ("storage.replicas=1", "storage.replicas=3", None),
    ("", "storage.replicas=1", "no storage node 2"),
    ("edge.replicas=1", "image.tag=next", "no edge node 1001"),
    ("edge.replicas=1", "removedNodes={1001}", None),
]
# These need the StatefulSets.
SETTINGS = [
    ("cluster.groups=16", "image.tag=next", "cluster.groups cannot be changed from 16 to 4"),
    ("cluster.name=a", "image.tag=next", "cluster.name cannot be changed"),
    ("", "storage.volume.size=100Gi", "To enlarge the volumes"),
    ("storage.volume.storageClassName=fast", "image.tag=next", "storage.volume differs"),
    ("storage.volume.size=1536Gi", "storage.volume.size=1.5Ti", None),
]

installed: list[Manifest] = []


def responses() -> dict[str, Any]:
    """Discovery, and the lists of the installed objects, by path."""
    groups = [
        {"name": version.split("/")[0], "versions": [{"groupVersion": version, "version": "v1"}]}
        for version in KINDS
        if "/" in version
    ]
    paths: dict[str, Any] = {
        "/version": {"major": "1", "minor": "30", "gitVersion": "v1.30.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups},
    }
    for version, kinds in KINDS.items():
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in kinds]
        paths[root] = {"kind": "APIResourceList", "groupVersion": version, "resources": resources}
        for kind in kinds:
            items = [item for item in installed if item["kind"] == kind]
            listing = {"apiVersion": version, "kind": f"{kind}List", "items": items}
            paths[f"{root}/namespaces/default/{kind.lower()}s"] = listing
    return paths


class Api(BaseHTTPRequestHandler):
    """Serves `responses`."""

    def do_GET(self) -> None:
        found = responses().get(self.path.split("?")[0])
        missing = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}
        self.send_response(200 if found else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(found or missing).encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Logs nothing."""


def render(release: str, values: str, *flags: str) -> subprocess.CompletedProcess[str]:
    """Runs `helm template`, with an environment in which only the mock is configured."""
    command = ["helm", "template", release, sys.argv[1], f"--set={values}", *flags]
    environment = {"PATH": os.environ["PATH"], "HOME": home, "KUBECONFIG": f"{home}/config"}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def objects_of(release: str, values: str) -> list[Manifest]:
    """The StatefulSets of a release, and the volume claims that Kubernetes creates for them."""
    documents = yaml.safe_load_all(render(release, values).stdout)
    statefulsets = [document for document in documents if document and document["kind"] == "StatefulSet"]
    assert statefulsets, values
    claims = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": f"data-{pod.name}", "labels": statefulset["spec"]["selector"]["matchLabels"]},
        }
        for statefulset in statefulsets
        for pod in pods_of(statefulset)
    ]
    return statefulsets + claims


def check(kind: str, before: str, after: str, error: str | None) -> None:
    """Upgrades a release of which only the objects of this kind exist, beside another release."""
    installed[:] = [item for item in objects_of("holdfast", before) if item["kind"] == kind] + neighbour
    result = render("holdfast", after, "--is-upgrade", "--dry-run=server", "--disable-openapi-validation")
    is_expected = result.returncode == 0 if error is None else result.returncode != 0 and error in result.stderr
    assert is_expected, f"with a {kind}, from {before!r} to {after!r}: expected {error!r}, got {result.stderr!r}"


with tempfile.TemporaryDirectory() as home, ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    config = {
        "clusters": [{"name": "mock", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
        "contexts": [{"name": "mock", "context": {"cluster": "mock", "namespace": "default"}}],
        "current-context": "mock",
    }
    Path(home, "config").write_text(json.dumps(config), encoding="utf-8")
    neighbour = objects_of("other", "zones={x,y,z}")
    for upgrade in UPGRADES + SETTINGS:
        check("StatefulSet", *upgrade)
    # To enlarge volumes, the StatefulSets are deleted and created again.
    for upgrade in [*UPGRADES, (ZONES, f"{ZONES},storage.volume.size=100Gi", None)]:
        check("PersistentVolumeClaim", *upgrade)
    server.shutdown()
