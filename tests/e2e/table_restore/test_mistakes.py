"""Mistakes in Wagtail's data are repaired across a failover, while clients write."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from dev.applications.wagtail import Wagtail
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster
from dev.demo import tunnels
from dev.demo.load import Load
from tests.e2e.sqlite_cluster.application import NOTES, bucket, create_sqlite_cluster, matriarch, run_to_completion

__all__ = ["bucket"]

pytestmark = pytest.mark.timeout(900)

PRIVATE = "private-title"
# Django cascades by itself, with one DELETE for each dependent table in one transaction.
DELETE_ARTICLES = """
from django.db import connection, transaction
from journal.models import ArticlePage
with transaction.atomic():
    ArticlePage.objects.filter(pk__in=list(ArticlePage.objects.values_list("pk", flat=True)[:6])).delete()
    print(connection.cursor().execute("SELECT txid_current()").fetchone()[0])
"""
TABLES = ("wagtailcore_page", "wagtailcore_revision", "journal_articlepage", "journal_event", "wagtailimages_image")


def json_output(cluster: Cluster, verb: str, *arguments: str, expect: int = 0) -> Any:
    result = matriarch(cluster, verb, cluster.name, *arguments, "-o", "json")
    assert (result.returncode, bool(result.stdout)) == (expect, True), result.stderr
    return json.loads(result.stdout)


def rows(cluster: Cluster, table: str) -> list[object]:
    return cluster.database().rows(f"SELECT t::text FROM {table} t ORDER BY 1")


def test_two_transactions_are_undone_and_a_dropped_table_is_restored(
    kubectl: Kubectl, namespace: str, bucket: Object, tmp_path: Path
) -> None:
    cluster = Cluster(kubectl, namespace, "site")
    cluster.apply(backup={"stores": [bucket], "walArchive": {"enabled": True}})
    cluster.wait_ready(timeout=300)
    database = cluster.database()
    load = Load(cluster)
    with tunnels.to_primary(cluster) as uri:
        site = Wagtail(uri, tmp_path).create()
        run_to_completion(cluster, "Backup", "base", {"cluster": "site", "method": "physical"})
        load.start(cluster.status()["effective"]["image"])
        started = load.now()
        before = {table: rows(cluster, table) for table in TABLES}
        delete = site.manage("shell", "-c", DELETE_ARTICLES).split()[-1]
    assert len(rows(cluster, "journal_event")) < len(before["journal_event"])

    former = cluster.primary
    kubectl.delete("pod", former, namespace, "--grace-period=0", "--force")
    wait("a failover", lambda: cluster.status().get("primary") not in (None, "", former), timeout=90)
    load.wait_for_writes(100)
    first = "WHERE id = (SELECT min(id) FROM wagtailimages_image)"
    title = database.value(f"SELECT title FROM wagtailimages_image {first}")
    update = str(database.value("UPDATE wagtailimages_image SET title = $1 RETURNING txid_current()", PRIVATE))
    database.execute(f"UPDATE wagtailimages_image SET title = 'edited later' {first}")

    listed = json_output(cluster, "undo", "--since", "1h", "--limit", "1000")["transactions"]
    assert {delete, update} <= {str(transaction["id"]) for transaction in listed}
    assert json_output(cluster, "undo", "--transaction", delete, "--apply")["outcome"] == "Applied"
    stopped = json_output(cluster, "undo", "--transaction", update, "--apply", expect=1)
    assert (stopped["outcome"], PRIVATE in json.dumps(stopped)) == ("Conflicts", True)
    json_output(cluster, "undo", "--transaction", update, "--apply", "--skip-conflicts")
    assert database.rows("UPDATE wagtailimages_image SET title = $1 WHERE title = 'edited later' RETURNING id", title)
    assert {table: rows(cluster, table) for table in TABLES} == before

    time = datetime.now(UTC).isoformat()
    database.execute("DROP TABLE journal_event")
    json_output(cluster, "restore", "--table", "journal_event", "--into-schema", "restored", "--target-time", time)
    assert rows(cluster, "restored.journal_event") == before["journal_event"]

    assert not load.measure(started).lost
    recorded = kubectl.run("get", "restores,events,jobs,pods", "-n", namespace, "-o", "json")
    for pod in kubectl.list("pod", namespace, "app.kubernetes.io/instance=site"):
        if pod["status"]["phase"] != "Pending":
            recorded += kubectl.run("logs", pod["metadata"]["name"], "-n", namespace)
    assert ("UndoConflicts" in recorded, PRIVATE in recorded) == (True, False)


def test_a_sqlite_table_is_restored_while_the_application_has_the_file_open(
    kubectl: Kubectl, namespace: str, bucket: Object
) -> None:
    cluster, application = create_sqlite_cluster(kubectl, namespace, bucket)
    application.deploy(runAsGroup=1000)
    application.sql(NOTES)
    run_to_completion(cluster, "Backup", "base", {"cluster": "notes"})
    application.sql("UPDATE notes SET text = 'mistake'")
    json_output(cluster, "restore", "--backup", "base", "--table", "notes", "--into-schema", "old")
    assert application.sql("SELECT * FROM notes, old_notes") == [["mistake", "first"]]
