"""The pods of a StatefulSet, as Kubernetes would create them in the namespace `default`."""

import re
from dataclasses import dataclass
from typing import Any

Manifest = dict[str, Any]

# The ConfigMap that docs/operations/kubernetes.md creates for the manifest.
ACCESS_DIRECTORY = "/run/secrets/holdfast/access"
CONFIG_MAP = {"HOLDFAST_ACCESS_RULES": f"{ACCESS_DIRECTORY}/access.toml"}


@dataclass(frozen=True)
class Pod:
    """A pod with one container."""

    name: str
    number: int
    host: str
    spec: Manifest

    def variables(self) -> dict[str, str]:
        """The environment of its container, without `envFrom`."""
        fields = {
            "metadata.name": self.name,
            "metadata.namespace": "default",
            "metadata.labels['apps.kubernetes.io/pod-index']": str(self.number),
        }
        variables: dict[str, str] = {}
        (container,) = self.spec["containers"]
        for variable in container["env"]:
            match variable:
                case {"value": value}:
                    value = re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], value)
                case {"valueFrom": {"fieldRef": {"fieldPath": field}}}:
                    value = fields[field]
                case {"valueFrom": {"secretKeyRef": {"optional": True}}}:
                    continue
                case {"valueFrom": {"secretKeyRef": _}}:
                    value = "0123456789abcdef" * 4
                case _:
                    raise ValueError(f"unsupported variable: {variable}")
            variables[variable["name"]] = value
        return variables


def pods_of(statefulset: Manifest) -> list[Pod]:
    """Its pods, by ascending ordinal."""
    spec = statefulset["spec"]
    first = spec["ordinals"]["start"]
    names = {number: f"{statefulset['metadata']['name']}-{number}" for number in range(first, first + spec["replicas"])}
    return [
        Pod(name, number, f"{name}.{spec['serviceName']}", spec["template"]["spec"]) for number, name in names.items()
    ]
