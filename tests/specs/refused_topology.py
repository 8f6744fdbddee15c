"""Multi-primary and sharded DatabaseCluster specs that the API server refuses."""

from __future__ import annotations

from tests.specs.api_manifests import REPLICA, S3, InvalidManifest, invalid_cluster

WRITERS = {"mode": "multi-primary"}
SHARDED = {"mode": "cluster"}
PER_MEMBER = "it names instances, and every member has its own"


def _unsupported(path, value, why):
    section, _, key = path.partition(".")
    change = {"replication": {**WRITERS, key: value}} if key else {"replication": SHARDED, section: value}
    message = f"{path} does not apply to a multi-primary or sharded cluster, because {why}: remove it"
    return invalid_cluster(f"members and {path}", change, f"spec.{path}", message)


TOPOLOGY: tuple[InvalidManifest, ...] = (
    _unsupported("primary", "orders-1", PER_MEMBER),
    _unsupported("replication.priorities", [{"instance": "orders-1", "priority": 1}], PER_MEMBER),
    _unsupported("replication.delayed", [{"instance": "orders-3", "delaySeconds": 60}], PER_MEMBER),
    _unsupported("replication.cascading", [{"instance": "orders-3"}], PER_MEMBER),
    _unsupported("replica", REPLICA, "a replica cluster follows a single primary"),
    _unsupported("pooler", {}, "a pooler follows a single primary"),
    _unsupported("tls", {"secretName": "own"}, "members verify each other by the cluster's own CA"),
    invalid_cluster(
        "members and fromStore",
        {
            "replication": SHARDED,
            "bootstrap": {"fromStore": "Required"},
            "backup": {"stores": [{"name": "main", "s3": S3}]},
        },
        "spec.bootstrap.fromStore",
        "bootstrap.fromStore does not apply to a multi-primary or sharded cluster, because its members are restored"
        " together, by a Restore: remove it, or set it to Never",
    ),
    invalid_cluster(
        "writers on PostgreSQL 18",
        {"version": "18", "replication": WRITERS},
        "spec.version",
        'multi-primary is not supported on PostgreSQL 18: use version "17"',
    ),
    invalid_cluster(
        "writers without their mode",
        {"replication": {**SHARDED, "multiPrimary": {}}},
        "spec.replication.multiPrimary",
        "replication.multiPrimary applies only to its own mode: set replication.mode to multi-primary, or remove it",
    ),
    invalid_cluster(
        "shards without their mode",
        {"replication": {"sharded": {}}},
        "spec.replication.sharded",
        "replication.sharded applies only to its own mode: set replication.mode to sharded, or remove it",
    ),
    invalid_cluster(
        "asynchronous writers",
        {"replication": {**WRITERS, "sync": {"mode": "async"}}},
        "spec.replication.sync.mode",
        "sync.mode async does not apply to a multi-primary or sharded cluster, because a failover could undo changes"
        " that other members have seen: remove it",
    ),
    invalid_cluster(
        "more shards than buckets",
        {"replication": {**SHARDED, "sharded": {"shards": 13}}},
        "spec.replication.sharded",
        "shards (default 2) must not exceed buckets (default 12), because every shard needs a bucket",
    ),
    invalid_cluster(
        "other buckets",
        {"replication": {**SHARDED, "sharded": {"buckets": 24}}},
        "spec.replication.sharded",
        "buckets cannot change, because every row is placed by it: put the old value back",
        old={"replication": SHARDED},
        twin=False,
    ),
    invalid_cluster(
        "another place for unlisted tables",
        {"replication": {**SHARDED, "sharded": {"unlistedTables": "coordinator"}}},
        "spec.replication.sharded",
        "unlistedTables cannot change: put the old value back, or create a new cluster and move the data",
        old={"replication": SHARDED},
        twin=False,
    ),
    invalid_cluster(
        "reference tables with fdw",
        {"replication": {**SHARDED, "sharded": {"engine": "fdw", "referenceTables": ["country"]}}},
        "spec.replication.sharded",
        "referenceTables needs the engine citus, because fdw copies no table to the shards: remove it",
    ),
    invalid_cluster(
        "another version with members",
        {"replication": SHARDED, "version": "18"},
        "spec.version",
        "version cannot change in a multi-primary or sharded cluster: create a new cluster and move the data",
        old={"replication": SHARDED},
        twin=False,
    ),
    invalid_cluster(
        "another mode",
        {"replication": WRITERS},
        "spec.replication",
        "replication.mode cannot change: create a new cluster and move the data (`matriarch topology plan`)",
        old={},
        twin=False,
    ),
    invalid_cluster(
        "a name too long for the members' suffix",
        {"replication": WRITERS},
        "spec.replication",
        "the name of a multi-primary or sharded cluster has at most 36 characters, because its members' names are"
        " longer: choose a shorter name",
        name="a" * 37,
    ),
)
