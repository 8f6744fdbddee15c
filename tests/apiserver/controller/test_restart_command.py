"""`matriarch restart`, run as a subprocess."""

from __future__ import annotations

import asyncio
import os
import sys

from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.resources.names import RESTART
from tests.apiserver.backup_world import World


async def _restart(world: World, api_server: ApiServer, name: str) -> tuple[int | None, str]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "matriarch.cli.main", "restart", name, "--namespace", world.namespace),
        env={**os.environ, "PYTHONPATH": str(PROJECT / "operator"), "KUBECONFIG": str(api_server.kubeconfig)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output, _ = await process.communicate()
    return process.returncode, output.decode()


async def test_restart_sets_the_annotation_and_rejects_an_unknown_cluster(world: World, api_server: ApiServer) -> None:
    await world.create_cluster()
    code, output = await _restart(world, api_server, "orders")
    assert code == 0, output
    orders = await world.reconcile("DatabaseCluster", "orders")
    assert orders["metadata"]["annotations"][RESTART]
    code, output = await _restart(world, api_server, "order")
    assert code != 0
    assert "order" in output
    assert "Traceback" not in output
