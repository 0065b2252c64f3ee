"""etcd, the API server and the controller manager, inside the namespaces of ci/release/deployment/control-plane."""

import functools
import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

WORK = Path(os.environ["WORK"])
SERVER, TOKEN = "https://127.0.0.1:6443", secrets.token_hex()
CHART = "packaging/helm/holdfast"
CONTROLLERS = "statefulset,disruption,serviceaccount,pvc-protection,garbagecollector"

daemons: list[subprocess.Popen[bytes]] = []


def run(command: str, error: str | None = None) -> str:
    """Returns the output of a shell command, which must succeed, or fail with this error."""
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=False, timeout=600)
    is_expected = done.returncode == 0 if error is None else done.returncode != 0 and error in done.stderr
    assert is_expected, f"{command}: expected {error or 'success'}, got {done.returncode}: {done.stderr}"
    return done.stdout if error is None else done.stderr


def until(what: str, condition: Callable[[], object]) -> None:
    """Waits for a condition, unless a background process fails. A failed request counts as false."""
    deadline, failure = time.monotonic() + 240, None
    while time.monotonic() < deadline and not any(daemon.poll() for daemon in daemons):
        try:
            if condition():
                return
        except OSError as error:
            failure = error
        time.sleep(0.5)
    logs = run(f"tail --lines 6 {WORK}/*.log")
    raise AssertionError(f"gave up waiting until {what} ({failure})\n{logs}")


def api(path: str, patch: object = None) -> Any:
    """Reads an object, or applies a merge patch to it."""
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json"}
    method, body = ("GET", None) if patch is None else ("PATCH", json.dumps(patch).encode())
    request = urllib.request.Request(SERVER + path, body, headers, method=method)
    context = ssl.create_default_context(cafile=WORK / "api.crt")
    with urllib.request.urlopen(request, context=context, timeout=60) as response:
        return json.load(response)


def spawn(command: str) -> subprocess.Popen[bytes]:
    """Starts a process in the background, with a log named after its program."""
    words = command.split()
    with open(WORK / f"{Path(words[0]).name}.log", "wb") as log:
        daemons.append(subprocess.Popen(words, stdout=log, stderr=log))
    return daemons[-1]


@functools.cache
def start() -> None:
    """Starts the control plane once."""
    key, certificate = WORK / "api.key", WORK / "api.crt"
    run(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api "
        f"-addext subjectAltName=IP:127.0.0.1 -keyout {key} -out {certificate}"
    )
    (WORK / "hosts").write_text("127.0.0.1 localhost\n")
    (WORK / "tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
    config = {
        "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(certificate)}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (WORK / "kubeconfig").write_text(json.dumps(config))
    etcd = "http://127.0.0.1:2379"
    spawn(f"etcd --data-dir {WORK}/etcd --listen-client-urls {etcd} --advertise-client-urls {etcd}")
    spawn(
        f"kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 "
        f"--endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/16 --token-auth-file {WORK}/tokens "
        f"--tls-cert-file {certificate} --tls-private-key-file {key} --service-account-issuer {SERVER} "
        f"--service-account-key-file {key} --service-account-signing-key-file {key}"
    )
    until("the API server runs", lambda: api("/api/v1/namespaces/default"))
    spawn(
        f"kube-controller-manager --kubeconfig {WORK}/kubeconfig --controllers {CONTROLLERS} "
        "--leader-elect=false --secure-port 0"
    )
    until("the controllers run", lambda: api("/api/v1/namespaces/default/serviceaccounts/default"))
