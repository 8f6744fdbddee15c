"""Report the results that the old version computed and stored, and that the new version may compute differently.

Unlike an index, these are the user's data, so the upgrade does not change them.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from matriarch.sql.reindex.databases import CLIENT_NAME
from matriarch.sql.reindex.stability import read_stable_objects
from matriarch.sql.server import Server

log = logging.getLogger(__name__)

_NAME_BYTES = 1500  # for all lists together, which must fit in the Job's result

# The kind, the name, and the arguments of `StableObjects.covers`. A NULL tree means that the computation is unknown.
_OBJECTS = """
    SELECT 'partition', partrelid::regclass::text, concat(partexprs),
           ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = partrelid AND attnum = ANY (partattrs)),
           partclass::oid[], partcollation::oid[]
    FROM pg_partitioned_table
    UNION ALL
    SELECT 'check', format('%I on %s', conname, coalesce(nullif(conrelid, 0)::regclass::text, contypid::regtype::text)),
           conbin::text, '{}', '{}', '{}'
    FROM pg_constraint WHERE contype = 'c' AND conislocal AND oid >= 16384
    UNION ALL
    SELECT CASE a.attgenerated WHEN 's' THEN 'generated' ELSE 'tsvector' END,
           format('%s.%I', r.oid::regclass, a.attname), d.adbin::text, '{}', '{}', '{}'
    FROM pg_attribute a JOIN pg_class r ON r.oid = a.attrelid
    LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum) AND a.attgenerated = 's'
    WHERE r.relkind IN ('r', 'p') AND a.attislocal AND NOT a.attisdropped
      AND (a.attgenerated = 's' OR a.atttypid = 'tsvector'::regtype)
    UNION ALL
    SELECT 'view', oid::regclass::text, NULL, '{}', '{}', '{}' FROM pg_class WHERE relkind = 'm' AND relispopulated
    ORDER BY 1, 2
"""
_ADVICE = {
    "partition": "Rows may belong in another partition on the new version. Check these partitioned tables",
    "check": "Rows may violate these check constraints on the new version. Drop and add them again",
    "generated": "These generated columns keep the old version's values. Update a source column to itself",
    "tsvector": "These tsvector columns keep the old version's values. Recompute them",
    "view": "These materialized views keep the old version's results. Refresh them",
}


async def stored_result_warnings(server: Server, databases: Iterable[str]) -> list[str]:
    """Return one warning for each kind of object in these databases. The log has the complete lists."""
    by_kind: dict[str, list[str]] = {kind: [] for kind in _ADVICE}
    for database in databases:
        async with server.session(database, name=CLIENT_NAME) as session:
            stable = await read_stable_objects(session)
            for kind, name, tree, *parts in await session.fetch(_OBJECTS):
                if tree is None or not stable.covers(tree, *parts):
                    log.warning("%s: %s in %s", _ADVICE[kind], name, database)
                    by_kind[kind].append(f"{name} in {database}")
    by_kind = {kind: names for kind, names in by_kind.items() if names}
    return [f"{_ADVICE[kind]}: {_shortened(names, _NAME_BYTES // len(by_kind))}." for kind, names in by_kind.items()]


def _shortened(names: list[str], limit: int) -> str:
    shown = 1
    while shown < len(names) and len(", ".join(names[: shown + 1]).encode()) <= limit:
        shown += 1
    return ", ".join(names[:shown]) + (f" and {len(names) - shown} more in the log" if names[shown:] else "")
