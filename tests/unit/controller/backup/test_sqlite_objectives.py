"""Continuous shipping counts towards the RPO of a SQLite cluster."""

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.objectives import evaluate_objectives, objective_facts
from matriarch.controller.schedule.drill_job import archive_behind
from matriarch.decide.backup import objectives
from matriarch.decide.objects import rfc3339

NOW = datetime(2026, 3, 10, 12, tzinfo=UTC)


def shipping_cluster(lag, *, is_store_lost=False):
    shipping = {"store": "main", "shippedUntil": rfc3339(NOW - timedelta(seconds=lag))}
    cluster = {
        "apiVersion": "matriarch.dev/v1alpha1",
        "kind": "DatabaseCluster",
        "metadata": {"name": "notes", "namespace": "dev"},
        "spec": {"engine": "sqlite", "storage": {"size": "1Gi"}, "objectives": {"rpo": "user-data"}},
        "status": {"sqlite": {"shipping": shipping}},
    }
    parsed = DatabaseCluster.model_validate(cluster)
    if is_store_lost:
        cluster["status"]["backup"] = {"stores": [{"name": "main", "lost": "A backup is missing."}]}
    return BackupContext(
        namespace="dev",
        name="notes",
        now=NOW,
        cluster_object=cluster,
        cluster=parsed,
        defaults=None,
        backups=(),
        restores=(),
        schedules=(),
        proven=(),
    )


@pytest.mark.parametrize(
    ("lag", "is_store_lost", "reason", "exposure"),
    [(40, False, "NotDrilled", 40), (400, False, "RpoMissed", 400), (40, True, "RpoMissed", None)],
)
def test_exposure_is_the_lag_of_shipping(lag, is_store_lost, reason, exposure):
    context = shipping_cluster(lag, is_store_lost=is_store_lost)
    result = evaluate_objectives(context)

    assert [condition.reason for condition in result.conditions] == [reason]
    assert objectives.exposure(objective_facts(context)) == exposure


@pytest.mark.parametrize(("lag", "backlog"), [(40, 0), (400, 340)])
def test_shipping_bounds_the_loss_that_a_drill_of_an_idle_file_reports(lag, backlog):
    assert archive_behind(shipping_cluster(lag), {}) == backlog
