"""A slow database is not taken for an unreachable one, which `migrate check` would leave without a backup."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from matriarch.cli.standalone import migration_safeguard
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable


async def test_command_does_not_run_if_a_connected_database_times_out(monkeypatch, tmp_path):
    slow = SimpleNamespace(read_tables=asyncio.Event().wait)
    monkeypatch.setattr(migration_safeguard, "open_database", lambda _: nullcontext(slow))
    monkeypatch.setattr(migration_safeguard, "_READ_TIMEOUT", 0.01)
    safeguard = migration_safeguard.Safeguard(["postgresql://app@localhost/shop"], tmp_path, StopFlag())
    with pytest.raises(Unavailable):
        async with safeguard.protect():
            pytest.fail("the command ran without a backup")
