"""A SQLite cluster with the sample's application: backups, restores, retention, drills, volume growth and deletion."""

from __future__ import annotations

import pytest

from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster, resource
from tests.e2e.fixtures import Operator
from tests.e2e.logical_backup.caller import BACKUPS, NAME, Caller
from tests.e2e.operations import run_drill
from tests.e2e.sqlite_cluster.application import (
    NOTES,
    TIMEOUT,
    Application,
    bucket,
    create_sqlite_cluster,
    matriarch,
    run_to_completion,
)

__all__ = ["bucket"]


pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]


@pytest.mark.core
def test_an_application_writes_before_and_after_a_restore_in_place(
    kubectl: Kubectl, namespace: str, bucket: Object
) -> None:
    cluster, application = create_sqlite_cluster(kubectl, namespace, bucket)
    application.deploy(runAsGroup=1000)
    application.sql(NOTES)
    backup = run_to_completion(cluster, "Backup", "before", {"cluster": "notes"})["status"]
    assert (backup["tables"], backup["rows"], backup["encrypted"]) == (1, 1, True)
    application.sql("INSERT INTO notes VALUES ('mistake')")

    in_place = {"confirm": "notes", "applicationSelector": {"matchLabels": {"app": "notes"}}}
    spec = {"source": {"backup": {"name": "before"}}, "target": {"cluster": "notes"}, "inPlace": in_place}
    restore = run_to_completion(cluster, "Restore", "undo", spec)["status"]

    assert kubectl.require("backup", restore["safetyBackup"], namespace)["status"]["rows"] == 2
    written = application.sql("INSERT INTO notes VALUES ('second'); SELECT text FROM notes; PRAGMA journal_mode")
    assert written == [["first"], ["second"], ["wal"]]


def test_a_new_cluster_from_a_local_store_grows_and_is_deleted(kubectl: Kubectl, namespace: str) -> None:
    store = {"name": "volume", "local": {"size": "300Mi"}}
    cluster, application = create_sqlite_cluster(kubectl, namespace, store, deletionPolicy="Delete")
    application.deploy(runAsGroup=2000, fsGroup=2000)
    application.sql(NOTES)
    backup = matriarch(cluster, "backup", "notes")
    assert backup.returncode == 0, backup.stderr
    assert matriarch(cluster, "switchover", "notes").returncode != 0

    run_to_completion(
        cluster,
        "Restore",
        "copy",
        {"source": {"backup": {"name": backup.stdout.strip()}}, "target": {"cluster": "copy"}},
    )
    copy = Cluster(kubectl, namespace, "copy")
    copy.wait_ready()
    Application(copy).deploy(runAsGroup=2000, fsGroup=2000)
    assert Application(copy).sql("INSERT INTO notes VALUES ('copied'); SELECT count(*) FROM notes") == [[2]]
    assert application.sql("SELECT count(*) FROM notes") == [[1]]
    status = matriarch(cluster, "status", "notes")
    assert (status.returncode, "SQLite 3." in status.stdout) == (0, True), status.stdout

    copy.patch({"storage": {"size": "600Mi"}})
    wait("a larger volume", lambda: copy.status()["sqlite"]["freeBytes"] > 400 << 20 or None, timeout=TIMEOUT)
    kubectl.delete("deployment", "copy-web", namespace)
    kubectl.delete("databasecluster", "copy", namespace)
    wait("the volume's deletion", lambda: kubectl.get("pvc", "copy-1", namespace) is None or None, timeout=120)
    assert kubectl.get("secret", "copy-app", namespace) is None


def test_a_schedule_expires_old_backups_and_drills_the_newest(kubectl: Kubectl, namespace: str, bucket: Object) -> None:
    cluster, application = create_sqlite_cluster(kubectl, namespace, bucket)
    application.deploy()
    application.sql(NOTES)
    query = {"name": "notes", "sql": "SELECT count(*) FROM notes", "expect": "1"}
    spec = {
        "cluster": "notes",
        "cron": "* * * * *",
        "retention": {"count": 1},
        "drill": {"cron": "0 5 * * 0", "queries": [query]},
    }
    kubectl.apply(resource("BackupSchedule", "often", spec), namespace=namespace)

    def schedule() -> Object:
        status: Object = kubectl.require("backupschedule", "often", namespace)["status"]
        return status

    def expired() -> Object | None:
        retention = schedule().get("retention", {})
        return retention if retention.get("deleted") else None

    assert wait("an expired backup", expired, timeout=TIMEOUT, show=lambda: str(schedule()))["kept"] == 1
    kubectl.patch("backupschedule", "often", namespace, {"spec": {"suspend": True}})
    last = run_drill(kubectl, namespace, "often")["status"]["lastDrill"]
    assert (last["result"], last.get("tables"), last.get("queries")) == ("Passed", 1, 1), last
    wait(
        "an intact store",
        lambda: has_condition(cluster.get(), "StoreIntact") or None,
        timeout=120,
        show=cluster.describe,
    )
    assert has_condition(cluster.get(), "BackupHealthy")


def test_a_wrong_index_that_an_inspection_finds_is_reported_until_reindex(
    kubectl: Kubectl, namespace: str, bucket: Object
) -> None:
    cluster, application = create_sqlite_cluster(kubectl, namespace, bucket)
    application.deploy()
    # The index keeps its number of entries, so the periodic quick check does not notice the change.
    application.sql(f"{NOTES}; CREATE INDEX by_text ON notes (upper(text))")
    redefine = "UPDATE sqlite_schema SET sql = 'CREATE INDEX by_text ON notes (text)' WHERE name = 'by_text'"
    application.sql(f"PRAGMA writable_schema = ON; {redefine}")

    def faults() -> list[str]:
        return [each["reason"] for each in cluster.status()["conditions"] if each["type"] == "DataIntact"]

    assert matriarch(cluster, "inspect", "integrity", "notes").returncode == 1
    wait("the condition", lambda: faults() == ["IndexMismatch"] or None, timeout=120, show=cluster.describe)
    assert has_condition(cluster.get(), "Available")
    application.sql("REINDEX")
    wait("the end of the condition", lambda: faults() == [] or None, timeout=180, show=cluster.describe)


def test_a_damaged_file_is_reported_and_restored(
    kubectl: Kubectl, namespace: str, bucket: Object, operator: Operator
) -> None:
    cluster, application = create_sqlite_cluster(kubectl, namespace, bucket)
    application.deploy()
    application.sql(NOTES)
    kubectl.run("create", "serviceaccount", "app", "-n", namespace)
    account = f"--serviceaccount={namespace}:app"
    kubectl.run("create", "rolebinding", "app", "--clusterrole=edit", account, "-n", namespace)
    caller = Caller(
        kubectl.require("service", NAME, operator.namespace)["spec"]["clusterIP"],
        kubectl.require("configmap", f"{NAME}-ca", operator.namespace)["data"]["ca.crt"],
        kubectl.run("create", "token", "app", "-n", namespace).strip(),
    )
    backup = caller.post_and_wait({"action": "create"})
    assert [b["backupId"] for b in caller.request("GET", f"{BACKUPS}?action=list")[1]["backups"]] == [
        backup["backupId"]
    ]

    kubectl.delete("deployment", "notes-web", namespace, "--cascade=foreground")
    damage = "cd /var/lib/matriarch/sqlite; rm -f app.db-*; echo not a database > new; chmod 666 new; mv new app.db"
    kubectl.run("exec", "notes-1", "-n", namespace, "--", "sh", "-c", damage)
    wait(
        "the report of the damage",
        lambda: condition(cluster.get(), "Available")["reason"] == "DatabaseCorrupt" or None,
        timeout=60,
        show=cluster.describe,
    )

    in_place = {"confirm": "notes", "skipSafetyBackup": True}
    spec = {"source": {"backup": {"name": backup["name"]}}, "target": {"cluster": "notes"}, "inPlace": in_place}
    run_to_completion(cluster, "Restore", "repair", spec)
    assert has_condition(cluster.wait_ready(), "ReplacedDataKept")
    application.deploy()
    assert application.sql("SELECT text FROM notes") == [["first"]]
