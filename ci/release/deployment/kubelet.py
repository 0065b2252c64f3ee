"""Stands in for the kubelet and the cluster's DNS: each pod of the namespace `default` is a local process."""

import base64
import contextlib
import os
import subprocess
import threading
import urllib.error
import urllib.request

from control_plane import WORK, api
from statefulset import Manifest, Pod

NAMESPACE = "/api/v1/namespaces/default"


def address(node: int) -> str:
    """The IP address of a node's pod."""
    return f"10.1.{node // 100}.{node % 100}"


def data_of(path: str, reference: Manifest) -> dict[str, str]:
    """The data of a Secret or a ConfigMap, which may be missing if the reference to it is optional."""
    try:
        return dict(api(f"{NAMESPACE}/{path}")["data"])
    except urllib.error.HTTPError as error:
        if error.code == 404 and reference.get("optional"):
            return {}
        raise


class Container:
    """The process of a pod. Its volume is a directory that lasts as long as the claim."""

    def __init__(self, item: Manifest) -> None:
        name, spec = item["metadata"]["name"], item["spec"]
        self.uid = item["metadata"]["uid"]
        self.pod = Pod(name, int(name.rsplit("-")[-1]), f"{name}.{spec['subdomain']}", spec)
        self.ip = address(self.pod.number)
        (self.spec,) = spec["containers"]
        root = WORK / api(f"{NAMESPACE}/persistentvolumeclaims/data-{name}")["metadata"]["uid"]
        mounts = {mount["name"]: root / mount["mountPath"][1:] for mount in self.spec["volumeMounts"]}
        for volume in spec["volumes"]:
            mounts[volume["name"]].mkdir(parents=True, exist_ok=True)
            if secret := volume.get("secret"):
                for key, value in data_of(f"secrets/{secret['secretName']}", secret).items():
                    (mounts[volume["name"]] / key).write_bytes(base64.b64decode(value))
        image = {"HOLDFAST_SERVER_LISTEN": f"{self.ip}:4437", "HOLDFAST_SERVER_DATA_DIR": "/var/lib/holdfast"}
        is_earlier = self.spec["image"].endswith(":0.6.0")
        previous = os.environ.get("HOLDFAST_PREVIOUS") if is_earlier else None
        if is_earlier and not previous:
            # The current binary stands in for one that was open by default.
            image["HOLDFAST_ACCESS_REQUIRED"] = "false"
        for source in self.spec.get("envFrom", []):
            image |= data_of(f"configmaps/{source['configMapRef']['name']}", source["configMapRef"])
        variables = image | self.pod.variables() | {"RESOLV_MULTI": "on"}
        self.environment = {key: f"{root}{it}" if it.startswith("/") else it for key, it in variables.items()}
        command = self.spec.get("command", [previous or os.environ["HOLDFAST"]]) + self.spec.get("args", [])
        with open(WORK / f"{name}.log", "wb") as log:
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        """Runs the readiness probe."""
        url = f"http://{self.ip}:4437{self.spec['readinessProbe']['httpGet']['path']}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=30):
            return True
        return False

    def failures(self) -> list[Manifest]:
        """Its `containerStatuses` once it has failed, as with `terminationMessagePolicy: FallbackToLogsOnError`."""
        if not self.process.poll():
            return []
        terminated = {"exitCode": self.process.returncode, "message": (WORK / f"{self.pod.name}.log").read_text()}
        state = {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": terminated}}
        return [{"name": self.spec["name"], **state}]


class Kubelet(threading.Thread):
    """Follows the pods. It does not restart a process that has exited."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.containers: dict[str, Container] = {}
        # The pods whose machine is down.
        self.down: set[str] = set()
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(0.5):
            # A pod or its claim may be deleted meanwhile.
            with contextlib.suppress(OSError):
                self.sync({item["metadata"]["name"]: item for item in api(f"{NAMESPACE}/pods")["items"]})
        self.sync({})

    def sync(self, pods: dict[str, Manifest]) -> None:
        """Stops and starts processes, and publishes their names and readiness."""
        wanted = {name: item["metadata"]["uid"] for name, item in pods.items() if name not in self.down}
        stale = [self.containers.pop(name) for name, it in list(self.containers.items()) if wanted.get(name) != it.uid]
        for container in stale:
            container.process.terminate()
        for container in stale:
            container.process.wait()
        for name in wanted.keys() - self.containers.keys():
            self.containers[name] = Container(pods[name])
        hosts = "127.0.0.1 localhost\n"
        for it in self.containers.values():
            hosts += f"{it.ip} {it.pod.host} {it.pod.host}.default.svc {it.pod.spec['subdomain']}.default.svc\n"
        # In place and without truncation, because nodes are reading it.
        with open(WORK / "hosts", "r+") as file:
            file.write(hosts.ljust(4096, "\n"))
        for name, item in pods.items():
            ready = str(name in self.containers and self.containers[name].is_ready())
            failures = self.containers[name].failures() if name in self.containers else []
            is_new_failure = failures and "containerStatuses" not in item["status"]
            if is_new_failure or [condition["status"] for condition in item["status"].get("conditions", [])] != [ready]:
                # An early transition time skips `minReadySeconds`.
                condition = {"type": "Ready", "status": ready, "lastTransitionTime": "2000-01-01T00:00:00Z"}
                status = {"phase": "Running", "conditions": [condition], "containerStatuses": failures}
                api(f"{NAMESPACE}/pods/{name}/status", {"metadata": {"uid": item["metadata"]["uid"]}, "status": status})
