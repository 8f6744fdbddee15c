"""Pause a move while it loads rows."""

from __future__ import annotations

import asyncio
import contextlib
import time

import asyncpg

WAITING = "FROM pg_stat_activity WHERE application_name = 'matriarch move' AND wait_event_type = 'Lock'"


@contextlib.contextmanager
def paused_move(databases, *blocking_statements):
    """Start a move and wait until it is blocked. The blocking transaction commits at the end of the block."""
    with asyncio.Runner() as runner:
        session = runner.run(asyncpg.connect(databases.url))
        runner.run(session.execute(";".join(["BEGIN", *(blocking_statements or ["SELECT pg_advisory_lock(1)"])])))
        process = databases.start("-o", "json")
        try:
            deadline = time.monotonic() + 60
            while not databases.postgres(f"SELECT {WAITING}"):
                assert process.poll() is None, process.communicate()
                assert time.monotonic() < deadline
                time.sleep(0.05)
            yield process
        finally:
            runner.run(session.execute("COMMIT"))
            runner.run(session.close())
