"""Find the policies, triggers and views that read a setting.

They run in the shards' own sessions. Citus forwards `SET LOCAL` to those, but neither `SET` nor `set_config()`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_SCHEMA, outside_extensions
from matriarch.topology.citus.hints import GUIDE

_MOST_NAMED = 10
_CALL = re.compile(r'(?:"([^"]+)"|([\w$]+))\s*\(')
_SETTING = re.compile(r"\bcurrent_setting\s*\(\s*(?:'([\w.$]+)'(?:::text)?\s*[,)])?", re.IGNORECASE)
_COMPUTED = ""  # stands for a setting whose name is not a constant

# Printing an expression waits for locks on its table, so only those that call a function in question are printed.
_CODE = """
    WITH objects AS (
        SELECT 'policy' AS kind, polname AS name, oid, polrelid AS relation, concat(polqual, polwithcheck) AS tree
        FROM pg_policy
        UNION ALL
        SELECT 'trigger', tgname, oid, tgrelid, format(':funcid %s %s', tgfoid, tgqual)
        FROM pg_trigger WHERE NOT tgisinternal AND tgparentid = 0
        UNION ALL
        SELECT DISTINCT 'view', relname, v.oid, refobjid, ev_action::text
        FROM pg_class v JOIN pg_rewrite r ON ev_class = v.oid JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid)
        WHERE relkind = 'v' AND refclassid = v.tableoid AND refobjid = ANY ($1::oid[]))
    SELECT format('%s %I on %s', kind, name, relation::regclass), CASE kind
        WHEN 'view' THEN pg_get_viewdef(o.oid)
        WHEN 'trigger' THEN pg_get_triggerdef(o.oid)
        ELSE (SELECT concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
              FROM pg_policy WHERE oid = o.oid) END
    FROM objects o
    WHERE coalesce(pg_partition_root(relation), relation) = ANY ($1::oid[]) AND EXISTS (
        SELECT FROM regexp_matches(tree, ':funcid ([0-9]+)', 'g') m JOIN pg_proc p ON p.oid = m[1]::oid
        WHERE proname = 'current_setting' OR pronamespace <> 'pg_catalog'::regnamespace)
    ORDER BY 1
"""
_FUNCTIONS = f"""
    SELECT lower(proname), string_agg(CASE prosrc WHEN '' THEN pg_get_functiondef(p.oid) ELSE prosrc END, ' ')
    FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE prokind = 'f' AND {USER_SCHEMA} AND {outside_extensions("p")} GROUP BY 1
"""  # noqa: S608 - made of constants


@dataclass(frozen=True, slots=True)
class SettingReader:
    description: str  # such as `policy own on public.visit`
    settings: frozenset[str]


async def read_setting_readers(session: Connection, tables: Collection[int]) -> list[SettingReader]:
    """Return the readers on the tables with these OIDs."""
    objects = await session.fetch(_CODE, list(tables))
    if not objects:
        return []
    functions = {row[0]: row[1] for row in await session.fetch(_FUNCTIONS)}
    readers = (SettingReader(description, settings_read(code or "", functions)) for description, code in objects)
    return [reader for reader in readers if reader.settings]


def settings_read(code: str, functions: Mapping[str, str]) -> frozenset[str]:
    """Return the settings that the code reads, also through `functions`, which has bodies by lower-case name. Pure."""
    bodies = [code]
    seen = set()
    for body in bodies:  # The list grows meanwhile.
        for quoted, plain in _CALL.findall(body):
            name = (quoted or plain).lower()
            if name in functions and name not in seen:
                seen.add(name)
                bodies.append(functions[name])
    return frozenset(setting for body in bodies for setting in _SETTING.findall(body))


def describe_readers(readers: Sequence[SettingReader], *, limit: int | None = _MOST_NAMED) -> str:
    named = readers[:limit]
    names = ", ".join(reader.description for reader in named)
    if len(readers) > len(named):
        names += f" and {len(readers) - len(named)} more"
    settings = sorted({setting for reader in readers for setting in reader.settings} - {_COMPUTED})
    # Without quotes, a name with a keyword such as app.user is a syntax error.
    statements = ", ".join(f"`SET LOCAL {quote(setting)} = 'VALUE'`" for setting in settings[:limit] or ["NAME"])
    return (
        f"These read a setting, but SET and set_config() do not reach the shards: {names}. Run {statements} in each "
        f"transaction, as a query of its own. See {GUIDE}#settings."
    )
