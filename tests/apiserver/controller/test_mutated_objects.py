"""Objects that an admission webhook rewrites are applied once, and not again and again."""

from __future__ import annotations

import base64
import json
import ssl
import threading
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl
from matriarch.common import pki
from tests.apiserver.backup_world import OffsetClockEnv
from tests.apiserver.cluster_world import IMAGE, ClusterWorld, cluster_world

__all__ = ["cluster_world"]

PATCHES: dict[str, list[tuple[str, object]]] = {
    "Deployment": [("/spec/template/spec/containers/0/image", "mirror.example.com/postgres")],
    "Service": [("/spec/ports/0/name", "renamed")],
    "PodDisruptionBudget": [("/spec/unhealthyPodEvictionPolicy", "AlwaysAllow"), ("/metadata/labels/app", "x")],
}
"""The changes that a registry mirror and site policies would make."""


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["request"]
        patch = [{"op": "add", "path": p, "value": v} for p, v in PATCHES[request["kind"]["kind"]]]
        answer: dict[str, Any] = {"uid": request["uid"], "allowed": True, "patchType": "JSONPatch"}
        answer["patch"] = base64.b64encode(json.dumps(patch).encode()).decode()
        body = json.dumps({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": answer}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
async def rewriting(cluster_world: ClusterWorld, kubectl: Kubectl, tmp_path: Path) -> AsyncIterator[ClusterWorld]:
    """A namespace with a mutating webhook."""
    now = datetime.now(UTC)
    authority = pki.create_ca("webhook", "test", now)
    leaf = pki.issue(authority, "localhost", ["localhost"], now, server=True)
    (tmp_path / "pair.pem").write_text(leaf.certificate + leaf.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pair.pem")
    server = ThreadingHTTPServer(("localhost", 0), Webhook)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    name = f"rewrite-{cluster_world.namespace}"
    rule = {
        "apiGroups": ["", "apps", "policy"],
        "apiVersions": ["v1"],
        "operations": ["CREATE", "UPDATE"],
        "resources": ["deployments", "services", "poddisruptionbudgets"],
    }
    url = f"https://localhost:{server.server_port}/"
    webhook = {
        "name": "rewrite.example.com",
        "rules": [rule],
        "clientConfig": {"url": url, "caBundle": base64.b64encode(authority.certificate.encode()).decode()},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": cluster_world.namespace}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
    }
    kind = "MutatingWebhookConfiguration"
    version = "admissionregistration.k8s.io/v1"
    policy = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "webhooks": [webhook]}
    kubectl.run("create", "-f", "-", stdin=json.dumps(policy))
    yield cluster_world
    kubectl.run("delete", kind, name)
    server.shutdown()
    server.server_close()
    thread.join()


async def test_mutated_objects_are_reapplied_only_after_a_spec_change_or_drift(rewriting: ClusterWorld) -> None:
    async def deployment() -> dict[str, Any]:
        found = await rewriting.get("Deployment", "orders-pooler-rw")
        assert found is not None
        spec: dict[str, Any] = found["spec"]
        return spec

    await rewriting.create(pooler={"mode": "rw"})
    await rewriting.reconcile(2)
    assert (await deployment())["template"]["spec"]["containers"][0]["image"] == "mirror.example.com/postgres"
    rewriting.kube.changes = 0
    await rewriting.reconcile(3)
    assert rewriting.kube.changes == 0

    await rewriting.kube.patch("Deployment", rewriting.namespace, "orders-pooler-rw", {"spec": {"replicas": 7}})
    await rewriting.reconcile()
    assert (await deployment())["replicas"] == 2, "an external change must be reverted"
    await rewriting.change(pooler={"mode": "rw", "instances": 1})
    await rewriting.reconcile()
    assert (await deployment())["replicas"] == 1


async def test_mutation_is_reverted_once_the_webhook_rule_is_removed(
    rewriting: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = rewriting.env
    rewriting.env = clocked = OffsetClockEnv(old.kube, old.agents, old.recorder, old.queue, old.settings)

    async def found() -> tuple[str, str]:
        deployment = await rewriting.get("Deployment", "orders-pooler-rw")
        service = await rewriting.get("Service", "orders-rw")
        assert deployment is not None
        assert service is not None
        return deployment["spec"]["template"]["spec"]["containers"][0]["image"], service["spec"]["ports"][0]["name"]

    await rewriting.create(pooler={"mode": "rw"})
    await rewriting.reconcile(2)
    rewritten = await found()
    assert rewritten == ("mirror.example.com/postgres", "renamed")
    monkeypatch.setitem(globals(), "PATCHES", {kind: [] for kind in PATCHES})
    clocked.clock_offset.seconds = timedelta(minutes=6).total_seconds()
    await rewriting.reconcile()
    assert await found() == (IMAGE, "postgres")
