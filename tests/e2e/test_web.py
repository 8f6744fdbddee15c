"""The REST API as its users meet it: a token, a Service, and a lost table that comes back."""

from __future__ import annotations

import asyncio
import ssl
import uuid
from dataclasses import dataclass
from typing import Any

import aiohttp
import pytest

from dev import cluster as dev_cluster
from dev.kubectl import Kubectl, wait
from dev.product import Cluster, s3_store
from tests.e2e.fixtures import Operator

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

BUCKET, NAME = "e2e-web", "matriarch-web"
BACKUPS = "/api/database/backup"
END = 300.0  # seconds in which every backup and restore here comes to an end, on a busy machine


@dataclass(frozen=True)
class Caller:
    """Somebody with a token, and the certificate that everybody may read."""

    address: str
    authority: str
    token: str

    def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        async def call() -> tuple[int, Any]:
            async with (
                aiohttp.ClientSession(headers={"Authorization": f"Bearer {self.token}"}) as session,
                session.request(
                    method,
                    f"https://{self.address}{path}",
                    json=body,
                    ssl=ssl.create_default_context(cadata=self.authority),
                    server_hostname=NAME,
                    timeout=aiohttp.ClientTimeout(total=60),
                ) as answer,
            ):
                return answer.status, await answer.json()

        return asyncio.run(call())

    def done(self, body: object) -> dict[str, Any]:
        """Asks for a backup or a restore, and looks where the answer says until it is over."""
        status, made = self.ask("POST", BACKUPS, body)
        assert status == 202, made

        def seen() -> dict[str, Any] | None:
            _, found = self.ask("GET", made["watch"])
            return found if found["state"] in ("Complete", "Failed") else None

        found = wait(f"{made['name']} at its end", seen, timeout=END)
        assert found["state"] == "Complete", found
        return found


def test_a_lost_table_comes_back_by_two_requests(
    ground: dev_cluster.Ground, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    server = ground.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}, namespace=namespace
    )
    cluster = Cluster(kubectl, namespace, "ledger")
    stores = [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]
    cluster.apply(instances=1, backup={"stores": stores})
    cluster.wait_ready(timeout=END)
    cluster.database().execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")

    kubectl.run("create", "serviceaccount", "app", "-n", namespace)
    kubectl.run(
        "create", "rolebinding", "app", "--clusterrole=edit", f"--serviceaccount={namespace}:app", "-n", namespace
    )
    caller = Caller(
        kubectl.need("service", NAME, operator.namespace)["spec"]["clusterIP"],
        kubectl.need("configmap", f"{NAME}-ca", operator.namespace)["data"]["ca.crt"],
        kubectl.run("create", "token", "app", "-n", namespace).strip(),
    )
    made = caller.done({"action": "create"})
    cluster.database().execute("DROP TABLE t")
    day, moment = made["backupId"].removeprefix("backup-").split("T")
    short = f"backup-{day}-{moment[:8].replace(':', '')}"
    restored = caller.done({"action": "restore", "backupId": short})
    assert restored["backupId"] == made["backupId"]
    assert cluster.database().value("SELECT count(*) FROM t") == 2

    status, found = caller.ask("GET", f"{BACKUPS}?action=list")
    assert status == 200
    assert {b["name"]: b["verified"] for b in found["backups"]}[made["name"]]
    wait("healthy backups", lambda: caller.ask("GET", f"{BACKUPS}?action=health")[0] == 200 or None, timeout=END)
