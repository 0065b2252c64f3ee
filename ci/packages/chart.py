"""Checks that the pods of a rendered chart would form one cluster: chart.py HOLDFAST MANIFEST PODS."""

import subprocess
import sys
import tempfile
from pathlib import Path

import yaml  # type: ignore[import-untyped]
from statefulset import pods_of

binary, manifest, count = sys.argv[1:]
documents = [document for document in yaml.safe_load_all(Path(manifest).read_text(encoding="utf-8")) if document]
statefulsets = [document for document in documents if document["kind"] == "StatefulSet"]
pods = [pod for statefulset in statefulsets for pod in pods_of(statefulset)]
by_address = {f"{pod.host}:4437": pod for pod in pods}
assert len({pod.number for pod in pods}) == len(pods) == int(count), [pod.name for pod in pods]

headless = {document["metadata"]["name"] for document in documents if document["spec"].get("clusterIP") == "None"}
assert {statefulset["spec"]["serviceName"] for statefulset in statefulsets} == headless, headless

zones = {pod.variables().get("HOLDFAST_SERVER_ZONE") for pod in pods} - {None}
for pod in pods:
    variables = pod.variables()
    seeds = [by_address[route] for route in variables["HOLDFAST_CLUSTER_ROUTES"].split(",")]
    assert len({seed.number for seed in seeds}) == 3, pod.name
    assert int(variables["HOLDFAST_CLUSTER_BOOTSTRAP_NODE_ID"]) == seeds[0].number, pod.name
    assert {seed.variables().get("HOLDFAST_SERVER_ZONE") for seed in seeds} >= zones, pod.name
    scheduled = pod.spec.get("nodeSelector", {}).get("topology.kubernetes.io/zone")
    assert variables.get("HOLDFAST_SERVER_ZONE") == scheduled, pod.name
    with tempfile.TemporaryDirectory() as directory:
        image = {"HOLDFAST_SERVER_LISTEN": "0.0.0.0:4437", "HOLDFAST_SERVER_DATA_DIR": directory}
        subprocess.run([binary, "config", "check"], env=image | variables, check=True, stdout=subprocess.DEVNULL)
