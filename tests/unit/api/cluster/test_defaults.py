"""Defaults for omitted fields."""

from __future__ import annotations

from typing import Any

import pytest

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.cluster.defaults import SyncRule, fill, retention, sync_rule
from matriarch.api.cluster.spec import DatabaseCluster
from tests.specs.api_manifests import S3, manifest


def _spec(**change: Any) -> Any:
    return DatabaseCluster.model_validate(manifest("DatabaseCluster", change)).spec


@pytest.mark.parametrize(
    ("instances", "sync", "rule"),
    [
        (1, {}, SyncRule("alone", 0, "preferred")),
        (2, {}, SyncRule("quorum", 1, "preferred")),
        (3, {}, SyncRule("quorum", 1, "required")),
        (4, {}, SyncRule("quorum", 2, "required")),
        (5, {}, SyncRule("quorum", 2, "required")),
        (9, {}, SyncRule("quorum", 4, "required")),
        (2, {"durability": "required"}, SyncRule("quorum", 1, "required")),
        (3, {"durability": "preferred"}, SyncRule("quorum", 1, "preferred")),
        (5, {"number": 4}, SyncRule("quorum", 4, "required")),
    ],
)
def test_the_sync_rule_by_size(instances: int, sync: dict[str, Any], rule: SyncRule) -> None:
    assert sync_rule(_spec(instances=instances, replication={"sync": sync})) == rule
    if not sync:
        assert sync_rule(_spec(instances=instances)) == rule


def test_delayed_replicas_do_not_count() -> None:
    delayed = [{"instance": "orders-4", "delaySeconds": 60}]
    spec = _spec(instances=4, replication={"delayed": delayed})
    assert sync_rule(spec) == SyncRule("quorum", 1, "required")
    assert fill("orders", spec).delays == {"orders-4": 60}
    assert sync_rule(_spec(instances=2, replication={"delayed": delayed})) == SyncRule("alone", 0, "preferred")


def test_cascading_replicas_do_not_count() -> None:
    both = {"cascading": [{"instance": "orders-5"}], "delayed": [{"instance": "orders-4", "delaySeconds": 60}]}
    spec = _spec(instances=5, replication=both)
    assert sync_rule(spec) == SyncRule("quorum", 1, "required")
    assert fill("orders", spec).cascading == {"orders-5": ""}


def test_minimal_spec_gets_all_defaults() -> None:
    defaults = fill("orders", _spec())
    assert (defaults.engine, defaults.version, defaults.mode, defaults.reads) == (
        "postgresql",
        "17",
        "primary-replica",
        "strict",
    )
    assert (defaults.health_interval_milliseconds, defaults.health_timeout_milliseconds) == (10_000, 5_000)
    assert defaults.sync_interval_milliseconds == 30_000
    assert (defaults.database, defaults.owner, defaults.superuser_access) == ("app", "app", False)
    assert (defaults.deletion_policy, defaults.backup_store, defaults.compression) == ("Retain", None, "gzip")
    assert defaults.backup_keys == {}


@pytest.mark.parametrize(("requested", "effective"), [(8_000, 8_000), (60_000, 10_000)])
def test_health_check_timeout_is_capped(requested: int, effective: int) -> None:
    spec = _spec(replication={"healthCheck": {"intervalMilliseconds": 60_000, "timeoutMilliseconds": requested}})
    assert fill("orders", spec).health_timeout_milliseconds == effective


def test_master_slave_is_an_alias_of_primary_replica() -> None:
    assert fill("orders", _spec(replication={"mode": "master-slave"})).mode == "primary-replica"


def test_the_first_store_is_the_default() -> None:
    stores = [{"name": "b", "s3": S3}, {"name": "a", "s3": S3}]
    assert fill("orders", _spec(backup={"stores": stores})).backup_store == "b"


PLAIN = {"disabled": "i-accept-plaintext-backups"}
MINE = {"keySecret": {"name": "mine"}}
THEIRS = {"keySecret": {"name": "theirs", "key": "k"}}


@pytest.mark.parametrize(
    ("of_cluster", "of_store", "key"),
    [
        (None, None, ("orders-backup-key", "key")),
        ({}, None, ("orders-backup-key", "key")),
        (MINE, None, ("mine", "key")),
        (PLAIN, None, None),
        (None, THEIRS, ("theirs", "k")),
        (MINE, THEIRS, ("theirs", "k")),
        (PLAIN, THEIRS, ("theirs", "k")),
        (THEIRS, MINE, ("mine", "key")),  # the entry name is not inherited from the cluster's Secret
        (MINE, PLAIN, None),
        (None, PLAIN, None),
    ],
)
def test_store_key_overrides_cluster_key(of_cluster: Any, of_store: Any, key: tuple[str, str] | None) -> None:
    store = {"name": "offsite", "s3": S3, **({} if of_store is None else {"encryption": of_store})}
    backup = {"stores": [{"name": "other", "s3": S3}, store], "encryption": of_cluster}
    found = fill("orders", _spec(backup=backup)).backup_keys
    assert (None if found["offsite"] is None else (found["offsite"].name, found["offsite"].key)) == key
    alone = fill("orders", _spec(backup={**backup, "stores": backup["stores"][:1]})).backup_keys
    assert found["other"] == alone["other"], "one store's key must not affect another store"


def test_numbers_in_manifests_are_read_as_strings() -> None:
    spec = _spec(
        version=17, parameters={"max_connections": 200, "work_mem": "64MB"}, resources={"requests": {"cpu": 2}}
    )
    assert spec.version == "17"
    assert spec.parameters == {"max_connections": "200", "work_mem": "64MB"}
    assert spec.resources.requests == {"cpu": "2"}


@pytest.mark.parametrize(
    ("requested", "days", "count"),
    [
        (None, 30, None),
        ({}, 30, None),
        ({"days": 7}, 7, None),
        ({"count": 3}, None, 3),
        ({"days": 7, "count": 3}, 7, 3),
        ({"yearly": 3}, None, None),
        ({"graceHours": 24, "dryRun": True}, 30, None),
    ],
)
def test_retention(requested: dict[str, int] | None, days: int | None, count: int | None) -> None:
    spec = BackupSchedule.model_validate(
        manifest("BackupSchedule", {"retention": requested} if requested is not None else {})
    ).spec
    rules = retention(spec)
    assert (rules.days, rules.count) == (days, count)
