"""Checks alert rules, dashboard and manual against each other, and with a real Prometheus that scrapes a cluster with faults.

`ci/suites/monitoring/run` calls it with the variables PROGRAM (the binary of a node) and WORK (an empty folder). Prints what it checked, and
ends with exit code 1 and a sentence at the first thing that is wrong.
"""

import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from holdfast_server._ports import reserve_port

PROGRAM = os.environ["PROGRAM"]
WORK = Path(os.environ["WORK"])
RULES = Path("monitoring/alerts.yaml")
TESTS = Path("monitoring/alerts_test.yaml")
# The nodes ask for encryption and tokens, as they should where Prometheus reaches them through a network.
CERTIFICATE = WORK / "ca.pem"
ACCESS = WORK / "access.toml"
DISK_BYTES = 400 << 20
MAX_BODY = 64 << 10
RESERVED_PORTS = ExitStack()
started = time.monotonic()


def say(text):
    print(f"[{time.monotonic() - started:3.0f}s] {text}", flush=True)


def fail(text):
    sys.exit(f"ci/suites/monitoring/run: {text}")


def ask(url, method="GET", body=None, headers={}, context=None):
    request = urllib.request.Request(url, body, headers, method=method)
    # Without the proxies of the environment.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(request, timeout=10) as response:
        return response.read().decode()


def wait_for(what, condition, seconds=60):
    """The first true value of the condition, which may also raise errors of connections."""
    last, end = None, time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            last = condition()
            if last:
                return last
        except OSError as error:
            last = error
        time.sleep(0.2)
    for log in sorted(WORK.glob("**/*.log")):
        print(f"--- the end of {log.name}\n" + "\n".join(log.read_text(errors="replace").splitlines()[-8:]), file=sys.stderr)
    fail(f"waited {seconds} s in vain for {what}; the last answer: {last}")


# Rules


def promtool(*arguments):
    return subprocess.run(["promtool", *map(str, arguments)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def check_tests():
    """Each alert has a test in which it fires, and one in which it doesn't."""
    for arguments in (["check", "config", "monitoring/prometheus.yaml"], ["test", "rules", TESTS]):
        result = promtool(*arguments)
        if result.returncode:
            fail(f"promtool {' '.join(map(str, arguments))}:\n{result.stdout}")
    # Without any rules, each test in which an alert fires must fail.
    folder = WORK / "without"
    folder.mkdir()
    shutil.copy(TESTS, folder)
    (folder / RULES.name).write_text("groups: []")
    fires = set(re.findall(r"alertname: (\w+), time:", promtool("test", "rules", folder / TESTS.name).stdout))
    rests = set(re.findall(r"alertname: (\w+), exp_alerts: \[\]", TESTS.read_text()))
    names = set(re.findall(r"- alert: (\w+)", RULES.read_text()))
    for tested, when in ((fires, "fires"), (rests, "doesn't fire")):
        if names - tested:
            fail(f"{TESTS} has no test in which this {when}: {', '.join(sorted(names - tested))}")
    say(f"{len(names)} alerts fire in their tests when they should, and only then")


def anchors(page):
    headings = re.findall(r"(?m)^#+ (.*)$", Path(page).read_text())
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def check_manual(rules):
    """Each alert leads to a section that exists."""
    for rule in rules:
        name, severity, notes = rule["name"], rule["labels"].get("severity"), rule["annotations"]
        if severity not in ("page", "ticket") or not notes.get("summary") or not notes.get("description"):
            fail(f"{name} needs the severity page or ticket, a summary and a description")
        page, _, anchor = notes.get("runbook", "").partition("#")
        if not Path(page).is_file() or (anchor and anchor not in anchors(page)):
            fail(f"{name}: the runbook {notes.get('runbook')} does not exist")
    say("each alert has its place in the manual")


# Cluster


def free_port():
    return RESERVED_PORTS.enter_context(reserve_port())


def start(name, command):
    log = open(WORK / f"{name}.log", "w")
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def create_token(name, rights):
    command = [PROGRAM, "token", "create", name, "--rights", rights, "--file", ACCESS]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def harness(**request):
    """Sends a request to the harness, which starts and kills the nodes: see ci/xtask/src/servers/control.rs."""
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(os.environ["TEST_SERVER_CONTROL"])
        control.sendall(json.dumps(request).encode())
        control.shutdown(socket.SHUT_WR)
        response = json.load(control.makefile())
    if "error" in response:
        fail(response["error"])
    return response["ok"]


def start_cluster(bucket, token):
    settings = {
        "cluster.secret": "$CHECK_CLUSTER_SECRET",
        "tls.certificate": str(CERTIFICATE),
        "tls.key": str(WORK / "key.pem"),
        "access.rules": str(ACCESS),
        "http.max_body": f"{MAX_BODY}B",
        "cold.backend": "s3",
        "cold.record_every": "1s",
        "s3.bucket": "bucket",
        "s3.endpoint": bucket,
        "s3.addressing": "path",
        "s3.region": "us-east-1",
        "s3.access_key_id": "key",
        "s3.secret_access_key": "$CHECK_S3_SECRET",
    }
    return [Node(server, token) for server in harness(create={"name": "monitoring", "nodes": 3, "settings": settings})]


class Node:
    def __init__(self, server, token):
        self.name = server["name"]
        self.address = server["address"]
        self.token = token
        self.disk = Path(server["data"])
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "none", self.disk], check=True)
        harness(server={"name": self.name, "action": {"start": {}}})

    def ask(self, path, method="GET", body=None):
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "text/plain"}
        return ask(f"https://{self.address}{path}", method, body, headers, ssl.create_default_context(cafile=CERTIFICATE))

    def fill_disk(self, free_share):
        """Leaves this share of the disk free."""
        space = os.statvfs(self.disk)
        with open(self.disk / f"ballast{free_share}", "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, int(space.f_bavail * space.f_frsize - free_share * DISK_BYTES))

    def groups_led(self):
        return set(re.findall(r'(?m)^holdfast_raft_leads\{group="(\d+)"\} 1$', self.ask("/metrics")))

    def kill(self):
        harness(server={"name": self.name, "action": "kill"})


class Prometheus:
    """Scrapes the nodes each second, with the rules. Alerts fire after a second instead of minutes."""

    def __init__(self, nodes):
        (WORK / "alerts.yaml").write_text(re.sub(r"(?m)^( *for: ).*", r"\g<1>1s", RULES.read_text()))
        config = {
            "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [
                {
                    "job_name": "holdfast",
                    "static_configs": [{"targets": [node.address for node in nodes]}],
                    "scheme": "https",
                    "tls_config": {"ca_file": str(CERTIFICATE)},
                    "authorization": {"credentials": create_token("prometheus", "metrics")},
                }
            ],
        }
        # JSON is YAML.
        (WORK / "prometheus.yaml").write_text(json.dumps(config))
        address = f"127.0.0.1:{free_port()}"
        self.url = f"http://{address}/api/v1"
        arguments = [f"--config.file={WORK}/prometheus.yaml", f"--storage.tsdb.path={WORK}/tsdb", f"--web.listen-address={address}"]
        start("prometheus", ["prometheus", *arguments])

    def get(self, path, **parameters):
        try:
            return json.loads(ask(f"{self.url}/{path}?{urllib.parse.urlencode(parameters)}"))["data"]
        except urllib.error.HTTPError as error:
            if error.code == 503:
                raise
            fail(f"Prometheus answers {error.code} to {parameters}: {error.read().decode()}")

    def query(self, expression):
        return self.get("query", query=expression)["result"]

    def rules(self):
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def firing(self):
        """Names of alerts, each with the instance or the group that it names."""
        labels = [alert["labels"] for alert in self.get("alerts")["alerts"] if alert["state"] == "firing"]
        return {(alert["alertname"], alert.get("instance") or alert.get("group")) for alert in labels}

    def complaints(self):
        """Alerts that fire or are about to, and nodes that are not scraped."""
        alerts = {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"]}
        return alerts | {node["metric"]["instance"] for node in self.query("up == 0")}

    def expect(self, name, *subjects):
        """Waits until the alert fires for one of these."""
        expected = {(name, subject) for subject in subjects}
        found = wait_for(f"the alert {name} of {' or '.join(subjects)}", lambda: expected & self.firing())
        say(f"{name} fires for {found.pop()[1]}")


# Dashboard


def metrics_in(expression):
    """Names of metrics, without the endings of histograms."""
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in re.findall(r"\b(?:holdfast|process)_\w+", expression)}


def check_metrics(expressions, nodes):
    """Each metric is served by a node, and listed in the API reference."""
    served = {name for node in nodes for name in re.findall(r"(?m)^# TYPE (\S+)", node.ask("/metrics"))}
    documented = set(re.findall(r"(?m)^\| `((?:holdfast|process)_\w+)", Path("docs/reference/metrics.md").read_text()))
    used = set().union(*map(metrics_in, expressions))
    for where, names in (("served by no node", served), ("not in docs/reference/metrics.md", documented)):
        if used - names:
            fail(f"metrics that monitoring/ uses are {where}: {', '.join(sorted(used - names))}")
    say(f"{len(used)} metrics in rules and dashboard exist and are documented")


def use(nodes):
    """Requests for which each panel has something to show."""
    for number in range(20):
        node, path = nodes[number % 3], f"/v1/stream/room/{number}"
        wait_for("an answer", lambda: (node.ask(path, "PUT"), node.ask(path, "POST", b"hello"), node.ask(f"{path}?offset=-1")))
    try:
        node.ask(path, "POST", b"x" * (MAX_BODY + 1))
        fail(f"an append of more than {MAX_BODY} bytes was not refused")
    except urllib.error.HTTPError as error:
        if error.code != 413:
            raise


def check_dashboard(dashboard, prometheus, nodes):
    """Each query returns data, with its variables filled in."""
    variables = {"$job": "holdfast", "$node": ".*", "$__rate_interval": "20s"}
    missing = {}
    for panel in dashboard["panels"]:
        for target in panel["targets"]:
            expression = re.sub(r"\$\w+", lambda name: variables[name[0]], target["expr"])
            missing[expression] = panel["title"]
    end = time.monotonic() + 60
    while missing:
        use(nodes)
        time.sleep(1)
        missing = {query: title for query, title in missing.items() if not any(found["value"][1] != "NaN" for found in prometheus.query(query))}
        if missing and time.monotonic() > end:
            fail("panels without data: " + "; ".join(f"{title}: {query}" for query, title in missing.items()))
    say(f"{len(dashboard['panels'])} panels show data")


def main():
    check_tests()
    dashboard = json.loads(Path("monitoring/dashboard.json").read_text())
    port = free_port()
    bucket = f"http://127.0.0.1:{port}"
    store = start("bucket", ["ci/harness/s3/moto", str(port)])
    wait_for("the server of the bucket", lambda: ask(f"{bucket}/bucket", "PUT") or True)

    python = Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "s3/venv/bin/python"
    subprocess.run([python, "ci/harness/s3/certificates.py", WORK], check=True)
    token = create_token("check", "read,append,create,metrics")
    nodes = start_cluster(bucket, token)
    wait_for("the cluster", lambda: nodes[0].ask("/readyz/cluster"))
    prometheus = Prometheus(nodes)
    rules = wait_for("the rules", prometheus.rules)
    check_manual(rules)
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    check_metrics([rule["query"] for rule in rules] + queries, nodes)
    check_dashboard(dashboard, prometheus, nodes)

    # Twice, because a busy machine may miss a scrape, which raises and ends alerts.
    end = time.monotonic() + 60
    while complaints := prometheus.complaints() or (time.sleep(3) or prometheus.complaints()):
        if time.monotonic() > end:
            fail(f"alerts fire although the cluster is well: {', '.join(sorted(complaints))}")
        time.sleep(0.2)
    say("no alert fires while the cluster is well")

    first, second, last = nodes
    last.fill_disk(0.14)
    prometheus.expect("HoldfastDiskNearlyFull", last.address)
    last.fill_disk(0.05)
    prometheus.expect("HoldfastAppendsRefused", last.address)

    store.kill()
    prometheus.expect("HoldfastColdStoreFails", first.address)

    last.kill()
    prometheus.expect("HoldfastNodeDown", last.address)
    # Of the other two, one that leads is killed: the survivor can't win an election for its groups.
    led = {}

    def every_group_is_led():
        led.update({node: node.groups_led() for node in (first, second)})
        return len(led[first] | led[second]) == 4

    wait_for("leaders of all groups", every_group_is_led)
    victim, survivor = (first, second) if led[first] else (second, first)
    victim.kill()
    prometheus.expect("HoldfastMajorityLost", survivor.address)
    prometheus.expect("HoldfastGroupWithoutLeader", *led[victim])


if __name__ == "__main__":
    main()
