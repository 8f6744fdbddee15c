"""Find the objects that an import leaves out: those that the user names, their parts, and what depends on them.

A session holds the result in a setting, which the conditions in `catalog.py` read. Every query of the import therefore
sees the same part of the database.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from matriarch.online_import.catalog import LEFT_OUT_SETTING, object_id
from matriarch.online_import.side import Side
from matriarch.postgres.providers import LeftOut

_NAMED = """
    SELECT tableoid, oid, nspname::text AS given FROM pg_namespace WHERE nspname = ANY ($1) AND nspname !~ '^pg_'
    UNION ALL
    SELECT c.tableoid, c.oid, given
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, unnest($2::text[]) given
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND c.oid >= 16384
      AND nspname || '.' || relname IN (given, replace(given, '"', ''), 'public.' || replace(given, '"', ''))
    UNION ALL SELECT tableoid, oid, extname FROM pg_extension WHERE extname = ANY ($3) AND oid >= 16384
    UNION ALL SELECT tableoid, oid, evtname FROM pg_event_trigger WHERE evtname = ANY ($4)
"""
# A view depends on other objects through its rule, and a foreign key on a partition through an internal copy.
_OBJECTS = f"""
    WITH RECURSIVE named AS ({_NAMED}), objects (class, id) AS (
        SELECT tableoid, oid FROM named
        UNION
        SELECT next.* FROM objects, LATERAL (
            SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid, objsubid) = (class, id, 0)
            UNION ALL
            SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'i')
            AND class IN ('pg_rewrite'::regclass, 'pg_constraint'::regclass)) next)
"""
_DEPENDENTS = f"""{_OBJECTS}
    SELECT pg_describe_object(class, id, 0),
           class IN ('pg_attrdef'::regclass, 'pg_policy'::regclass)
           OR (class, id) IN (SELECT tableoid, oid FROM pg_constraint WHERE contype = 'c'
                              UNION ALL SELECT tableoid, oid FROM pg_class WHERE relkind IN ('r', 'p')),
           class = 'pg_event_trigger'::regclass
    FROM (TABLE objects EXCEPT SELECT tableoid, oid FROM named
          EXCEPT SELECT classid, objid FROM pg_depend WHERE deptype = 'e' OR (refclassid, refobjid) IN (TABLE objects)
                 AND (classid, objid) <> (refclassid, refobjid)
                 AND (deptype <> 'n' OR refclassid = 'pg_namespace'::regclass AND classid <> 'pg_extension'::regclass)
    ) outside
    UNION
    SELECT pg_describe_object(classid, objid, objsubid), true, false FROM pg_depend
    WHERE objsubid > 0 AND (refclassid, refobjid) IN (TABLE objects) AND (classid, objid) NOT IN (TABLE objects)
    ORDER BY 1
"""


class Dependent(NamedTuple):
    name: str
    is_essential: bool  # It holds rows, or decides which rows a table accepts or shows.
    is_event_trigger: bool


async def leave_out(side: Side, left_out: LeftOut, event_triggers: Sequence[str] = ()) -> None:
    """Hide these objects from the queries of the side's main session, in place of any earlier ones."""
    ids = f"ARRAY(SELECT {object_id('class', 'id')} FROM objects)::text"
    query = f"{_OBJECTS} SELECT set_config('{LEFT_OUT_SETTING}', {ids}, false)"
    await side.session.execute(query, left_out.schemas, left_out.tables, left_out.extensions, event_triggers)


async def read_dependents(side: Side, left_out: LeftOut) -> list[Dependent]:
    """Return the other objects that cannot exist without these."""
    rows = await side.session.fetch(_DEPENDENTS, left_out.schemas, left_out.tables, left_out.extensions, ())
    return [Dependent(*row) for row in rows]


async def unknown_names(side: Side, left_out: LeftOut) -> list[str]:
    rows = await side.session.fetch(_NAMED, left_out.schemas, left_out.tables, left_out.extensions, ())
    return sorted({*left_out.schemas, *left_out.tables, *left_out.extensions} - {row["given"] for row in rows})
