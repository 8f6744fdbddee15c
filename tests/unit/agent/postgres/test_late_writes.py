"""A write of the replication settings that times out and completes later does not overwrite newer settings."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from typing import Any

import pytest

from matriarch.agent.postgres import files, handle
from matriarch.agent.postgres.facts import Identity, Paths
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.settings import STREAM_FILE, StreamSettings, parse_stream

OLD = StreamSettings(standby_names="ANY 1 (a)")
NEW = StreamSettings(standby_names="ANY 1 (b)")


async def test_revert_after_hung_write_determines_file_content(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    paths = Paths(volume=tmp_path, run=tmp_path / "run")
    paths.pgdata.mkdir()
    supervisor: Any = None
    server = ServerHandle(paths, Identity("orders", "prod", "orders-1", "aa", ""), supervisor)
    assert await server.change_stream(lambda _: OLD)
    assert not await server.change_stream(lambda _: OLD)

    resume = threading.Event()
    landed = threading.Event()
    write = files.write_durably

    def hanging_write(*args: Any, **options: Any) -> bool:
        resume.wait(10)
        try:
            return write(*args, **options)
        finally:
            landed.set()

    monkeypatch.setattr(handle, "DISK_TIMEOUT", 0.2)
    monkeypatch.setattr(files, "write_durably", hanging_write)
    with pytest.raises(Unavailable):
        await server.change_stream(lambda _: NEW)
    monkeypatch.setattr(handle, "DISK_TIMEOUT", 5.0)
    revert = asyncio.create_task(server.change_stream(lambda _: OLD))
    await asyncio.sleep(0.1)
    resume.set()
    await revert
    assert await asyncio.to_thread(landed.wait, 10)
    assert parse_stream((paths.pgdata / STREAM_FILE).read_text()) == OLD
