"""The DatabaseCluster resource: one PostgreSQL primary and its replicas, or one SQLite file.

The schema has no defaults except `status.observedGeneration`, so a manifest from Git never differs from the stored
object. The operator computes the defaults and shows them in `status.effective`.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.stores import BackupSettings
from matriarch.api.cluster.autoscaling import AUTOSCALING_SPEC, Autoscaling
from matriarch.api.cluster.bootstrap import BOOTSTRAP_SPEC, ClusterBootstrap
from matriarch.api.cluster.cache import Cache
from matriarch.api.cluster.containers import (
    CONTAINER_RULES,
    ContainerResources,
    SeLinuxOptions,
    Sidecars,
    Variables,
    Volumes,
)
from matriarch.api.cluster.failover import Failover
from matriarch.api.cluster.major_upgrade import VERSION_IS_NOT_LOWERED, UpgradeRehearsal
from matriarch.api.cluster.metadata import MetadataEntry
from matriarch.api.cluster.monitoring import Monitoring
from matriarch.api.cluster.objectives import Objectives
from matriarch.api.cluster.passwords import Passwords
from matriarch.api.cluster.pooler import Pooler
from matriarch.api.cluster.postgresql import HbaRules, Parameters, Tls
from matriarch.api.cluster.replica import Replica
from matriarch.api.cluster.replication import Replication
from matriarch.api.cluster.rules import CLUSTER_OBJECT, CLUSTER_SPEC
from matriarch.api.cluster.scheduling import Scheduling
from matriarch.api.cluster.services import ServiceSettings
from matriarch.api.cluster.status import DatabaseClusterStatus
from matriarch.api.model import (
    LIST_ATOMIC,
    ClusterName,
    Column,
    InstanceName,
    Kind,
    Model,
    ObjectName,
    Quantity,
    Resource,
    Rule,
    int_or_string,
    list_map,
)
from matriarch.api.quantities import MEMBER_RESOURCES, SIZE, STORAGE_CLASS, Amount
from matriarch.api.status import AGE, MESSAGE, READY

Annotations = Annotated[dict[str, Annotated[str, Field(max_length=1024)]], Field(max_length=16)]


class Storage(Model):
    """The volume of each instance."""

    size: Quantity
    """Volume size. Lowering it replaces the volumes."""
    storage_class_name: ObjectName | None = None
    """Defaults to the default StorageClass. Changing it replaces the volumes."""

    rules: ClassVar[tuple[Rule, ...]] = (SIZE,)


class Resources(Model):
    """Compute resources of each instance."""

    requests: Annotated[dict[str, Amount], Field(max_length=16)] | None = None
    """Resource requests, such as `cpu: 2` and `memory: 4Gi`."""
    limits: Annotated[dict[str, Amount], Field(max_length=16)] | None = None
    """Resource limits, such as `cpu: 2` and `memory: 4Gi`."""

    rules: ClassVar[tuple[Rule, ...]] = MEMBER_RESOURCES


class SecretName(Model):
    """A Secret in the same namespace."""

    name: ObjectName
    """The Secret's name."""


class DatabaseClusterSpec(Model):
    """Desired state of the cluster."""

    engine: Literal["postgresql", "sqlite"] | None = None
    """Defaults to `postgresql`. `sqlite` keeps one file on a volume that the application shares. Immutable."""
    version: Annotated[str, *int_or_string(16)] | None = None
    """Required for PostgreSQL: the major version, `"17"` or `"18"`. The image sets the minor version."""
    instances: Annotated[int, Field(ge=1, le=9)] | None = None
    """Required for PostgreSQL: one primary and `instances` - 1 replicas."""
    primary: InstanceName | None = None
    """The desired primary. Changing it starts a switchover. After a failover it is not enforced until it changes
    again.
    """
    replication: Replication | None = None
    failover: Failover | None = None
    replica: Replica | None = None
    """Replica cluster settings, for following another site."""
    storage: Storage
    resources: Resources | None = None
    scheduling: Scheduling | None = None
    disruption_budget: bool | None = None
    """Defaults to true. If false, a node drain can evict all instances and poolers at once."""
    parameters: Parameters | None = None
    """PostgreSQL parameters, as strings, numbers or booleans."""
    pg_hba: HbaRules | None = None
    """Lines of pg_hba.conf for clients. They follow the operator's own rules. `trust` is refused."""
    tls: Tls | None = None
    superuser_access: bool | None = None
    """Lets `postgres` log in with the password in the Secret `<cluster>-superuser`. Defaults to false."""
    passwords: Passwords | None = None
    bootstrap: ClusterBootstrap | None = None
    pooler: Pooler | None = None
    """PgBouncer pooling. Off by default."""
    backup: BackupSettings | None = None
    monitoring: Monitoring | None = None
    autoscaling: Autoscaling | None = None
    cache: Cache | None = None
    """A Valkey cache beside the database. Off by default."""
    objectives: Objectives | None = None
    """Optional RPO and RTO targets, which are compared with measured values."""
    deletion_policy: Literal["Retain", "Delete"] | None = None
    """What happens to volumes, credentials and the CA when this resource is deleted. Defaults to `Retain`. Stored
    backups and their key are always kept.
    """
    image: Annotated[str, Field(min_length=1, max_length=512)] | None = None
    """Custom PostgreSQL image, built from the default one. It must have the libraries and locales named in
    `parameters`, or PostgreSQL fails to start; this is not checked.
    """
    image_pull_secrets: Annotated[list[SecretName], Field(max_length=8, json_schema_extra=list_map("name"))] | None = (
        None
    )
    """Image pull Secrets."""
    service_account_annotations: Annotations | None = None
    """Annotations for the instance and Job ServiceAccounts, such as `eks.amazonaws.com/role-arn` for stores without
    `credentials`. A change causes a rolling update.
    """
    metadata: Annotated[list[MetadataEntry], Field(max_length=8, json_schema_extra=LIST_ATOMIC)] | None = None
    """Labels and annotations for the cluster's objects. Later entries win. A change restarts nothing."""
    services: Annotated[list[ServiceSettings], Field(max_length=5, json_schema_extra=list_map("name"))] | None = None
    """The types of single Services."""
    env: Variables | None = None
    """Environment variables of instances and Jobs, such as `HTTPS_PROXY`. A change causes a rolling update."""
    sidecars: Sidecars | None = None
    """Extra containers of each instance. A change causes a rolling update."""
    volumes: Volumes | None = None
    """Extra volumes of each instance. A change causes a rolling update."""
    se_linux_options: SeLinuxOptions | None = None
    """For all of the cluster's Pods, including Jobs. A change causes a rolling update."""
    job_resources: ContainerResources | None = None
    """Requests and limits of Jobs, merged over their defaults. The memory limit can only be raised."""
    upgrade_rehearsal: UpgradeRehearsal | None = None
    hibernate: bool | None = None
    """Stops all instances, poolers and schedules, and keeps the data. Defaults to false."""

    rules: ClassVar[tuple[Rule, ...]] = (*CLUSTER_SPEC, *CONTAINER_RULES, *AUTOSCALING_SPEC, *BOOTSTRAP_SPEC)


class DatabaseCluster(Resource):
    """A PostgreSQL primary with its replicas, or a SQLite file, and the backup stores."""

    about: ClassVar[Kind] = Kind(
        kind="DatabaseCluster",
        plural="databaseclusters",
        short="dbc",
        scale=True,
        columns=(
            READY,
            Column("Status", ".status.phase"),
            Column("Primary", ".status.primary"),
            Column("Instances", ".status.readyInstances", "integer"),
            Column("Last Backup", ".status.backup.lastSuccessAt", "date"),
            AGE,
            Column("Wanted", ".spec.instances", "integer", 1),
            Column("Version", ".status.postgresVersion", priority=1),
            MESSAGE,
            Column("Recovery Point", ".status.recoverableUntil", "date"),  # last, because scripts count columns
        ),
    )
    rules: ClassVar[tuple[Rule, ...]] = (*CLUSTER_OBJECT, STORAGE_CLASS, VERSION_IS_NOT_LOWERED)

    spec: DatabaseClusterSpec
    status: DatabaseClusterStatus = Field(default_factory=DatabaseClusterStatus)

    @property
    def name(self) -> ClusterName:
        """The cluster's name, from which the names of its objects are derived."""
        return self.metadata.name

    @property
    def is_sqlite(self) -> bool:
        return self.spec.engine == "sqlite"

    @property
    def is_replica(self) -> bool:
        return self.spec.replica is not None and self.spec.replica.enabled

    @property
    def password_sources(self) -> set[str]:
        """The Secrets that `spec.passwords` names."""
        passwords = self.spec.passwords or Passwords()
        return {source.secret_key_ref.name for source in (passwords.owner, passwords.superuser) if source is not None}
