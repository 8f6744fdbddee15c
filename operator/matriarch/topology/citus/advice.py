"""Report where a Citus cluster differs from one PostgreSQL without an error, in Advice and on a Migration."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence

import asyncpg

from matriarch.sql.sessions import Connection
from matriarch.topology.citus.hints import GUIDE
from matriarch.topology.citus.lost_keys import LostKey, read_lost_foreign_keys, read_lost_unique_keys, read_shard_keys
from matriarch.topology.citus.settings import describe_readers, read_setting_readers
from matriarch.topology.engine import Problem

_NAMES_LENGTH = 2200  # for all keys; a condition's message has at most 4096 characters
_WARNING_NAMES_LENGTH = 600  # A Job's whole result has the same limit.
_FORWARDING = "Unless unlistedTables is coordinator, also set the parameter citus.propagate_set_commands to local."


async def read_advice(coordinator: Connection) -> tuple[Problem, ...]:
    return await read_differences(coordinator, await read_shard_keys(coordinator))


async def read_differences(session: Connection, shard_keys: Mapping[int, int | None]) -> tuple[Problem, ...]:
    foreign_keys = await read_lost_foreign_keys(session)
    unique_keys = await read_lost_unique_keys(session, shard_keys)
    problems = key_problems([key.description for key in foreign_keys], [key.description for key in unique_keys])
    with contextlib.suppress(asyncpg.LockNotAvailableError):  # A migration must not hold up the controller.
        async with session.transaction():
            await session.execute("SELECT set_config('lock_timeout', '200ms', true)")
            if readers := await read_setting_readers(session, shard_keys):
                problems.insert(0, Problem("SettingsNotForwarded", f"{describe_readers(readers)} {_FORWARDING}"))
    return tuple(problems)


def key_problems(foreign_keys: Sequence[str], unique_keys: Sequence[str]) -> list[Problem]:
    """Name as many keys as the condition has space for, the foreign keys first. Pure."""
    problems = []
    foreign_names = _fit(foreign_keys, _NAMES_LENGTH)
    if foreign_keys:
        message = (
            f"These foreign keys are not checked, and do not cascade: {foreign_names}. To keep one, add the shard key "
            f"to it. See {GUIDE}#keys."
        )
        problems.append(Problem("ForeignKeysNotEnforced", message))
    if unique_keys:
        unique_names = _fit(unique_keys, _NAMES_LENGTH - len(foreign_names))
        message = (
            f"These unique keys hold only within each bucket: {unique_names}. That is enough for random values, and "
            "for those from a sequence."
        )
        problems.append(Problem("UniqueKeysNotEnforced", message))
    return problems


def lost_keys_warning(keys: Sequence[LostKey]) -> str:
    names = _fit([key.description for key in keys], _WARNING_NAMES_LENGTH)
    return (
        f"Because of `unenforced: true`, these new keys are not enforced across shards: {names}. Use `unenforcedKeys` "
        "instead, to stop a migration that would lose a key."
    )


def _fit(names: Sequence[str], length: int) -> str:
    for count, name in enumerate(names):
        length -= len(name) + len(", ")
        if length < 0:
            return ", ".join([*names[:count], f"{len(names) - count} more that the query in {GUIDE}#keys lists"])
    return ", ".join(names)
