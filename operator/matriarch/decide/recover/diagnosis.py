"""The inputs of a recovery plan: what the user asked for, and the observed state of the cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any

from matriarch.decide.backup.choice import SourceCluster
from matriarch.decide.backup.record import BackupRecord


class Scenario(StrEnum):
    CORRUPTION = "corruption"
    HARDWARE = "hardware"
    SITE = "site"
    RANSOMWARE = "ransomware"


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The command's arguments."""

    cluster: str
    scenario: Scenario
    before: datetime | None = None
    as_of: datetime | None = None
    """The time as of which a versioned bucket is read."""
    copy_name: str | None = None
    in_place: bool = False
    backup: str | None = None
    failed_instances: tuple[str, ...] = ()
    restore_spec: Mapping[str, Any] | None = None
    """The spec of the Restore in `--restore-file`."""
    client_service: str = ""
    client_dns_name: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Instance:
    name: str
    running: bool = True
    """Whether PostgreSQL runs and its agent responds."""
    ready: bool = True
    timeline: int = 0
    lsn: int = 0
    promotable: bool = True
    volume_uid: str = ""
    """Empty if the instance has no PVC."""
    hardware_fault: str = ""
    """Evidence that its node or volume is lost, such as `its volume is gone`."""
    checksum_failures: int | None = None
    """None if the instance was not queried or did not respond."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    uid: str = ""
    sqlite: bool = False
    topology: str = ""
    """`multi-primary` or `sharded` for a cluster that consists of member clusters."""
    parent: str = ""
    """The multi-primary or sharded cluster of which this is a member."""
    hibernated: bool = False
    available: bool = True
    unavailable_since: datetime | None = None
    ready: bool = True
    ready_reason: str = ""
    leader: str = ""
    """The current or last primary."""
    epoch: int = 0
    instances: tuple[Instance, ...] = ()
    replica_of: str = ""
    """The source, while this is a replica cluster."""
    streaming: bool = False
    follows_source: bool = False
    """Whether WAL arrives, by streaming or from the source's archive."""
    last_commit: str = ""
    """The time of the last replayed commit."""
    has_source: bool = False
    """Whether the spec names a source, which a demotion requires."""
    demoted: bool = False
    client_service: str = ""
    client_dns_name: str = ""
    app_secret: str = ""
    """The generated Secret with the application's credentials."""
    password_sources: tuple[str, ...] = ()
    """The Secrets that `spec.passwords` names."""
    archive_store: str = ""
    """The store with archived WAL, or with the shipped changes of SQLite."""
    archive_source: dict[str, Any] | None = None
    """The WAL archive as a Restore's `source.store`, if it is in an S3 bucket."""
    system_identifier: str = ""
    source: SourceCluster = field(default_factory=SourceCluster)
    """What decides which Backup is restored."""
    client_access: Mapping[str, Any] = field(default_factory=dict)
    """`pgHba` and `superuserAccess` of the spec, from before any isolation."""
    rto_objective: int | None = None
    rpo_objective: int | None = None


@dataclass(frozen=True, slots=True)
class SiteAddress:
    context: str | None
    """The kubeconfig context. None means the same Kubernetes cluster."""
    namespace: str
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Peer:
    """The cluster at the site that gives up the primary role."""

    address: SiteAddress
    answers: bool = True
    cluster: Cluster | None = None
    trusts_successor: bool = True
    """False if the Secret for its future source is missing or belongs to another cluster."""
    routed_services: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    now: datetime
    cluster: Cluster | None
    """None if the DatabaseCluster does not exist."""
    backups: tuple[BackupRecord, ...] = ()
    used_names: frozenset[str] = frozenset()
    """Names of DatabaseClusters in the namespace, and of deleted ones whose volumes remain."""
    routed_services: frozenset[str] = frozenset()
    """Services that are not of type ExternalName, and so cannot be a stable name."""
    peer: Peer | None = None
