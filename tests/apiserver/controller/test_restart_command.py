"""`matriarch restart`, as a person calls it."""

from __future__ import annotations

import asyncio
import os
import sys

from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.resources.names import RESTART
from tests.apiserver.backup_world import World


async def _restart(world: World, api_server: ApiServer, name: str) -> tuple[int | None, str]:
    done = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "matriarch.cli.main", "restart", name, "--namespace", world.namespace),
        env={**os.environ, "PYTHONPATH": str(PROJECT / "operator"), "KUBECONFIG": str(api_server.kubeconfig)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    said, _ = await done.communicate()
    return done.returncode, said.decode()


async def test_it_leaves_a_new_wish_and_refuses_what_is_not_there(world: World, api_server: ApiServer) -> None:
    await world.cluster()
    code, said = await _restart(world, api_server, "orders")
    assert code == 0, said
    orders = await world.look("DatabaseCluster", "orders")
    assert orders["metadata"]["annotations"][RESTART]
    code, said = await _restart(world, api_server, "order")
    assert code != 0
    assert "order" in said
    assert "Traceback" not in said
