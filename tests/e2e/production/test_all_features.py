"""A Prisma application with every feature on. Its rows and its tenants' isolation are checked after each step."""

import base64
import hashlib
import os
import uuid
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from dev.applications.prisma_shop import SHOP, PrismaShop
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, s3_store
from tests.e2e.inside import wait_archived
from tests.e2e.migration_resource.shop import Shop, step_names
from tests.e2e.operations import idle_deployment, maintenance_window, run_maintain

pytestmark = pytest.mark.timeout(1800)

BUCKET = "e2e-production"
TIMEOUT = 420
EXTENSIONS = """
    CREATE TABLE embedding AS SELECT '[1,2,3]'::vector AS value;
    SELECT cron.schedule('statistics', '0 3 * * *', 'ANALYZE "Order"');
"""
BACKFILL = """ALTER TABLE "Order" ADD reference text DEFAULT 'new'; UPDATE "Order" SET reference = 'old-' || id;"""
FAILING = {
    "20260104_overwrite": """UPDATE "Order" SET status = 'CANCELLED', reference = NULL;""",
    "20260105_unique": 'CREATE UNIQUE INDEX ON "Order" ("userId");',
}


def core_object(kind, name, **content):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **content}


class Production:
    """The manifests in Git, the namespace that they are applied to, and the rows that the application has written."""

    def __init__(self, kubectl, namespace, s3):
        self.kubectl = kubectl
        self.namespace = namespace
        self.cluster = Cluster(kubectl, namespace, "shop")
        self.migration = Shop(kubectl, namespace, self.cluster)
        self.files = {file.parent.name: file.read_text() for file in SHOP.glob("postgresql/migrations/*/*.sql")}
        self.files["20260102_extensions"] = EXTENSIONS
        self.manifests = [
            core_object(
                "Secret", "s3", stringData={"ACCESS_KEY_ID": s3.access_key, "SECRET_ACCESS_KEY": s3.secret_key}
            ),
            core_object("Secret", "encryption", stringData={"key": base64.b64encode(os.urandom(32)).decode()}),
            *yaml.safe_load_all(Path(__file__).with_name("shop.yaml").read_text()),
            idle_deployment(1),
        ]
        s3.make_bucket(BUCKET)
        self.spec("DatabaseCluster")["backup"]["stores"] = [s3_store("main", BUCKET, s3.endpoint, "s3")]
        self.spec("MaintenanceSchedule")["window"] = maintenance_window(is_open=False)
        self.rows = {}
        self.backfilled = 0

    def spec(self, kind):
        return next(manifest["spec"] for manifest in self.manifests if manifest["kind"] == kind)

    def apply(self, further_files=None):
        data = {f"{name}.sql": text for name, text in (self.files | (further_files or {})).items()}
        name = f"migrations-{uuid.uuid4().hex[:6]}"
        self.spec("Migration")["source"] = {"configMap": {"name": name}}
        self.kubectl.apply(core_object("ConfigMap", name, data=data), *self.manifests, namespace=self.namespace)

    def until(self, kind, name, condition_type):
        def read():
            return self.kubectl.require(kind, name, self.namespace)

        description = f"{condition_type} of {kind} {name}"
        wait(
            description,
            lambda: has_condition(read(), condition_type),
            timeout=TIMEOUT,
            show=lambda: str(read().get("status")),
        )

    def wait_ready(self):
        self.cluster.wait_ready(timeout=TIMEOUT)
        self.until("databasecluster", "shop", "PoolerAvailable")
        self.until("databases", "app", "TablesProtected")
        self.until("databaserole", "owner", "Ready")
        self.until("databaserole", "office", "Ready")

    def connect(self, secret, key):
        uri = self.kubectl.secret(secret, self.namespace)[key]
        return Database(uri, self.kubectl.resolve(uri))

    @property
    def pooled(self):
        return self.connect("shop-app", "pooler-uri")

    @property
    def office(self):
        """A role that sees all tenants."""
        return self.connect("office-credentials", "uri")

    def check(self, step):
        """Check all rows, then write as two tenants, so that the next step has new rows to lose."""
        print(f"{datetime.now(UTC):%T} checking after {step}", flush=True)
        self.wait_ready()
        pooled = self.pooled
        office = self.office
        assert office.value("SELECT value::text FROM embedding") == "[1,2,3]"
        assert prisma(office).dumpdata() == self.rows
        if self.backfilled:
            assert office.value("""SELECT count(*) FROM "Order" WHERE reference = 'old-' || id""") == self.backfilled
        assert pooled.rows("SELECT jobname, active FROM cron.job") == [("statistics", True)]

        visible = {user: prisma(pooled).order_as(user) for user in (1, 2)}
        orders = self.rows["Order"] + [visible[1][-1], visible[2][-1]]
        assert visible == {user: [order for order in orders if order["userId"] == user] for user in visible}
        self.rows = prisma(office).dumpdata()
        assert self.rows["Order"] == orders

        pooled.execute("SET app.user_id = '1'")
        assert pooled.rows('SELECT 1 FROM "Order" UNION ALL SELECT 1 FROM "Session"') == []

        logged = (
            "SELECT (new_values->>'id')::int FROM audit.audit_log WHERE action = 'INSERT' AND new_values ? 'status'"
        )
        assert {order["id"] for order in orders} <= {row[0] for row in pooled.rows(logged)}
        password_hash = hashlib.sha256(b"password0").hexdigest()
        assert pooled.rows("SELECT 1 FROM audit.audit_log l WHERE l::text ~ $1", password_hash) == []


def prisma(database):
    """Return the Prisma client. It runs outside the cluster's DNS, so it connects to the Service's address."""
    ((host, address),) = database.names.items()
    return PrismaShop(urlsplit(database.uri.replace(host, address))._replace(query="sslmode=no-verify").geturl())


def first_commit(shop):
    shop.apply()
    shop.migration.wait_finished("UpToDate")
    shop.wait_ready()
    prisma(shop.office).populate()
    shop.rows = prisma(shop.office).dumpdata()


def rotation_and_cleanup(shop):
    password = shop.cluster.credentials()["password"]
    shop.kubectl.run("annotate", "-n", shop.namespace, "databaserole/owner", "matriarch.dev/rotate=1")
    wait("a new password", lambda: shop.cluster.credentials()["password"] != password, timeout=TIMEOUT)
    assert run_maintain(shop.cluster, "--task", "cleanup")["gains"] == {"rowsDeleted": 12}
    shop.rows["Session"] = [row for row in shop.rows["Session"] if row["token"].startswith("live")]


def backup_and_drill(shop):
    def schedule():
        return shop.kubectl.require("backupschedule", "shop", shop.namespace)["status"]

    shop.kubectl.patch("backupschedule", "shop", shop.namespace, {"spec": {"cron": "* * * * *"}})
    wait("a scheduled backup", lambda: schedule().get("lastSuccess"), timeout=TIMEOUT, show=lambda: str(schedule()))
    shop.kubectl.patch("backupschedule", "shop", shop.namespace, {"spec": shop.spec("BackupSchedule")})
    shop.kubectl.run("annotate", "-n", shop.namespace, "backupschedule/shop", "matriarch.dev/drill=1")
    shop.until("backupschedule", "shop", "Restorable")


def backfill(shop):
    shop.files["20260103_backfill"] = BACKFILL
    shop.apply()
    assert "Rehearse" in step_names(shop.migration.wait_finished("UpToDate"))
    shop.backfilled = len(shop.rows["Order"])


def failed_deploy(shop):
    shop.spec("Migration")["rehearse"] = False  # A rehearsal would stop this deploy before it does harm.
    shop.apply(FAILING)
    assert {"Deploy!", "Restore", "StartApplication"} <= set(
        step_names(shop.migration.wait_finished("MigrationFailed"))
    )
    shop.spec("Migration")["rehearse"] = True
    shop.apply()
    shop.migration.wait_finished("UpToDate")


def failover(shop):
    former = shop.cluster.primary
    shop.kubectl.delete("pod", former, shop.namespace, "--wait=false", "--grace-period=1")
    wait("another primary", lambda: shop.cluster.status().get("primary") not in (None, former), timeout=TIMEOUT)


def loss_of_the_namespace(shop):
    wait_archived(shop.cluster, timeout=TIMEOUT, poll=2)
    shop.kubectl.delete("namespace", shop.namespace, timeout=TIMEOUT)
    shop.kubectl.run("create", "namespace", shop.namespace)
    shop.apply()
    assert "Deploy" not in step_names(shop.migration.wait_finished("UpToDate"))


def test_rows_and_tenant_isolation_survive_every_step(kube_cluster, kubectl, namespace):
    shop = Production(kubectl, namespace, kube_cluster.s3())
    for step in (
        first_commit,
        rotation_and_cleanup,
        backup_and_drill,
        backfill,
        failed_deploy,
        failover,
        loss_of_the_namespace,
    ):
        step(shop)
        shop.check(step.__name__)
