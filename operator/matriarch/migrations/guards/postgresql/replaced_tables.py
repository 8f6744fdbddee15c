"""Find the tables that have taken a protected table's name without its row security and policies.

The application reads a table by its name, so it makes no difference whether the old table was dropped or renamed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.protections import ROW_SECURITY_NAMES
from matriarch.sql.server import Session

_TABLES = """
    SELECT concat_ws('.', nullif(nspname, 'public'), relname), c.oid, relname, relrowsecurity, relforcerowsecurity,
           ARRAY(SELECT polname::text FROM pg_policy WHERE polrelid = c.oid ORDER BY 1),
           ARRAY(SELECT tgname::text FROM pg_trigger
                 WHERE tgrelid = c.oid AND NOT tgisinternal AND tgparentid = 0 AND tgname !~ '^matriarch_' ORDER BY 1)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND nspname !~ '^pg_' AND ($1::oid[] IS NULL OR c.oid = ANY ($1) OR relname = ANY ($2))
"""


@dataclass(frozen=True, slots=True)
class TableProtection:
    oid: int
    name: str  # without its schema
    has_row_security: bool
    is_forced: bool
    policies: list[str]
    triggers: list[str]

    @property
    def restricts_rows(self) -> bool:
        return self.has_row_security or bool(self.policies)


async def read_protections(
    session: Session, like: Collection[TableProtection] | None = None
) -> dict[str, TableProtection]:
    """Return all tables by their labels, or those with the OID or the name of one in `like`."""
    oids = None if like is None else [table.oid for table in like]
    rows = await session.fetch(_TABLES, oids, [table.name for table in like or ()])
    return {label: TableProtection(*values) for label, *values in rows}


def lost_by_replacement(before: Mapping[str, TableProtection], after: Mapping[str, TableProtection]) -> Iterator[Loss]:
    """Both have the tables by their labels. Pure."""
    for label, old in before.items():
        new = after.get(label)
        if new is None or new.oid == old.oid:
            continue
        yield from (Loss("Policy", label, name) for name in old.policies if name not in new.policies)
        if old.has_row_security and not new.has_row_security:
            yield Loss("RowSecurity", label, ROW_SECURITY_NAMES["ENABLE"])
        if old.has_row_security and old.is_forced and not new.is_forced:
            yield Loss("RowSecurity", label, ROW_SECURITY_NAMES["FORCE"])
