"""A Restore creates a valid DatabaseCluster from the source's spec and the overrides."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import refusals
from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.errors import Refused
from matriarch.controller.restore.new_cluster import RESTORED_BY, bootstrap_warning, new_cluster_manifest
from matriarch.decide.restore.refusals import major

SOURCE: dict[str, Any] = {
    "version": "17",
    "instances": 3,
    "primary": "orders-2",
    "storage": {"size": "10Gi", "storageClassName": "fast"},
    "replication": {
        "sync": {"number": 2, "durability": "required"},
        "priorities": [{"instance": "orders-1", "priority": 200}, {"instance": "orders-3", "priority": 10}],
    },
    "parameters": {"work_mem": "64MB", "max_connections": "200"},
    "bootstrap": {"database": "shop", "owner": "keeper"},
    "backup": {"stores": [{"name": "a", "s3": {"bucket": "backups", "credentials": {"secretName": "s3"}}}]},
}
CHECKED = CheckedBackup(postgres_version="17.11", size_bytes=3_000_000_000, database="shop", owner="keeper")


def restore(**overrides: Any) -> Restore:
    target = {"cluster": "again", **({"overrides": overrides} if overrides else {})}
    spec = {"source": {"backup": {"name": "b"}}, "target": target}
    return Restore.model_validate({"metadata": {"name": "r", "namespace": "prod", "uid": "u1"}, "spec": spec})


def cluster(**spec: Any) -> DatabaseCluster:
    return DatabaseCluster.model_validate({"metadata": {"name": "orders"}, "spec": {**SOURCE, **spec}})


def test_spec_is_copied_without_choice_of_primary() -> None:
    manifest = new_cluster_manifest(restore(), cluster(), CHECKED)
    expected = {k: v for k, v in SOURCE.items() if k not in ("primary", "replication")}
    assert {k: v for k, v in manifest["spec"].items() if k != "replication"} == expected
    assert manifest["spec"]["replication"]["sync"] == {"number": 2, "durability": "required"}
    assert manifest["metadata"]["annotations"][RESTORED_BY] == "u1"


def test_the_pg_hba_rules_are_copied_but_the_certificate_is_not() -> None:
    source = cluster(pgHba=["host all all all reject"], tls={"secretName": "orders-server"})
    spec = new_cluster_manifest(restore(), source, CHECKED)["spec"]
    assert (spec["pgHba"], spec.get("tls")) == (["host all all all reject"], None)


def test_priorities_are_renamed_for_new_cluster() -> None:
    manifest = new_cluster_manifest(restore(), cluster(), CHECKED)
    assert [p["instance"] for p in manifest["spec"]["replication"]["priorities"]] == ["again-1", "again-3"]


def test_overrides_win_field_by_field() -> None:
    manifest = new_cluster_manifest(
        restore(instances=1, storage={"size": "20Gi"}, parameters={"work_mem": "8MB"}), cluster(), CHECKED
    )["spec"]
    assert manifest["instances"] == 1
    assert manifest["storage"] == {"size": "20Gi", "storageClassName": "fast"}
    assert manifest["parameters"] == {"work_mem": "8MB", "max_connections": "200"}
    assert "number" not in manifest.get("replication", {}).get("sync", {}), "a rule for three instances"


@pytest.mark.parametrize("physical", [False, True])
def test_the_copy_gets_what_the_autoscaler_gave_its_source(physical: bool) -> None:
    autoscaling = {"storage": {"maxSize": "50Gi"}, "replicas": {"maxInstances": 5}, "resources": "Apply"}
    spec = {**SOURCE, "storage": {"size": "1Gi"}, "autoscaling": autoscaling}
    status = {"volumeSize": "4Gi", "autoscaling": {"instances": 5, "requests": {"memory": "2Gi"}}}
    source = DatabaseCluster.model_validate({"metadata": {"name": "orders"}, "spec": spec, "status": status})
    copy = new_cluster_manifest(restore(), source, CHECKED, physical=physical)["spec"]
    assert (copy["storage"]["size"], copy["resources"]) == ("4Gi", {"requests": {"memory": "2Gi"}})
    assert (copy["instances"], copy["autoscaling"]) == (3, autoscaling), "added replicas must not become voters"


@pytest.mark.parametrize(
    ("field", "inherited", "overrides", "expected"),
    [
        ("autoscaling", {"replicas": {"maxInstances": 4}}, {"instances": 1}, None),
        ("autoscaling", {"replicas": {"maxInstances": 4}}, {"instances": 2}, {"replicas": {"maxInstances": 4}}),
        (
            "autoscaling",
            {"replicas": {"maxInstances": 4}, "resources": "Recommend"},
            {"instances": 5},
            {"resources": "Recommend"},
        ),
        ("pooler", {"mode": "both"}, {"instances": 1}, {"mode": "rw"}),
        ("pooler", {"mode": "ro"}, {"instances": 1}, None),
        ("pooler", {"mode": "ro"}, {"instances": 2}, {"mode": "ro"}),
        ("parameters", {"shared_buffers": "4GB"}, {"resources": {"limits": {"memory": "1Gi"}}}, {}),
        ("parameters", {"max_wal_size": "4GB", "work_mem": "8MB"}, {"storage": {"size": "5Gi"}}, {"work_mem": "8MB"}),
        ("parameters", {"max_wal_size": "8GB"}, {"instances": 1}, {"max_wal_size": "8GB"}),  # as on the source
        ("parameters", {}, {"parameters": {"max_wal_size": "8GB"}}, {"max_wal_size": "8GB"}),
    ],
)
def test_inherited_settings_follow_the_overrides(
    field: str, inherited: dict[str, Any], overrides: dict[str, Any], expected: dict[str, Any] | None
) -> None:
    manifest = new_cluster_manifest(restore(**overrides), cluster(**{field: inherited}), CHECKED)
    assert manifest["spec"].get(field) == expected


def test_pull_secrets_come_from_source_or_overrides() -> None:
    source = [{"name": "old"}]
    new = [{"name": "new"}]
    assert (
        new_cluster_manifest(restore(), cluster(imagePullSecrets=source), CHECKED)["spec"]["imagePullSecrets"] == source
    )
    manifest = new_cluster_manifest(restore(imagePullSecrets=new), cluster(imagePullSecrets=source), CHECKED)
    assert manifest["spec"]["imagePullSecrets"] == new
    assert new_cluster_manifest(restore(imagePullSecrets=new), None, CHECKED)["spec"]["imagePullSecrets"] == new


def test_service_account_annotations_can_be_set_without_source() -> None:
    role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/backups"}
    manifest = new_cluster_manifest(restore(serviceAccountAnnotations=role), None, CHECKED)
    assert manifest["spec"]["serviceAccountAnnotations"] == role


def test_spec_is_derived_from_backup_without_source() -> None:
    assert new_cluster_manifest(restore(), None, CHECKED)["spec"] == {
        "version": "17",
        "instances": 1,
        "storage": {"size": "10Gi"},
        "bootstrap": {"database": "shop", "owner": "keeper"},
    }


def test_application_database_can_be_overridden() -> None:
    named = restore(bootstrap={"database": "orders"})
    for source in (cluster(), None):
        manifest = new_cluster_manifest(named, source, CHECKED)
        assert manifest["spec"]["bootstrap"] == {"database": "orders", "owner": "keeper"}


@pytest.mark.parametrize(
    ("database", "owner", "remaining", "message"),
    [
        ("shop", "keeper", {"database": "shop", "owner": "keeper"}, ""),
        ("orders 2024", "keeper", {"owner": "keeper"}, "the database 'orders 2024': the Secret again-app uses"),
        ("shop", "müller", {"database": "shop"}, "the owner 'müller': the Secret again-app uses the owner app."),
        ("shop", "postgres", {"database": "shop"}, "does not allow the owner 'postgres'"),
        (None, None, None, "the backup does not name the application's database and owner: the Secret"),
    ],
)
def test_invalid_names_are_omitted_with_warning(
    database: str | None, owner: str | None, remaining: dict[str, str] | None, message: str
) -> None:
    checked = CHECKED.model_copy(update={"database": database, "owner": owner})
    assert new_cluster_manifest(restore(), None, checked)["spec"].get("bootstrap") == remaining
    warning = bootstrap_warning(restore(), checked)
    assert message in warning
    assert bool(warning) == bool(message)
    assert bootstrap_warning(restore(bootstrap={"database": "a", "owner": "b"}), checked) == ""


def test_invalid_name_in_older_source_is_omitted() -> None:
    source = cluster(bootstrap={"database": "postgres", "owner": "keeper"})
    assert new_cluster_manifest(restore(), source, CHECKED)["spec"]["bootstrap"] == {"owner": "keeper"}


def test_backup_without_version_is_refused() -> None:
    with pytest.raises(Refused, match="does not record its PostgreSQL version"):
        new_cluster_manifest(restore(), None, CheckedBackup())


@given(
    st.integers(1, 9),
    st.integers(1, 9),
    st.none() | st.integers(1, 8),
    st.none() | st.sampled_from(["required", "preferred"]),
)
def test_result_is_valid_for_any_instance_count(
    before: int, after: int, number: int | None, durability: str | None
) -> None:
    replication: dict[str, Any] = {"priorities": [{"instance": f"orders-{before}", "priority": 7}]}
    if number is not None and number < before:
        replication["sync"] = {"number": number}
    if durability is not None:
        replication.setdefault("sync", {})["durability"] = durability
    autoscaling = {"replicas": {"maxInstances": max(before, 3)}} if before > 1 else None
    source = cluster(instances=before, replication=replication, primary=None, autoscaling=autoscaling)
    assert refusals(source) == []
    manifest = new_cluster_manifest(restore(instances=after), source, CHECKED)
    assert refusals(DatabaseCluster.model_validate(manifest)) == []


@pytest.mark.parametrize(
    ("text", "found"), [("17.11", "17"), ("17.11 (Debian 17.11-1)", "17"), (None, None), ("x", None)]
)
def test_major_versions(text: str | None, found: str | None) -> None:
    assert major(text) == found


def test_a_physical_backup_from_before_an_upgrade_gets_its_version_and_only_valid_parameters() -> None:
    upgraded = cluster(version="18", parameters={"work_mem": "64MB", "io_workers": "4"})
    spec = new_cluster_manifest(restore(), upgraded, CHECKED, physical=True)["spec"]
    assert (spec["version"], spec["parameters"]) == ("17", {"work_mem": "64MB"})
    assert new_cluster_manifest(restore(), upgraded, CHECKED)["spec"]["version"] == "18"


@pytest.mark.parametrize(
    "settings",
    [
        {"encoding": "LATIN1"},
        {"locale": "de_DE.UTF-8"},
        {"locale": "de-DE", "localeProvider": "icu"},
        {"locale": "de-DE", "localeProvider": "icu", "encoding": "LATIN1"},
    ],
)
def test_the_locale_and_the_encoding_come_from_the_source_or_the_overrides(settings: dict[str, str]) -> None:
    expected = SOURCE["bootstrap"] | settings
    assert refusals(cluster(bootstrap=expected)) == []
    assert new_cluster_manifest(restore(), cluster(bootstrap=expected), CHECKED)["spec"]["bootstrap"] == expected
    assert new_cluster_manifest(restore(bootstrap=settings), None, CHECKED)["spec"]["bootstrap"] == expected


@pytest.mark.parametrize(
    "retention",
    [
        {"walArchive": {"store": "a", "recoveryWindowDays": 90, "expiry": "Manual"}},
        {"shipping": {"unencrypted": "i-accept-plaintext-backups", "recoveryWindowDays": 90}},
    ],
)
def test_the_new_cluster_gets_the_retention_of_the_overrides(retention: dict[str, Any]) -> None:
    backup = SOURCE["backup"] | retention
    request = restore(backup=backup)
    if "shipping" in retention:
        status = request.status.model_copy(update={"backup_name": "backup-2026-03-01T02-00-00-k3vq7m2xw4.db.gz.enc"})
        request = request.model_copy(update={"status": status})
    manifest = new_cluster_manifest(request, None, CHECKED)
    assert manifest["spec"]["backup"] == backup
    assert refusals(DatabaseCluster.model_validate(manifest)) == []
