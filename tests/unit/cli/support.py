"""Run the command, with a fake Kubernetes if needed."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from matriarch.cli.kubernetes import cluster


def matriarch(*arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    inherited = {
        k: v for k, v in os.environ.items() if k in ("PATH", "HOME", "LANG", "XDG_DATA_HOME", "XDG_STATE_HOME")
    }
    return subprocess.run(
        [sys.executable, "-m", "matriarch.cli.main", *arguments],
        env={**inherited, "PYTHONPATH": "operator", "KUBECONFIG": "/nonexistent", **environment},
        capture_output=True,
        text=True,
        check=False,
    )


class Kubernetes:
    """A fake API in which every resource completes or fails immediately."""

    def __init__(self, verdict: str = "Complete") -> None:
        self.verdict = verdict
        self.made: list[dict[str, Any]] = []

    async def get(self, kind: str, namespace: str, name: str) -> dict[str, Any]:
        conditions = [{"type": self.verdict, "status": "True", "reason": "Tested", "message": "It is over."}]
        return {"kind": kind, "metadata": {"name": name}, "status": {"conditions": conditions}}

    async def create(self, obj: dict[str, Any]) -> dict[str, Any]:
        self.made.append(obj)
        return obj

    async def call(self, work: Callable[[Any, str], Awaitable[Any]]) -> Any:
        return await work(self, "prod")


@pytest.fixture
def kubernetes(monkeypatch: pytest.MonkeyPatch) -> Kubernetes:
    import asyncio

    found = Kubernetes()
    monkeypatch.setattr(cluster, "call", lambda work, _, **__: asyncio.run(found.call(work)))
    return found
