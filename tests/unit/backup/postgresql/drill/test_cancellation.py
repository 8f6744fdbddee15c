"""Test that a cancelled drill always removes its temporary server before it exits."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from matriarch.backup.postgresql.drill import run as module
from matriarch.backup.postgresql.drill import server
from matriarch.common.cancellation import StopFlag


def remaining_files(folder: Path) -> list[str]:
    return [path.name for path in folder.iterdir()]


async def test_cleanup_completes_if_cancelled_during_cleanup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    begun = asyncio.Event()
    original = server.TemporaryServer.stop
    loop = asyncio.get_running_loop()

    def slow_stop(temporary_server: Any) -> None:
        loop.call_soon_threadsafe(begun.set)
        time.sleep(0.3)
        original(temporary_server)

    async def done(*_: object) -> None: ...

    monkeypatch.setattr(server.TemporaryServer, "stop", slow_stop)
    monkeypatch.setattr(module, "_drill", done)
    task = cast("Any", SimpleNamespace(folder=str(tmp_path), timeout=60.0, allow_unencrypted=False))
    spec = cast("Any", SimpleNamespace(required_store=None, max_rate=None))
    nothing = cast("Any", None)
    running = asyncio.ensure_future(module.drill(spec, task, nothing, (), module.Clock(), StopFlag()))
    await begun.wait()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert remaining_files(tmp_path) == []
