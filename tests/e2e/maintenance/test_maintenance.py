"""A MaintenanceSchedule and `matriarch maintain` on one PostgreSQL and one SQLite cluster, with real Jobs."""

import json
import re
import subprocess
import sys

import asyncpg
import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, resource
from tests.e2e.operations import maintenance_window, run_maintain

pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]

CLEANUP = [{"table": "Session", "column": "expires"}]
POSTGRES_SESSIONS = """
    CREATE TABLE "Session" (id int PRIMARY KEY, expires timestamp(3));
    INSERT INTO "Session" SELECT i, now() + (i - 1200.5) * interval '1 day' FROM generate_series(1, 1210) i;
    CREATE TABLE deleted_by (name text);
    CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN RESET ROLE; INSERT INTO deleted_by VALUES (current_user); RETURN NULL; END';
    CREATE TRIGGER remember AFTER DELETE ON "Session" EXECUTE FUNCTION remember();
"""
TENANTS_AND_LOG = """
    CREATE TABLE purchase (session int REFERENCES "Session");
    INSERT INTO purchase VALUES (7);
    ALTER TABLE "Session" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON "Session" USING (id::text = current_setting('app.tenant', true));
    CREATE TABLE log AS SELECT 1700000000 AS at;
"""
SQLITE_SESSIONS = """
    CREATE TABLE Session (id TEXT PRIMARY KEY, expires DATETIME);
    INSERT INTO Session VALUES ('a', 1700000000000), ('b', '2024-01-01T00:00:00.000+00:00'), ('c', 4000000000000)
"""
# Runs in its own process, because asyncpg leaves the socket of a refused TLS login open.
LOGIN = "import asyncio, asyncpg, sys; asyncio.run(asyncpg.connect(sys.argv[1]))"
QUERY = (
    "import apsw, json, sys; "
    "print(json.dumps(apsw.Connection('/var/lib/matriarch/sqlite/app.db').execute(sys.argv[1]).fetchall()))"
)


def apply_schedule(cluster, **spec):
    manifest = resource("MaintenanceSchedule", cluster.name, {"cluster": cluster.name, "cleanup": CLEANUP, **spec})
    cluster.kubectl.apply(manifest, namespace=cluster.namespace)


def scheduled_report(cluster):
    """Wait for the run of the open window, and return its tasks by name."""

    def read():
        return cluster.kubectl.require("maintenanceschedule", cluster.name, cluster.namespace).get("status", {})

    status = wait("the scheduled run", lambda: s if (s := read()).get("lastWindow") else None, timeout=180, show=read)
    data = cluster.kubectl.require("configmap", status["reports"][0]["configMap"], cluster.namespace)["data"]
    print(data["report.txt"])
    return {task["name"]: task for task in json.loads(data["report.json"])["tasks"]}


def test_postgresql_waits_for_the_window_and_then_restarts_and_cleans_up(kubectl, namespace):
    shop = Cluster(kubectl, namespace, "shop")
    shop.apply(instances=1)
    shop.wait_ready()
    shop.database().execute(POSTGRES_SESSIONS)
    apply_schedule(shop, window=maintenance_window(is_open=False), holdRestarts=True)
    shop.patch({"parameters": {"max_connections": "77"}})
    wait("the pending restart", lambda: shop.status().get("pendingRestart"), timeout=120, show=shop.describe)
    shop.wait_ready()

    dry_run = run_maintain(shop, "--task", "cleanup", "--dry-run")
    assert (dry_run["result"], dry_run["gains"]) == ("Clean", {})
    assert shop.database().value('SELECT count(*) FROM "Session"') == 1210
    assert shop.database().value("SHOW max_connections") != "77"

    apply_schedule(shop, window=maintenance_window(is_open=True), holdRestarts=True)
    tasks = scheduled_report(shop)
    assert [name for name, task in tasks.items() if task["outcome"] not in ("done", "skipped")] == []
    assert tasks["cleanup"]["gains"] == {"rowsDeleted": 1200}
    assert "NetworkPolicy" in json.dumps(tasks["security-audit"]["findings"])
    assert shop.database().rows("SELECT DISTINCT name FROM deleted_by") == [("app",)]
    assert shop.database().value("SHOW max_connections") == "77"
    for kind in ("secret", "role", "rolebinding"):
        assert kubectl.list(kind, namespace, "matriarch.dev/job=maintain") == []
    found = kubectl.require("maintenanceschedule", "shop", namespace)
    assert condition(found, "Maintained")["reason"] == "NeedsAttention"

    kubectl.run("delete", "maintenanceschedule", "shop", "-n", namespace)
    shop.database().execute('DROP TABLE "Session", deleted_by; DROP FUNCTION remember')
    check_that_a_suspended_run_reports_its_work_and_continues(shop)


def check_that_a_suspended_run_reports_its_work_and_continues(shop):
    def remaining():
        return shop.database().value('SELECT count(*) FROM "Session"')

    def reports():
        return shop.kubectl.require("maintenanceschedule", "shop", shop.namespace)["status"].get("reports")

    shop.database().execute(POSTGRES_SESSIONS.replace("BEGIN", "BEGIN PERFORM pg_sleep(0.1);"))
    spec = {"window": maintenance_window(is_open=True)}
    apply_schedule(shop, **spec, batchSize=1)
    wait("the first deletes", lambda: remaining() < 1208 or None, timeout=180, show=shop.describe)
    apply_schedule(shop, **spec, suspend=True)
    assert wait("the report", reports, timeout=120)[0]["result"] == "Unfinished"
    deleted = run_maintain(shop, "--last")["gains"]["rowsDeleted"]
    assert deleted <= 1210 - remaining() <= deleted + 1  # The stop can come between a commit and its reply.

    apply_schedule(shop, **spec)
    assert scheduled_report(shop)["cleanup"]["outcome"] == "done"
    assert remaining() == 10


def test_a_clean_up_sees_all_tenants_and_keeps_a_log_without_an_age(kubectl, namespace):
    shop = Cluster(kubectl, namespace, "shop")
    shop.apply(instances=1)
    shop.wait_ready()
    shop.database().execute(POSTGRES_SESSIONS + TENANTS_AND_LOG)
    log = {"table": "log", "column": "at", "unit": "seconds"}
    apply_schedule(shop, suspend=True, cleanup=[*CLEANUP, log, {**log, "olderThanDays": 0, "task": "old-data"}])

    (task,) = run_maintain(shop, "--task", "cleanup")["tasks"]
    assert (task["outcome"], task["gains"]) == ("failed", {"rowsDeleted": 1199}), task
    assert {finding["id"] for finding in task["findings"]} == {"cleanup-blocked", "cleanup-no-age"}
    assert shop.database().value('SELECT count(*) FROM "Session"') == 0  # The policy hides the other 11.
    assert shop.database().rows("SELECT DISTINCT name FROM deleted_by") == [("matriarch_as_cleanup",)]
    assert shop.database().value("SELECT count(*) FROM pg_roles WHERE rolname = 'matriarch_as_cleanup'") == 0
    assert run_maintain(shop, "--task", "old-data")["gains"] == {"rowsDeleted": 1}


def test_the_log_reviews_cover_all_instances_and_the_pooler(kubectl, namespace):
    shop = Cluster(kubectl, namespace, "shop")
    shop.apply(instances=2, pooler={"instances": 1})
    shop.wait_ready()
    poolers = [pod["metadata"]["name"] for pod in kubectl.list("pod", namespace, "matriarch.dev/pooler-of=shop")]
    for statement in ("DO $$ BEGIN RAISE 'card hunter2'; END $$", "TABLE pg_authid"):
        with pytest.raises(asyncpg.PostgresError):
            shop.database().execute(statement)
    for pod in ("shop-1", "shop-2", poolers[0]):
        address = kubectl.require("pod", pod, namespace)["status"]["podIP"]
        url = f"postgresql://hunter2:x@{address}/app?sslmode=require"
        login = subprocess.run([sys.executable, "-c", LOGIN, url], capture_output=True, timeout=60, check=False)
        assert b"asyncpg.exceptions." in login.stderr

    report = run_maintain(shop, "--task", "error-log,security-review")
    print(json.dumps(report, indent=1))
    security, errors = ("\n".join(task["lines"]) for task in report["tasks"])
    assert "hunter2" not in json.dumps(report)
    assert "log-not-read" not in json.dumps(report)
    assert re.search(r"^1 x P0001.* role app,", errors, re.M)
    assert re.search(r"^1 x 42501.* role app,", security, re.M)
    assert "P0001" not in security
    assert all(re.search(f"x 28P01.* {pod},", security) for pod in ("shop-1", "shop-2", poolers[0]))


def test_sqlite_is_maintained_on_request_and_by_its_schedule_with_a_drill(kubectl, namespace):
    def sql(statement):
        return json.loads(kubectl.run("exec", "notes-1", "-n", namespace, "--", "python", "-c", QUERY, statement))

    backup = {"stores": [{"name": "main", "local": {"size": "100Mi"}}]}
    spec = {"engine": "sqlite", "storage": {"size": "300Mi"}, "backup": backup}
    kubectl.apply(resource("DatabaseCluster", "notes", spec), namespace=namespace)
    notes = Cluster(kubectl, namespace, "notes")
    notes.wait_ready()
    sql(SQLITE_SESSIONS)
    backups = {"cluster": "notes", "cron": "* * * * *"}
    kubectl.apply(resource("BackupSchedule", "notes", backups), namespace=namespace)

    def outcome():
        return run_maintain(notes, "--task", "performance")["tasks"][0]["outcome"]

    # The Pod is ready before its monitor has started and taken a sample.
    wait("a review of the first sample", lambda: outcome() == "done", timeout=60, show=outcome)
    assert kubectl.list("maintenanceschedule", namespace) == []

    def backed_up():
        return kubectl.require("backupschedule", "notes", namespace).get("status", {}).get("lastSuccess")

    wait("the first backup", backed_up, timeout=180, show=notes.describe)
    kubectl.apply(resource("BackupSchedule", "notes", {**backups, "suspend": True}), namespace=namespace)
    apply_schedule(notes, window=maintenance_window(is_open=True))
    tasks = scheduled_report(notes)
    assert [name for name, task in tasks.items() if task["outcome"] not in ("done", "skipped")] == []
    assert sql("SELECT id FROM Session") == [["c"]]
    assert (tasks["restore-drill"]["outcome"], tasks["restore-drill"]["findings"]) == ("done", [])
    assert kubectl.require("backupschedule", "notes", namespace)["status"]["lastDrill"]["result"] == "Passed"
    assert run_maintain(notes, "--last")["gains"]["rowsDeleted"] == 2
