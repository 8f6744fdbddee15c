"""Every route of the REST API with real tokens, the sample Roles and a real API server. The monitor is a mock."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import msgspec
from aiohttp import web

from matriarch.common import pki
from matriarch.controller import cancel
from matriarch.controller.queue import Key
from matriarch.kube import cancel_requests
from matriarch.postgres.monitoring import TOKEN_HEADER
from matriarch.resources import names
from matriarch.web.kubernetes.monitors import MAX_RESPONSE
from matriarch.web.routes import ACTIVITY, BACKUPS, DRILLS, REPLICATION
from tests.apiserver.web.routes import (
    INSIGHTS,
    PATH_VALUES,
    QUERY,
    REPORT,
    ROLES,
    Api,
    api,
    bind_role,
    instance_statuses,
)
from tests.web.support import fuzz_api

__all__ = ["api"]


CANCEL = f"{ACTIVITY}/cancel"
BODIES = {
    CANCEL: [{"id": "7-0"}],  # an earlier statement of the listed process
    BACKUPS: [{"action": "create"}, {"action": "restore", "backupId": "latest", "target": "copy"}],
    DRILLS: [{"schedule": "drilled"}],
    f"{REPLICATION}/promote": [{"nodeId": "slave-1"}],
    f"{REPLICATION}/sync": [{"nodeId": "slave-1"}],
}
WITH_TEXT = (INSIGHTS, ACTIVITY, "/api/database/queries")


def expected_status(caller: str, method: str, path: str) -> int:
    if caller not in ROLES:
        return 401
    if path in ("/api/session", "/api/database/permissions"):  # they describe only the caller
        return 200
    if caller in ("nobody", "outsider"):
        return 403
    if (caller, path) == ("operator", CANCEL):
        return 409
    if method == "GET":
        return 200
    return 202 if caller == "operator" else 403


async def test_every_route_enforces_the_permissions_of_each_token(api: Api) -> None:
    namespace = api.world.namespace
    await api.world.create("BackupSchedule", "drilled", {"cluster": "orders", "cron": "0 2 * * *"})
    routes = [(route.method, route.resource.canonical) for route in api.client.app.router.routes() if route.resource]
    public = {path for _, path in routes if not path.startswith("/api/")}
    assert {path for path in public if not path.startswith("/static/")} <= {"/", "/healthz"}
    routes = [(method, path) for method, path in routes if path not in public and method != "HEAD"]
    for caller in ("", "made-up", "nobody", "outsider", "viewer", "reader", "operator"):
        for method, path in sorted(routes):  # GET comes first, before a POST replaces the operation
            query = "" if path == "/api/session" else f"?namespace={namespace}"
            query += "&cluster=orders" if path.startswith("/api/database/") and "{name}" not in path else ""
            for body in BODIES[path] if method == "POST" else [None]:
                status, response = await api.call(caller, path.format(**PATH_VALUES) + query, body)
                assert status == expected_status(caller, method, path), (caller, method, path, response)
                assert (QUERY in str(response)) == (caller == "reader" and path in WITH_TEXT), (caller, path)
        if caller in ("", "made-up", "nobody", "outsider"):
            assert api.monitor.requests == []
        cluster = await api.world.kube.get("DatabaseCluster", namespace, "orders") or {}
        changed = names.SWITCHOVER in cluster["metadata"]["annotations"]
        created = [len(await api.world.kube.list(kind, namespace)) - 1 for kind in ("Backup", "Restore")]
        assert [changed, *created] == [caller == "operator"] * 3

    assert not any(token in str(api.monitor.requests) for token in api.tokens.values())
    with_token = [request for request in api.monitor.requests if TOKEN_HEADER in request]
    assert {(request["scheme"], request[TOKEN_HEADER]) for request in with_token} == {("https", "for-query-text")}
    for caller, allowed in {
        "nobody": set(),
        "outsider": set(),
        "viewer": {"view", "events"},
        "reader": {"view", "events", "queryText"},
        "operator": {"view", "events", "backup", "restore", "drill", "promote", "sync", "cancel"},
    }.items():
        _, permissions = await api.call(caller, f"/api/database/permissions?namespace={namespace}&cluster=orders")
        assert {name for name, value in permissions.items() if value} == allowed, caller


async def test_activity_names_unreadable_instances_and_leaves_no_cancel_request(api: Api, monkeypatch: Any) -> None:
    world = api.world
    _, activity = await api.call("reader", ACTIVITY)  # The mock has only the primary's certificate.
    assert (len(activity["statements"]), len(activity["skipped"])) == (1, 2)

    refusal = asyncio.create_task(api.refusal("operator", CANCEL, {"id": "7-a"}))
    while not refusal.done():
        await cancel.reconcile_cancel_requests(Key(cancel.KIND, world.namespace, "orders"), world.env)
        await asyncio.sleep(0.1)
    assert refusal.result() == (502, "ClusterUnavailable")  # The controller finds no running Pod.

    monkeypatch.setattr(cancel_requests, "ANSWER_SECONDS", 0.5)
    assert await api.refusal("operator", CANCEL, {"id": "7-a"}) == (502, "Timeout")
    assert cancel_requests.requests_of(await world.kube.get("DatabaseCluster", world.namespace, "orders") or {}) == {}


async def test_cluster_list_and_events_are_scoped_to_the_caller(api: Api) -> None:
    world = api.world

    async def fleet(caller: str) -> tuple[bool, list[str]]:
        _, found = await api.call(caller, "/api/clusters")
        return found["allNamespaces"], [c["name"] for c in found["clusters"] if c["namespace"] == world.namespace]

    assert await fleet("viewer") == (False, ["orders"])
    assert await fleet("outsider") == (False, [])
    assert await api.refusal("nobody", "/api/clusters") == (403, "Forbidden")
    await bind_role(world, {"name": "nobody", "namespace": world.namespace}, "ClusterRole", "cluster-admin")
    assert await fleet("nobody") == (True, ["orders"])

    await world.create("Backup", "orders-copy-1", {"cluster": "orders-copy"})
    subjects = ("DatabaseCluster/orders", "Pod/orders-2", "Backup/nightly", "Backup/orders-copy-1", "Pod/shop-1")
    for number, subject in enumerate(subjects):
        kind, name = subject.split("/")
        await world.kube.create(
            {
                "kind": "Event",
                "metadata": {"name": f"event-{number}", "namespace": world.namespace},
                "involvedObject": {"kind": kind, "name": name, "namespace": world.namespace},
                "lastTimestamp": f"2026-03-01T02:00:0{9 - number}Z",
            }
        )
    _, found = await api.call("viewer", "/api/database/events")
    assert [event["object"] for event in found["events"]] == list(subjects[:3])


async def test_only_one_of_two_concurrent_switchovers_starts_and_can_be_watched(api: Api) -> None:
    both = await asyncio.gather(
        *(api.call("operator", f"{REPLICATION}/promote", {"nodeId": node}) for node in ("slave-1", "orders-3"))
    )
    assert sorted(status for status, _ in both) == [202, 409]
    (started,) = (body for status, body in both if status == 202)
    assert (await api.call("viewer", started["watch"]))[1]["state"] == "Pending"
    cluster = await api.world.kube.get("DatabaseCluster", api.world.namespace, "orders") or {}
    handled = {"switchover": cluster["metadata"]["annotations"][names.SWITCHOVER]}
    for state, expected in (("running", "Running"), ("aborted", "Failed"), ("done", "Complete")):
        await api.set_status(handled=handled, switchover={"to": started["instance"], "state": state})
        assert (await api.call("viewer", started["watch"]))[1]["state"] == expected


async def test_only_a_valid_monitor_response_is_forwarded(api: Api) -> None:
    for response in (
        web.Response(text="<html>private</html>"),
        web.json_response({"private": 1}),
        web.Response(status=302, headers={"Location": "/private"}),
        web.json_response(msgspec.to_builtins(replace(REPORT, notes=("private" * MAX_RESPONSE,)))),
    ):
        api.monitor.override = response
        api.monitor.requests.clear()
        status, problem = await api.call("viewer", INSIGHTS)
        assert (status, problem["reason"], len(api.monitor.requests)) == (502, "MonitorUnavailable", 1)
        assert "private" not in problem["message"]

    api.monitor.requests.clear()
    other = pki.create_ca("other", "other", datetime.now(UTC)).certificate
    await api.world.kube.patch("Secret", api.world.namespace, "orders-insights", {"stringData": {"ca.crt": other}})
    assert await api.refusal("reader", INSIGHTS) == (502, "MonitorUnavailable")
    await api.set_status(instanceStatuses=instance_statuses("localhost"))
    assert await api.refusal("viewer", INSIGHTS) == (502, "NoPrimary")
    assert api.monitor.requests == []


async def test_schemathesis_finds_no_fault(api: Api) -> None:
    token = f"Authorization: Bearer {api.tokens['operator']}"
    await asyncio.to_thread(fuzz_api, f"http://127.0.0.1:{api.client.port}", "--header", token)
