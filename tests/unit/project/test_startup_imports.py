"""Imports decide the CPU time of short commands and most of the operator's idle memory.

Each limit is about a tenth above the present count. Before you raise one, run `python -X importtime` to find the cause.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dev.host import PROJECT

PLANNER = "matriarch.decide.cluster.actions"
LIST_MODULES = "import atexit, sys; atexit.register(lambda: print(*sys.modules))"


def run_python(code: str, *arguments: str) -> list[str]:
    command = [sys.executable, "-c", code, *arguments]
    environment = {**os.environ, "PYTHONPATH": str(PROJECT / "operator")}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert not result.stderr
    return result.stdout.splitlines()


def count_own(modules: str) -> int:
    return sum(name.startswith("matriarch.") for name in modules.split())


async def test_status_imports_little(tmp_path: Path) -> None:
    async def api_server(request: web.BaseRequest) -> web.Response:
        if request.path.endswith("/databaseclusters/orders"):
            return web.json_response({"metadata": {"name": "orders", "namespace": "default"}, "spec": {}})
        return web.json_response({"reason": "Forbidden"}, status=403)

    async with RawTestServer(api_server) as server:
        kubeconfig = {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a"}}],
            "clusters": [{"name": "a", "cluster": {"server": str(server.make_url(""))}}],
        }
        (tmp_path / "config").write_text(json.dumps(kubeconfig))
        code = f"{LIST_MODULES}; from matriarch.cli.main import main; main()"
        lines = await asyncio.to_thread(run_python, code, "status", "orders", f"--kubeconfig={tmp_path}/config")
    assert any("orders" in line for line in lines)
    assert not {"kubernetes", "cryptography", "asyncpg", "rich", PLANNER} & set(lines[-1].split())
    assert count_own(lines[-1]) <= 155


@pytest.mark.parametrize(
    ("module", "limit", "unneeded"),
    [
        ("controller.main", 40, {"kopf", "pydantic", "asyncpg"}),
        ("controller.leader", 690, {"boto3", "numpy"}),
        ("web.__main__", 145, {"pydantic", PLANNER}),
        ("backup.job", 82, {"boto3", "numpy", PLANNER}),
    ],
)
def test_pods_import_little(module: str, limit: int, unneeded: set[str]) -> None:
    (modules,) = run_python(f"{LIST_MODULES}; import matriarch.{module}")
    assert not unneeded & set(modules.split())
    assert count_own(modules) <= limit


def test_the_controller_starts_without_building_the_validators_of_resources() -> None:
    code = (
        "import matriarch.controller.leader; from matriarch.api.model import Resource\n"
        "print(sum(model.__pydantic_complete__ for model in Resource.__subclasses__()))"
    )
    assert run_python(code) == ["0"]
