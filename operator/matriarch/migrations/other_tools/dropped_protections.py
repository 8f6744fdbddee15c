"""Find the policies, triggers and row security that another program loses on a PostgreSQL copy.

Its statements cannot be observed, and the catalog does not show whether an object was dropped by name or by CASCADE.
An event trigger on the copy records that.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractAsyncContextManager

from matriarch.migrations.guards.losses import Loss, LossKind
from matriarch.migrations.guards.postgresql.replaced_tables import (
    TableProtection,
    lost_by_replacement,
    read_protections,
)
from matriarch.migrations.restored_copy import ONLY_OWN_EVENT_TRIGGERS, Copy
from matriarch.sql.server import Server, Session

# Tools that compare or dump the schema skip information_schema and the members of an extension.
_RECORD_DROPS = """
    CREATE TABLE information_schema.matriarch_drops (id serial, kind text, label text, name text, by_name boolean);
    CREATE FUNCTION information_schema.matriarch_record_drops() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$ BEGIN
        INSERT INTO information_schema.matriarch_drops (kind, label, name, by_name)
        SELECT initcap(object_type), concat_ws('.', nullif(address_names[1], 'public'), address_names[2]),
               address_names[3], original
        FROM pg_event_trigger_dropped_objects() WHERE object_type IN ('policy', 'trigger');
    END $$;
    CREATE EVENT TRIGGER matriarch_drops ON sql_drop EXECUTE FUNCTION information_schema.matriarch_record_drops();
    ALTER EVENT TRIGGER matriarch_drops ENABLE ALWAYS;
    ALTER EXTENSION plpgsql ADD EVENT TRIGGER matriarch_drops
"""
_IS_RECORDING = "SELECT to_regclass('information_schema.matriarch_drops') IS NOT NULL"
_DROPS = "DELETE FROM information_schema.matriarch_drops RETURNING id, kind, label, name, by_name"


async def watch_protections(copy: Copy) -> dict[str, TableProtection]:
    """Call this before the program runs. Return the tables that have something to lose, by their labels."""
    if copy.superuser is None:
        return {}
    async with _session(copy.superuser, copy.url) as session:
        tables = await read_protections(session)
        protected = {label: table for label, table in tables.items() if table.restricts_rows or table.triggers}
        if protected and not await session.fetchval(_IS_RECORDING):
            await session.execute(f"{ONLY_OWN_EVENT_TRIGGERS}; {_RECORD_DROPS}")
    return protected


async def with_lost_protections(copy: Copy, before: Mapping[str, TableProtection], losses: list[Loss]) -> list[Loss]:
    """Add to the comparison's `losses` what the program has lost, and leave out what it has dropped by name."""
    if copy.superuser is None or not before:
        return losses
    async with _session(copy.superuser, copy.url) as session:
        after = await read_protections(session, before.values())
        drops = sorted(map(tuple, await session.fetch(_DROPS)))
    by_name = {Loss(kind, label, name): is_named for _, kind, label, name, is_named in drops}  # The last drop counts.
    return _judge(before, after, by_name, losses)


def _judge(
    before: Mapping[str, TableProtection],
    after: Mapping[str, TableProtection],
    by_name: Mapping[Loss, bool],
    losses: list[Loss],
) -> list[Loss]:
    intended = {loss for loss, is_named in by_name.items() if is_named}
    cascaded = by_name.keys() - intended
    found = [*losses, *lost_by_replacement(before, after)]
    labels = {table.oid: label for label, table in after.items()}
    for old_label, old in before.items():
        if (label := labels.get(old.oid)) is None:
            continue
        remaining = set(_objects(after[label]))
        for kind, name in _objects(old):
            if (kind, name) in remaining:  # If it was dropped, it was also created again.
                intended.discard(Loss(kind, old_label, name))
            elif cascaded & {Loss(kind, old_label, name), Loss(kind, label, name)}:
                found.append(Loss(kind, label, name))
                intended.discard(Loss(kind, label, name))
    return [loss for loss in dict.fromkeys(found) if loss not in intended]


def _objects(table: TableProtection) -> Iterator[tuple[LossKind, str]]:
    yield from (("Policy", name) for name in table.policies)
    yield from (("Trigger", name) for name in table.triggers)


def _session(superuser: Server, url: str) -> AbstractAsyncContextManager[Session]:
    return superuser.session(Server.from_url(url).database or "", name="matriarch rehearsal")
