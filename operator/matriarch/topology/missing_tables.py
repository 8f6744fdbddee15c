"""Warn about tables that the spec names and the database lacks.

That is normal before the migration that creates them, so the cluster stays Ready. After it, the entry is probably
misspelled, and the real table lacks its settings.
"""

from __future__ import annotations

import difflib
from collections.abc import Collection, Sequence

from matriarch.jobs.topology_spec import Table
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_SCHEMA
from matriarch.topology.engine import Problem

_MAX_NAMED = 10
_TABLES = f"""
SELECT nspname, relname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind IN ('r', 'p') AND {USER_SCHEMA} AND nspname !~ '^(pglogical|matriarch_(fdw|templates))$'
"""  # noqa: S608 - made of constants


async def read_missing_tables(session: Connection, declared: Sequence[Table]) -> tuple[Problem, ...]:
    """Return the value for `Outcome.warnings`."""
    if not declared:
        return ()
    return missing_tables(declared, {(schema, name) for schema, name in await session.fetch(_TABLES)})


def missing_tables(declared: Sequence[Table], existing: Collection[tuple[str, str]]) -> tuple[Problem, ...]:
    """Return one warning for all missing tables, or none. `existing` has schemas and names. Pure."""
    missing = [table for table in declared if (table.schema, table.name) not in existing]
    if not missing:
        return ()
    unlisted = sorted(set(existing) - {(table.schema, table.name) for table in declared})
    names = ", ".join(_with_suggestion(table, unlisted) for table in missing[:_MAX_NAMED])
    more = f" and {len(missing) - _MAX_NAMED} more" if len(missing) > _MAX_NAMED else ""
    message = (
        f"The spec names tables that the database lacks: {names}{more}. Names are case-sensitive. Correct the spec, "
        "or deploy the migration that creates them."
    )
    return (Problem("TableMissing", message),)


def _with_suggestion(table: Table, unlisted: Sequence[tuple[str, str]]) -> str:
    own_schema_last = sorted(unlisted, key=lambda each: each[0] == table.schema)
    candidates = {name.lower(): f"{schema}.{name}" for schema, name in own_schema_last}
    similar = difflib.get_close_matches(table.name.rpartition(".")[2].lower(), candidates, n=1, cutoff=0.75)
    return f"{table.schema}.{table.name}" + (f" (did you mean {candidates[similar[0]]}?)" if similar else "")
