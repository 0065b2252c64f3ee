"""The procedures of docs/operations/kubernetes.md, with running nodes."""

import contextlib
import os
import re
import subprocess
import unittest
import urllib.request

import control_plane
from control_plane import CHART, WORK, api, run, spawn, until
from kubelet import NAMESPACE, Kubelet, address

OPEN, RULES = "access.required=false", "access.secretName=holdfast-access"
RESTART = "packaging/restart-pods app.kubernetes.io/name=holdfast"
STATEFULSET = "/apis/apps/v1/namespaces/default/statefulsets/holdfast"
STREAM = "/v1/stream/kept"
STORE = "http://127.0.0.1:9000"
MOVE_ASIDE = "mv * $(mktemp -d .old-XXXX)"


def request(node, path, body=None, token=None):
    headers = {"Content-Type": "text/plain"} | ({"Authorization": f"Bearer {token}"} if token else {})
    url, method = f"http://{address(node)}:4437{path}", "PUT" if body else "GET"
    with urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method), timeout=30) as response:
        return response.read() or response.status


def pods():
    return {item["metadata"]["name"]: item for item in api(f"{NAMESPACE}/pods")["items"]}


def ready():
    """The image tag of each ready pod."""
    items = [it for it in pods().values() if any(c["status"] == "True" for c in it["status"].get("conditions", []))]
    return [item["spec"]["containers"][0]["image"].split(":")[1] for item in items]


def uids(*nodes):
    return [pods()[f"holdfast-{node}"]["metadata"]["uid"] for node in nodes]


def wait_for_controller():
    def has_observed():
        it = api(STATEFULSET)
        return it["status"].get("observedGeneration") == it["metadata"]["generation"]

    until("the controller has seen the change", has_observed)


def upgrade(values, error=None):
    output = run(f"helm upgrade --install holdfast {CHART} --set '{values}'", error)
    wait_for_controller()
    return output


def apply_template(values):
    run(f"helm template holdfast {CHART} --set '{values}' | kubectl apply --filename -")
    wait_for_controller()


def wait_for_log(name, text):
    until(f"{name} logs {text}", lambda: text in (WORK / f"{name}.log").read_text())


class Procedures(unittest.TestCase):
    def setUp(self):
        control_plane.start()
        self.token = None
        self.kubelet = Kubelet()
        self.kubelet.start()

    def tearDown(self):
        self.kubelet.stopped.set()
        self.kubelet.join()
        run("kubectl delete statefulsets,pods,pvc,services,pdb,secrets,configmaps --all")

    def write(self):
        until("three pods are ready", lambda: len(ready()) == 3)
        until("the stream is created", lambda: request(1, STREAM, b"data", self.token))

    def assert_kept(self, *nodes):
        until("all pods are ready", lambda: len(ready()) == len(nodes))
        until("all have the stream", lambda: all(request(node, STREAM, token=self.token) == b"data" for node in nodes))

    def create_rules(self):
        rules = WORK / f"{self.id()}.toml"
        self.token = run(f"$HOLDFAST token create app --rights read,append,create --file {rules}").strip()
        run(f"kubectl create secret generic holdfast-access --from-file access.toml={rules}")

    def stop_machine(self):
        self.kubelet.down = {"holdfast-1"}
        until("a pod is down", lambda: api(STATEFULSET)["status"].get("readyReplicas") == 2)

    def execute(self, node, command):
        """Like `kubectl exec`."""
        environment = self.kubelet.containers[f"holdfast-{node}"].environment
        command = re.sub("^holdfast", os.environ["HOLDFAST"], command)
        directory = environment["HOLDFAST_SERVER_DATA_DIR"]
        done = subprocess.run(command, shell=True, env=environment, cwd=directory, capture_output=True, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_release_of_the_previous_chart_upgrades_in_place(self):
        self.create_rules()
        run(f"helm install holdfast {WORK}/0.6.0/{CHART} --set {RULES}")
        self.write()
        run(f"helm upgrade holdfast {CHART} --reuse-values --dry-run=server")
        upgrade("image.tag=next", "remove settings of access")
        self.stop_machine()
        upgrade(f"{RULES},image.tag=next", "pod holdfast-1 is not ready")
        self.kubelet.down = set()
        self.assert_kept(1, 2, 3)
        upgrade(f"{RULES},image.tag=next")
        until("the pods are updated", lambda: ready() == ["next"] * 3)
        self.assert_kept(1, 2, 3)

    def test_a_degraded_release_of_the_previous_chart_can_switch_its_strategy(self):
        run(f"helm install holdfast {WORK}/0.6.0/{CHART}")
        self.write()
        run(f"helm upgrade holdfast {CHART} --reuse-values", "these values have no access rules")
        self.stop_machine()
        before = uids(2, 3)
        upgrade(f"{OPEN},storage.updateStrategy=OnDelete", "First switch to OnDelete")
        run(re.search("kubectl patch.*", upgrade(f"{OPEN},image.tag=next", "is not ready"))[0])
        upgrade(f"{OPEN},image.tag=next")
        self.assertEqual(uids(2, 3), before)
        run("kubectl delete pod holdfast-1")
        self.kubelet.down = set()
        self.assert_kept(1, 2, 3)
        run(f"helm upgrade holdfast {CHART} --reuse-values")

    def test_the_manifest_stops_no_second_pod(self):
        run(f"kubectl apply --filename {WORK}/0.6.0/packaging/kubernetes.yaml")
        self.write()
        before = uids(2, 3)
        run("kubectl apply --filename packaging/kubernetes.yaml")
        wait_for_controller()
        # Without a choice of access control, the first pod does not start.
        self.assertIn("access.required", run(RESTART, "holdfast-1 does not start"))
        self.assertEqual(uids(2, 3), before)
        run("kubectl create configmap holdfast --from-literal HOLDFAST_ACCESS_REQUIRED=false")
        self.stop_machine()
        # As if pod 1 had failed after its own turn.
        restart = spawn(f"{RESTART},apps.kubernetes.io/pod-index!=1")
        wait_for_log("restart-pods", "waiting until the other pods are ready")
        self.assertEqual(uids(2, 3), before)
        self.kubelet.down = set()
        run(f"{RESTART},apps.kubernetes.io/pod-index=1")
        self.assertEqual(restart.wait(600), 0)
        self.assert_kept(1, 2, 3)
        self.assertNotIn("0.6.0", ready())

    def test_pods_that_are_all_unready_are_replaced(self):
        apply_template(f"{OPEN},storage.updateStrategy=OnDelete,env.HOLDFAST_HTTP_MAX_BODY=invalid")
        until("all pods have started", lambda: [it["status"]["phase"] for it in pods().values()] == ["Running"] * 3)
        apply_template(f"{OPEN},storage.updateStrategy=OnDelete")
        run(RESTART)
        self.write()

    def test_only_an_explicit_choice_opens_a_protected_cluster(self):
        self.create_rules()
        apply_template(RULES)
        self.write()
        run(f"helm template holdfast {CHART}", "these values have no access rules")
        apply_template(f"{OPEN},storage.replicas=4,storage.updateStrategy=OnDelete")
        wait_for_log("holdfast-4", "the cluster requires access control")
        apply_template(f"{OPEN},storage.updateStrategy=OnDelete")
        until("the fourth pod is gone", lambda: len(pods()) == 3)
        run(RESTART)
        self.token = None
        self.assert_kept(1, 2, 3)

    def test_rules_and_a_cluster_secret_are_added_node_by_node(self):
        template = f"helm template holdfast {CHART} --set {OPEN} --show-only templates/statefulsets.yaml"
        remove_secret = "kubectl set env --local --filename - HOLDFAST_CLUSTER_SECRET- --output yaml"
        run(f"{template} | {remove_secret} | kubectl apply --filename -")
        run(f"{template.replace('statefulsets', 'services')} | kubectl apply --filename -")
        self.write()
        self.create_rules()
        for tag, values in ("accepting", ",env.HOLDFAST_CLUSTER_PLAIN=accept"), ("refusing", ""):
            apply_template(f"{RULES},image.tag={tag}{values}")
            until("the pods are updated", lambda tag=tag: ready() == [tag] * 3)
            self.assert_kept(1, 2, 3)
        self.assertRaisesRegex(OSError, "401", request, 1, STREAM)

    def test_a_template_with_new_zones_extends_the_cluster(self):
        apply_template(OPEN)
        self.write()
        apply_template(OPEN + ",zones={a,b,c}")
        self.assert_kept(1, 2, 3, 101, 201, 301)

    @contextlib.contextmanager
    def maintenance(self, values, node):
        """The commands run as root, and must leave no file that the owner of this node's volume cannot open."""
        upgrade(f"{values},maintenance=true")
        run("kubectl delete pods --all")
        until("no node runs", lambda: sum("command" in it.spec for it in [*self.kubelet.containers.values()]) == 3)
        self.execute(node, "chown -R 10001 .")
        yield self.kubelet.containers[f"holdfast-{node}"].environment["HOLDFAST_SERVER_DATA_DIR"]
        self.execute(node, "test -e identity && ! find . -user root | grep . >&2")
        upgrade(values)
        run("kubectl delete pods --all")
        self.assert_kept(1, 2, 3)

    def test_recover_in_maintenance_mode(self):
        upgrade(f"{OPEN},cluster.groups=1")
        self.write()
        with self.maintenance(f"{OPEN},cluster.groups=1", 2) as directory:
            self.execute(3, f"tar -c . | tar -xC {directory} --one-top-level=from-3")
            self.execute(2, f"holdfast recover --lost 1 --from {directory}/from-3")
            for node in (1, 3):
                self.execute(node, MOVE_ASIDE)

    def test_restore_in_maintenance_mode(self):
        spawn("ci/harness/s3/moto 9000")
        creation = urllib.request.Request(f"{STORE}/streams", method="PUT")
        until("the S3 bucket exists", lambda: urllib.request.urlopen(creation))
        values = f"s3.bucket=streams,s3.endpoint={STORE},s3.region=us-east-1,s3.addressing=path,s3.secretName=s3"
        values += f",{OPEN},serviceAccount.create=true,cluster.groups=1,env.HOLDFAST_COLD_RECORD_EVERY=1s"
        upgrade(values)
        self.write()
        until("a backup exists", lambda: b"backup_age_ms" in request(1, "/cluster/nodes"))
        self.execute(1, f"holdfast backup now --url {address(1)}:4437")
        with self.maintenance(values, 1):
            for node in (1, 2, 3):
                self.execute(node, MOVE_ASIDE)
            self.execute(1, "holdfast restore --yes")
