"""Every surface gives one answer about a cluster, and a Restore proves that answer.

`tests/health/` has the same test without Kubernetes. The states of one engine follow each other on one cluster.
"""

from __future__ import annotations

import base64
import contextlib
import os
import tempfile
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from dev.clients import dashboard
from dev.clients.kubectl import wait
from dev.clients.product import Cluster, resource, s3_store
from dev.clusters.ownership import own_namespace
from matriarch.decide.health.cluster import assess_cluster
from tests.e2e.inside import PodShell, wait_archived
from tests.e2e.operations import run_drill
from tests.e2e.sqlite_cluster.application import Application, matriarch, run_to_completion
from tests.health.surfaces import Expected, Surfaces, faulty, problems_of, sound
from tests.monitoring.engine import alerting_rules
from tests.monitoring.prometheus import run_prometheus, scrape_job

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

BUCKET = "e2e-health"
TIMEOUT = 300


class Database:
    """A cluster with a schedule, and a record of when each of its rows was written."""

    def __init__(self, engine, kubectl, server):
        self.is_sqlite = engine == "sqlite"
        self.kubectl = kubectl
        self.server = server
        self.namespace = own_namespace(kubectl, f"health-{uuid.uuid4().hex[:6]}", empty=True)
        self.cluster = Cluster(kubectl, self.namespace, "shop")
        self.written = []
        self.key = base64.b64encode(os.urandom(32)).decode()

    def create(self):
        self.server.make_bucket(BUCKET)
        self.set_credentials("s3", self.server.secret_key)
        self.set_secret("key", key=self.key)
        self.store = s3_store("main", BUCKET, self.server.endpoint, "s3", self.namespace)
        self.store["encryption"] = {"keySecret": {"name": "key"}}
        backup = {"stores": [self.store]}
        if self.is_sqlite:
            only_backups = backup | {"walArchive": {"enabled": False}}
            spec = {"engine": "sqlite", "storage": {"size": "300Mi"}, "backup": only_backups}
            self.apply("DatabaseCluster", "shop", spec)
        else:
            self.cluster.apply(instances=1, backup=backup | {"walArchive": {"enabled": True}})
        self.cluster.wait_ready(timeout=TIMEOUT)
        if self.is_sqlite:
            Application(self.cluster).deploy()
        self.sql(self.cluster, "CREATE TABLE note (id integer PRIMARY KEY)")
        self.write()

    def apply(self, kind, name, spec):
        self.kubectl.apply(resource(kind, name, spec), namespace=self.namespace)

    def set_secret(self, name, **values):
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values}
        self.kubectl.apply(secret, namespace=self.namespace)

    def set_credentials(self, name, secret_key):
        self.set_secret(name, ACCESS_KEY_ID=self.server.access_key, SECRET_ACCESS_KEY=secret_key)

    def schedule(self, query):
        drill = {"cron": "0 5 1 7 *", "queries": [{"name": "notes", "sql": query}]}
        method = "logical" if self.is_sqlite else "physical"
        self.apply(
            "BackupSchedule", "yearly", {"cluster": "shop", "cron": "0 2 1 7 *", "method": method, "drill": drill}
        )

    def sql(self, cluster, statement):
        return Application(cluster).sql(statement) if self.is_sqlite else cluster.database().rows(statement)

    def write(self):
        self.sql(self.cluster, f"INSERT INTO note VALUES ({len(self.written)})")
        self.written.append(datetime.now(UTC))
        time.sleep(1)  # The stated time has whole seconds, and must be able to lie after this write.

    def restored_rows(self):
        """Restore the latest data into a new cluster, and count its rows."""
        name = f"copy-{uuid.uuid4().hex[:6]}"
        spec = {"source": {"backup": {"name": self.cluster.status()["backup"]["lastBackup"]}}}
        spec["target"] = {"cluster": name}
        if not self.is_sqlite:
            spec["recoveryTarget"] = {"to": "latest"}
        run_to_completion(self.cluster, "Restore", name, spec)
        copy = Cluster(self.kubectl, self.namespace, name)
        copy.wait_ready(timeout=TIMEOUT)
        if self.is_sqlite:
            Application(copy).deploy()
        ((rows,),) = self.sql(copy, "SELECT count(*) FROM note")
        if self.is_sqlite:
            self.kubectl.delete("deployment", f"{name}-web", self.namespace, "--wait=false")
        self.kubectl.delete("databasecluster", name, self.namespace, "--wait=false")
        return rows

    def wait_for(self, expected):
        def assessment():
            return msgspec.to_builtins(assess_cluster(self.cluster.get(), datetime.now(UTC)))

        def is_reached():
            current = assessment()
            known = (current["recoverableUntil"] is not None, current["restoreProvedAt"] is not None)
            return problems_of(current) == expected.problems and known == (expected.is_recoverable, expected.is_proved)

        wait(f"the state {expected}", is_reached, timeout=TIMEOUT, poll=1, show=lambda: str(assessment()))

    def surfaces(self):
        token = dashboard.create_token(self.cluster, "view")

        def command(name, *options):
            done = matriarch(self.cluster, name, "shop", *options)
            return done.returncode, done.stdout

        def get(route):
            return dashboard.request(self.cluster, token, route)

        return Surfaces(command, get, dashboard.url(self.cluster), token)


@dataclass(frozen=True)
class State:
    produce: Callable[[Database], None]
    expected: Expected


def never_backed_up(database):
    pass


def scheduled(database):
    database.schedule("SELECT count(*) > 0 FROM note")
    database.wait_for(sound())
    database.write()
    if not database.is_sqlite:
        wait_archived(database.cluster)


def drill_failed(database):
    database.schedule("SELECT count(*) > 1000 FROM note")
    run_drill(database.kubectl, database.namespace, "yearly")


def drill_passed(database):
    database.schedule("SELECT count(*) > 0 FROM note")
    run_drill(database.kubectl, database.namespace, "yearly")


def migration_failed_and_index_stopped(database):
    files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "schema"}, "data": {"1_a.sql": "SELECT 1;"}}
    database.kubectl.apply(files, namespace=database.namespace)
    database.apply(
        "Migration", "schema", {"cluster": "shop", "tool": "sql", "source": {"configMap": {"name": "schema"}}}
    )
    target = {"url": "http://127.0.0.1:1", "index": "gone"}
    database.apply("SearchIndex", "gone", {"cluster": "shop", "table": "dropped", "target": target})


def both_deleted_and_secret_renamed(database):
    database.kubectl.delete("migration", "schema", database.namespace)
    database.kubectl.delete("searchindex", "gone", database.namespace)
    secret_renamed(database)


def secret_renamed(database):
    database.set_credentials("s3-renamed", database.server.secret_key)
    database.store["s3"]["credentials"]["secretName"] = "s3-renamed"
    database.cluster.patch({"backup": {"stores": [database.store]}})
    database.kubectl.delete("secret", "s3", database.namespace)
    database.cluster.wait_ready(timeout=TIMEOUT)
    database.write()


def credentials_revoked(database):
    database.set_credentials("s3-renamed", "revoked")


def credentials_back_and_key_deleted(database):
    database.set_credentials("s3-renamed", database.server.secret_key)
    database.kubectl.delete("secret", "key", database.namespace)


def key_replaced(database):
    """The operator takes a new backup by itself."""
    database.write()
    database.set_secret("key", key=base64.b64encode(os.urandom(32)).decode())
    before = database.cluster.status()["backup"].get("lastBackup")
    wait(
        "a backup with the new key",
        lambda: database.cluster.status()["backup"].get("lastBackup") not in (None, before),
        timeout=TIMEOUT,
        poll=1,
    )


def file_damaged(database):
    damage = "cd /var/lib/matriarch/sqlite; rm -f app.db-*; echo not a database > new; chmod 666 new; mv new app.db"
    database.kubectl.delete("deployment", "shop-web", database.namespace, "--cascade=foreground")
    PodShell(database.cluster, "shop-1").run("sh", "-c", damage)


INACCESSIBLE = "BackupHealthy/StoreInaccessible"
KEY_REPLACED = "BackupKeysPresent/KeyReplaced"
STATES = {
    "postgresql": [
        State(never_backed_up, faulty("BackupHealthy/NoBackup", is_recoverable=False)),
        State(scheduled, sound()),
        State(
            migration_failed_and_index_stopped,
            faulty("MigrationsApplied/NotBaselined", "SearchIndexesCurrent/TableMissing", status_code=0),
        ),
        State(both_deleted_and_secret_renamed, sound()),
        State(key_replaced, faulty(KEY_REPLACED)),
    ],
    "sqlite": [
        State(scheduled, sound()),
        State(drill_failed, faulty("Restorable/QueryFailed")),
        State(drill_passed, sound(is_proved=True)),
        State(secret_renamed, sound(is_proved=True)),
        State(credentials_revoked, faulty(INACCESSIBLE, is_recoverable=False, is_proved=True)),
        State(
            credentials_back_and_key_deleted,
            faulty("BackupKeysPresent/KeyGone", INACCESSIBLE, is_recoverable=False, is_proved=True),
        ),
        State(key_replaced, faulty(KEY_REPLACED, is_proved=True)),
        State(file_damaged, faulty("Available/DatabaseCorrupt", KEY_REPLACED, is_proved=True)),
    ],
}


@pytest.fixture(params=list(STATES))
def database(request, kube_cluster, kubectl, operator):
    database = Database(request.param, kubectl, kube_cluster.s3())
    try:
        database.create()
        yield database
    finally:
        kubectl.run("delete", "namespace", database.namespace, "--wait=false")


@contextlib.contextmanager
def scraping(database, operator, artifacts):
    jobs = [
        scrape_job(database.kubectl, "podmonitor.yaml", operator.namespace),
        scrape_job(database.kubectl, "podmonitor-databases.yaml", database.namespace),
    ]
    # The copies of earlier states are being deleted.
    jobs[1]["static_configs"] = [
        target for target in jobs[1]["static_configs"] if target["labels"]["pod"].startswith("shop-")
    ]
    with run_prometheus(Path(tempfile.mkdtemp(prefix="prometheus-", dir=artifacts)), jobs, []) as prometheus:
        targets = sum(len(job["static_configs"]) for job in jobs)
        conditions = f'matriarch_cluster_condition{{namespace="{database.namespace}"}}'
        has_samples = f"{conditions} and on () sum(up) == {targets}"
        wait("the first scrape", lambda: prometheus.query(has_samples), timeout=60, show=prometheus.describe)
        yield prometheus


def matching_alerts(prometheus, database):
    """Return the alerts whose expressions match, even if they would fire only later."""
    return {
        rule.alert
        for rule in alerting_rules()
        for labels in prometheus.query(rule.spec["expr"])
        if (labels.get("namespace"), labels.get("cluster")) == (database.namespace, "shop")
    }


def test_all_surfaces_agree_and_a_restore_keeps_their_promise(database, operator, artifacts):
    surfaces = database.surfaces()
    for state in STATES["sqlite" if database.is_sqlite else "postgresql"]:
        print(f"{datetime.now(UTC):%H:%M:%S} {state.produce.__name__}")
        state.produce(database)
        database.wait_for(state.expected)

        recoverable_until = surfaces.check(state.expected)
        if not state.expected.problems:
            with scraping(database, operator, artifacts) as prometheus:
                assert matching_alerts(prometheus, database) == set()

        if recoverable_until is not None:
            promised = sum(written < recoverable_until for written in database.written)
            assert 0 < promised <= database.restored_rows()
