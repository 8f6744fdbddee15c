"""The sample's SQLite cluster, which ships its changed pages and is restored to points in time."""

from __future__ import annotations

import pytest

from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource
from matriarch.decide.backup.record import SCHEDULE_LABEL
from tests.e2e.codepal.sample import only, render
from tests.e2e.operations import run_drill
from tests.e2e.sqlite_cluster.application import (
    EVERY_SECOND,
    NOTES,
    TIMEOUT,
    Application,
    bucket,
    create_sqlite_cluster,
    run_to_completion,
    wait_shipped,
)

__all__ = ["bucket"]

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]

IN_PLACE = {"confirm": "notes", "applicationSelector": {"matchLabels": {"app": "notes"}}}


def read_copy(kubectl: Kubectl, namespace: str, name: str) -> object:
    copy = Cluster(kubectl, namespace, name)
    copy.wait_ready(timeout=TIMEOUT)
    Application(copy).deploy()
    return Application(copy).sql("SELECT text FROM notes")


def test_mistake_is_undone_and_a_lost_cluster_comes_back(kubectl: Kubectl, namespace: str, bucket: Object) -> None:
    backup = {"stores": [bucket]}
    cluster, application = create_sqlite_cluster(
        kubectl, namespace, bucket, backup=backup, replication=EVERY_SECOND, deletionPolicy="Delete"
    )
    application.deploy(runAsGroup=1000)
    application.sql(NOTES)
    before_mistake = wait_shipped(cluster)
    assert condition(cluster.get(), "Shipping")["reason"] == "ShippingEncrypted"
    application.sql("DELETE FROM notes")
    base = kubectl.list("backup", namespace)[0]["metadata"]["name"]

    def restore(name: str, target: str, **spec: object) -> Object:
        full_spec = {"source": {"backup": {"name": base}}, "target": {"cluster": target}, **spec}
        status: Object = run_to_completion(cluster, "Restore", name, full_spec)["status"]
        return status

    undone = restore("undo", "notes", recoveryTarget={"time": before_mistake}, inPlace=IN_PLACE)
    assert undone["recovered"]["time"] == undone["checked"]["takenAt"]
    written = application.sql("INSERT INTO notes VALUES ('second'); SELECT text FROM notes")
    assert written == [["first"], ["second"]]
    wait_shipped(cluster)

    kubectl.delete("deployment", "notes-web", namespace)
    kubectl.delete("databasecluster", "notes", namespace)
    restore("lost", "copy", recoveryTarget={"to": "latest"})
    assert read_copy(kubectl, namespace, "copy") == written
    store = {"s3": bucket["s3"], "method": "pages", "keySecret": {"name": "notes-backup-key"}}
    restore("early", "old", source={"store": store}, recoveryTarget={"time": before_mistake})
    assert read_copy(kubectl, namespace, "old") == [["first"]]


def test_sample_starts_after_its_application_and_drills_its_changes(kubectl: Kubectl, namespace: str) -> None:
    objects = render(kubectl, "development", "notes")
    sample = only(objects, "DatabaseCluster")
    schedule = only(objects, "BackupSchedule")
    spec = sample["spec"] | {"storage": {"size": "300Mi"}, "replication": EVERY_SECOND}
    spec["backup"]["stores"][0]["local"]["size"] = "300Mi"
    # A hibernating cluster has its volume but no Pod, so the application mounts the volume first.
    kubectl.apply(resource("DatabaseCluster", "notes", spec | {"hibernate": True}), namespace=namespace)
    cluster = Cluster(kubectl, namespace, "notes")
    wait("the volume", lambda: has_condition(cluster.get(), "Hibernated") or None, timeout=120, show=cluster.describe)
    application = Application(cluster)
    application.deploy()

    def waits_for_secret() -> bool:
        pods = kubectl.list("pod", namespace, "app=notes")
        return "CreateContainerConfigError" in str([pod["status"].get("containerStatuses") for pod in pods])

    wait("the application's mount", waits_for_secret, timeout=TIMEOUT, show=cluster.describe)
    cluster.patch({"hibernate": False})
    cluster.wait_ready(timeout=TIMEOUT)
    application.sql(NOTES)
    wait_shipped(cluster)
    query = {"name": "notes", "sql": "SELECT count(*) FROM notes", "expect": "2"}
    schedule["spec"]["drill"] = {"cron": "0 5 * * 0", "queries": [query], "storage": {"size": "300Mi"}}
    kubectl.apply(schedule, namespace=namespace)
    nightly = resource("Backup", "nightly", {"cluster": "notes"})
    nightly["metadata"]["labels"] = {SCHEDULE_LABEL: "notes-nightly"}
    assert one_shot(kubectl, nightly, namespace, timeout=TIMEOUT)["status"]["rows"] == 1
    application.sql("INSERT INTO notes VALUES ('in no backup')")
    wait_shipped(cluster)
    last = run_drill(kubectl, namespace, "notes-nightly")["status"]["lastDrill"]
    assert (last["result"], last.get("queries")) == ("Passed", 1), last
