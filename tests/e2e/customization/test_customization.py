"""One customized cluster under a ResourceQuota and the restricted policy: backup by proxy, hibernation and waking."""

from __future__ import annotations

import http.client
import threading
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster
from matriarch.common.architecture import node_architecture
from tests.e2e.fixtures import Operator
from tests.e2e.inside import PodShell, event_messages, wait_archived, wait_condition

pytestmark = [pytest.mark.timeout(840), pytest.mark.beside]

BUCKET = "e2e-customization"
STORE_HOST = "store.invalid"  # no DNS server knows this name, so only the proxy can reach the store
QUOTA = {"requests.cpu": "4", "limits.cpu": "16", "requests.memory": "4Gi", "limits.memory": "8Gi"}


@dataclass
class Proxy:
    url: str = ""
    requests: list[str] = field(default_factory=list)


@pytest.fixture
def proxy(kube_cluster: KubeCluster) -> Iterator[Proxy]:
    """An HTTP proxy that records every request, and forwards only those for `STORE_HOST` to the test's S3 server."""
    store = urlsplit(kube_cluster.s3().endpoint)
    recorder = Proxy()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def forward(self) -> None:
            recorder.requests.append(f"{self.command} {self.path}")
            if urlsplit(self.path).hostname != STORE_HOST:
                self.send_error(403)
                return
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            upstream = http.client.HTTPConnection(store.netloc, timeout=60)
            upstream.request(self.command, self.path.partition(STORE_HOST)[2], body, dict(self.headers))
            response = upstream.getresponse()
            content = response.read()
            upstream.close()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() not in ("transfer-encoding", "content-length"):
                    self.send_header(name, value)
            length = response.getheader("Content-Length", "0") if self.command == "HEAD" else str(len(content))
            self.send_header("Content-Length", length)
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_PUT = do_POST = do_HEAD = do_DELETE = do_CONNECT = forward  # noqa: N815 - the base class's names

    with ThreadingHTTPServer((store.hostname, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        recorder.url = f"http://{store.hostname}:{server.server_port}"
        yield recorder
        server.shutdown()


def core_object(kind: str, name: str, **fields: object) -> Object:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def test_a_customized_cluster_is_backed_up_hibernates_and_wakes(
    kube_cluster: KubeCluster, kubectl: Kubectl, namespace: str, operator: Operator, proxy: Proxy
) -> None:
    server = kube_cluster.s3()
    image = kube_cluster.load_images()["postgres"]
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key, "proxy": proxy.url}
    kubectl.apply(
        core_object("ResourceQuota", "team", spec={"hard": QUOTA}),
        core_object("Secret", "s3", stringData=keys),
        core_object("ConfigMap", "files", data={"greeting": "hello"}),
        namespace=namespace,
    )
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(
        instances=2,
        storage={"size": "1Gi", "storageClassName": "mistyped"},
        resources={"requests": {"cpu": "50m", "memory": "256Mi"}, "limits": {"cpu": "2", "memory": "768Mi"}},
        metadata=[{"labels": {"team": "payments"}}],
        services=[{"name": "rw", "type": "NodePort"}],
        env=[
            {"name": name, "valueFrom": {"secretKeyRef": {"name": "s3", "key": "proxy"}}}
            for name in ("HTTP_PROXY", "HTTPS_PROXY")
        ],
        volumes=[{"name": "files", "configMap": {"name": "files"}}],
        sidecars=[{"name": "failing", "image": image, "command": ["false"]}],
        pooler={"instances": 1},
        backup={
            "stores": [s3_store("offsite", BUCKET, f"http://{STORE_HOST}", "s3", uuid.uuid4().hex[:8])],
            "walArchive": {},
        },
    )
    assert "mistyped" in wait_condition(cluster, "Ready", "StorageClassUnavailable", timeout=90)["message"]
    cluster.patch({"storage": {"storageClassName": None}})
    cluster.wait_ready(timeout=240)  # although the sidecars crash
    primary = cluster.primary
    assert PodShell(cluster, primary).run("cat", "/mnt/files/greeting") == "hello"
    assert kubectl.require("service", "shop-rw", namespace)["spec"]["ports"][0]["nodePort"]
    cluster.database().execute("CREATE TABLE t AS SELECT generate_series(1, 1000) AS n")

    one_shot(kubectl, resource("Backup", "first", {"cluster": "shop", "method": "physical"}), namespace, timeout=180)
    wait_archived(cluster, timeout=120, poll=2.0)
    assert any(r.startswith("PUT") and "/physical/" in r for r in proxy.requests)
    assert any(r.startswith("PUT") and "/wal/" in r for r in proxy.requests)

    def team_labels() -> set[str | None]:
        managed_selector = "app.kubernetes.io/managed-by=matriarch"
        found = (
            o for kind in ("pod", "service", "pvc", "secret") for o in kubectl.list(kind, namespace, managed_selector)
        )
        return {o["metadata"]["labels"].get("team") for o in found}

    def pod_uids() -> set[str]:
        found = kubectl.list("pod", namespace, "app.kubernetes.io/component!=backup")
        return {pod["metadata"]["uid"] for pod in found}

    wait("the label on every object", lambda: team_labels() == {"payments"} or None, timeout=30)
    before = pod_uids()
    cluster.patch({"metadata": None})
    wait("the label on no object", lambda: team_labels() == {None} or None, timeout=30)
    cluster.wait_ready(timeout=60)
    assert pod_uids() == before

    kubectl.apply(
        resource("BackupSchedule", "yearly", {"cluster": "shop", "cron": "0 0 1 1 *", "immediate": False}),
        namespace=namespace,
    )
    cluster.database().execute("INSERT INTO t VALUES (1001)")
    cluster.patch({"hibernate": True})
    wait_condition(cluster, "Hibernated", "Hibernated", timeout=150)
    wait("no Pods", lambda: not pod_uids() or None, timeout=90)
    assert cluster.status()["phase"] == "Hibernated"

    cluster.patch({"hibernate": False})
    status = cluster.wait_ready(timeout=240)["status"]
    assert (status["primary"], status["timeline"], status.get("lastFailoverAt")) == (primary, 1, None)
    assert event_messages(cluster, "FailedOver") == []
    log = kubectl.run("logs", primary, "-n", namespace, "-c", "postgres")
    assert "database system was shut down at" in log
    cluster.database().execute("INSERT INTO t VALUES (1002)")
    assert cluster.database().value("SELECT count(*) FROM t") == 1002
    assert cluster.pod(primary)["spec"]["nodeSelector"] == {"kubernetes.io/arch": node_architecture()}
    assert [r for r in proxy.requests if STORE_HOST not in r] == [], "the API server and peers are reached directly"
