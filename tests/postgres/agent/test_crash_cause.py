"""The agent finds out which signal crashed PostgreSQL, and whether it was an OOM kill."""

import asyncio
import os
import signal

import asyncpg
import pytest

from matriarch.agent.postgres import crash
from matriarch.postgres.config.preload import JSON_LOG
from tests.postgres.backup.memgroup import memory_group


async def test_each_crash_has_its_own_cause(box, monkeypatch):
    primary = await box.primary(preload=(JSON_LOG,))

    async def cause_and_restart():
        cause = inspector.cause(await asyncio.to_thread(primary.spawner.child.wait, 30))
        primary.kill()
        await primary.server.lifecycle.start_primary()
        return cause

    with memory_group(32 << 20) as group:
        monkeypatch.setattr(crash, "OOM_COUNTERS", [group.folder / path.name for path in crash.OOM_COUNTERS])
        inspector = crash.CrashInspector(primary.paths.socket_dir)
        session = await primary.connect()
        (group.folder / "cgroup.procs").write_text(str(session.get_server_pid()))
        with pytest.raises(asyncpg.ConnectionDoesNotExistError):
            await session.execute("SELECT length(repeat('x', 500000000))")
        assert await cause_and_restart() == "process-memory"

        for number, cause in (
            (signal.SIGKILL, "process-killed"),
            (signal.SIGSEGV, "process-crashed"),
            (signal.SIGABRT, "process-aborted"),
            (signal.SIGQUIT, "process-exited"),
        ):
            session = await primary.connect()
            os.kill(session.get_server_pid(), number)
            assert await cause_and_restart() == cause

        primary.kill()
        assert await cause_and_restart() == "process-killed"
