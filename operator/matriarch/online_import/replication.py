"""Manage the publication, slot and subscription of one direction. All three have the same name."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Iterable
from contextlib import suppress

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import NextStep, Refused, Unavailable
from matriarch.online_import.catalog import relations
from matriarch.online_import.credentials import with_credentials, without_secrets
from matriarch.online_import.model import FAILED, SLOT_LOST, STALLED, SideName
from matriarch.online_import.settings import set_apply_defaults
from matriarch.online_import.side import Side, execute_secret
from matriarch.online_import.state import ImportRun, State
from matriarch.postgres.conninfo import parse_conninfo, render_conninfo
from matriarch.postgres.sql import literal, quote
from matriarch.sql import replication
from matriarch.sql.replication import SENDER_OPTIONS, LogicalSlot
from matriarch.sql.server import Server, Session

OWNER_CANNOT_APPLY = """
    relkind = 'r' AND (relrowsecurity AND relforcerowsecurity OR NOT (
        SELECT bool_and(has_table_privilege(relowner, c.oid, p))
        FROM unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE}'::text[]) p))
"""
"""SQL condition: changes to table `c` can be applied only as a superuser."""

_SUBSCRIPTION = "SELECT DISTINCT subid FROM pg_stat_subscription WHERE subname = $1"

COPY_AGAIN = NextStep(command="Run `start` to copy again.")
_OTHER_ADDRESS = {
    "source": NextStep(command="If it needs another address or login, give that URL with --from-peer."),
    "target": NextStep(
        command="If it needs another address or login, give that URL with --to-peer, or pass --no-rollback.",
        resource="Set spec.rollback.host and port, or set spec.rollback.enabled to false.",
    ),
}


def link_name(state: State, publisher: SideName) -> str:
    return f"import_{state.id}" + ("_back" if publisher == "target" else "")


def slot_lost(publisher: SideName) -> Refused:
    cause = f"The import's slot on the {publisher} is missing or has lost its WAL."
    if publisher == "source":
        return Refused(cause, reason=SLOT_LOST, next_step=COPY_AGAIN)
    return Refused(f"{cause} A rollback is no longer possible.", reason=SLOT_LOST)


class ReplicationLink:
    def __init__(self, run: ImportRun, publisher: SideName) -> None:
        forward = publisher == "source"
        self.publisher, self.subscriber = (run.source, run.target) if forward else (run.target, run.source)
        self.name = link_name(run.state, publisher)
        self._conninfo = run.options.source_conninfo if forward else run.options.target_conninfo
        self._run = run
        self._timeout = run.options.timeout
        self._tracker = run.tracker

    async def published(self) -> set[str]:
        query = "SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = $1"
        rows = await self.publisher.session.fetch(query, self.name)
        return {quote(*row) for row in rows if row[0] != "matriarch_import"}

    async def publish(self, tables: Iterable[str]) -> None:
        """Make the publication list exactly these tables, and the marker."""
        session = self.publisher.session
        name = quote(self.name)
        if not await replication.has_publication(session, self.name):
            await session.execute(f"CREATE PUBLICATION {name} FOR TABLE matriarch_import.marker")
        desired = set(tables)
        present = await self.published()
        for table in sorted(desired ^ present):  # One lock at a time cannot deadlock with the application.
            action = "ADD" if table in desired else "DROP"
            await session.execute(
                f"SET LOCAL synchronous_commit = off; ALTER PUBLICATION {name} {action} TABLE ONLY {table}"
            )

    async def subscribe(self) -> None:
        """Create the subscription, disabled."""
        subscriber = self.subscriber
        session = self.subscriber.session
        # With synchronous replicas, the slot must not advance past what a promoted replica would have.
        synchronous = "on" if await session.fetchval("SHOW synchronous_standby_names") else "off"
        options = f"create_slot = false, enabled = false, copy_data = false, synchronous_commit = {synchronous}"
        if subscriber.major >= 16:
            as_superuser = bool(await relations(self.publisher.session, OWNER_CANNOT_APPLY))
            options += f", streaming = off, run_as_owner = {as_superuser}"
            options += ", origin = none" if subscriber.name == "source" else ""
        conninfo = f"connect_timeout=10 {self._conninfo or _conninfo(self.publisher)} options='{SENDER_OPTIONS}'"
        settings = parse_conninfo(conninfo)
        if settings:  # `update_credentials` renders the same text, so an unchanged login does not restart replication.
            conninfo = render_conninfo(settings)
        name = quote(self.name)
        try:
            await execute_secret(
                session,
                f"CREATE SUBSCRIPTION {name} CONNECTION {literal(conninfo)} PUBLICATION {name} WITH ({options})",
            )
        except asyncpg.PostgresError as error:
            if session.is_closed():
                raise
            raise Refused(
                f"The {subscriber.name}'s server cannot subscribe to the {self.publisher.name}: "
                f"{safe_error_text(error)}.",
                reason=FAILED,
                next_step=_OTHER_ADDRESS[self.publisher.name],
            ) from None
        self._run.state.connections[self.publisher.name] = without_secrets(settings)
        await self._run.save()

    async def update_credentials(self) -> str | None:
        """Give the subscription, if there is one, the current login. Return a warning if that login fails."""
        session = self.subscriber.session
        oid = await self.subscription_oid()
        # The server would log its warning about a missing publication together with the statement and its password.
        if not oid or not await replication.has_publication(self.publisher.session, self.name):
            return None
        stored = self._run.state.connections.get(self.publisher.name, {})
        if self.subscriber.superuser:
            query = "SELECT subconninfo FROM pg_subscription WHERE oid = $1"
            stored = parse_conninfo(await session.fetchval(query, oid))
        given = parse_conninfo(self._conninfo or _conninfo(self.publisher))
        # The command's own login must not replace one that was chosen for replication.
        desired = with_credentials(stored, given, may_change_user=bool(self._conninfo))
        if desired == stored:
            return None
        conninfo = render_conninfo(desired)
        try:
            await self._try_connection(conninfo)
            await execute_secret(session, f"ALTER SUBSCRIPTION {quote(self.name)} CONNECTION {literal(conninfo)}")
        except asyncpg.PostgresError as error:
            if session.is_closed():
                raise
            return f"The subscription on the {self.subscriber.name} keeps its credentials: {safe_error_text(error)}."
        self._run.state.connections[self.publisher.name] = without_secrets(desired)
        await self._run.save()
        return None

    async def _try_connection(self, conninfo: str) -> None:
        """Make the subscriber's server log in to the publisher, which ALTER SUBSCRIPTION does not do."""
        statement = f"""
            CREATE SUBSCRIPTION {quote(f"{self.name}_trial")} CONNECTION {literal(conninfo)}
            PUBLICATION {quote(self.name)} WITH (create_slot = false, enabled = false, copy_data = false)
        """
        with suppress(asyncpg.UndefinedTableError, asyncpg.InvalidSchemaNameError):  # These come after the login.
            async with self.subscriber.rolled_back():
                await execute_secret(self.subscriber.session, statement)

    async def subscription_oid(self) -> int | None:
        oid: int | None = await self.subscriber.session.fetchval(_SUBSCRIPTION, self.name)
        return oid

    async def alter(self, action: str) -> None:
        await self.subscriber.session.execute(f"ALTER SUBSCRIPTION {quote(self.name)} {action}")

    async def enable(self) -> None:
        await set_apply_defaults(self._run, self.subscriber)
        await self.alter("ENABLE")

    async def skip_to_present(self) -> None:
        """Keep the imported changes from being sent back. Since PostgreSQL 16, `origin = none` does that."""
        if self.subscriber.major < 16:
            position = await self.publisher.session.fetchval("SELECT pg_current_wal_flush_lsn()")
            await self.subscriber.session.execute(
                f"SELECT pg_replication_origin_advance('pg_' || ({_SUBSCRIPTION}), $2), txid_current()",
                self.name,
                position,
            )

    async def send_marker(self) -> int:
        """Write a row that arrives after every earlier commit. This also flushes asynchronous commits."""
        token = secrets.randbits(62)
        await self.publisher.session.execute(
            f"SET LOCAL synchronous_commit = local; UPDATE matriarch_import.marker SET token = {token}"
        )
        return token

    async def drain(self) -> None:
        """Wait until the subscriber has everything that is committed now."""
        await self.wait_until(f"SELECT token = {await self.send_marker()} FROM matriarch_import.marker")

    async def wait_until(self, query: str) -> None:
        """Poll the subscriber until `query` is true. Raise if replication fails or makes no progress."""
        session = self.subscriber.session
        position = 0
        errors = None
        started = progressed = inspected = time.monotonic()
        while not await session.fetchval(query):
            now = time.monotonic()
            await asyncio.sleep(min(0.003 + (now - started) / 20, 0.2))
            if now - inspected < 0.5:
                continue
            inspected = now
            if (slot := await slot_usage(self.publisher, self.name)) is None:
                raise slot_lost(self.publisher.name)
            self._tracker.note = f"{slot.lag_bytes:,} bytes behind"
            received = await session.fetchval(
                "SELECT received_lsn FROM pg_stat_subscription WHERE subname = $1 AND relid IS NULL", self.name
            )
            if received and received > position:
                position = received
                progressed = now
            errors = await self.errors() if errors is None else errors
            if now - progressed > self._timeout or (now - progressed > 5 and await self.errors() > errors + 2):
                raise self.stalled()

    async def errors(self) -> int:
        return await replication.count_subscription_errors(self.subscriber.session, self.name)

    def stalled(self) -> Refused:
        return Refused(
            f"Replication to the {self.subscriber.name} makes no progress. Its server log has the cause, which is "
            "often a schema change or a changed password.",
            reason=STALLED,
        )

    async def drop(self) -> None:
        await replication.drop_subscription(self.subscriber.session, self.name)
        await drop_publication(self.publisher, self._run.state)


def conninfo_of(server: Server) -> str:
    return render_conninfo({**server.settings, **({"password": server.password} if server.password else {})})


def _conninfo(side: Side) -> str:
    return f"{conninfo_of(side.server)} {render_conninfo({'user': side.login})}"


async def slot_usage(publisher: Side, name: str) -> LogicalSlot | None:
    """Return None unless the slot exists and is usable."""
    slot = await replication.read_slot(publisher.session, name)
    return slot if slot and slot.is_ready and not slot.is_lost else None


async def drop_slots(side: Side, state: State) -> None:
    """Drop the slot that this side publishes through, and those of unfinished table synchronizations."""
    slots = "database = current_database() AND (slot_name = $1 OR slot_name LIKE $2)"
    name = link_name(state, side.name)
    try:
        await replication.drop_slots(side.session, slots, name, state.sync_slots if side.name == "source" else None)
    except asyncpg.ObjectInUseError:
        raise Unavailable(f"The slot {name} on the {side.name} is still in use. Try again.", reason=STALLED) from None


async def drop_publication(side: Side, state: State) -> None:
    await drop_slots(side, state)
    await replication.drop_publication(side.session, link_name(state, side.name))


async def create_slot(run: ImportRun, side: Side, session: Session, statement: str) -> None:
    """Run a statement that creates a slot. It waits for the write transactions of the whole server."""
    run.tracker.note = "waiting for open transactions"
    await session.execute(f"SET lock_timeout = {int(1000 * run.options.timeout)}")
    try:
        await session.execute(statement)
    except asyncpg.LockNotAvailableError:
        oldest = "SELECT pid FROM pg_locks WHERE locktype = 'transactionid' ORDER BY age(transactionid) DESC LIMIT 1"
        raise side.blocked_by(row[0] for row in await side.session.fetch(oldest)) from None
    run.tracker.note = ""
