"""Which changes of values the chart rejects. No pod runs."""

import unittest

import control_plane
from control_plane import CHART, api, run, until

OPEN = "access.required=false"
JWT = "env.HOLDFAST_ACCESS_JWT_ISSUER=issuer,env.HOLDFAST_ACCESS_JWT_AUDIENCE=streams"
SECURED = "access.secretName=rules,tls.secretName=certificate,s3.bucket=streams"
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
    (SECURED, "image.tag=next", "remove settings of access, s3, tls."),
    (SECURED, "s3.bucket=streams,allowRemoval={access}", "remove settings of tls."),
    (SECURED, "allowRemoval={access,tls,s3}", None),
    (SECURED, f"{SECURED},image.tag=next", None),
    (f"{JWT},env.HOLDFAST_ACCESS_JWT_KEYS=/keys", "image.tag=next", "remove settings of access."),
    ("envFrom[0].secretRef.name=jwt", "image.tag=next", "remove settings of envFrom."),
    (SECURED, "allowRemoval={access,tls,s3},access.required=true", "these values have no access rules"),
    ("", "cluster.secretName=short", "the Secret short has no valid cluster secret"),
]


def helm(command, release, values, error=None):
    """The cluster is open, unless the values say something about access control."""
    choice = "" if "access." in values or "_ACCESS_" in values else f"--set {OPEN}"
    return run(f"helm {command} {release} {CHART} --namespace values {choice} --set '{values}'", error)


def has_all_pods():
    statefulsets = api("/apis/apps/v1/namespaces/values/statefulsets")["items"]
    return all(it["status"]["replicas"] == it["spec"]["replicas"] for it in statefulsets)


class Values(unittest.TestCase):
    def setUp(self):
        control_plane.start()

    def test_upgrades_that_contradict_the_release_are_rejected(self):
        # They share a namespace, so each must ignore the objects of the others.
        releases = {before: f"r{index}" for index, (before, _, _) in enumerate(UPGRADES + SETTINGS)}
        for before, release in releases.items():
            helm("install --create-namespace", release, before)
        run("kubectl create secret generic short --namespace values --from-literal cluster-secret=short")
        until("the claims exist", has_all_pods)
        for before, after, error in UPGRADES + SETTINGS:
            helm("upgrade --dry-run=server", releases[before], after, error)
        # To enlarge volumes, the StatefulSets are deleted and created again.
        run("kubectl delete statefulsets --all --namespace values --cascade=orphan")
        for before, after, error in [*UPGRADES, (ZONES, f"{ZONES},storage.volume.size=100Gi", None)]:
            helm("upgrade --dry-run=server", releases[before], after, error)

    def test_too_few_groups_cause_a_warning(self):
        for values, warns in [
            ("storage.replicas=12", False),
            ("storage.replicas=13", True),
            ("zones={a,b,c},storage.replicasPerZone=5", True),
            ("storage.replicas=15,cluster.groups=16", False),
        ]:
            notes = helm("install --dry-run=server", "large", values).split("NOTES:")[1]
            self.assertEqual("groups use only" in notes, warns, values)
