"""Build the ConfigMap that gives the agents the spec, with all defaults filled in (docs/internals/architecture.md)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from matriarch.api.cluster.defaults import PoolerDefaults
from matriarch.api.cluster.failover import timeout_seconds
from matriarch.decide.cluster.terminating_pvcs import FORGET_REPLACED
from matriarch.decide.major_upgrade.facts import UPGRADED
from matriarch.decide.topology.members import COORDINATOR
from matriarch.postgres.config.preload import GATE_LIBRARY, SYNC_WAIT
from matriarch.postgres.config.reserved_parameters import IN_FORCE
from matriarch.resources import archive, monitoring, names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.members import PARENT_LABEL
from matriarch.resources.topology import member_cluster

KEY = "cluster.json"
ACCEPTED = "accepted-spec.json"
"""The key for the latest accepted spec. The controller keeps reconciling with it while a newer spec is rejected."""

PRELOAD = (SYNC_WAIT, GATE_LIBRARY, "pg_stat_statements")


def config(
    b: Blueprint,
    bootstrap: str,
    published: Mapping[str, Any] | None = None,
    *,
    closed_by: str = "",
    volume_bytes: Mapping[str, int] | None = None,
) -> Object:
    """Build the cluster's ConfigMap.

    `bootstrap` is the instance that the Lease was created for. `published` is the document currently in the ConfigMap.
    `closed_by` is the UID of the in-place Restore during which instances reject clients. `volume_bytes` has the size
    of each instance's PVC, which an agent cannot measure on a directory volume.

    The document's generation starts at the DatabaseCluster's, and increases by at least one whenever the content
    changes. Agents can therefore distinguish two documents even if the resource did not change between them.
    """
    defaults = b.defaults
    meta = b.cluster.metadata
    document: Object = {
        "cluster": b.name,
        "namespace": b.namespace,
        "uid": meta.uid,
        "version": defaults.version,
        "instances": list(b.instances),
        "sync": {"mode": defaults.sync.mode, "number": defaults.sync.number, "durability": defaults.sync.durability},
        "priorities": defaults.priorities,
        "delays": defaults.delays,
        "reads": defaults.reads,
        "parameters": {**b.preload.parameters, **{k: v for k, v in defaults.parameters.items() if k not in IN_FORCE}},
        "extensions_preload": [*PRELOAD, *b.preload.libraries],
        "database": defaults.database,
        "owner": defaults.owner,
        "superuser_access": defaults.superuser_access,
        "bootstrap": bootstrap,
        "pooler_pause": _pooler_pause(defaults.pooler),
        "monitoring": monitoring.settings(b),
    }
    document |= _client_settings(b)
    if b.cluster.spec.failover is not None:
        document["failover"] = {name: timeout_seconds(text) for name, text in defaults.failover.items()}
    if PARENT_LABEL in meta.labels and b.name == member_cluster(meta.labels[PARENT_LABEL], COORDINATOR):
        document["coordinator"] = True
    if defaults.cascading:
        document["cascading"] = defaults.cascading
    if (replication := b.cluster.spec.replication) and replication.replica_cluster_wal_hours:
        document["replica_cluster_wal_hours"] = replication.replica_cluster_wal_hours
    if (wal := archive.document(b)) is not None:
        document["archive"] = wal
    elif defaults.wal_archive is not None:
        document["archive_ready"] = True
    if defaults.replica is not None:
        document["replica"] = {
            "enabled": defaults.replica.enabled,
            "host": defaults.replica.host,
            "port": defaults.replica.port,
            "user": defaults.replica.user,
            "ssl_mode": defaults.replica.ssl_mode,
            "secret": defaults.replica.secret,
            "promotion_token": defaults.replica.token,
            "promotion": "forced" if defaults.replica.forced else None,
        }
        if b.cluster.spec.passwords is not None and b.cluster.spec.passwords.owner is not None:
            document["replica"]["gives_owner_password"] = True
        if (followed := archive.source_document(b)) is not None:
            document["replica"]["archive"] = followed
    forget = {uid.strip() for uid in meta.annotations.get(FORGET_REPLACED, "").split(",")} - {""}
    if (upgrade := b.cluster.status.major_upgrade) is not None and upgrade.reason == UPGRADED:
        forget.add(upgrade.id)
    if forget:
        document["forget_replaced"] = sorted(forget)
    if volume_bytes:
        document["volume_bytes"] = dict(volume_bytes)
    if closed_by:
        document["closed_by"] = closed_by
    document["generation"] = meta.generation
    if published is not None and published.get("uid") == meta.uid:
        last = int(published.get("generation") or 0)
        unchanged = {k: v for k, v in published.items() if k != "generation"} == {
            k: v for k, v in document.items() if k != "generation"
        }
        document["generation"] = last if unchanged else max(meta.generation, last + 1)
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": b.metadata(names.config(b.name)),
        "data": {
            KEY: json.dumps(document, sort_keys=True, indent=1),
            ACCEPTED: b.cluster.spec.model_dump_json(by_alias=True, exclude_unset=True),
        },
    }


def _client_settings(blueprint: Blueprint) -> Object:
    """Return the entries for the user's pg_hba rules and locale, if the spec has any."""
    spec = blueprint.cluster.spec
    locale = spec.bootstrap and spec.bootstrap.model_dump(
        by_alias=True, include={"locale", "locale_provider", "encoding"}, exclude_none=True
    )
    return {key: value for key, value in (("pg_hba", spec.pg_hba), ("locale", locale)) if value}


def _pooler_pause(pooler: PoolerDefaults | None) -> int | None:
    """Return how long a switchover waits for pooled transactions, in milliseconds, or None for no wait.

    Session pooling gets no wait. Its sessions stay linked to the primary, so the wait would always time out, and the
    shutdown would end them anyway.
    """
    if pooler is None or pooler.pool_mode == "session":
        return None
    return pooler.pause_timeout_milliseconds


def generation_of(config_map: Object) -> int:
    """Return the generation of a ConfigMap that `config` built."""
    return int(json.loads(config_map["data"][KEY])["generation"])
