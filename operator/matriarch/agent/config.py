"""The agent's inputs: its environment variables and the cluster's configuration (`cluster.json`)."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from matriarch.agent.clock import SECOND
from matriarch.common.errors import Refused
from matriarch.common.store_kinds import Bucket, bucket_from_document
from matriarch.decide.ha.timeouts import FailoverTimeouts
from matriarch.decide.ha.voters import DesiredQuorum
from matriarch.decide.replica_cluster import promotion
from matriarch.postgres.config.client_rules import normalize_rules
from matriarch.postgres.config.locale import ClusterLocale
from matriarch.postgres.conninfo import Upstream
from matriarch.postgres.monitoring import CustomQuery
from matriarch.postgres.source_conninfo import SOURCE_ROLE
from matriarch.postgres.version import MAJOR_VERSIONS, VERSIONS, MajorVersion, major_version
from matriarch.repository.stores.credentials import SecretEntry

_MAX_APPLICATION_NAME = 63  # PostgreSQL truncates a longer application_name
CONFIG_KEY = "cluster.json"


@dataclass(frozen=True, slots=True)
class Environment:
    """The identity of this Pod, read from its environment variables."""

    cluster: str
    namespace: str
    instance: str
    pod_ip: str
    pod_uid: str
    node: str
    claim_uid: str
    source_secret: str = ""  # the mounted Secret for the server that this cluster follows or will follow

    @classmethod
    def read(cls, environ: Mapping[str, str] | None = None) -> Environment:
        """Read the environment. Raises Refused with the name of a missing variable."""
        env = os.environ if environ is None else environ

        def need(name: str) -> str:
            if not (value := env.get(f"MATRIARCH_{name}", "")):
                raise Refused(f"MATRIARCH_{name} is not set; this image must run in a Pod that the operator creates")
            return value

        return cls(
            cluster=need("CLUSTER"),
            namespace=need("NAMESPACE"),
            instance=need("INSTANCE"),
            pod_ip=need("POD_IP"),
            pod_uid=need("POD_UID"),
            node=env.get("MATRIARCH_NODE", ""),
            claim_uid=need("CLAIM_UID"),
            source_secret=env.get("MATRIARCH_SOURCE_SECRET", ""),
        )

    @property
    def members_service(self) -> str:
        return f"{self.cluster}-members"

    def hostname(self, instance: str) -> str:
        """Return the DNS name in the certificate of `instance`."""
        return f"{instance}.{self.members_service}.{self.namespace}.svc"

    @property
    def labels(self) -> dict[str, str]:
        return {
            "app.kubernetes.io/name": "postgresql",
            "app.kubernetes.io/instance": self.cluster,
            "app.kubernetes.io/managed-by": "matriarch",
            "app.kubernetes.io/component": "database",
            "matriarch.dev/cluster": self.cluster,
        }


@dataclass(frozen=True, slots=True)
class ArchiveSettings:
    """The location of a WAL archive, written either by this cluster or by the cluster that it follows."""

    bucket: Bucket
    keys: tuple[str, ...]
    max_rate: int | None  # bytes per second
    name: str = ""  # the store's name in the spec
    credentials: tuple[SecretEntry, ...] = ()
    conditional_writes_optional: bool = False

    @property
    def prefix(self) -> str:
        return self.bucket.prefix

    @classmethod
    def parse(cls, doc: Mapping[str, Any] | None) -> ArchiveSettings | None:
        """Parse the settings. Raises KeyError, TypeError or ValueError if they are invalid."""
        if doc is None:
            return None
        return cls(
            bucket=bucket_from_document(doc),
            keys=tuple(map(str, doc["keys"])),
            max_rate=int(doc["max_rate"]) if doc.get("max_rate") else None,
            name=str(doc.get("name") or ""),
            credentials=tuple(
                SecretEntry(file=entry["file"], secret=entry["secret"], keys=tuple(entry["keys"]))
                for entry in doc.get("credentials") or ()
            ),
            conditional_writes_optional=bool(doc.get("conditional_writes_optional")),
        )


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """The source of a replica cluster, and whether to follow it. `host` is empty if the source is only an archive."""

    enabled: bool
    host: str
    port: int = 5432
    user: str = SOURCE_ROLE
    ssl_mode: str = "verify-full"
    secret: str = ""  # name of the Secret with the credentials for `host`
    token: str = ""
    forced: bool = False
    archive: ArchiveSettings | None = None
    gives_owner_password: bool = False  # `spec.passwords.owner` is set

    @property
    def name(self) -> str:
        """The source's name, for messages."""
        return self.host or (f"the archive {self.archive.prefix}" if self.archive is not None else "nothing")

    @property
    def promotion_request(self) -> promotion.PromotionRequest:
        return promotion.PromotionRequest(self.enabled, self.token, self.forced)

    def upstream(self, env: Environment) -> Upstream:
        """Return the parameters with which this instance connects to the source."""
        return Upstream(
            instance="the source",
            address="",
            hostname=self.host,
            slot="",
            # This must not look like a member's name. A source cluster with the same name as this one would mistake it
            # for a stray voter.
            application_name=f"replica {env.namespace}/{env.instance}"[:_MAX_APPLICATION_NAME],
            role=self.user,
            port=self.port,
            outside=True,
            ssl_mode=self.ssl_mode,
        )

    @classmethod
    def parse(cls, doc: Mapping[str, Any] | None) -> ReplicaConfig | None:
        """Parse the configuration. Raises KeyError, TypeError or ValueError if it is invalid."""
        if doc is None:
            return None
        return cls(
            enabled=bool(doc["enabled"]),
            host=str(doc["host"]),
            port=int(doc["port"]),
            user=str(doc["user"]),
            ssl_mode=str(doc["ssl_mode"]),
            secret=str(doc.get("secret") or ""),
            token=str(doc.get("promotion_token") or ""),
            forced=doc.get("promotion") == "forced",
            gives_owner_password=bool(doc.get("gives_owner_password")),
            archive=ArchiveSettings.parse(doc.get("archive")),
        )


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The effective spec. The controller has already applied the defaults."""

    generation: int
    instances: tuple[str, ...]
    number: int
    required: bool
    priorities: Mapping[str, int] = field(default_factory=dict)
    delays: Mapping[str, int] = field(default_factory=dict)  # instance → replay delay in seconds
    cascading: Mapping[str, str] = field(default_factory=dict)  # instance → its relay, or empty for any voter
    volume_bytes: Mapping[str, int] = field(default_factory=dict)  # instance → the size of its PVC
    strict_reads: bool = True
    failover: FailoverTimeouts = field(default_factory=FailoverTimeouts)
    parameters: Mapping[str, str] = field(default_factory=dict)
    preload: tuple[str, ...] = ()
    database: str = "app"
    owner: str = "app"
    superuser_access: bool = False
    is_coordinator: bool = False  # of a sharded cluster
    uid: str = ""  # UID of the DatabaseCluster
    asynchronous: bool = False  # sync.mode is async
    pooler_pause: float | None = None
    """Seconds that a switchover waits for the poolers to pause, or None if there are no poolers."""
    replica: ReplicaConfig | None = None
    replica_cluster_wal_hours: int = 0  # how long WAL is kept for a disconnected replica cluster
    archive: ArchiveSettings | None = None
    archive_ready: bool = False
    """Start PostgreSQL so that archiving can be turned on later, but archive nothing yet."""
    closed_by: str = ""  # UID of the in-place Restore for which clients are refused
    forget_replaced: tuple[str, ...] = ()  # UIDs of in-place Restores whose replaced data may be deleted
    client_rules: tuple[str, ...] = ()  # lines of pg_hba.conf
    locale: ClusterLocale = field(default_factory=ClusterLocale)
    monitoring: bool = False
    metric_queries: tuple[CustomQuery, ...] = ()
    version: MajorVersion = MAJOR_VERSIONS[0]

    @property
    def desired_quorum(self) -> DesiredQuorum:
        return DesiredQuorum(self.instances, self.number, self.required, self.nonvoting, self.asynchronous)

    @property
    def nonvoting(self) -> tuple[str, ...]:
        """The replicas that are never promoted: delayed and cascading ones."""
        return (*self.delays, *self.cascading)

    @classmethod
    def parse(cls, doc: Mapping[str, Any]) -> ClusterConfig:
        """Parse the configuration. Raises ValueError if a required field is missing or has the wrong type."""
        try:
            sync = doc["sync"]
            monitoring = doc.get("monitoring") or {}
            return cls(
                generation=int(doc["generation"]),
                instances=tuple(map(str, doc["instances"])),
                number=int(sync["number"]),
                required=sync["durability"] == "required",
                asynchronous=sync.get("mode") == "async",
                priorities={str(k): int(v) for k, v in (doc.get("priorities") or {}).items()},
                delays={str(k): int(v) for k, v in (doc.get("delays") or {}).items()},
                cascading={str(k): str(v) for k, v in (doc.get("cascading") or {}).items()},
                volume_bytes={str(k): int(v) for k, v in (doc.get("volume_bytes") or {}).items()},
                strict_reads=doc.get("reads", "strict") == "strict",
                failover=_failover_timeouts(doc.get("failover")),
                parameters={str(k): str(v) for k, v in (doc.get("parameters") or {}).items()},
                preload=tuple(map(str, doc.get("extensions_preload") or ())),
                database=str(doc["database"]),
                owner=str(doc["owner"]),
                superuser_access=bool(doc.get("superuser_access", False)),
                is_coordinator=bool(doc.get("coordinator", False)),
                uid=str(doc.get("uid") or ""),
                pooler_pause=doc["pooler_pause"] / 1000 if doc.get("pooler_pause") else None,
                replica=ReplicaConfig.parse(doc.get("replica")),
                replica_cluster_wal_hours=int(doc.get("replica_cluster_wal_hours") or 0),
                archive=ArchiveSettings.parse(doc.get("archive")),
                archive_ready=bool(doc.get("archive_ready", False)),
                closed_by=str(doc.get("closed_by") or ""),
                forget_replaced=tuple(map(str, doc.get("forget_replaced") or ())),
                client_rules=normalize_rules(doc.get("pg_hba") or ()),
                locale=msgspec.convert(doc.get("locale") or {}, ClusterLocale),
                monitoring=bool(monitoring.get("enabled")),
                metric_queries=tuple(msgspec.convert(query, CustomQuery) for query in monitoring.get("queries") or ()),
                version=major_version(doc.get("version") or VERSIONS[0]),
            )
        except (KeyError, TypeError, AttributeError, Refused) as e:
            raise ValueError(f"cannot parse the cluster configuration: {e!r}") from e

    @classmethod
    def from_manifest(cls, manifest: Mapping[str, Any]) -> tuple[ClusterConfig, dict[str, Any]]:
        """Return the configuration in a ConfigMap, both parsed and as the raw document."""
        doc = json.loads((manifest.get("data") or {}).get(CONFIG_KEY) or "null")
        if not isinstance(doc, dict):
            raise ValueError(f"ConfigMap {manifest['metadata']['name']} has no {CONFIG_KEY}")
        return cls.parse(doc), doc


def _failover_timeouts(seconds: Mapping[str, float] | None) -> FailoverTimeouts:
    if seconds is None:
        return FailoverTimeouts()
    return FailoverTimeouts(int(seconds["stallTimeout"] * SECOND), int(seconds["silenceTimeout"] * SECOND))
