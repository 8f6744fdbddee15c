"""The gathered state of one DatabaseCluster: the facts for the decision functions, and the underlying objects."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from matriarch.common import pki
from matriarch.controller.agent_client import AgentCredentials
from matriarch.decide.cluster.facts import ClusterSnapshot, Ref
from matriarch.decide.cluster.hibernation import is_stopping
from matriarch.decide.cluster.server_certificate import ServerCertificate
from matriarch.decide.conditions import Condition
from matriarch.decide.ha.lease_codec import LeaseRead
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint

ERASING = "matriarch.dev/erasing"  # annotation on the Lease: deletion of the cluster's data has begun


@dataclass(slots=True)
class ClusterView:
    """The facts for the plan and the objects for its actions. `existing` is updated as the actions run."""

    resource: Object
    now: datetime
    blueprint: Blueprint
    facts: ClusterSnapshot
    wanted: dict[Ref, Object]
    existing: dict[Ref, Object]
    lease: LeaseRead | None = None
    lease_object: Object | None = None  # the raw Lease, even if its state cannot be parsed
    answers: dict[str, Mapping[str, Any]] = field(default_factory=dict)
    server_certificate: ServerCertificate = field(default_factory=ServerCertificate)  # what the Secrets should hold
    certificate_condition: Condition | None = None  # set if the spec has `tls`
    given_passwords: Mapping[str, str] = field(default_factory=dict, repr=False)  # by generated Secret
    restore_name: str = ""  # name of the Restore that has suspended this cluster
    closed_by: str = ""  # uid of the Restore that blocks client connections
    sync: Object | None = None  # the new `status.sync`
    architectures: dict[str, str] = field(default_factory=dict)  # of each instance's data, where known
    pooler_pods: tuple[str, ...] = ()  # their names, if a Service has more than one

    @property
    def hibernates(self) -> bool:
        """Whether the cluster is hibernated, or its shutdown for that has begun."""
        return self.facts.desired.hibernate and is_stopping(self.facts.memory)

    @property
    def there(self) -> set[str]:
        """The names of all instances that have a Pod or a claim, whether or not the spec asks for them."""
        of_instances = {"Pod", "PersistentVolumeClaim"}
        cluster = self.blueprint.name
        return {n for kind, n in self.existing if kind in of_instances and names.is_instance(cluster, n)}

    @property
    def authority(self) -> Object | None:
        """The CA Secret, if it exists."""
        return self.existing.get(Ref("Secret", names.authority(self.blueprint.name)))

    @property
    def agent_credentials(self) -> AgentCredentials | None:
        """The credentials for calling the agents, or None if the cluster has no CA yet."""
        return agent_credentials(self.blueprint.namespace, self.blueprint.name, self.authority)


@dataclass(slots=True)
class SettledCluster:
    """What the health checks of a cluster remember from its last full reconcile. See `health_check.py`."""

    view: ClusterView  # without the Kubernetes objects
    resource: str  # its identity and status as JSON, which takes a fifth of the memory
    credentials: AgentCredentials | None
    addresses: Mapping[str, str]  # of the running Pods
    gathered: Mapping[str, list[Any]]  # the parts of each agent's status on which other facts depend
    fingerprint: int | None = None  # of the answers with which the cluster was last found healthy
    decided_at: datetime | None = None


def agent_credentials(namespace: str, cluster: str, authority: Object | None) -> AgentCredentials | None:
    """Return the credentials for calling a cluster's agents, or None if its CA Secret has no key pair."""
    pair = pki.pair_in(authority)
    if not pair.certificate or not pair.key:
        return None
    return AgentCredentials(namespace, cluster, pair, pki.text(authority, "ca.crt") or pair.certificate)
