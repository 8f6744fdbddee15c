"""The data and the operations that `large_database` measures. Each operation returns when a user would see it done."""

from __future__ import annotations

import random
import time

from dev.clients.kubectl import Object, has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource
from dev.host import DevError
from dev.kubebox.node import PAUSE

TIMEOUT = 1800
SCHEDULE = "files"
APPLICATION = "shop"
FIRST_MIGRATION = {"001_setting.sql": "CREATE TABLE setting (name text PRIMARY KEY);"}

TABLE_MEGABYTES = 100
TABLE_ROWS = 95_500
REWRITTEN_ROWS = 500
# A row has 896 hexadecimal digits, of which the second half repeats the first. It compresses to about a quarter.
FIRST_TABLE = f"""
    CREATE TABLE t0 AS
    SELECT id, repeat((SELECT string_agg(md5(id || '.' || part), '') FROM generate_series(1, 14) part), 2) AS body
    FROM generate_series(1, {TABLE_ROWS}) id
"""


def load_tables(database: Database, megabytes: int) -> int:
    """Fill the database with equal tables, and return their number."""
    tables = max(2, megabytes // TABLE_MEGABYTES)
    for number in range(tables):
        create = f"CREATE TABLE t{number} AS TABLE t0" if number else FIRST_TABLE
        database.execute(f"{create}; ALTER TABLE t{number} ADD PRIMARY KEY (id)", timeout=TIMEOUT)
        # Otherwise autovacuum would rewrite every page of the table in the middle of a measurement.
        database.execute(f"VACUUM (ANALYZE) t{number}", timeout=TIMEOUT)
    return tables


def rewrite_rows(database: Database) -> None:
    first = random.randrange(TABLE_ROWS - REWRITTEN_ROWS)
    database.value("UPDATE t0 SET body = reverse(body) WHERE id > $1 AND id <= $2", first, first + REWRITTEN_ROWS)


def clone(cluster: Cluster) -> None:
    cluster.patch({"instances": 2})
    cluster.wait_ready(timeout=TIMEOUT)


def back_up(cluster: Cluster) -> None:
    """Switch the WAL archive on, and wait for the full backup that a new schedule takes at once."""
    spec = {"cluster": cluster.name, "cron": "@yearly", "method": "physical"}
    cluster.kubectl.apply(resource("BackupSchedule", SCHEDULE, spec), namespace=cluster.namespace)
    cluster.patch({"backup": {"walArchive": {}}})
    _wait_for_schedule(cluster, "lastSuccess")


def drill(cluster: Cluster) -> None:
    request = {"metadata": {"annotations": {"matriarch.dev/drill": "benchmark"}}}
    cluster.kubectl.patch("backupschedule", SCHEDULE, cluster.namespace, request)
    record = _wait_for_schedule(cluster, "lastDrill")
    if record["result"] != "Passed":
        raise DevError(f"the drill failed: {record['message']}")


def _wait_for_schedule(cluster: Cluster, status_field: str) -> Object:
    def status() -> Object:
        return dict(cluster.kubectl.require("backupschedule", SCHEDULE, cluster.namespace).get("status", {}))

    description = f"{status_field} of the schedule"
    record: Object = wait(
        description, lambda: status().get(status_field), timeout=TIMEOUT, poll=1, show=lambda: str(status())
    )
    return record


def restore(cluster: Cluster) -> Cluster:
    """Restore the backup and all archived WAL into a new cluster, and wait for both of its instances."""
    restored = Cluster(cluster.kubectl, cluster.namespace, "restored")
    spec = {
        "source": {"schedule": {"name": SCHEDULE}},
        "target": {"cluster": restored.name},
        "recoveryTarget": {"to": "latest"},
    }
    one_shot(cluster.kubectl, resource("Restore", restored.name, spec), cluster.namespace, timeout=TIMEOUT)
    restored.wait_ready(timeout=TIMEOUT)
    restored.patch({"deletionPolicy": "Delete"})
    return restored


def check_restored(restored: Cluster, tables: int, acknowledged: set[int]) -> None:
    """Raise DevError if a table lacks rows, or if a write that was acknowledged before the backup is missing."""
    database = restored.database()
    for number in range(tables):
        if database.value(f"SELECT count(*) FROM t{number}") != TABLE_ROWS:
            raise DevError(f"the restored table t{number} has the wrong number of rows")
    missing = acknowledged - {key for (key,) in database.rows("SELECT id FROM outage_writes")}
    if missing:
        raise DevError(f"the restored cluster lacks {len(missing)} acknowledged writes")


def start_application(cluster: Cluster) -> None:
    """Start an idle Deployment for the Migration to stop. The clients keep writing meanwhile."""
    labels = {"app": APPLICATION}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "idle", "image": PAUSE}]}}
    deployment = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": APPLICATION, "labels": labels},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": pod},
    }
    cluster.kubectl.apply(deployment, namespace=cluster.namespace)
    cluster.kubectl.run("rollout", "status", "deployment", APPLICATION, "-n", cluster.namespace)


def apply_migration(cluster: Cluster, files: dict[str, str], settings: Object) -> None:
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": APPLICATION}, "data": files}
    spec = {"cluster": cluster.name, "tool": "sql", "source": {"configMap": {"name": APPLICATION}}, **settings}
    cluster.kubectl.apply(config_map, resource("Migration", APPLICATION, spec), namespace=cluster.namespace)


def read_migration(cluster: Cluster) -> Object:
    """Return the Migration, or raise DevError if it has failed."""
    migration = cluster.kubectl.require("migration", APPLICATION, cluster.namespace)
    if has_condition(migration, "Stalled"):
        raise DevError(f"the Migration failed: {migration['status']}")
    return migration


def wait_for_migration(cluster: Cluster) -> None:
    wait("the end of the Migration", lambda: has_condition(read_migration(cluster), "Ready"), timeout=TIMEOUT)


def start_history(cluster: Cluster) -> None:
    """Deploy a first migration to the empty database. One with tables but no history would have to be adopted."""
    apply_migration(cluster, FIRST_MIGRATION, {"backup": {"enabled": False}})
    wait_for_migration(cluster)
    cluster.kubectl.delete("migration", APPLICATION, cluster.namespace)


def migrate(cluster: Cluster) -> float:
    """Add a column after a physical backup, and return the seconds for which the application was scaled to zero."""
    kubectl = cluster.kubectl
    files = {**FIRST_MIGRATION, "002_note.sql": "ALTER TABLE t1 ADD COLUMN note text;"}
    settings = {"backup": {"method": "physical"}, "applicationSelector": {"matchLabels": {"app": APPLICATION}}}
    apply_migration(cluster, files, settings)

    def wait_for_replicas(count: int) -> float:
        def is_scaled() -> bool:
            read_migration(cluster)
            return bool(kubectl.require("deployment", APPLICATION, cluster.namespace)["spec"]["replicas"] == count)

        wait(f"the application with {count} replicas", is_scaled, timeout=TIMEOUT, poll=0.25)
        return time.monotonic()

    stopped = wait_for_replicas(0)
    started = wait_for_replicas(1)
    wait_for_migration(cluster)
    cluster.database().execute("SELECT note FROM t1 LIMIT 1")
    return started - stopped
