"""A slow query on a real cluster is found, explained and fixed through the REST API, and an outage hides no page."""

from __future__ import annotations

import asyncio

import pytest

from dev.clients import dashboard
from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from tests.dashboard.tab import visit_every_page
from tests.e2e.inside import lose_instances, wait_condition

pytestmark = pytest.mark.timeout(600)


async def search_without_an_index(connection):
    await connection.execute(
        "DROP TABLE IF EXISTS visits;"
        "CREATE TABLE visits AS SELECT n AS id, md5(n::text) AS visitor FROM generate_series(1, 100000) n;"
        "ANALYZE visits"
    )
    for number in range(150):
        await connection.execute(f"SELECT id FROM visits WHERE visitor = 'private-{number}'")


@pytest.mark.core
def test_a_missing_index_is_advised_and_query_text_needs_its_permission(orders):
    orders.wait_ready()
    database = orders.database()
    viewer = dashboard.create_token(orders, "view")
    wait("the history", lambda: (dashboard.get(orders, viewer, "metrics") or {}).get("points"), timeout=90, poll=1)
    database.run(search_without_an_index, timeout=120)

    def advice(token):
        findings = (dashboard.get(orders, token, "insights") or {}).get("findings", ())
        return next((f for f in findings if f["id"] == "missing-index" and "visits" in f["sql"]), None)

    found = wait("the advice", lambda: advice(viewer), timeout=120, poll=2)
    assert found["evidence"]["costAfter"] < found["evidence"]["costBefore"] / 10
    assert found["query"] is None

    reader = dashboard.create_token(orders, "admin")
    query = wait("the query's text", lambda: (advice(reader) or {}).get("query"), timeout=60, poll=2)
    assert "visitor" in query
    assert "private" not in query

    database.execute(found["sql"])
    assert "Index" in str(database.rows("EXPLAIN SELECT id FROM visits WHERE visitor = 'x'"))
    database.execute("DROP TABLE visits")


def test_every_page_of_the_dashboard_opens_without_a_primary(kubectl, namespace, operator):
    trio = Cluster(kubectl, namespace, "trio")
    trio.apply(instances=3, replication={"sync": {"durability": "required"}})
    trio.wait_ready(timeout=240)
    token = dashboard.create_token(trio, "admin")
    trio.database().run(search_without_an_index, timeout=120)
    survivor = min(set(trio.instances()) - {trio.primary})

    def is_sampled():
        points = (dashboard.get(trio, token, "metrics") or {}).get("points", ())
        return any(point["instance"] == survivor for point in points)

    wait("the replica's history", is_sampled, timeout=180, poll=2)
    lose_instances(trio, *(set(trio.instances()) - {survivor}))
    wait_condition(trio, "Ready", "QuorumLost", timeout=120)

    pages = asyncio.run(visit_every_page(dashboard.url(trio), token, "outage"))

    assert "primary" not in trio.status()
    assert "No samples" not in pages["overview"]
    assert "visits" in pages["tables"]
