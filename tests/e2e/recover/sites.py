"""Two sites for the site commands."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster
from tests.e2e.fixtures import Operator


@dataclass(frozen=True)
class Sites:
    """Two clusters of the same name. The contexts `east` and `west` lead to them, and `lost` to a closed port."""

    east: Cluster
    west: Cluster
    kubeconfig: Path

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "matriarch.cli.main", *arguments, "orders", "--timeout", "180", "-o", "json"]
        environment = os.environ | {"KUBECONFIG": str(self.kubeconfig)}
        return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *arguments: str, refused: str = "") -> Object:
        with self.start(*arguments) as process:
            try:
                output, errors = process.communicate(timeout=360)
            finally:
                process.kill()
        print(errors, output)
        assert process.returncode == (1 if refused else 0)
        assert not refused or f"[{refused}]" in errors
        return dict(json.loads(output or "{}"))


@pytest.fixture
def other_namespace(kubectl: Kubectl, operator: Operator) -> Iterator[str]:
    name = f"west-{uuid.uuid4().hex[:6]}"
    kubectl.run("create", "namespace", name)
    yield name
    kubectl.run("delete", "databasecluster", "--all", "-n", name, "--ignore-not-found", timeout=120)
    kubectl.run("delete", "namespace", name, "--wait=false")


def replica_spec(other: Cluster, *, enabled: bool) -> Object:
    return {"enabled": enabled, "source": {"host": f"orders-rw.{other.namespace}.svc", "secret": {"name": "peer"}}}


def copy_secret(source: Cluster, name: str, to: Cluster, new_name: str) -> None:
    found = wait(f"Secret {name}", lambda: source.kubectl.get("secret", name, source.namespace), timeout=90)
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": new_name}, "data": found["data"]}
    to.kubectl.apply(secret, namespace=to.namespace)


def copy_password(source: Cluster, to: Cluster) -> None:
    """Make the Secret of a replica cluster work after a promotion without `site switchover`."""
    password = source.credentials()["password"]
    change = json.dumps({"stringData": {"password": password}})
    to.kubectl.run("patch", "secret", f"{to.name}-app", "-n", to.namespace, "-p", change)
    wait("the password in the URI", lambda: password in to.credentials()["uri"], timeout=90)
