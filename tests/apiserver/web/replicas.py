"""Operator processes that serve the REST API, and their Lease."""

from __future__ import annotations

import json
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml

from dev.clients.kubectl import Kubectl, kubectl_command, wait
from dev.host import PROJECT
from dev.machine.ports import free_port
from dev.servers.apiserver import ApiServer
from matriarch.decide.ha.lease import LeaseState, Member
from matriarch.decide.ha.lease_codec import to_manifest
from matriarch.kube.client import Object
from matriarch.resources import names
from tests.apiserver.backup_world import World

HOME = "matriarch-system"


@dataclass(frozen=True)
class Answer:
    status: int
    body: Any
    headers: Any


@dataclass(frozen=True)
class Replicas:
    """The running API's ports, log and public certificate."""

    ports: tuple[int, ...]
    log: Path
    authority: str

    async def request(
        self, method: str, path: str, token: str | None, body: object = None, *, replica: int = 0, **headers: str
    ) -> Answer:
        """Send a request to the replica with this index. Header names use underscores in place of hyphens."""
        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        if token is not None:
            sent["Authorization"] = f"Bearer {token}"
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        context = ssl.create_default_context(cadata=self.authority)
        async with (
            aiohttp.ClientSession(f"https://localhost:{self.ports[replica]}") as session,
            session.request(method, path, data=data, headers=sent, ssl=context) as answer,
        ):
            return Answer(answer.status, await answer.json(), answer.headers)


def write_kubeconfig(server: ApiServer, kubectl: Kubectl, namespace: str, account: str, path: Path) -> Path:
    """Write a kubeconfig with what a Pod would have mounted: a token, the CA and the namespace."""
    token = kubectl.run("create", "token", account, "-n", namespace).strip()
    cluster = {"server": server.url, "certificate-authority": str(server.folder / "pki" / "ca.crt")}
    config = {
        "clusters": [{"name": "a", "cluster": cluster}],
        "users": [{"name": "a", "user": {"token": token}}],
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a", "namespace": namespace}}],
        "current-context": "a",
    }
    path.write_text(yaml.safe_dump(config))
    return path


@contextmanager
def web_process(config: Path, log: Path, port: int, **env: str) -> Iterator[subprocess.Popen[bytes]]:
    environment = {**os.environ, "KUBECONFIG": str(config), "MATRIARCH_LISTEN": str(port), **env}
    environment["PYTHONPATH"] = str(PROJECT / "operator")
    with log.open("ab") as output:
        child = subprocess.Popen([sys.executable, "-m", "matriarch.web"], env=environment, stdout=output, stderr=output)
    try:
        yield child
    finally:
        child.terminate()
        code = child.wait(timeout=30)
    assert code == 0, log.read_text()


@pytest.fixture(scope="module")
def web(api_server: ApiServer, kubectl: Kubectl, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicas]:
    folder = tmp_path_factory.mktemp("web")
    if not kubectl.get("namespace", HOME):
        kubectl.run("create", "namespace", HOME)
    rendered = subprocess.run(
        [*kubectl_command(), "kustomize", str(PROJECT / "manifests/base")], text=True, capture_output=True, check=True
    )
    web_selector = "app.kubernetes.io/component=web"
    kubectl.run("apply", "--server-side", "--force-conflicts", "-l", web_selector, "-f", "-", stdin=rendered.stdout)
    config = write_kubeconfig(api_server, kubectl, HOME, "matriarch-web", folder / "kubeconfig")
    log = folder / "log"
    ports = (free_port("127.0.0.1"), free_port("127.0.0.1"))
    with web_process(config, log, ports[0]), web_process(config, log, ports[1]):
        wait(
            "two that serve",
            lambda: log.read_text().count("serving on port") == 2 or None,
            timeout=60,
            show=log.read_text,
        )
        found = kubectl.require("configmap", "matriarch-web-ca", HOME)
        yield Replicas(ports, log, found["data"]["ca.crt"])


async def create_completed_backup(world: World, name: str, file: str) -> Object:
    """A Backup that has succeeded."""
    await world.create("Backup", name, {"cluster": "orders"})
    status = {
        "phase": "Complete",
        "backupName": file,
        "id": file.split("Z-")[1].split(".", maxsplit=1)[0],
        "store": {"name": "offsite"},
    }
    status["store"] |= {"s3": {"bucket": "backups", "credentials": {"secretName": "s3"}}}  # type: ignore[operator]
    obj = {"kind": "Backup", "metadata": {"name": name, "namespace": world.namespace}, "status": status}
    return await world.kube.apply_status(obj, manager="test")


def seconds_ago(seconds: float) -> str:
    return f"{datetime.now(UTC) - timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%S.%f}Z"


async def write_lease(world: World, holder: str, epoch: int) -> None:
    state = LeaseState(epoch, Member(holder, "a" * 16), "orders-1")
    place = {"cluster": "orders", "namespace": world.namespace, "labels": names.labels("orders")}
    await world.kube.create(to_manifest(state, **place, renew_time=seconds_ago(0), resource_version=""))
