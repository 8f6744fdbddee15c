"""The commands and the REST API, while the status lags behind the Leases."""

from __future__ import annotations

import asyncio
import json
import sys

import pytest

from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.cli.terminal import Exit
from matriarch.kube.lease import LOCK, WATCHES_LABEL
from tests.apiserver.backup_world import World
from tests.apiserver.web.replicas import seconds_ago, write_lease
from tests.apiserver.web.routes import Api, api

__all__ = ["api"]


async def summary(api: Api) -> tuple[str, str]:
    _, overview = await api.call("viewer", "/api/database/overview")
    _, fleet = await api.call("viewer", "/api/clusters")
    assert fleet["clusters"] == [overview["summary"]]
    return overview["summary"]["primary"], overview["summary"]["phase"]


async def test_the_primary_comes_from_the_lease_if_the_caller_may_read_it(
    api: Api, world: World, api_server: ApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(*words: str) -> tuple[int, str]:
        command = (sys.executable, "-m", "matriarch.cli.main", *words, "-n", world.namespace)
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        output, _ = await asyncio.wait_for(process.communicate(), 60)
        return process.returncode, output.decode()

    monkeypatch.setenv("PYTHONPATH", str(PROJECT / "operator"))
    monkeypatch.setenv("KUBECONFIG", str(api_server.kubeconfig))
    healthy = [
        {"type": t, "status": "True", "reason": t, "lastTransitionTime": seconds_ago(0)} for t in ("Ready", "Available")
    ]
    await api.set_status(phase="Ready", leadership={"epoch": 1, "holder": "orders-1"}, conditions=healthy)
    assert (await run("status", "orders"))[0] == 0
    await write_lease(world, "orders-3", 14)

    assert await summary(api) == ("orders-3", "StatusStale")
    code, health = await api.call("viewer", "/api/database/health")
    assert (code, health["status"]) == (200, "degraded")
    code, text = await run("status", "orders")
    assert (code, "STALE (LeaseAhead)" in text, "ready" in text.lower()) == (Exit.DEGRADED, True, False)
    assert [line.split()[1] for line in text.splitlines() if line.startswith("primary")] == ["orders-3"]
    code, text = await run("doctor", "replication", "orders", "-ojson")
    assert (code, [check["result"] for check in json.loads(text)["checks"]]) == (0, ["warn", *["skip"] * 4])

    role = await world.kube.get("Role", world.namespace, "database-viewer")
    await world.kube.replace({**role, "rules": [rule for rule in role["rules"] if rule["resources"] != ["leases"]]})
    async with asyncio.timeout(30):
        while (await api.call("viewer", "/api/database/overview"))[1]["summary"]["phase"] != "Ready":  # noqa: ASYNC110 - polls
            await asyncio.sleep(0.1)
    assert await summary(api) == ("orders-1", "Ready")


async def test_the_status_is_stale_while_no_operator_is_active(api: Api, world: World) -> None:
    await api.set_status(phase="Ready", reportedAt=seconds_ago(600))
    metadata = {"name": LOCK, "namespace": world.namespace, "labels": {WATCHES_LABEL: world.namespace}}
    for holder, renewed, phase in [
        ("one", seconds_ago(25), "Ready"),
        ("one", seconds_ago(60), "StatusStale"),
        ("", seconds_ago(0), "Ready"),
        ("", seconds_ago(25), "StatusStale"),
        ("one", "9999-12-31T23:59:59.000000Z", "Ready"),
    ]:
        spec = {"holderIdentity": holder, "leaseDurationSeconds": 45, "renewTime": renewed}
        await world.kube.apply({"kind": "Lease", "metadata": metadata, "spec": spec}, manager="test")
        assert await summary(api) == ("orders-1", phase)
