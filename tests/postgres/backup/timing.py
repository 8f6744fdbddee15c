"""Act at a chosen point of a running backup."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from matriarch.backup.postgresql.dump import copy_reader
from tests.postgres.backup.bed import Postgres


def at_first_rows(monkeypatch: pytest.MonkeyPatch, act: Callable[[], object]) -> None:
    """Call `act` when the first rows of a table arrive."""
    original = copy_reader._Reader._messages
    done: list[bool] = []

    def messages(reader: Any) -> None:
        if not done:
            done.append(True)
            with ThreadPoolExecutor(1) as pool:  # this thread already runs an event loop
                pool.submit(act).result()
        original(reader)

    monkeypatch.setattr(copy_reader._Reader, "_messages", messages)


def wait_for(standby: Postgres, primary: Postgres) -> None:
    """Wait until the standby has replayed all WAL that the primary has flushed."""
    (end,) = primary.sql("SELECT pg_current_wal_flush_lsn()::text")[0]
    until = time.monotonic() + 60
    while not standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{end}'")[0][0]:
        assert time.monotonic() < until
        time.sleep(0.05)
