"""Every route of the REST API with real tokens, the sample Roles and a real API server. The monitor is a mock."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from dev.apiserver import ApiServer
from dev.host import PROJECT
from matriarch.common import pki
from matriarch.common.documents import to_document
from matriarch.controller import cancel
from matriarch.controller.queue import Key
from matriarch.kube import cancel_requests
from matriarch.kube.client import Object
from matriarch.kube.config import connection
from matriarch.postgres.monitoring import TOKEN_HEADER
from matriarch.reports.activity import Activity, ListedQuery, QueryList, RunningStatement
from matriarch.reports.forecast import Forecasts
from matriarch.reports.insights import History, Inspection, MetricPoint, QueryStats, Report
from matriarch.resources import names
from matriarch.web.api import application
from matriarch.web.kubernetes.backend import Kubernetes
from matriarch.web.kubernetes.monitors import MAX_RESPONSE, Monitors
from matriarch.web.routes import ACTIVITY, BACKUPS, REPLICATION
from tests.apiserver.backup_world import World
from tests.apiserver.web.test_web import complete, kubeconfig
from tests.web.support import fuzz

SAMPLE_ROLES = (PROJECT / "manifests/samples/api-roles.yaml").read_text()
ROLES = {
    "nobody": (),
    "viewer": ("viewer",),
    "reader": ("viewer", "query-reader"),
    "operator": ("viewer", "operator"),
    "outsider": ("viewer", "query-reader", "operator"),  # in another namespace
}
CANCEL = f"{ACTIVITY}/cancel"
BODIES = {
    CANCEL: [{"id": "7-0"}],  # an earlier statement of the listed process
    BACKUPS: [{"action": "create"}, {"action": "restore", "backupId": "latest", "target": "copy"}],
    f"{REPLICATION}/promote": [{"nodeId": "slave-1"}],
    f"{REPLICATION}/sync": [{"nodeId": "slave-1"}],
}
PATH_VALUES = {"name": "nightly", "topic": "size", "id": "sync-orders-3-1"}
INSIGHTS = "/api/database/insights"
WITH_TEXT = (INSIGHTS, ACTIVITY, "/api/database/queries")
QUERY = "SELECT * FROM salary WHERE id = $1"
REPORT = Report(1.0, "postgresql", 60.0, queries=(QueryStats("7", "app", 1, 2.0, 2.0, 1.0, 1.0, query=QUERY),))


@dataclass
class MockMonitor:
    """It returns query text on both ports, so that the tests show that the API itself withholds it."""

    requests: list[dict[str, str]] = field(default_factory=list)
    override: web.Response | None = None
    report: Report = REPORT
    unknown_path: str = ""

    async def handle(self, request: web.Request) -> web.Response:
        self.requests.append({**request.headers, "scheme": request.scheme})
        documents = {"/v1/report": self.report, "/v1/history": History(10.0, (MetricPoint(1.0, "orders-1", 3),))}
        documents["/v1/forecast"] = Forecasts(1.0)
        text = {"query": QUERY, "summary": QUERY}
        documents["/v1/activity"] = Activity(1.0, (RunningStatement(7, "orders-2", "7-a", **text),))
        documents["/v1/queries"] = QueryList(1.0, 60.0, (ListedQuery("7", "app", 1, 2.0, 2.0, 1.0, 1.0, **text),))
        if request.path == self.unknown_path:
            return web.json_response({"reason": "NotFound", "message": "No such route."}, status=404)
        if self.override is not None:
            return self.override
        return web.json_response(to_document(documents.get(request.path, Inspection("size", ("bytes",), ((1,),)))))


@dataclass(frozen=True)
class Api:
    client: TestClient[Any, Any]
    world: World
    tokens: dict[str, str]
    monitor: MockMonitor

    async def call(self, caller: str, path: str, body: object = None) -> tuple[int, Any]:
        headers = {"Authorization": f"Bearer {self.tokens.get(caller, caller)}"} if caller else {}
        async with self.client.request("GET" if body is None else "POST", path, json=body, headers=headers) as response:
            return response.status, await response.json()

    async def refusal(self, caller: str, path: str, body: object = None) -> tuple[int, str]:
        status, problem = await self.call(caller, path, body)
        return status, problem.get("reason")

    async def set_status(self, **status: Any) -> None:
        patch = {"status": status}
        await self.world.kube.patch("DatabaseCluster", self.world.namespace, "orders", patch, subresource="status")


def instances(address: str = "127.0.0.1") -> list[Object]:
    common = {"state": "running", "ready": True, "voter": True, "address": address}
    return [{"name": f"orders-{n}", "role": "primary" if n == 1 else "replica", **common} for n in (1, 2, 3)]


async def bind(world: World, account: Object, kind: str, role: str) -> None:
    """Bind a Role or a ClusterRole, and wait until the API server has noticed."""
    name = f"{account['namespace']}-{account['name']}-{role}"
    metadata = {"name": name} | ({"namespace": account["namespace"]} if kind == "Role" else {})
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": role}
    subjects = [{"kind": "ServiceAccount", **account}]
    await world.kube.create(
        {"kind": f"{kind}Binding", "metadata": metadata, "roleRef": reference, "subjects": subjects}
    )
    rule = (await world.kube.get(kind, account["namespace"], role) or {})["rules"][0]
    resource = {
        "namespace": metadata.get("namespace", ""),
        "group": rule["apiGroups"][0],
        "resource": rule["resources"][0],
        "verb": rule["verbs"][0],
        "name": rule.get("resourceNames", [""])[0],
    }
    spec = {"user": f"system:serviceaccount:{account['namespace']}:{account['name']}", "resourceAttributes": resource}
    review = {"kind": "SubjectAccessReview", "metadata": {}, "spec": spec}
    for _ in range(600):
        if (await world.kube.create(review))["status"]["allowed"]:
            return
        await asyncio.sleep(0.1)
    raise TimeoutError(f"the binding {name} has no effect")


async def make_callers(world: World) -> dict[str, str]:
    other = f"{world.namespace}-other"
    await world.kube.create({"kind": "Namespace", "metadata": {"name": other}})
    for role in yaml.safe_load_all(SAMPLE_ROLES):
        for namespace in (world.namespace, other):
            await world.kube.create({**role, "metadata": {**role["metadata"], "namespace": namespace}})
    tokens = {}
    for name, roles in ROLES.items():
        account = {"name": name, "namespace": other if name == "outsider" else world.namespace}
        await world.kube.create({"kind": "ServiceAccount", "metadata": account})
        for role in roles:
            await bind(world, account, "Role", f"database-{role}")
        tokens[name] = world.kubectl.run("create", "token", name, "-n", account["namespace"]).strip()
    return tokens


async def monitor_tls(world: World, folder: Path) -> ssl.SSLContext:
    """Create the insights Secret, and return the primary's server context."""
    ca = pki.create_ca("orders", world.namespace, datetime.now(UTC))
    host = f"orders-1.{names.members_service('orders')}.{world.namespace}.svc"
    pair = pki.issue(ca, "orders-1", [host], datetime.now(UTC), server=True)
    await world.make("Secret", "orders-insights", stringData={"token": "for-query-text", "ca.crt": ca.certificate})
    (folder / "pair.pem").write_text(pair.certificate + pair.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "pair.pem")
    return context


@pytest.fixture
async def api(world: World, api_server: ApiServer, tmp_path: Path) -> AsyncIterator[Api]:
    """The API under an account without permissions, and a healthy cluster with a Backup and a Restore."""
    tokens, monitor = await make_callers(world), MockMonitor()
    await world.cluster()
    await complete(world, "nightly", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    await world.make("Restore", "nightly", {"source": {"backup": {"name": "nightly"}}, "target": {"cluster": "old"}})
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders", {"metadata": {"annotations": {names.SYNC: "orders-3@1"}}}
    )
    mock = web.Application()
    mock.router.add_get("/{path:.*}", monitor.handle)
    plain, secure = TestServer(mock), TestServer(mock)
    await plain.start_server()
    await secure.start_server(ssl=await monitor_tls(world, tmp_path))
    own = connection(kubeconfig(api_server, world.kubectl, world.namespace, "default", tmp_path / "kubeconfig"))
    monitors = Monitors(allow_loopback=True, metrics_port=plain.port or 0, queries_port=secure.port or 0)
    async with plain, secure, TestClient(TestServer(application(Kubernetes(own, monitors).backend_for))) as client:
        made = Api(client, world, tokens, monitor)
        true = {"status": "True", "reason": "Fine", "lastTransitionTime": "2026-03-01T02:00:00Z"}
        conditions = [{"type": kind, **true} for kind in ("Ready", "Available", "BackupHealthy")]
        await made.set_status(primary="orders-1", instanceStatuses=instances(), conditions=conditions)
        yield made


def expected_status(caller: str, method: str, path: str) -> int:
    if caller not in ROLES:
        return 401
    if path in ("/api/session", "/api/database/permissions"):  # they describe only the caller
        return 200
    if caller in ("nobody", "outsider"):
        return 403
    if (caller, path) == ("operator", CANCEL):
        return 409
    return 200 if method == "GET" else 202 if caller == "operator" else 403


async def test_each_token_gets_what_it_should_on_every_route(api: Api) -> None:
    namespace = api.world.namespace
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
        "operator": {"view", "events", "backup", "restore", "promote", "sync", "cancel"},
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


async def test_the_fleet_and_the_events_are_the_callers_own(api: Api) -> None:
    world = api.world

    async def fleet(caller: str) -> tuple[bool, list[str]]:
        _, found = await api.call(caller, "/api/clusters")
        return found["allNamespaces"], [c["name"] for c in found["clusters"] if c["namespace"] == world.namespace]

    assert await fleet("viewer") == (False, ["orders"])
    assert await fleet("outsider") == (False, [])
    assert await api.refusal("nobody", "/api/clusters") == (403, "Forbidden")
    await bind(world, {"name": "nobody", "namespace": world.namespace}, "ClusterRole", "cluster-admin")
    assert await fleet("nobody") == (True, ["orders"])

    await world.make("Backup", "orders-copy-1", {"cluster": "orders-copy"})
    subjects = ("DatabaseCluster/orders", "Pod/orders-2", "Backup/nightly", "Backup/orders-copy-1", "Pod/shop-1")
    for number, subject in enumerate(subjects):
        kind, name = subject.split("/")
        await world.kube.create({
            "kind": "Event",
            "metadata": {"name": f"event-{number}", "namespace": world.namespace},
            "involvedObject": {"kind": kind, "name": name, "namespace": world.namespace},
            "lastTimestamp": f"2026-03-01T02:00:0{9 - number}Z",
        })  # fmt: skip
    _, found = await api.call("viewer", "/api/database/events")
    assert [event["object"] for event in found["events"]] == list(subjects[:3])


async def test_of_two_switchovers_one_starts_and_can_be_watched(api: Api) -> None:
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


async def test_only_a_monitors_document_is_passed_on(api: Api) -> None:
    for response in (
        web.Response(text="<html>private</html>"),
        web.json_response({"private": 1}),
        web.Response(status=302, headers={"Location": "/private"}),
        web.json_response(to_document(replace(REPORT, notes=("private" * MAX_RESPONSE,)))),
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
    await api.set_status(instanceStatuses=instances("localhost"))
    assert await api.refusal("viewer", INSIGHTS) == (502, "NoPrimary")
    assert api.monitor.requests == []


async def test_schemathesis_finds_no_fault(api: Api) -> None:
    token = f"Authorization: Bearer {api.tokens['operator']}"
    await asyncio.to_thread(fuzz, f"http://127.0.0.1:{api.client.port}", "--header", token)
