"""Check the target server of a restore, and switch the restored databases into place.

Databases are loaded under temporary names. The switch renames all of them and records the restore as finished, in a
single transaction in the `postgres` database. After a crash, either all databases have been switched or none has.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass

import asyncpg
import msgspec

from matriarch.backup.postgresql import subscriptions
from matriarch.backup.postgresql.databases import BEFORE, REPLACED, TEMPORARY
from matriarch.backup.postgresql.logical.postgres_database import has_user_tables
from matriarch.backup.postgresql.logical.roles import revoke_parameters
from matriarch.common.digests import short_digest
from matriarch.common.errors import MatriarchError, NextStep, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs.result import RestoreResult
from matriarch.postgres.config.preload import CLOSED
from matriarch.postgres.sql import literal, quote
from matriarch.sql.server import Server, Session
from matriarch.sql.user_objects import USER_RELATION, USER_SCHEMA, outside_extensions

_LOCK = 0x6D61_7472_6961_7263  # Advisory lock key ("matriarc") that allows one restore at a time per server.
_LOCK_WAIT = 100.0  # Seconds. TCP keepalives end the session of a vanished Job within this time.
_SWITCH_WAIT = 60.0  # Seconds allowed for terminating the application's sessions.


@dataclass(frozen=True, slots=True)
class TargetDatabase:
    """One database of the backup and its names in the target."""

    name: str
    temporary: str
    old: str  # The name that the replaced database gets.
    replaces: bool
    last: str  # ALTER DATABASE options to apply once it has its final name.


_UNFINISHED = rf"^{TEMPORARY}[0-9a-f]{{10}}_[0-9]+$"
"""Matches only the temporary names that names_for generates."""


def names_for(restore_id: str, name: str, index: int) -> tuple[str, str]:
    """Return the temporary name and the name for the replaced database. They are the same in every attempt."""
    restore_digest = short_digest(restore_id, length=10)
    max_length = 63 - len(BEFORE) - len(restore_digest)
    stem = name
    suffix = restore_digest
    # Hash the name to distinguish truncated names. Shorter names keep the form that older releases used.
    if len(name.encode()) > max_length:
        stem = name.encode()[:max_length].decode(errors="ignore")
        suffix = short_digest(f"{restore_id} {name}", length=10)
    return f"{TEMPORARY}{restore_digest}_{index}", f"{stem}{BEFORE}{suffix}"


async def lock(session: Session) -> None:
    """Take the server's restore lock for the lifetime of the session. Raises Unavailable (TargetUnavailable)."""
    waited = 0.0
    while not await session.fetchval("SELECT pg_catalog.pg_try_advisory_lock($1)", _LOCK):
        if waited >= _LOCK_WAIT:
            raise Unavailable("Another restore is running on this server.", reason=Reason.TARGET_UNAVAILABLE)
        await asyncio.sleep(2)
        waited += 2


async def finished(session: Session, restore_id: str) -> RestoreResult | None:
    """Return the result of an earlier attempt that completed the switch, or None."""
    try:
        text = await session.fetchval("SELECT result::text FROM matriarch.restores WHERE id = $1", restore_id)
    except (asyncpg.UndefinedTableError, asyncpg.InvalidSchemaNameError):
        return None
    return None if text is None else msgspec.json.decode(text, type=RestoreResult)


async def find_user_object(session: Session) -> str | None:
    """Return the name of a user object in this database, for a message, or None if the database is empty."""
    description: str | None = await session.fetchval(f"""
        SELECT format('%s.%s', n.nspname, c.relname) FROM pg_catalog.pg_class c
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE {USER_RELATION}
        UNION ALL
        SELECT format('%s.%s()', n.nspname, p.proname) FROM pg_catalog.pg_proc p
        JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace WHERE {USER_SCHEMA} AND {outside_extensions("p")}
        UNION ALL
        SELECT format('large object %s', oid) FROM pg_catalog.pg_largeobject_metadata
        LIMIT 1
    """)  # noqa: S608 - made of constants
    return description


async def drop(session: Session, server: Server, names: Sequence[str]) -> None:
    for name in names:
        await subscriptions.drop(session, server, name)
        await session.execute(f"DROP DATABASE IF EXISTS {quote(name)} WITH (FORCE)")


async def drop_unfinished(session: Session, server: Server, own: Sequence[str]) -> None:
    """Drop the temporary databases of earlier attempts, including other restores'. The caller must hold the lock."""
    rows = await session.fetch("SELECT datname::text FROM pg_catalog.pg_database WHERE datname ~ $1", _UNFINISHED)
    for (name,) in rows:
        try:
            await drop(session, server, [name])
        except (asyncpg.PostgresError, MatriarchError, TimeoutError):  # For example, a publisher is unreachable.
            if name in own:
                raise


async def switch(
    session: Session,
    server: Server,
    destinations: Sequence[TargetDatabase],
    restore_id: str,
    result: RestoreResult,
    *,
    gate_closed: bool = False,
) -> None:
    """Rename all restored databases into place, atomically.

    Connections are never disabled for the switch. If the process is killed here, either the old or the new database has
    the name, and it accepts clients. Raises Unavailable (TargetUnavailable) with nothing changed. With `gate_closed`,
    raises Refused if the connection gate is open, because clients may have written since the safety backup.
    """
    await session.execute(
        "CREATE SCHEMA IF NOT EXISTS matriarch; CREATE TABLE IF NOT EXISTS matriarch.restores "
        "(id text PRIMARY KEY, finished timestamptz NOT NULL DEFAULT now(), result jsonb NOT NULL)"
    )
    waited = 0.0
    while True:
        if gate_closed:  # Check before any client session is terminated.
            await _require_closed_gate(session)
        try:
            async with session.transaction():
                async with _terminating_sessions(server, [n for p in destinations for n in (p.name, p.temporary)]):
                    await _rename(session, destinations, restore_id)
                await session.execute(
                    "INSERT INTO matriarch.restores (id, result) VALUES ($1, $2::jsonb)",
                    restore_id,
                    json.dumps(msgspec.to_builtins(result)),
                )
                if gate_closed:  # Check again last. No client can connect between this check and the commit.
                    await _require_closed_gate(session)
            return
        except asyncpg.ObjectInUseError as error:
            waited += 5  # PostgreSQL waits 5 s before it reports this error.
            if waited >= _SWITCH_WAIT:
                raise Unavailable(
                    f"Cannot replace the database because it is still in use: {error}. End its prepared "
                    "transactions and sessions first.",
                    reason=Reason.TARGET_UNAVAILABLE,
                ) from error


async def _rename(session: Session, destinations: Sequence[TargetDatabase], restore_id: str) -> None:
    """Rename the databases inside the caller's transaction.

    PostgreSQL locks a database before it checks for sessions. A client that connects afterwards waits for the
    transaction to end, so it never reaches the replaced database under the original name.
    """
    for destination in destinations:
        if destination.replaces:
            old = quote(destination.old)
            await subscriptions.disable_replaced(session, destination.name, destination.temporary)
            await session.execute(f"ALTER DATABASE {quote(destination.name)} RENAME TO {old}")
            await session.execute(f"COMMENT ON DATABASE {old} IS {literal(REPLACED + restore_id)}")
            await session.execute(f"ALTER DATABASE {old} CONNECTION LIMIT 0 IS_TEMPLATE false")
        await session.execute(f"ALTER DATABASE {quote(destination.temporary)} RENAME TO {quote(destination.name)}")
        await session.execute(f"ALTER DATABASE {quote(destination.name)} {destination.last}")


@contextlib.asynccontextmanager
async def _terminating_sessions(server: Server, names: list[str]) -> AsyncIterator[None]:
    """Keep terminating all sessions in these databases for the duration of the block, including new ones.

    The block must end before the commit, because after it the names refer to live databases.
    """

    async def end(session: Session) -> None:
        while True:
            await session.fetch(
                "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE datname = ANY($1)",
                names,
            )
            await asyncio.sleep(0.05)

    async with server.session("postgres", name="matriarch restore") as session:
        ending = asyncio.create_task(end(session))
        try:
            yield
        finally:
            ending.cancel()
            await asyncio.gather(ending, return_exceptions=True)


async def _require_closed_gate(session: Session) -> None:
    """Raise an error unless the connection gate is closed.

    The controller opens the gate when the Restore is deleted, even if this Job is still running on an unreachable node.
    """
    gate = await session.fetchval("SELECT pg_catalog.pg_read_file($1, 0, 64, true)", CLOSED)
    if gate is not None and gate != "closed":  # Closed only temporarily, for example after a clock jump.
        raise Unavailable("The server has only just become the primary.", reason=Reason.TARGET_UNAVAILABLE)
    if gate is None:
        raise Refused(
            "The server accepts client connections again, so this restore was abandoned and the clients' "
            "writes are kept. Create a new Restore.",
            reason=Reason.TARGET_OPEN,
        )


async def reopen_interrupted(session: Session, names: Sequence[str]) -> None:
    """Allow connections to databases that an interrupted restore by an older release left closed."""
    rows = await session.fetch(
        "SELECT datname FROM pg_catalog.pg_database WHERE datname = ANY($1) AND NOT datallowconn", list(names)
    )
    for row in rows:
        await session.execute(f"ALTER DATABASE {quote(row[0])} ALLOW_CONNECTIONS true")


async def drop_replaced(
    session: Session, server: Server, destinations: Sequence[TargetDatabase], *, keep: Collection[str]
) -> tuple[str, ...]:
    """Drop the replaced databases after the switch, and return the names of those that remain.

    A database remains if it is in `keep`, names a slot on a publisher, or cannot be dropped.
    """
    remaining: list[str] = []
    for destination in destinations:
        if not await session.fetchval("SELECT true FROM pg_catalog.pg_database WHERE datname = $1", destination.old):
            continue
        if destination.old not in keep and not await subscriptions.with_slots(session, [destination.old]):
            try:
                await drop(session, server, [destination.old])
                continue
            # A replication slot may be in use, or a publisher may be unreachable. The restore has still succeeded.
            except (asyncpg.PostgresError, MatriarchError, TimeoutError):
                pass
        remaining.append(destination.old)
    return tuple(remaining)


async def roles(session: Session) -> dict[str, bool]:
    """Return every role name, mapped to whether the role is a superuser."""
    return {r[0]: r[1] for r in await session.fetch("SELECT rolname, rolsuper FROM pg_catalog.pg_roles")}


async def drop_roles(session: Session, names: set[str]) -> None:
    """Drop the roles that a failed restore created. A role that owns something by now is left in place."""
    for name in sorted(names):
        with contextlib.suppress(asyncpg.PostgresError):
            async with session.transaction():  # Like owning a table, a parameter privilege prevents DROP ROLE.
                for revoke in await revoke_parameters(session, name):
                    await session.execute(revoke)
                await session.execute(f"DROP ROLE {quote(name)}")


class DatabaseOccupied(Refused):
    """The restore would have to replace what is in `database`. `advice` names the way to do so."""

    def __init__(self, database: str, problem: str, advice: str) -> None:
        step = NextStep(command=advice, resource=advice)
        super().__init__(f"Database {database} {problem}.", reason=Reason.TARGET_NOT_EMPTY, next_step=step)
        self.database = database


def not_empty_error(name: str, existing_object: str) -> Refused:
    problem = f"on the target is not empty (it contains {existing_object})"
    return DatabaseOccupied(name, problem, "Restore into a new cluster, or in place.")


async def find_object_in(server: Server, database: str) -> str | None:
    session = await server.connect(database, name="matriarch restore")
    try:
        return await find_user_object(session)
    finally:
        await session.close(timeout=5)


async def is_new(server: Server, session: Session) -> bool:
    """Return whether all databases are still empty, so that no other application depends on the current roles."""
    if await has_user_tables(session):
        return False
    rows = await session.fetch(
        "SELECT datname, datallowconn FROM pg_catalog.pg_database "
        "WHERE datname NOT IN ('postgres', 'template0', 'template1')"
    )
    for name, open_ in rows:
        if not open_ or await find_object_in(server, name) is not None:
            return False
    return True
