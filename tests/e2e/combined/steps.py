"""What happens to the shop. Each step asserts what is special to it, and leaves both sites to `Shop.check`."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from decimal import Decimal

import asyncpg

from dev.clients.kubectl import Object, condition, has_condition, wait
from dev.clients.product import API_VERSION, Cluster, Database, one_shot, resource
from tests.e2e.combined import clients
from tests.e2e.combined.manifests import BUCKET
from tests.e2e.combined.shop import (
    STANDING_BY,
    TIMEOUT,
    Shop,
    check_problems,
    wait_equal,
    wait_replayed,
    wait_rolled_out,
)
from tests.e2e.inside import PodShell, crash_instance
from tests.e2e.migration_resource.shop import step_names
from tests.e2e.operations import run_drill
from tests.e2e.recover.logins import check_logins, login_in
from tests.e2e.recover.sites import Sites, copy_secret

SYNCED_SLOTS = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"
CHURN = """
    INSERT INTO item (name, price) SELECT 'churn', 0 FROM generate_series(1, 3);
    UPDATE item SET price = price - 1 WHERE name = 'churn' AND random() < 0.1;
    DELETE FROM item WHERE name = 'churn' AND random() < 0.02;
"""


def create_sites(shop: Shop) -> None:
    shop.repository.s3.make_bucket(BUCKET)
    shop.apply(shop.primary)
    shop.wait_ready(shop.primary)
    _add_standby(shop)


def _add_standby(shop: Shop) -> None:
    """Create the replica cluster, and then prepare the primary site to follow it."""
    primary = shop.primary.cluster
    standby = shop.standby.cluster
    copy_secret(primary, "orders-replica-tls", standby, "peer")
    shop.apply(shop.standby)
    standby.wait_ready(timeout=TIMEOUT)
    copy_secret(standby, "orders-replica-tls", primary, "peer")
    shop.apply(shop.primary)


def rotate_passwords(shop: Shop) -> None:
    """The former logins stay valid for the rest of the test."""
    cluster = shop.primary.cluster
    secrets = {"app": "orders-app", "worker": "worker-credentials"}
    former = {role: cluster.kubectl.secret(secret, cluster.namespace) for role, secret in secrets.items()}
    shop.repository.rotation += 1
    for site in shop.sites:
        shop.apply(site)
    for role, secret in secrets.items():
        username = former[role]["username"]
        following = f"{role}_login_b" if username.endswith("_a") else f"{role}_login_a"
        shop.logins += [login_in(cluster, secret, following), (username, former[role]["password"])]


def migrate(shop: Shop) -> None:
    """Prices get cents, which the index's integer field cannot hold."""
    cluster = shop.primary.cluster
    shop.repository.migrations["2_cents.sql"] = "ALTER TABLE item ALTER price TYPE numeric(10, 2);"
    for site in shop.sites:
        shop.apply(site)
    shop.wait_ready(shop.primary)
    status = cluster.kubectl.require("migration", "schema", cluster.namespace)["status"]
    assert {"Backup", "Rehearse", "Deploy"} <= set(step_names(status))
    (warning,) = (finding for finding in status["findings"] if finding["kind"] == "SearchIndex")
    assert "items" in warning["message"]
    assert "price" in warning["message"]

    # The warning comes true, and the list of problems has it.
    shop.price += Decimal("0.50")
    shop.sell("inexact")
    shop.wait_indexed()
    assert clients.search_by_price(shop.engine, shop.index, shop.price) == []
    check_problems(cluster, "SearchIndexesCurrent/FieldTypesDiffer")

    shop.repository.index_version += 1
    for site in shop.sites:
        shop.apply(site)


def fail_over(shop: Shop) -> None:
    """The primary crashes under writes. The index continues from the replica's copy of its slot."""
    cluster = shop.primary.cluster
    database = clients.pooled(cluster, "app")
    uri = cluster.credentials()["uri"].replace("orders-rw", "orders-ro")
    replica = Database(uri, cluster.kubectl.resolve(uri))
    before = _worker_state(shop)
    former = cluster.primary

    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(_churn, database, stop)
        try:
            wait("the replica's copy of the slot", lambda: replica.value(SYNCED_SLOTS), timeout=TIMEOUT)
            crash_instance(cluster, former)
            wait("a new primary", lambda: cluster.status().get("primary") not in (None, former), timeout=TIMEOUT)
            wait("the worker's return", lambda: _worker_state(shop)["session"] > before["session"], timeout=TIMEOUT)
        finally:
            stop.set()
    writing.result()

    database.execute(CHURN)
    wait_equal("the search index", lambda: clients.read_index(shop.engine, shop.index), clients.read_table(database))
    assert _worker_state(shop)["copiedRows"] == before["copiedRows"], "the table was copied again"
    database.execute("DELETE FROM item WHERE name = 'churn'")


def _churn(database: Database, stop: threading.Event) -> None:
    while not stop.wait(0.2):
        with suppress(OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
            database.execute(CHURN)


def _worker_state(shop: Shop) -> Object:
    return shop.engine.request("GET", f"/{shop.index}/_mapping")[shop.index]["mappings"]["_meta"]["matriarch"]


def switch_sites(shop: Shop) -> None:
    former = shop.primary.cluster
    promoted = shop.standby.cluster
    earlier_warnings = _warnings(shop)
    command = ("site", "switchover", "-n", promoted.namespace, "--from-namespace", former.namespace)
    report = Sites(former, promoted, former.kubectl.kubeconfig).run(*command, "--service", "db", "--yes")
    assert (report["state"], report["dataLoss"]["seconds"]) == ("Complete", 0)

    shop.primary, shop.standby = shop.standby, shop.primary
    for site in shop.sites:
        site.cached.clear()
        shop.wait_ready(site)
        check_logins(site.cluster, *shop.logins)
    _archive_now(promoted)  # By then its archiver has judged the demoted site's last segment.
    warnings = [message for name, message in _warnings(shop).items() if name not in earlier_warnings]
    assert warnings == []


def switch_back(shop: Shop) -> None:
    switch_sites(shop)


def _warnings(shop: Shop) -> dict[str, str]:
    """Return the messages of the warning Events about Matriarch's resources at both sites, by the Event's name.

    `HealthDegraded` repeats a condition, which may be bad for a moment, as while a cache restarts. `Shop.check` judges
    the conditions that remain.
    """
    warnings = {}
    for site in shop.sites:
        for event in site.cluster.kubectl.list("event", site.cluster.namespace):
            is_warning = event["type"] == "Warning" and event["reason"] != "HealthDegraded"
            if is_warning and event["involvedObject"].get("apiVersion") == API_VERSION:
                warnings[event["metadata"]["name"]] = event["message"]
    return warnings


def _archive_now(cluster: Cluster) -> None:
    """End the WAL segment, and wait until it is archived."""
    shell = PodShell(cluster, cluster.primary)
    segment = shell.sql("SELECT pg_walfile_name(pg_logical_emit_message(true, 'test', ''))")
    shell.sql("SELECT pg_switch_wal()")
    is_archived = "SELECT last_archived_wal >= $1 FROM pg_stat_archiver"
    wait(f"{segment} in the archive", lambda: cluster.database().value(is_archived, segment), timeout=TIMEOUT, poll=1)


def restore_in_place(shop: Shop) -> None:
    """Discard a sale that has reached every part. Recovery replays the WAL of the failover and of both sites."""
    cluster = shop.primary.cluster
    before_the_sale = cluster.database().value("SELECT now()").isoformat()
    shop.sell("discarded")
    shop.wait_indexed()
    wait_replayed(cluster, shop.standby.cluster)

    spec = {
        "source": {"schedule": {"name": "yearly"}},
        "recoveryTarget": {"time": before_the_sale},
        "target": {"cluster": "orders"},
        "inPlace": {"confirm": "orders", "applicationSelector": {"matchLabels": {"app": "works"}}},
    }
    one_shot(cluster.kubectl, resource("Restore", "back", spec), cluster.namespace, timeout=2 * TIMEOUT)
    shop.sales.pop()
    shop.primary.cached.clear()
    _check_application_found_an_empty_cache(cluster)

    check_problems(shop.standby.cluster, "FollowsSource/NoStream")
    _replace_standby(shop)


def _check_application_found_an_empty_cache(cluster: Cluster) -> None:
    wait_rolled_out(cluster)
    (application,) = cluster.kubectl.list("pod", cluster.namespace, "app=works")
    (cache,) = cluster.kubectl.list("pod", cluster.namespace, "matriarch.dev/cache-of=orders")
    assert condition(cache, "Ready")["lastTransitionTime"] <= application["metadata"]["creationTimestamp"]
    read_log = ("logs", application["metadata"]["name"], "-n", cluster.namespace)
    keys_at_start = wait("the application's log", lambda: cluster.kubectl.run(*read_log), timeout=TIMEOUT)
    assert keys_at_start.strip() == "0"


def _replace_standby(shop: Shop) -> None:
    """Follow the manual: restored data has a new system identifier, which a replica cluster cannot follow."""
    standby = shop.standby.cluster
    kubectl = standby.kubectl
    kubectl.delete("databasecluster", "orders", standby.namespace, "--cascade=foreground", timeout=TIMEOUT)
    kubectl.run("delete", "pvc,lease", "-l", "matriarch.dev/cluster=orders", "-n", standby.namespace, timeout=TIMEOUT)
    _add_standby(shop)
    kubectl.run("rollout", "restart", "deployment/works", "-n", standby.namespace)  # The cache has a new password.
    shop.standby.cached.clear()


def drill(shop: Shop) -> None:
    """The last sale is newer than every backup, so the drill finds it only through the archive."""
    cluster = shop.primary.cluster
    assert check_problems(cluster)["restoreProvedAt"] is None
    shop.sell("archived")
    _archive_now(cluster)

    ids = ",".join(str(sale.id) for sale in shop.sales)
    id_queries = {
        "app": "SELECT id FROM public.item",
        "metrics": "SELECT value::int AS id FROM public.readings",
        "graph": f"SELECT id::int FROM {clients.PURCHASES}",
    }
    queries = []
    for database, query in id_queries.items():
        sql = f"SELECT string_agg(id::text, ',' ORDER BY id) FROM ({query}) AS sales"
        queries.append({"name": database, "database": database, "sql": sql, "expect": ids})
    spec = {"drill": {"cron": "0 5 1 7 *", "queries": queries}}
    cluster.kubectl.patch("backupschedule", "yearly", cluster.namespace, {"spec": spec})

    schedule = run_drill(cluster.kubectl, cluster.namespace, "yearly")
    assert has_condition(schedule, "Restorable"), schedule["status"]
    assert schedule["status"]["lastDrill"]["queries"] == len(queries)
    wait("the proof in the status", lambda: check_problems(cluster)["restoreProvedAt"], timeout=TIMEOUT, poll=2)


def delete_search_index(shop: Shop) -> None:
    """Nothing of it remains in the engine or in PostgreSQL, whatever it has been through."""
    cluster = shop.primary.cluster
    cluster.kubectl.delete("searchindex", "items", cluster.namespace, timeout=TIMEOUT)
    assert shop.engine.request("GET", f"/{shop.index}*") == {}
    database = cluster.database()
    assert database.rows("SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'") == []
    assert database.rows("SELECT pubname FROM pg_publication") == []
    assert database.rows("SELECT rolname FROM pg_roles WHERE rolname ~ '^matriarch_search'") == []


def lose_primary_site(shop: Shop) -> None:
    """The surviving site has never had the clients' passwords in its own Secrets."""
    lost = shop.primary.cluster
    survivor = shop.standby.cluster
    wait_replayed(lost, survivor)
    lost.kubectl.delete("databasecluster", "orders", lost.namespace, "--cascade=foreground", timeout=TIMEOUT)
    wait("the stream to end", lambda: not survivor.status()["replica"].get("streaming"), timeout=TIMEOUT)
    command = ("site", "failover", "-n", survivor.namespace, "--service", "db", "--yes")
    assert Sites(lost, survivor, lost.kubectl.kubeconfig).run(*command)["state"] == "Complete"

    def is_reconciled(name: str) -> bool:
        role = survivor.kubectl.require("databaserole", name, survivor.namespace)
        return condition(role, "Ready").get("reason") not in STANDING_BY

    wait("the roles after the promotion", lambda: all(map(is_reconciled, ("app", "worker"))), timeout=TIMEOUT)
    check_logins(survivor, *shop.logins)
    assert PodShell(survivor, "orders-1").sql("SELECT count(*) FROM item") == str(len(shop.sales))
