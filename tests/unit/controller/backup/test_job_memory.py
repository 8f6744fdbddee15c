"""A backup Job's memory limit, from the database size and the cluster's spec."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.job import backup_job
from matriarch.controller.backup.store import StoreLocation
from matriarch.decide.backup.backup_source import BackupSource, SourceCandidate

BACKUP: dict[str, Any] = {
    "apiVersion": "matriarch.dev/v1alpha1",
    "kind": "Backup",
    "metadata": {"name": "b", "namespace": "prod", "uid": "u"},
    "spec": {"cluster": "orders"},
    "status": {"backupName": "b.sql.gz.enc"},
}


def backup_context(size: str, memory: str | None) -> BackupContext:
    backup = {"stores": [{"name": "main", "local": {"size": "1Gi"}}]} | ({"jobMemory": memory} if memory else {})
    spec = {"version": "17", "instances": 1, "image": "i", "storage": {"size": size}, "backup": backup}
    cluster = DatabaseCluster.model_validate(
        {
            "apiVersion": "matriarch.dev/v1alpha1",
            "kind": "DatabaseCluster",
            "metadata": {"name": "orders", "namespace": "prod", "uid": "c"},
            "spec": spec,
        }
    )
    return BackupContext(
        namespace="prod",
        name="orders",
        now=datetime(2026, 3, 1, tzinfo=UTC),
        cluster_object=cluster.model_dump(by_alias=True, exclude_none=True),
        cluster=cluster,
        defaults=None,
        backups=(),
        restores=(),
        schedules=(),
        proven=(),
    )


@pytest.mark.parametrize(
    ("size", "memory", "member", "limit"),
    [
        ("10Gi", None, None, "256Mi"),
        ("10Gi", "2Gi", None, "2Gi"),
        ("8Ti", "2Gi", None, "2510Mi"),  # larger upload parts need more memory
        ("8Ti", "4G", None, "4G"),
        ("10Gi", None, "orders-1", "322Mi"),
        ("10Gi", "1Gi", "orders-1", "1Gi"),
        ("8Ti", "1Gi", "orders-1", "2368Mi"),  # so does a larger file map
    ],
)
def test_limit_is_larger_of_computed_and_configured(
    size: str, memory: str | None, member: str | None, limit: str
) -> None:
    context = backup_context(size, memory)
    assert context.cluster is not None
    assert context.cluster.spec.backup is not None
    location = StoreLocation(store=context.cluster.spec.backup.stores[0], folder="f", key=None, cluster="orders")
    env: Any = None  # the image is the cluster's own
    spec = BACKUP["spec"] | {"method": "logical" if member is None else "physical"}
    source = BackupSource(SourceCandidate(name=member, role="replica", ready=True), "connection") if member else None
    assert backup_job(env, BACKUP | {"spec": spec}, context, location, "job", source).memory == limit
