"""The sample CronJob, which refreshes a scrubbed staging copy with the command's image."""

from __future__ import annotations

import pytest
import yaml

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster
from dev.containers import images
from dev.host import PROJECT

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

PRODUCTION = """
    CREATE TABLE customers (id int PRIMARY KEY, email text, name text);
    CREATE TABLE sessions (token text);
    INSERT INTO customers VALUES (1, 'first.customer@shop.test', 'First Customer');
    INSERT INTO sessions VALUES ('b81f04c7d2a9');
"""
EMAILS = "SELECT array_agg(email ORDER BY id) FROM customers"


def run_job(kubectl, namespace, name):
    """Start the CronJob now, and return whether it succeeded and its log."""
    kubectl.run("create", "job", name, "--from=cronjob/staging-refresh", "-n", namespace)

    def finished():
        job = kubectl.require("job", name, namespace)
        return job if has_condition(job, "Complete") or has_condition(job, "Failed") else None

    job = wait(f"Job {name}", finished, timeout=240)
    return has_condition(job, "Complete"), kubectl.run("logs", f"job/{name}", "-n", namespace)


def test_the_sample_fills_and_refreshes_a_scrubbed_copy(kube_cluster, kubectl, namespace):
    orders = Cluster(kubectl, namespace, "orders")
    staging = Cluster(kubectl, namespace, "staging")
    for cluster in (orders, staging):
        cluster.apply(instances=1, deletionPolicy="Delete")
    script, cron_job = yaml.safe_load_all((PROJECT / "manifests/samples/staging-refresh.yaml").read_text())
    (container,) = cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    container["image"] = kube_cluster.load(images.build(images.command_recipe("17")))
    cron_job["spec"]["suspend"] = True  # The test may run at the scheduled time.
    for manifest in (script, cron_job):
        kubectl.apply(manifest, namespace=namespace)
    for cluster in (orders, staging):
        cluster.wait_ready(timeout=240)
    orders.database().execute(PRODUCTION)

    succeeded, log = run_job(kubectl, namespace, "first")
    assert succeeded, log
    assert staging.database().value(EMAILS) == ["user1@example.com"]
    assert staging.database().value("SELECT count(*) FROM sessions") == 0

    staging.database().execute("INSERT INTO customers VALUES (9, 'made.in@staging.test', '')")
    orders.database().execute("INSERT INTO customers VALUES (2, 'second.customer@shop.test', 'Second Customer')")
    succeeded, log = run_job(kubectl, namespace, "second")
    assert succeeded, log
    assert staging.database().value(EMAILS) == ["user1@example.com", "user2@example.com"]
    assert orders.database().value(EMAILS) == ["first.customer@shop.test", "second.customer@shop.test"]
    for private in (orders.credentials()["password"], staging.credentials()["password"], "@shop.test"):
        assert private not in log
