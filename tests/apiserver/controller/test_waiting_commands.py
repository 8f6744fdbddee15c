"""`--timeout` and `--output` of the commands that ask the operator or wait for a server, with neither running."""

from __future__ import annotations

import time

import pytest

from dev.servers.apiserver import ApiServer
from matriarch.cli.terminal import Exit
from matriarch.resources.names import COMPARE, REPAIR, RESTART, SWITCHOVER
from tests.apiserver.backup_world import World
from tests.insights.health.cli import json_output, matriarch


@pytest.fixture
async def options(world: World, api_server: ApiServer) -> tuple[object, ...]:
    await world.create_cluster()
    instances = [
        {"name": name, "role": role, "state": "running", "ready": True, "voter": True}
        for name, role in (("orders-1", "primary"), ("orders-2", "replica"))
    ]
    status = {"status": {"primary": "orders-1", "instanceStatuses": instances}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", status, subresource="status")
    return "--kubeconfig", api_server.kubeconfig, "-n", world.namespace


@pytest.mark.parametrize(
    "command",
    [
        ("switchover", "orders", "-o", "json"),
        ("promote", "orders", "orders-2", "-o", "json"),
        ("connect", "orders", "--port", "0"),
    ],
    ids=lambda command: command[0],
)
async def test_the_wait_ends_at_the_timeout(
    command: tuple[str, ...], world: World, options: tuple[object, ...]
) -> None:
    began = time.monotonic()
    matriarch(*command, "--timeout", "2", *options, expect=Exit.UNREACHABLE)
    assert 2 < time.monotonic() - began < 30  # the shortest default
    assert SWITCHOVER not in (await world.reconcile("DatabaseCluster", "orders"))["metadata"].get("annotations", {})


@pytest.mark.parametrize(
    ("command", "annotation"), [(("compare",), COMPARE), (("repair", "--from", "w1", "--yes"), REPAIR)]
)
async def test_a_request_for_the_writers_is_withdrawn_at_the_timeout(
    command: tuple[str, ...], annotation: str, world: World, options: tuple[object, ...]
) -> None:
    member = {"name": "w1", "cluster": "orders-w1", "role": "writer", "ready": True, "state": "Active"}
    status = {"status": {"topology": {"mode": "multi-primary", "members": [member]}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", status, subresource="status")
    began = time.monotonic()
    matriarch("writers", *command, "orders", "--timeout", "2", *options, expect=Exit.UNREACHABLE)
    assert 2 < time.monotonic() - began < 60
    assert annotation not in (await world.reconcile("DatabaseCluster", "orders"))["metadata"].get("annotations", {})


def test_restart_prints_the_changed_cluster(options: tuple[object, ...]) -> None:
    assert json_output("restart", "orders", *options)["metadata"]["annotations"][RESTART]
