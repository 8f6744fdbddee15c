"""A SQLite cluster and an application that uses it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl, Object, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from tests.e2e.codepal.sample import only, render

BUCKET = "e2e-sqlite"
TIMEOUT = 300.0
EVERY_SECOND = {"syncIntervalMilliseconds": 1000}
CONNECT = "import json, os, sys, time, apsw; db = apsw.Connection(os.environ['DATABASE_URL'].removeprefix('file:'))"
SERVE = f"""{CONNECT}
import signal; signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
db.set_busy_timeout(5000); db.execute('SELECT 1 FROM sqlite_schema').fetchall(); time.sleep(3600)"""
"""The application keeps the database open, and leaves its WAL behind when it is stopped."""
QUERY = f"{CONNECT}; db.set_busy_timeout(5000); print(json.dumps(db.execute(sys.argv[1]).fetchall()))"
NOTES = "CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('first')"


@dataclass(frozen=True)
class Application:
    """CodePal's Deployment, with a program that only keeps the database open."""

    cluster: Cluster

    def deploy(self, **security: int) -> None:
        objects = render(self.cluster.kubectl, "development", self.cluster.name)
        deployment = only(objects, "Deployment")
        pod = deployment["spec"]["template"]["spec"]
        pod["securityContext"] |= security
        pod["containers"][0] |= {
            "image": self.cluster.status()["effective"]["image"],
            "command": ["python", "-c", SERVE],
        }
        del pod["containers"][0]["startupProbe"]
        self.cluster.kubectl.apply(deployment, namespace=self.cluster.namespace)

    def sql(self, statement: str) -> Any:
        kubectl = self.cluster.kubectl
        namespace = self.cluster.namespace

        def running() -> str | None:
            pods = kubectl.list("pod", namespace, f"app={self.cluster.name}")
            ready = (p for p in pods if has_condition(p, "Ready") and "deletionTimestamp" not in p["metadata"])
            return next((str(p["metadata"]["name"]) for p in ready), None)

        pod = wait("the application's Pod", running, timeout=120, show=self.cluster.describe)
        return json.loads(kubectl.run("exec", pod, "-n", namespace, "--", "python", "-c", QUERY, statement))


def create_sqlite_cluster(
    kubectl: Kubectl, namespace: str, store: Object, **spec: object
) -> tuple[Cluster, Application]:
    only_backups = {"stores": [store], "walArchive": {"enabled": False}}
    full_spec = {"engine": "sqlite", "storage": {"size": "300Mi"}, "backup": only_backups, **spec}
    cluster = Cluster(kubectl, namespace, "notes")
    if "local" not in store:
        cluster.create_key()
    kubectl.apply(resource("DatabaseCluster", "notes", full_spec), namespace=namespace)
    cluster.wait_ready(timeout=TIMEOUT)
    return cluster, Application(cluster)


def wait_shipped(cluster: Cluster) -> str:
    """Return a time at which the store has every write so far."""
    now = datetime.now(UTC)

    def shipped() -> str | None:
        until = cluster.status().get("sqlite", {}).get("shipping", {}).get("shippedUntil")
        return until if until and datetime.fromisoformat(until) > now else None

    wait("the changes", shipped, timeout=TIMEOUT, show=cluster.describe)
    assert cluster.status()["recoverableUntil"] >= now.strftime("%Y-%m-%dT%H:%M:%SZ")
    return datetime.now(UTC).isoformat()


def run_to_completion(cluster: Cluster, kind: str, name: str, spec: Object) -> Object:
    return one_shot(cluster.kubectl, resource(kind, name, spec), cluster.namespace, timeout=TIMEOUT)


def matriarch(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "matriarch.cli.main", *arguments, "-n", cluster.namespace]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)


@pytest.fixture
def bucket(kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, namespace: str) -> Object:
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    return s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
