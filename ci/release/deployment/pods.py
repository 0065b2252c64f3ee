"""Starts the pods of the StatefulSet in packaging/kubernetes.yaml as Podman containers, with their variables, arguments and rights."""

import subprocess

import yaml
from statefulset import ACCESS_DIRECTORY, CONFIG_MAP, pods_of

with open("packaging/kubernetes.yaml") as file:
    documents = {document["kind"]: document for document in yaml.safe_load_all(file)}
pods = pods_of(documents["StatefulSet"])
# Names come from /etc/hosts: Podman's name server takes seconds for one that it does not know yet.
hosts = {f"{pod.host}{domain}": f"10.90.0.{10 + pod.number}" for pod in pods for domain in ("", ".default.svc")}
for pod in pods:
    (container,) = pod.spec["containers"]
    rights = pod.spec["securityContext"]
    command = ["podman", "run", "--detach", f"--name={pod.name}", "--network=pods", f"--ip={hosts[pod.host]}"]
    command += [f"--add-host={host}:{address}" for host, address in hosts.items()]
    command += [f"--add-host=holdfast-nodes.default.svc:{hosts[other.host]}" for other in pods]
    command += [f"--env={key}={value}" for key, value in (CONFIG_MAP | pod.variables()).items()]
    command += [f"--volume=holdfast-config:{ACCESS_DIRECTORY}:ro"]
    command += [f"--user={rights['runAsUser']}:{rights['runAsGroup']}", "--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges"]
    image = container["image"].split("/")[-1].split(":")[0]
    subprocess.run([*command, image, *container["args"]], check=True, stdout=subprocess.DEVNULL)
