"""The input for building a cluster's objects: the resource, its resolved defaults and the operator's settings."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from matriarch.api.cluster.defaults import ClusterDefaults
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.decide.database.libraries import Preload
from matriarch.decide.objects import owner_references
from matriarch.resources import names

Object = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Blueprint:
    """The input of the pure functions that build a cluster's objects."""

    cluster: DatabaseCluster
    defaults: ClusterDefaults
    image: str
    slice_family: str = "IPv4"
    pooler_image: str = ""
    """The operator's own image, even if the cluster runs a custom one."""
    preload: Preload = field(default_factory=Preload)
    """What the extensions in the cluster's databases need."""
    temporary_instance: str = ""
    """The last of `instances`, if it exists only while volumes are replaced."""

    @property
    def name(self) -> str:
        """The cluster's name."""
        return self.cluster.metadata.name

    @property
    def namespace(self) -> str:
        """The namespace of the cluster and all its objects."""
        return self.cluster.metadata.namespace

    @property
    def instances(self) -> tuple[str, ...]:
        """The names of the desired instances."""
        return names.instances(self.name, self.defaults.instances)

    @property
    def app_secret(self) -> str:
        """The name of the generated Secret with the application's credentials."""
        return names.app_secret(self.name, self.cluster.password_sources)

    @property
    def superuser_secret(self) -> str:
        """The name of the generated Secret with the superuser's credentials."""
        return names.superuser_secret(self.name, self.cluster.password_sources)

    @property
    def owners(self) -> list[dict[str, object]]:
        """The owner references for objects that are deleted with the DatabaseCluster."""
        return owner_references(self.cluster.reference)

    def metadata(self, name: str, *, instance: str | None = None, owned: bool = True) -> Object:
        """Build an object's metadata. With `owned=False` it has no owner reference, and outlives the cluster."""
        metadata: Object = {
            "name": name,
            "namespace": self.namespace,
            "labels": names.labels(self.name, instance),
        }
        if owned:
            metadata["ownerReferences"] = self.owners
        else:
            metadata["annotations"] = dict(names.KEPT)
        return metadata
