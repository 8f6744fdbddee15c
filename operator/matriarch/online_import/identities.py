"""Give published tables a replica identity, without which PostgreSQL rejects their updates and deletes.

A table without a key gets FULL on the live side, because a migration may drop any index. The follower finds the rows by
a unique index if there is one, which is fast and needs no equality for the other columns.
"""

from __future__ import annotations

import time

from matriarch.common.errors import Refused
from matriarch.online_import.catalog import KEY_WATCH, ImportedTable, names, read_tables
from matriarch.online_import.model import Finding
from matriarch.online_import.side import Side
from matriarch.online_import.state import ImportRun, State
from matriarch.postgres.sql import quote

_KEYWORDS = {"d": "DEFAULT", "n": "NOTHING", "f": "FULL"}

WITHOUT_IDENTITY = """
    SELECT c.oid::regclass::text AS name, pubname, rejects_full
    FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid JOIN pg_class c ON c.oid = prrelid, LATERAL (
        SELECT current_setting('server_version_num')::int >= 180000 AND EXISTS (
            SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '') AS rejects_full) generated
    WHERE pubname ~ '^import_[0-9a-f]{12}(_back)?$' AND CASE relreplident WHEN 'f' THEN rejects_full ELSE NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
        AND CASE relreplident WHEN 'd' THEN indisprimary ELSE indisreplident END) END
"""
"""The import's published tables whose updates fail. PostgreSQL 18 rejects FULL together with a generated column."""

# The replication role keeps the function's own DDL from firing event triggers.
_WATCH = f"""
    CREATE TABLE IF NOT EXISTS matriarch_import.lost_keys (name text);
    GRANT SELECT ON matriarch_import.lost_keys TO PUBLIC;
    DROP FUNCTION IF EXISTS matriarch_import.keep_writable CASCADE;
    CREATE FUNCTION matriarch_import.keep_writable() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
    DECLARE
        broken record;
    BEGIN
        FOR broken IN {WITHOUT_IDENTITY} LOOP
            IF broken.rejects_full THEN
                EXECUTE format('ALTER PUBLICATION %I DROP TABLE ONLY %s', broken.pubname, broken.name);
            ELSE
                EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY FULL', broken.name);
                INSERT INTO matriarch_import.lost_keys VALUES (broken.name);
            END IF;
        END LOOP;
    END $$;
    CREATE EVENT TRIGGER {KEY_WATCH} ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'DROP INDEX')
    EXECUTE FUNCTION matriarch_import.keep_writable()
"""


async def watch_keys(publisher: Side) -> None:
    """Keep a table writable when a migration drops its own key. Only a superuser can create the event trigger."""
    if publisher.superuser:
        await publisher.session.execute(_WATCH)


def unwatched_keys(publisher: Side) -> list[Finding]:
    message = (
        f"The {publisher.name}'s login is not a superuser. If a migration drops a primary key there during the import, "
        "that table's updates and deletes fail."
    )
    fix = "Add the new key in the same transaction, or first give the table REPLICA IDENTITY FULL."
    return [] if publisher.superuser else [Finding("warning", "UnwatchedKeys", message, fix)]


async def set_identities(run: ImportRun, side: Side) -> None:
    """Suit the identities to the side's current part. This can be repeated."""
    for table, identity in await _plan_identities(run, side):
        await _alter(side, table, identity, run.options.timeout)


async def try_identities(run: ImportRun, timeout: float) -> None:
    """Set the identities on both sides, and record the tables that stay locked. Each gets at least one attempt."""
    deadline = time.monotonic() + timeout
    pending = []
    for side in (run.live, run.follower):
        for table, identity in await _plan_identities(run, side):
            try:
                await _alter(side, table, identity, deadline - time.monotonic())
            except Refused:
                pending.append(f"{table} on the {side.name}")
    if pending != run.state.pending_identities:
        run.state.pending_identities = pending
        await run.save()


async def require_identities(run: ImportRun) -> None:
    """Wait for the tables that `try_identities` found locked. Replication may be stalled without them."""
    if run.state.should_replicate and run.state.pending_identities:
        for side in (run.live, run.follower):
            await set_identities(run, side)
        run.state.pending_identities = []
        await run.save()


async def _plan_identities(run: ImportRun, side: Side) -> list[tuple[ImportedTable, str]]:
    """Return the changes to make, after storing the original identities."""
    state = run.state
    changes = []
    tables = [table for table in await read_tables(side.session) if state.replicates(table)]
    if keyless := {table.identifier: table.replica_identity for table in tables if table.needs_identity}:
        state.replica_identities = keyless | state.replica_identities
        await run.save()
    for table in tables:
        if table.identifier not in state.replica_identities:
            continue
        if table.unique_index and (side.name != state.live or (side.major >= 18 and table.has_generated_column)):
            if not table.has_key:
                changes.append((table, f"USING INDEX {quote(table.unique_index)}"))
        elif table.replica_identity != "f":
            changes.append((table, "FULL"))
    return changes


async def restore_identities(side: Side, state: State, timeout: float) -> None:
    session = side.session
    lost_keys = []
    if await session.fetchval("SELECT to_regclass('matriarch_import.lost_keys') IS NOT NULL"):
        await session.execute("DROP FUNCTION IF EXISTS matriarch_import.keep_writable CASCADE")
        lost_keys = await names(session, "TABLE matriarch_import.lost_keys")
    rows = await session.fetch("SELECT schemaname, tablename FROM pg_publication_tables")
    published = set(map(tuple, rows))  # Another publication's tables need their identity.
    for table in await read_tables(session):
        default = "d" if table.printed_name in lost_keys else table.replica_identity
        original = state.replica_identities.get(table.identifier, default)
        if original != table.replica_identity and (table.schema, table.name) not in published:
            await _alter(side, table, _KEYWORDS.get(original, "DEFAULT"), timeout)


async def _alter(side: Side, table: ImportedTable, identity: str, timeout: float) -> None:
    await side.alter_table(
        table.identifier, f"ALTER TABLE ONLY {table.identifier} REPLICA IDENTITY {identity}", timeout
    )
