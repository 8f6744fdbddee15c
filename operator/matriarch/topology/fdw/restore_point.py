"""Create a restore point that is consistent across the members, also while buckets move.

The coordinator blocks writes, cutovers and the commits of migrations meanwhile. At any other phase of a move, the shard
that the coordinator's catalog names has the whole bucket. The engine of a restored cluster drops the other copy.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members
from matriarch.topology.fdw.coordinator import FLUSH, begin_with_locks

ATTEMPTS = 10
LIMIT_SECONDS = 25.0

_LOCKED = ("matriarch_fdw.write_gate", "matriarch_fdw.buckets", "matriarch_fdw.state")
_LONG_WRITE = """
SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE relation = 'matriarch_fdw.write_gate'::regclass AND mode = 'RowExclusiveLock'
    AND xact_start < now() - '1s'::interval
"""
_OMITTED_SHARD = "SELECT min(shard) FROM matriarch_fdw.buckets WHERE shard <> ALL($1)"


async def create_restore_point(members: Members, name: str) -> None:
    """The members may omit shards that have no bucket. Raises Unavailable.

    Recovery stops at the first restore point of a name, so a call that failed must be repeated with another name.
    """
    try:
        async with asyncio.timeout(LIMIT_SECONDS), AsyncExitStack() as stack:
            sessions = [await stack.enter_async_context(members.connect(each)) for each in members.topology.members]
            await _block_writes(sessions[0])
            if shard := await sessions[0].fetchval(_OMITTED_SHARD, [each.name for each in members.topology.members]):
                raise _failure(f"shard {shard} has just received its first buckets")
            for session in sessions:
                await session.execute("SELECT pg_create_restore_point($1)", name)
            await sessions[0].execute("COMMIT")
            for session in sessions:
                await session.execute(FLUSH)
    except (asyncpg.PostgresError, TimeoutError) as error:
        raise _failure(safe_error_text(error)) from error


async def _block_writes(coordinator: Connection) -> None:
    for _ in range(ATTEMPTS):
        # Clients queue behind the request, so it is not made while it would probably time out.
        if not await coordinator.fetch(_LONG_WRITE) and await begin_with_locks(coordinator, _LOCKED, "SHARE"):
            return
        await asyncio.sleep(1)
    raise _failure("a long write transaction is running on the coordinator")


def _failure(cause: str) -> Unavailable:
    return Unavailable(f"Cannot create the restore point: {cause}.", reason="ClusterUnavailable")
