"""Statements on the primary and on a replica are listed and cancelled, with the command and through the REST API."""

from __future__ import annotations

import contextlib
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import asyncpg
import pytest

from dev.clients import dashboard
from dev.clients.kubectl import wait
from dev.clients.product import Database
from tests.insights.health.cli import json_output

pytestmark = pytest.mark.timeout(600)


async def sleep_until_cancelled(connection):
    with contextlib.suppress(asyncpg.QueryCanceledError):
        await connection.execute("SELECT pg_sleep(180), 'private'")
        return False
    return True


def test_statements_are_listed_reported_and_cancelled_on_every_instance(orders, kube_cluster):
    orders.wait_ready()
    primary = orders.database()
    replica_uri = primary.uri.replace(f"{orders.name}-rw", f"{orders.name}-ro")
    replica = Database(replica_uri, orders.kubectl.resolve(replica_uri))
    viewer, editor = (dashboard.create_token(orders, role, f"activity-{role}") for role in ("view", "edit"))
    command = partial(
        json_output, "activity", orders.name, "-n", orders.namespace, KUBECONFIG=str(kube_cluster.kubeconfig)
    )

    def sleeping(activity):
        found = [row for row in (activity or {}).get("statements", ()) if row["waitEvent"] == "Timeout:PgSleep"]
        return sorted(found, key=lambda each: each["instance"] != orders.primary)

    def reported():
        findings = (dashboard.get(orders, viewer, "insights") or {}).get("findings", ())
        return {finding["evidence"]["statementId"] for finding in findings if finding["id"] == "long-running-query"}

    def cancel(token, statement):
        return dashboard.request(orders, token, "activity/cancel", {"id": statement["id"]})

    with ThreadPoolExecutor(2) as threads:
        clients = [threads.submit(database.run, sleep_until_cancelled, timeout=200) for database in (primary, replica)]
        wait("two long statements", lambda: len(reported()) == 2, timeout=130, poll=10)
        on_primary, on_replica = sleeping(command())
        assert on_primary["instance"] == orders.primary != on_replica["instance"]
        assert on_replica["query"] == "SELECT pg_sleep($1), $2"
        for token, text in ((viewer, None), (editor, on_replica["query"])):
            listed = sleeping(dashboard.get(orders, token, "activity"))
            assert [(row["query"], row["summary"]) for row in listed] == [(text, text)] * 2

        assert cancel(viewer, on_primary)[0] == 403
        assert command("--cancel", on_replica["id"], "--yes")["ended"]
        assert (clients[1].result(30), clients[0].done()) == (True, False)
        assert cancel(editor, on_primary)[0] == 200
        assert clients[0].result(30)
        assert cancel(editor, on_primary)[0] == 409
    assert not [key for key in orders.get()["metadata"].get("annotations", ()) if key.startswith("cancel.")]
    assert dashboard.get(orders, viewer, "queries")["hasQueryText"] is False
    assert any(point["cpuCores"] for point in dashboard.get(orders, viewer, "metrics")["points"])
