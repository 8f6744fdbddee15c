"""What all objects of one cluster are drawn from: the resource, its defaults filled in, and the operator's choices."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from matriarch.api.cluster.defaults import ClusterDefaults
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.resources import names

Object = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Blueprint:
    """Pure input of every function in this package."""

    cluster: DatabaseCluster
    defaults: ClusterDefaults
    image: str
    slice_family: str = "IPv4"
    pooler_image: str = ""
    """The operator's own image, also where the cluster runs one of the user's."""

    @property
    def name(self) -> str:
        """The cluster's name."""
        return self.cluster.metadata.name

    @property
    def namespace(self) -> str:
        """Where all of it lives."""
        return self.cluster.metadata.namespace

    @property
    def instances(self) -> tuple[str, ...]:
        """The wanted instances."""
        return names.instances(self.name, self.defaults.instances)

    @property
    def owners(self) -> list[dict[str, object]]:
        """The references of what goes with the resource."""
        meta = self.cluster.metadata
        return names.owned_by(
            {"apiVersion": self.cluster.api_version, "kind": "DatabaseCluster", "name": meta.name, "uid": meta.uid}
        )

    def metadata(self, name: str, *, instance: str | None = None, owned: bool = True) -> Object:
        """Name, labels and, for what may go with the resource, the owner reference."""
        found: Object = {
            "name": name,
            "namespace": self.namespace,
            "labels": names.labels(self.name, instance),
        }
        if owned:
            found["ownerReferences"] = self.owners
        else:
            found["annotations"] = dict(names.KEPT)
        return found
