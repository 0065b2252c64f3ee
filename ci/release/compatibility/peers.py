"""Upgrades a cluster with access rules and no cluster secret under load, as docs/operations/upgrading.md describes.

    peers.py OLD NEW DIRECTORY

The arguments are those of upgrade.py. OLD is 0.6.0 or earlier.
"""

import os
import secrets
from pathlib import Path

from upgrade import Cluster, Load, main, request, run, until


def replace(cluster: Cluster, old: str, new: str) -> None:
    """Edits the configuration of every node."""
    for config in cluster.configs:
        config.write_text(config.read_text().replace(old, new))


def protect(cluster: Cluster, rules: Path) -> None:
    rights = "read,append,create,operate"
    token = run(cluster.binary, "token", "create", "admin", "--rights", rights, "--file", rules).strip()
    os.environ["HOLDFAST_TOKEN"] = token
    cluster.authorization = {"Authorization": f"Bearer {token}"}
    replace(cluster, "[cache]\n", f'[access]\nrules = "{rules}"\n[cache]\n')


def wait_for_pause(cluster: Cluster, setting: str) -> None:
    """The rolling restart must name the setting, and leave all nodes running."""
    until(f"the restart pauses for {setting}", lambda: setting in cluster.command("cluster", "operations"))
    cluster.wait_until_healthy()


def check_peers(old: Path, new: Path, directory: Path, s3: str) -> None:
    cluster = Cluster(directory / "cluster", old, s3, "cluster", 3)
    protect(cluster, directory / "access.toml")
    load = Load(cluster)
    with cluster.running(), load.running():
        load.progress("without a secret")
        cluster.install(new)
        cluster.command("cluster", "restart")
        wait_for_pause(cluster, "cluster.secret")

        # This node could no longer reach the others.
        secret = directory / "cluster.secret"
        secret.write_text(secrets.token_hex())
        replace(cluster, "[cluster]\n", f'[cluster]\nsecret = "file:{secret}"\n')
        cluster.command("cluster", "operations", "--resume", "1")
        wait_for_pause(cluster, "cluster.plain: ")

        replace(cluster, "[cluster]\n", '[cluster]\nplain = "accept"\n')
        cluster.command("cluster", "operations", "--resume", "1")
        cluster.command("cluster", "operations", "--wait", "1")
        load.progress("after the first round")

        replace(cluster, 'plain = "accept"\n', "")
        cluster.command("cluster", "restart", "--wait")
        load.progress("after the second round")
        for node, address in enumerate(cluster.addresses):
            assert cluster.report(node, "/cluster/status")["access"] == "protected"
            anonymous = request(address, "GET", "/v1/stream/load/0")
            assert anonymous and anonymous.status == 401, f"{address} serves a request without a token"


if __name__ == "__main__":
    main(check_peers)
