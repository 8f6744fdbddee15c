"""The Migration resource on a real cluster, with real Jobs, backups and restores."""

import gzip
import os
import subprocess
import sys
import time

import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import resource
from dev.containers import images
from tests.e2e.migration_resource.shop import TIMEOUT, step_names
from tests.e2e.operations import idle_deployment

pytestmark = pytest.mark.beside

CREATE = "CREATE TABLE item (id integer PRIMARY KEY, name text, legacy text);"


@pytest.fixture(scope="module")
def application_image(kube_cluster, tmp_path_factory):
    """An image with psql, Python and one Prisma migration."""
    file = tmp_path_factory.mktemp("image") / "Containerfile"
    file.write_text(
        f"FROM {images.build(images.RECIPES['postgres']).name} AS image\nUSER 0\nWORKDIR /app\n"
        f"RUN mkdir -p prisma/migrations/001_init && echo '{CREATE}' > prisma/migrations/001_init/migration.sql\n"
    )
    return kube_cluster.load(images.build_file("shop", file))


@pytest.mark.core
def test_a_migration_is_backed_up_rehearsed_and_deployed(make_shop):
    shop = make_shop(instances=1)
    files = {"001_init": CREATE + "INSERT INTO item VALUES (1, 'a', 'x'), (2, 'b', 'y');"}
    shop.deploy("UpToDate", files, backup={"enabled": False})

    files["002_drop"] = "ALTER TABLE item DROP COLUMN legacy;"
    status = shop.deploy("UpToDate", files, allowDestructive=["002_drop"])

    assert step_names(status) == ["Check", "Backup", "Rehearse", "Deploy"]
    assert shop.columns() == {"id", "name"}
    assert status["history"] == {"appliedCount": 2, "latest": "002_drop", "pendingCount": 0}
    assert "Destructive" in {finding["kind"] for finding in status["findings"]}
    (rehearsed,) = status["rehearsal"]
    assert (rehearsed["lock"], rehearsed["lost"]) == ("AccessExclusiveLock on item", ["column item.legacy (2 rows)"])
    assert has_condition(shop.kubectl.require("backup", status["backup"], shop.namespace), "Complete")
    jobs = shop.kubectl.list("job", shop.namespace, "matriarch.dev/job=rehearse")
    pod = jobs[0]["spec"]["template"]["spec"]
    assert "shop-app" not in str(pod)
    assert "-tls" not in str(pod)


def test_refusals_a_failure_and_its_resolution(make_shop, application_image, tmp_path):
    shop = make_shop(instances=1)
    no_backup = {"backup": {"enabled": False}}
    shop.deploy("SourceUnreadable", source={"image": {"name": application_image, "path": "/nowhere"}})
    shop.deploy("UpToDate", source={"image": {"name": application_image}}, **no_backup)
    shop.cluster.database().execute("INSERT INTO item VALUES (1, 'same'), (2, 'same')")

    assert shop.deploy("MigrationChanged", {"001_init": "SELECT 1;"})["history"]["changed"] == ["001_init"]
    files = {
        "001_init": f"{CREATE}\n",
        "002_unique": "ALTER TABLE item ADD note text; CREATE UNIQUE INDEX ON item (name);",
    }
    assert step_names(shop.deploy("RehearsalFailed", files, rehearse=True)) == ["Check", "Backup", "Rehearse!"]
    assert shop.cluster.database().value("SELECT count(*) FROM _prisma_migrations") == 1

    assert shop.deploy("MigrationFailed", files, **no_backup)["history"]["failed"] == ["002_unique"]
    assert "note" not in shop.columns()
    events = shop.kubectl.list("event", shop.namespace)
    assert any((e["type"], e["reason"]) == ("Warning", "MigrationFailed") for e in events)
    shop.cluster.database().execute("UPDATE item SET name = id::text")
    number = shop.get()["status"]["run"]["number"]
    shop.annotate("matriarch.dev/resolve=rolled-back/002_unique")
    assert shop.wait_finished("UpToDate", run=number + 1)["resolved"] == "rolled-back/002_unique"
    assert "note" in shop.columns()

    row = "private@example.com"
    shop.cluster.database().execute(f"INSERT INTO item VALUES (3, '{row}')")
    files["003_check"] = "DO $$ BEGIN RAISE 'cannot convert %', (SELECT name FROM item WHERE id = 3); END $$;"
    job = shop.deploy("MigrationFailed", files, **no_backup)["job"]
    wait("the cluster's condition", lambda: condition(shop.cluster.get(), "MigrationsApplied") or None, timeout=TIMEOUT)
    assert row in shop.kubectl.run("logs", f"job/{job}", "-n", shop.namespace)
    assert row not in shop.kubectl.run("get", "dbc,migrations,events,pods", "-n", shop.namespace, "-o", "yaml")
    bundle = tmp_path / "report.tar.gz"
    report = [sys.executable, "-m", "matriarch.cli.main", "report", "shop", "-n", shop.namespace, "--file", bundle]
    subprocess.run(report, env=os.environ | {"KUBECONFIG": str(shop.kubectl.kubeconfig)}, check=True, timeout=120)
    assert row.encode() not in gzip.decompress(bundle.read_bytes())


def test_a_failed_command_is_followed_by_a_restore_while_the_application_is_stopped(make_shop, application_image):
    shop = make_shop(instances=1)
    shop.kubectl.apply(idle_deployment(1), namespace=shop.namespace)
    shop.cluster.wait_ready(timeout=TIMEOUT)
    shop.cluster.database().execute(CREATE + "INSERT INTO item VALUES (1, 'kept', 'x')")
    # The Secret's value reaches only the deploy, which makes the command fail there and not in the rehearsal.
    script = """psql "$DATABASE_URL" -c 'ALTER TABLE item DROP legacy; SELECT pg_sleep(0.5)' && [ "$MODE" = copy ]"""
    spec = {
        "source": {"image": {"name": application_image}},
        "tool": "command",
        "command": ["sh", "-c", script],
        "env": [{"name": "MODE", "value": "copy", "secretKeyRef": {"name": "s3", "key": "ACCESS_KEY_ID"}}],
        "onFailure": "restore",
        "applicationSelector": {"matchLabels": {"app": "works"}},
    }
    status = shop.deploy("DestructiveMigration", **spec)
    assert status["rehearsal"][0]["lock"] == "AccessExclusiveLock on item"

    shop.apply(**spec, allowDestructive=[application_image])
    shop.wait_until("the restore", lambda found: found["status"]["run"].get("step") == "Restore")
    assert shop.kubectl.require("deployment", "works", shop.namespace)["spec"]["replicas"] == 0
    status = shop.wait_finished("CommandFailed")

    assert step_names(status) == [
        "Check",
        "BaseBackup",
        "Rehearse",
        "StopApplication",
        "Backup",
        "Deploy!",
        "Restore",
        "StartApplication",
    ]
    assert shop.cluster.database().rows("SELECT * FROM item") == [(1, "kept", "x")]
    assert shop.kubectl.require("deployment", "works", shop.namespace)["spec"]["replicas"] == 1


def test_a_backfill_under_row_security_changes_every_row_or_fails(make_shop, application_image):
    shop = make_shop(instances=1)
    policy = {"table": "item", "policies": [{"name": "own", "using": "name = current_setting('app.tenant', true)"}]}
    database = {"cluster": "shop", "extensions": [{"name": "vector"}], "rowSecurity": [policy]}
    shop.kubectl.apply(resource("Database", "app", database), namespace=shop.namespace)
    rows = "INSERT INTO item VALUES (1, 'a', 'x'), (2, 'b', 'y');"
    files = {"001_init": f"CREATE EXTENSION IF NOT EXISTS vector; {CREATE} {rows}"}
    no_backup = {"enabled": False}
    shop.deploy("UpToDate", files, backup=no_backup)
    wait("the policy", lambda: shop.cluster.database().value("SELECT count(*) FROM item") == 0, timeout=TIMEOUT)

    # PostgreSQL validates these constraints on all rows, whatever the policies.
    files["002_fill"] = "ALTER TABLE item ADD note text; UPDATE item SET note = legacy;"
    assert "Rehearse" in step_names(shop.deploy("UpToDate", files))
    shop.cluster.database().execute("ALTER TABLE item ALTER note SET NOT NULL")

    def command(statements):
        script = 'unset PGOPTIONS; psql "$DATABASE_URL" -c "$0"'  # as with a driver that ignores the variable
        source = {"image": {"name": application_image}}
        return {"source": source, "tool": "command", "command": ["sh", "-c", script, statements]}

    fill = "ALTER TABLE item ADD label text; UPDATE item SET label = legacy"
    shop.deploy("CommandFailed", **command(fill), backup=no_backup)
    lifted = f"ALTER TABLE item NO FORCE ROW LEVEL SECURITY; {fill}; ALTER TABLE item FORCE ROW LEVEL SECURITY"
    shop.deploy("CommandSucceeded", **command(lifted))
    shop.cluster.database().execute("ALTER TABLE item ALTER label SET NOT NULL")
    assert shop.cluster.database().value("SELECT count(*) FROM item") == 0
    assert shop.cluster.database().value("SELECT count(*) FROM pg_roles WHERE rolname = 'migration_by_matriarch'") == 0


def test_a_failover_and_a_deleted_job_end_in_a_true_status(make_shop):
    shop = make_shop(instances=3)
    shop.cluster.wait_ready(timeout=TIMEOUT)
    sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"

    def start(files):
        shop.apply(files, backup={"enabled": False})
        wait("the slow migration", lambda: shop.cluster.database().value(sleeping) or None, timeout=TIMEOUT)

    files = {"001_init": CREATE, "002_slow": "ALTER TABLE item ADD a text; SELECT pg_sleep(15);"}
    start(files)
    old = shop.cluster.primary
    shop.kubectl.run("delete", "pod", old, "-n", shop.namespace, "--grace-period=1", "--wait=false")
    status = shop.wait_finished("UpToDate")
    assert shop.cluster.primary != old
    assert status["history"]["appliedCount"] == 2
    assert shop.cluster.database().value("SELECT count(*) FROM _prisma_migrations WHERE finished_at IS NOT NULL") == 2

    start({**files, "003_slow": "ALTER TABLE item ADD b text; SELECT pg_sleep(120);"})
    began = time.monotonic()
    shop.kubectl.delete("job", shop.get()["status"]["job"], shop.namespace)
    status = shop.wait_finished("DeployInterrupted")
    assert time.monotonic() - began < 110, "the server rolled the migration back without finishing its sleep"
    assert step_names(status) == ["Check", "Deploy!", "Inspect"]
    assert status["history"]["pending"] == ["003_slow"]
    assert shop.columns() == {"id", "name", "legacy", "a"}


def test_a_restart_waits_for_a_deploy_and_hibernation_for_queued_backups(make_shop):
    shop = make_shop(instances=2)
    shop.cluster.wait_ready(timeout=TIMEOUT)
    database = shop.cluster.database()
    epoch = shop.cluster.epoch()
    sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"

    def waits_for(kind, name, holder):
        def message():
            return condition(shop.kubectl.require(kind, name, shop.namespace), "Waiting").get("message", "")

        wait(f"{name} to wait for {holder}", lambda: holder in message() or None, timeout=120, show=message)

    until_released = "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM item) LOOP PERFORM pg_sleep(0.5); END LOOP; END $$;"
    shop.apply(
        {"001_init": CREATE, "002_slow": until_released, "003_index": "CREATE INDEX CONCURRENTLY ON item (name);"}
    )
    wait("the slow migration", lambda: database.value(sleeping) or None, timeout=TIMEOUT)
    shop.cluster.patch({"parameters": {"max_connections": 150}})
    shop.kubectl.apply(resource("Backup", "later", {"cluster": "shop"}), namespace=shop.namespace)
    waits_for("databasecluster", "shop", "Migration shop")
    waits_for("backup", "later", "Migration shop")
    time.sleep(10)  # several reconciles
    assert [instance["pendingRestart"] for instance in shop.cluster.status()["instanceStatuses"]] == [True, True]
    assert shop.cluster.epoch() == epoch

    database.execute("INSERT INTO item VALUES (1)")
    assert "invalidIndexes" not in shop.wait_finished("UpToDate")
    shop.cluster.wait_ready(timeout=TIMEOUT)
    assert database.value("SHOW max_connections") == "150"

    shop.kubectl.apply(resource("Backup", "last", {"cluster": "shop"}), namespace=shop.namespace)
    shop.cluster.patch({"hibernate": True})
    wait("hibernation", lambda: has_condition(shop.cluster.get(), "Hibernated") or None, timeout=TIMEOUT)
    assert [has_condition(backup, "Complete") for backup in shop.kubectl.list("backup", shop.namespace)] == [True] * 3


def test_sqlite_is_rehearsed_and_restored_too(make_shop, application_image):
    shop = make_shop(engine="sqlite")
    shop.kubectl.apply(idle_deployment(1), namespace=shop.namespace)
    safeguards = {"onFailure": "restore", "applicationSelector": {"matchLabels": {"app": "works"}}}
    files = {"001_init": CREATE + "INSERT INTO item VALUES (1, 'same', 'x'), (2, 'same', 'y');"}
    shop.deploy("UpToDate", files, rehearse=True)

    files |= {"002_note": "ALTER TABLE item ADD note text;", "003_unique": "CREATE UNIQUE INDEX u ON item (name);"}
    status = shop.deploy("MigrationFailed", files, **safeguards)
    assert "Rehearse" not in step_names(status)  # Both files only add to the schema.
    assert step_names(status)[3:] == ["Deploy!", "Restore", "StartApplication", "Inspect"]
    assert (status["history"]["pending"], status["history"].get("failed")) == (["002_note", "003_unique"], None)

    code = (
        "import os, sqlite3; db = sqlite3.connect(os.environ['DATABASE_URL'], uri=True);"
        "assert db.execute('SELECT * FROM item').fetchall() == [(1, 'same', 'x'), (2, 'same', 'y')];"
        "db.execute('ALTER TABLE item ADD note text')"
    )
    command = {"tool": "command", "command": ["python", "-c", code]}
    shop.deploy("CommandSucceeded", source={"image": {"name": application_image}}, rehearse=True, **command)


def test_a_physical_backup_is_incremental_after_the_stop_and_restores_the_last_write(make_shop):
    shop = make_shop(instances=1)
    shop.kubectl.apply(idle_deployment(1), namespace=shop.namespace)
    files = {"001_init": CREATE + "INSERT INTO item VALUES (1, 'same');"}
    shop.deploy("UpToDate", files, backup={"enabled": False})

    files |= {"002_note": "ALTER TABLE item ADD note text;", "003_unique": "CREATE UNIQUE INDEX ON item (name);"}
    safeguards = {"onFailure": "restore", "applicationSelector": {"matchLabels": {"app": "works"}}}
    shop.apply(files, backup={"method": "physical"}, rehearse=True, **safeguards)
    shop.wait_until("the rehearsal", lambda found: "Rehearse" in step_names(found["status"]))
    shop.cluster.database().execute("INSERT INTO item VALUES (2, 'same')")  # The copy lacks this duplicate.
    status = shop.wait_finished("MigrationFailed")

    assert step_names(status)[1:8] == [
        "BaseBackup",
        "Rehearse",
        "CatchUp",
        "StopApplication",
        "Backup",
        "Deploy!",
        "Restore",
    ]
    assert (
        shop.kubectl.require("backup", status["backup"], shop.namespace)["status"]["physical"]["type"] == "incremental"
    )
    assert shop.cluster.database().rows("SELECT * FROM item ORDER BY id") == [(1, "same", None), (2, "same", None)]
    assert status["history"]["pending"] == ["002_note", "003_unique"]


def test_another_database_is_migrated_as_its_owner_and_restored_alone(make_shop):
    shop = make_shop(instances=1)
    role = resource("DatabaseRole", "author", {"cluster": "shop", "name": "author", "login": False})
    database = resource("Database", "preview", {"cluster": "shop", "name": "pr-7", "owner": "author"})
    for manifest in (idle_deployment(1), role, database):
        shop.kubectl.apply(manifest, namespace=shop.namespace)
    identity = "DO $$ BEGIN ASSERT current_user = 'author' AND current_database() = 'pr-7'; END $$;"
    files = {"001_init": CREATE + identity}
    shop.deploy("UpToDate", files, database="pr-7", rehearse=True)

    files |= {"002_note": "ALTER TABLE item ADD note text;", "003_fail": "SELECT pg_sleep(3); SELECT 1 / 0;"}
    safeguards = {"onFailure": "restore", "applicationSelector": {"matchLabels": {"app": "works"}}}
    shop.apply(files, database="pr-7", rehearse=False, **safeguards)  # The deploy itself must fail.
    shop.wait_until("the deploy", lambda found: found["status"]["run"].get("step") == "Deploy")
    shop.cluster.database().execute("CREATE TABLE later ()")
    status = shop.wait_finished("MigrationFailed")

    assert status["history"]["pending"] == ["002_note", "003_fail"]
    assert shop.cluster.database().rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public'") == [("later",)]
    assert shop.cluster.database().value("SELECT to_regrole('migration_by_matriarch')") is None
