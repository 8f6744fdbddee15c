"""List the parts of a database that are known to behave the same on the new version.

Case folding, character classes and ICU's sort order change between versions, and any function, type or operator class
can depend on them. Everything that is not listed here therefore counts as changed. OIDs below 16384 are built in.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.sql.server import Session

# One row with the fields of StableObjects.
#   here     the database's locale provider: builtin (b), libc (c) or ICU (i)
#   members  the objects of the extensions that are known to be stable
#   types    enums, those extensions' types, built-in base and range types, and then domains and arrays of them
_CATALOG = """
    WITH RECURSIVE here AS (SELECT datlocprovider AS provider FROM pg_database WHERE datname = current_database()),
    members AS (
        SELECT d.classid, d.objid FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
        WHERE d.deptype = 'e' AND e.extname IN ('btree_gin', 'btree_gist', 'vector')
    ),
    types AS (
        SELECT t.oid FROM pg_type t, here
        WHERE t.typtype = 'e' OR (t.tableoid, t.oid) IN (TABLE members)
           OR t.oid < 16384 AND t.typtype IN ('b', 'r', 'm') AND t.typcategory <> 'A'
              AND NOT (t.typname = 'jsonb' AND provider = 'i')  -- Its strings sort by the default collation.
        UNION
        SELECT derived.oid FROM types JOIN (
            SELECT oid, typbasetype AS base FROM pg_type WHERE typtype = 'd'
            UNION ALL SELECT typarray, oid FROM pg_type WHERE typarray <> 0
        ) derived ON derived.base = types.oid
    )
    SELECT
        ARRAY(TABLE types) AS types,
        ARRAY(SELECT oid FROM pg_opclass WHERE oid < 16384 OR (tableoid, oid) IN (TABLE members)) AS operator_classes,
        -- Both versions use the image's libc, and the builtin provider sorts by code point.
        0::oid || ARRAY(
            SELECT oid FROM pg_collation, here WHERE coalesce(nullif(collprovider, 'd'), provider) IN ('b', 'c')
        ) AS collations,
        -- The functions in $1, and the operators and casts of booleans, numbers, times, UUIDs and enums.
        ARRAY(
            SELECT p.oid FROM pg_proc p WHERE p.oid < 16384 AND (
                p.proname = ANY ($1)
                OR p.oid IN (SELECT oprcode::oid FROM pg_operator WHERE oprname <> '^'
                             UNION SELECT castfunc FROM pg_cast)
                AND p.proargtypes::oid[] <@ ARRAY(
                    SELECT oid FROM pg_type WHERE typcategory IN ('B', 'N', 'D', 'T') OR typname IN ('uuid', 'anyenum')
                )
            )
        ) AS functions
"""
_FUNCTIONS = (
    "texteq",
    "textne",
    "bpchareq",
    "bpcharne",
    "textcat",
    "textlike",
    "length",
    "char_length",
    "octet_length",
    "btrim",
    "md5",
    "num_nonnulls",
    "jsonb_typeof",
    "jsonb_object_field",
    "jsonb_object_field_text",
)
# These nodes call no function except the one that they name.
_NODES = {
    "VAR",
    "CONST",
    "OPEXPR",
    "FUNCEXPR",
    "BOOLEXPR",
    "NULLTEST",
    "BOOLEANTEST",
    "RELABELTYPE",
    "SCALARARRAYOPEXPR",
    "ARRAYEXPR",
    "ARRAYCOERCEEXPR",
    "CASEEXPR",
    "CASEWHEN",
    "CASETESTEXPR",
    "COALESCEEXPR",
    "DISTINCTEXPR",
    "NULLIFEXPR",
    "COERCETODOMAINVALUE",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class StableObjects:
    """The OIDs in one database whose behaviour an upgrade does not change."""

    types: frozenset[int]
    operator_classes: frozenset[int]
    collations: frozenset[int]
    functions: frozenset[int]

    def covers(
        self, tree: str, types: Iterable[int], operator_classes: Iterable[int], collations: Iterable[int]
    ) -> bool:
        """Return whether an object uses only stable parts. `tree` has its expressions, as `pg_node_tree` text."""

        def oids(field: str) -> list[int]:
            return [int(oid) for oid in re.findall(rf":{field} (\d+)", tree)]

        return (
            _NODES.issuperset(re.findall(r"\{(\w+)", tree))
            and self.functions.issuperset(oids("(?:op)?funcid"))
            and self.types.issuperset([*types, *oids("(?:var|const|result)type")])
            and self.operator_classes.issuperset(operator_classes)
            and self.collations.issuperset([*collations, *oids("inputcollid")])
        )


async def read_stable_objects(session: Session) -> StableObjects:
    (row,) = await session.fetch(_CATALOG, _FUNCTIONS)
    return StableObjects(**{name: frozenset(oids) for name, oids in row.items()})
