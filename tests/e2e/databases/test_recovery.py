"""Recovery from a wrong scheduled job and from a dropped database."""

import json
import time
from datetime import UTC, datetime

import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from matriarch.decide.health.cluster import assess_cluster
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.inside import PodShell, wait_archived

pytestmark = pytest.mark.timeout(1500)

BUCKET = "e2e-database-recovery"
TIMEOUT = 400.0  # seconds for each step, on a busy machine
NOW = "SELECT to_json(clock_timestamp()) #>> '{}'"
TICKS = "SELECT count(*) FROM tick"
PRODUCTS = "SELECT count(*) FROM product"


@pytest.fixture
def cluster(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=keys), namespace=namespace)
    backup = {"stores": [s3_store("offsite", BUCKET, server.endpoint, "s3")], "walArchive": {"store": "offsite"}}
    cluster = Cluster(kubectl, namespace, "orders")
    cluster.apply(instances=1, backup=backup, deletionPolicy="Delete")
    cluster.wait_ready(timeout=TIMEOUT)
    return cluster


def sql(cluster, statement, database="app"):
    return PodShell(cluster, cluster.primary).sql(statement, database)


def declare(cluster, name, **spec):
    cluster.kubectl.apply(resource("Database", name, {"cluster": cluster.name, **spec}), namespace=cluster.namespace)
    wait_for_reason(cluster, name, "Applied")


def wait_for_reason(cluster, name, reason):
    def ready():
        return condition(cluster.kubectl.require("mdb", name, cluster.namespace), "Ready")

    wait(f"{reason} of {name}", lambda: ready().get("reason") == reason, timeout=TIMEOUT, show=lambda: str(ready()))


def back_up(cluster, name, method):
    backup = resource("Backup", name, {"cluster": cluster.name, "method": method})
    one_shot(cluster.kubectl, backup, cluster.namespace, timeout=TIMEOUT)


def restore(cluster, name, backup, into="orders", tick=None, **spec):
    spec = {"source": {"backup": {"name": backup}}, "target": {"cluster": into}, **spec}
    one_shot(cluster.kubectl, resource("Restore", name, spec), cluster.namespace, timeout=TIMEOUT, tick=tick)


def problems(cluster):
    return {problem.type: problem for problem in assess_cluster(cluster.get(), datetime.now(UTC)).problems}


def wait_for_tick(cluster):
    before = sql(cluster, TICKS)
    wait("a run of the job", lambda: sql(cluster, TICKS) != before, timeout=TIMEOUT, poll=1)


def test_jobs_are_held_in_a_copy_and_during_a_restore_in_place(cluster):
    declare(cluster, "app", extensions=[{"name": "pg_cron"}], initSql="CREATE TABLE tick ()")
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("SELECT cron.schedule('tick', '1 seconds', 'INSERT INTO tick DEFAULT VALUES')")
    wait_for_tick(cluster)
    back_up(cluster, "base", "physical")

    restore(cluster, "copy", "base", into="copy")
    copy = Cluster(cluster.kubectl, cluster.namespace, "copy")
    restored = sql(copy, TICKS)
    time.sleep(5)
    assert sql(copy, TICKS) == restored
    copy.patch(json.loads(problems(copy)["ScheduledJobsHeld"].message.split("'")[1])["spec"])
    wait_for_tick(copy)
    assert "ScheduledJobsHeld" not in problems(copy)

    seen = set()

    def observe(_elapsed):
        step = cluster.kubectl.require("rst", "back", cluster.namespace).get("status", {}).get("step")
        if step == "safety-backup" and not seen:
            seen.add(sql(cluster, "SHOW cron.launch_active_jobs", "postgres"))

    back_up(cluster, "dump", "logical")
    restore(cluster, "back", "dump", tick=observe, inPlace={"confirm": "orders"})
    assert seen == {"off"}
    wait_for_tick(cluster)


def test_a_dropped_database_stalls_until_it_is_restored(cluster):
    def drop():
        sql(cluster, "DROP DATABASE catalog WITH (FORCE)")
        wait_for_reason(cluster, "catalog", "DatabaseMissing")
        problem = wait("the cluster's problem", lambda: problems(cluster).get("DatabasesPresent"), timeout=TIMEOUT)
        assert problem.severity == "critical"

    declare(cluster, "catalog", initSql="CREATE TABLE product AS SELECT generate_series(1, 70) id")
    back_up(cluster, "base", "physical")
    back_up(cluster, "dump", "logical")
    drop()
    restore(cluster, "alone", "dump", database="catalog", inPlace={"confirm": "orders/catalog"})
    wait_for_reason(cluster, "catalog", "Applied")

    sql(cluster, "INSERT INTO product VALUES (71)", "catalog")
    before_drop = sql(cluster, NOW)
    declare(cluster, "later")
    drop()
    wait_archived(cluster)
    restore(cluster, "whole", "base", recoveryTarget={"time": before_drop}, inPlace={"confirm": "orders"})
    wait_for_reason(cluster, "catalog", "Applied")
    assert sql(cluster, PRODUCTS, "catalog") == "71"
    later = "SELECT datname FROM pg_database WHERE datname = 'later'"
    wait("the database from after the target", lambda: sql(cluster, later), timeout=TIMEOUT, poll=2)
    wait("the end of the problem", lambda: "DatabasesPresent" not in problems(cluster), timeout=TIMEOUT, poll=2)
