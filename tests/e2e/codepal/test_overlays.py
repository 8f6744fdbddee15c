"""Each overlay becomes healthy in an empty namespace, whatever starts first.

Two applies run by default, and all five with `CODEPAL_APPLIES=5`. Only the image, the bucket and the time of
maintenance are set. `tests/e2e/quickstart/` runs `kubectl apply -k` itself.
"""

import os

import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster
from tests.e2e.codepal.sample import (
    TIMEOUT,
    application_api,
    matching_alerts,
    only,
    prepare,
    sql,
    wait_for,
    wait_until_sound,
)
from tests.e2e.operations import maintenance_window

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]


def apply(cluster, objects, *, without=()):
    selected = [manifest for manifest in objects if manifest["kind"] not in without]
    cluster.kubectl.apply(*selected, namespace=cluster.namespace)


def application_first(cluster, objects):
    """A hibernating cluster has its volume but no Pod, so on SQLite the application mounts the volume first."""
    apply(cluster, objects, without=["DatabaseCluster", "Migration"])
    database = only(objects, "DatabaseCluster")
    is_sqlite = database["spec"].get("engine") == "sqlite"
    if is_sqlite:
        apply(cluster, [database | {"spec": database["spec"] | {"hibernate": True}}])
    waiting_for_secret = "CreateContainerConfigError" if is_sqlite else "ContainerCreating"

    def containers():
        pods = cluster.kubectl.list("pod", cluster.namespace, "app=codepal")
        return str([pod["status"].get("containerStatuses") for pod in pods])

    wait("the application's Pod", lambda: waiting_for_secret in containers(), timeout=TIMEOUT, show=containers)
    apply(cluster, objects)


def in_the_maintenance_window(cluster, objects):
    """The first window runs every task, including the clean-ups and the drills."""
    only(objects, "MaintenanceSchedule")["spec"]["window"] = maintenance_window(is_open=True)
    apply(cluster, objects)

    def status():
        return cluster.kubectl.require("maintenanceschedule", "codepal", cluster.namespace).get("status", {})

    wait("the first report", lambda: status().get("reports"), timeout=TIMEOUT, poll=1, show=lambda: str(status()))
    assert [task for task in status()["tasks"] if task["outcome"] not in ("done", "skipped")] == []


def together(cluster, objects):
    apply(cluster, objects)


def migration_last(cluster, objects):
    apply(cluster, objects, without=["Migration"])
    wait("a backup", lambda: has_condition(cluster.get(), "BackupHealthy"), timeout=TIMEOUT, show=cluster.describe)
    apply(cluster, objects)


def schedules_and_application_last(cluster, objects):
    apply(cluster, objects, without=["BackupSchedule", "MaintenanceSchedule", "Deployment"])
    wait_for(cluster, "Stalled", "migration/codepal")  # Its selector matches nothing yet.
    apply(cluster, objects)


ORDERS = [application_first, in_the_maintenance_window, together, migration_last, schedules_and_application_last]


@pytest.mark.parametrize("overlay", ["development", "production"])
@pytest.mark.parametrize("start", ORDERS[: int(os.environ.get("CODEPAL_APPLIES", "2"))])
def test_overlay_becomes_healthy(overlay, start, kube_cluster, kubectl, operator, codepal_image, namespace, artifacts):
    cluster = Cluster(kubectl, namespace, "codepal")
    objects = prepare(overlay, cluster, codepal_image, kube_cluster)
    only(objects, "MaintenanceSchedule")["spec"]["window"] = maintenance_window(is_open=False)

    start(cluster, objects)

    wait_for(cluster, "Ready", "dbc/codepal", "migration/codepal", "bks/codepal-nightly", "maint/codepal")
    kubectl.run("rollout", "status", "deploy/codepal-web", "-n", namespace, timeout=TIMEOUT)
    api = application_api(cluster)
    ann = api.sign_up("ann@example.com")
    api.create_project(ann, "Tides")
    assert api.projects(ann) == ["Tides"]
    if overlay == "production":
        wait_for(cluster, "Ready", "dbrole/analytics-user", "dbrole/backup-user")
        wait_for(cluster, "TablesProtected", "mdb/codepal")
        api.sign_up("bob@example.com")
        assert sql(cluster, "SELECT id FROM audit.audit_log WHERE new_values ->> 'email' = 'bob@example.com'")
    wait_for(cluster, "ArchivingWal" if overlay == "production" else "Shipping", "dbc/codepal")
    wait_until_sound(cluster)
    assert matching_alerts(cluster, operator, artifacts) == set()
    assert [backup["status"] for backup in kubectl.list("backup", namespace) if has_condition(backup, "Failed")] == []
