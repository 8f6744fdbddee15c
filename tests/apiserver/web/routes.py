"""The REST API with callers of each role and a mock monitor."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.common import pki
from matriarch.kube.client import Object
from matriarch.kube.config import connection
from matriarch.reports.activity import Activity, ListedQuery, QueryList, RunningStatement
from matriarch.reports.forecast import Forecasts
from matriarch.reports.insights import History, Inspection, MetricPoint, QueryStats, Report
from matriarch.resources import names
from matriarch.web.api import application
from matriarch.web.kubernetes.backend import Kubernetes
from matriarch.web.kubernetes.monitors import Monitors
from tests.apiserver.backup_world import World
from tests.apiserver.web.replicas import create_completed_backup, write_kubeconfig

SAMPLE_ROLES = (PROJECT / "manifests/samples/api-roles.yaml").read_text()
ROLES = {
    "nobody": (),
    "viewer": ("viewer",),
    "reader": ("viewer", "query-reader"),
    "operator": ("viewer", "operator"),
    "outsider": ("viewer", "query-reader", "operator"),  # in another namespace
}
PATH_VALUES = {"name": "nightly", "topic": "size", "id": "sync-orders-3-1"}
INSIGHTS = "/api/database/insights"
QUERY = "SELECT * FROM salary WHERE id = $1"
REPORT = Report(1.0, "postgresql", 60.0, queries=(QueryStats("7", "app", 1, 2.0, 2.0, 1.0, 1.0, query=QUERY),))


@dataclass
class MockMonitor:
    """It returns query text on both ports, so that the tests show that the API itself withholds it."""

    requests: list[dict[str, str]] = field(default_factory=list)
    override: web.Response | None = None
    report: Report = REPORT

    async def handle(self, request: web.Request) -> web.Response:
        self.requests.append({**request.headers, "scheme": request.scheme})
        documents = {"/v1/report": self.report, "/v1/history": History(10.0, (MetricPoint(1.0, "orders-1", 3),))}
        documents["/v1/forecast"] = Forecasts(1.0)
        documents["/v1/inspect/tables"] = Inspection("tables", ("table", "sizeBytes"), (("salary", 8192),))
        text = {"query": QUERY, "summary": QUERY}
        documents["/v1/activity"] = Activity(1.0, (RunningStatement(7, "orders-2", "7-a", **text),))
        documents["/v1/queries"] = QueryList(1.0, 60.0, (ListedQuery("7", "app", 1, 2.0, 2.0, 1.0, 1.0, **text),))
        if self.override is not None:
            return self.override
        return web.json_response(
            msgspec.to_builtins(documents.get(request.path, Inspection("size", ("bytes",), ((1,),))))
        )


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


def instance_statuses(address: str = "127.0.0.1") -> list[Object]:
    common = {"state": "running", "ready": True, "voter": True, "address": address}
    return [{"name": f"orders-{n}", "role": "primary" if n == 1 else "replica", **common} for n in (1, 2, 3)]


async def bind_role(world: World, account: Object, kind: str, role: str) -> None:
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
    other_namespace = f"{world.namespace}-other"
    await world.kube.create({"kind": "Namespace", "metadata": {"name": other_namespace}})
    for role in yaml.safe_load_all(SAMPLE_ROLES):
        for namespace in (world.namespace, other_namespace):
            await world.kube.create({**role, "metadata": {**role["metadata"], "namespace": namespace}})
    tokens = {}
    for name, roles in ROLES.items():
        account = {"name": name, "namespace": other_namespace if name == "outsider" else world.namespace}
        await world.kube.create({"kind": "ServiceAccount", "metadata": account})
        for role in roles:
            await bind_role(world, account, "Role", f"database-{role}")
        tokens[name] = world.kubectl.run("create", "token", name, "-n", account["namespace"]).strip()
    return tokens


async def monitor_tls(world: World, folder: Path) -> ssl.SSLContext:
    """Create the insights Secret, and return the primary's server context."""
    ca = pki.create_ca("orders", world.namespace, datetime.now(UTC))
    host = f"orders-1.{names.members_service('orders')}.{world.namespace}.svc"
    pair = pki.issue(ca, "orders-1", [host], datetime.now(UTC), server=True)
    await world.create("Secret", "orders-insights", stringData={"token": "for-query-text", "ca.crt": ca.certificate})
    (folder / "pair.pem").write_text(pair.certificate + pair.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "pair.pem")
    return context


@pytest.fixture
async def api(world: World, api_server: ApiServer, tmp_path: Path) -> AsyncIterator[Api]:
    """The API under an account without permissions, and a healthy cluster with a Backup and a Restore."""
    tokens = await make_callers(world)
    monitor = MockMonitor()
    await world.create_cluster()
    await create_completed_backup(world, "nightly", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
    await world.create("Restore", "nightly", {"source": {"backup": {"name": "nightly"}}, "target": {"cluster": "old"}})
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders", {"metadata": {"annotations": {names.SYNC: "orders-3@1"}}}
    )
    mock = web.Application()
    mock.router.add_get("/{path:.*}", monitor.handle)
    plain = TestServer(mock)
    secure = TestServer(mock)
    await plain.start_server()
    await secure.start_server(ssl=await monitor_tls(world, tmp_path))
    api_connection = connection(
        write_kubeconfig(api_server, world.kubectl, world.namespace, "default", tmp_path / "kubeconfig")
    )
    monitors = Monitors(allow_loopback=True, metrics_port=plain.port or 0, queries_port=secure.port or 0)
    async with (
        plain,
        secure,
        TestClient(TestServer(application(Kubernetes(api_connection, monitors).backend_for))) as client,
    ):
        api = Api(client, world, tokens, monitor)
        true_condition = {"status": "True", "reason": "Fine", "lastTransitionTime": "2026-03-01T02:00:00Z"}
        conditions = [{"type": kind, **true_condition} for kind in ("Ready", "Available", "BackupHealthy")]
        await api.set_status(primary="orders-1", instanceStatuses=instance_statuses(), conditions=conditions)
        yield api
