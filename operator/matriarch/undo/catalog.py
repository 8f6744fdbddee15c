# ruff: noqa: S608 - the queries are made of constants
"""Read the columns, keys and constraints of tables. All names and expressions are SQL, quoted by PostgreSQL."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.role_settings import split_list
from matriarch.sql.application import (
    application_settings,
)
from matriarch.sql.server import Session


@dataclass(frozen=True, slots=True)
class Column:
    number: int
    name: str
    type: str
    generated: str | None  # the expression
    is_always_identity: bool
    type_members: list[str] = field(compare=False)  # the enum labels and composite fields in its type, with their IDs
    version: str | None = field(compare=False)  # ALTER COLUMN TYPE changes it, and VACUUM FULL does not.


@dataclass(frozen=True, slots=True)
class Relation:
    oid: int
    name: str
    schema: str
    alias: str  # the unqualified name, by which expressions refer to the whole row
    owner: str
    root: int  # its own OID, unless it is a partition
    is_partitioned: bool
    leaves: list[int]  # the tables that store its rows, without inheritance children
    search_path: list[str]  # for the functions that its checks and indexes call

    @property
    def scan(self) -> str:
        return self.name if self.is_partitioned else f"ONLY {self.name}"


@dataclass(frozen=True, slots=True)
class Comparison:
    """The operator of an index column or of a foreign key, with the casts and the collation that select it."""

    operator: str
    left_cast: str
    right_cast: str
    collation: str

    def sql(self, left: str, right: str) -> str:
        return f"(({left}){self.left_cast}{self.collation}) {self.operator} ({right}){self.right_cast}"


def compare_all(comparisons: Sequence[Comparison], left: Sequence[str], right: Sequence[str]) -> str:
    return " AND ".join(how.sql(a, b) for how, a, b in zip(comparisons, left, right, strict=True))


@dataclass(frozen=True, slots=True)
class UniqueIndex:
    """A unique index, or that of an exclusion constraint."""

    name: str
    expressions: list[str]
    comparisons: list[Comparison]
    predicate: str
    is_key: bool  # It identifies every row by plain columns.
    is_exclusion: bool
    is_immediate: bool
    nulls_are_equal: bool


@dataclass(frozen=True, slots=True)
class ForeignKey:
    name: str
    child: Relation
    parent: Relation
    child_columns: list[str]
    parent_columns: list[str]
    comparisons: list[Comparison]  # with the parent on the left
    is_indexed: bool


def _comparison(operator: str, collation: str) -> str:
    cast = """coalesce((SELECT format('::%s.%I', typnamespace::regnamespace, typname) FROM pg_type
                        WHERE oid = {} AND typtype <> 'p'), '')"""
    return f"""(
        SELECT json_build_array(
            format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname), {cast.format("oprleft")},
            {cast.format("oprright")}, coalesce(' COLLATE ' || nullif({collation}, 0)::regcollation::text, ''))
        FROM pg_operator WHERE oid = {operator})"""


# A role with CREATE on the search path can overload a built-in function. That overload must not run as a superuser.
_RELATION = """
    SELECT oid, oid::regclass::text, relnamespace::regnamespace::text, quote_ident(relname), relowner::regrole::text,
           coalesce(pg_partition_root(oid)::oid, oid), relkind = 'p',
           CASE relkind WHEN 'p' THEN ARRAY(SELECT relid::oid FROM pg_partition_tree(oid) WHERE isleaf)
                ELSE ARRAY[oid] END,
           ARRAY(SELECT quote_ident(nspname) FROM pg_namespace n WHERE (n.oid = relnamespace OR nspname = ANY ($2))
                 AND NOT EXISTS (SELECT FROM pg_roles owner, pg_roles other
                                 WHERE owner.oid = relowner AND owner.rolsuper AND NOT other.rolsuper
                                   AND other.rolname !~ '^pg_' AND (has_schema_privilege(other.oid, n.oid, 'CREATE')
                                                                    OR pg_has_role(other.oid, nspowner, 'MEMBER')))
                 ORDER BY n.oid <> relnamespace, array_position($2, nspname))
    FROM pg_class WHERE oid = $1
"""
_TYPE_MEMBERS = """
    WITH RECURSIVE used (oid) AS (
        SELECT a.atttypid WHERE a.atttypid >= 16384
        UNION SELECT unnest(ARRAY[typbasetype, typelem]
                            || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)
                            || ARRAY(SELECT rngsubtype FROM pg_range WHERE oid IN (rngtypid, rngmultitypid)))
              FROM used JOIN pg_type USING (oid))
    SELECT ROW(e.oid, enumlabel)::text FROM used JOIN pg_enum e ON enumtypid = used.oid
    UNION ALL
    SELECT ROW(oid, attnum)::text FROM used JOIN pg_type USING (oid)
    JOIN pg_attribute ON attrelid = typrelid AND NOT attisdropped
"""
# ALTER COLUMN TYPE creates the default again, and can also update the rows of later columns. Every rewrite updates
# those that have `atthasmissing`.
_COLUMNS = f"""
    SELECT attnum, quote_ident(attname), format_type(atttypid, atttypmod),
           CASE WHEN attgenerated <> '' THEN pg_get_expr(adbin, adrelid) END, attidentity = 'a', ARRAY({_TYPE_MEMBERS}),
           coalesce(d.oid::text, CASE WHEN NOT atthasmissing THEN a.xmin::text END)
    FROM pg_attribute a LEFT JOIN pg_attrdef d ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum
"""
_INDEX_OPERATOR = """coalesce(
    (SELECT conexclop[n + 1] FROM pg_constraint WHERE conindid = indexrelid AND conexclop IS NOT NULL),
    (SELECT amopopr FROM pg_opclass o JOIN pg_amop ON amopfamily = opcfamily
     WHERE o.oid = indclass[n] AND (amoplefttype, amoprighttype, amopstrategy) = (opcintype, opcintype, 3)))"""
_INDEXES = f"""
    SELECT relname::text AS name, expressions, comparisons,
           coalesce(pg_get_expr(indpred, indrelid), 'true') AS predicate,
           not_null AND indpred IS NULL AND NOT indisexclusion AS is_key, indisexclusion AS is_exclusion,
           indimmediate AS is_immediate, indnullsnotdistinct AS nulls_are_equal
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid, LATERAL (
        SELECT array_agg(pg_get_indexdef(indexrelid, n + 1, false) ORDER BY n) AS expressions,
               json_agg({_comparison(_INDEX_OPERATOR, "indcollation[n]")} ORDER BY n) AS comparisons,
               bool_and(attnotnull IS TRUE AND NOT EXISTS (
                   SELECT FROM pg_constraint
                   WHERE (conrelid, contype, conkey[1]) = (attrelid, 'n', attnum) AND NOT convalidated)) AS not_null
        FROM generate_series(0, indnkeyatts - 1) n LEFT JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[n])
    ) columns
    WHERE indrelid = $1 AND (indisunique OR indisexclusion) AND indisvalid
    ORDER BY indisprimary DESC, indisreplident DESC, indexrelid
"""
_ENFORCED = "(to_jsonb(c) -> 'conenforced')::boolean IS NOT FALSE"  # The column is new in PostgreSQL 18.
_CHECKS = f"""
    SELECT conname::text, pg_get_expr(conbin, conrelid) FROM pg_constraint c
    WHERE conrelid = $1 AND contype = 'c' AND {_ENFORCED}
    UNION ALL
    SELECT conname, format('num_nulls(%s) IN (0, %s)', string_agg(quote_ident(attname), ', '), count(*))
    FROM pg_constraint c JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
    WHERE conrelid = $1 AND confmatchtype = 'f' AND {_ENFORCED} GROUP BY conname
    UNION ALL
    SELECT format('%I NOT NULL', attname), format('num_nulls(%I) = 0', attname) FROM pg_attribute
    WHERE attrelid = $1 AND attnum > 0 AND attnotnull
    UNION ALL
    SELECT 'partition bounds', bounds FROM pg_get_partition_constraintdef($1) bounds WHERE bounds IS NOT NULL
"""
_FOREIGN_KEYS = f"""
    SELECT conname, conrelid, confrelid, columns.*, (to_jsonb(c) -> 'conperiod')::boolean AS is_temporal,
           EXISTS (SELECT FROM pg_index WHERE indrelid = conrelid AND indisvalid AND indpred IS NULL
                   AND (indkey::int2[])[0:cardinality(conkey) - 1] @> conkey) AS is_indexed
    FROM pg_constraint c, LATERAL (
        SELECT array_agg(quote_ident(child.attname) ORDER BY n) AS child_columns,
               array_agg(quote_ident(parent.attname) ORDER BY n) AS parent_columns,
               json_agg({_comparison("conpfeqop[n]", "parent.attcollation")} ORDER BY n) AS comparisons
        FROM generate_subscripts(conkey, 1) n
        JOIN pg_attribute child ON (child.attrelid, child.attnum) = (conrelid, conkey[n])
        JOIN pg_attribute parent ON (parent.attrelid, parent.attnum) = (confrelid, confkey[n])
    ) columns
    WHERE contype = 'f' AND conparentid = 0 AND {_ENFORCED}
      AND ARRAY[conrelid, confrelid] && ($1::oid[] || ARRAY(SELECT pg_partition_ancestors(unnest($1::oid[]))::oid))
    ORDER BY c.oid
"""
_row_settings = WeakKeyDictionary[Session, dict[str, str]]()


def cannot_undo(why: str) -> Refused:
    return Refused(
        f"{why} To get the old rows, use `matriarch restore --table TABLE --into-schema SCHEMA` with a target before "
        "the transaction.",
        reason=Reason.CANNOT_UNDO,
    )


async def read_row_settings(session: Session) -> dict[str, str]:
    """Return the application's settings. They are read once, because that takes a second login."""
    if session not in _row_settings:
        _row_settings[session] = (await application_settings(session)).for_rows()
    return _row_settings[session]


async def read_relation(session: Session, oid: int, former_name: str = "A table") -> Relation:
    schemas = split_list((await read_row_settings(session))["search_path"])
    if (row := await session.fetchrow(_RELATION, oid, schemas)) is None:
        raise cannot_undo(f"{former_name} has been dropped since the transaction.")
    return Relation(*row)


async def read_columns(session: Session, oid: int) -> list[Column]:
    return [Column(*row) for row in await session.fetch(_COLUMNS, oid)]


async def read_unique_indexes(session: Session, oid: int) -> list[UniqueIndex]:
    rows = await session.fetch(_INDEXES, oid)
    return [UniqueIndex(**{**row, "comparisons": _parse_comparisons(row["comparisons"])}) for row in rows]


async def read_checks(session: Session, oid: int) -> list[tuple[str, str]]:
    """Return the name and the condition of each constraint on a single row."""
    return [(name, condition) for name, condition in await session.fetch(_CHECKS, oid)]


async def read_foreign_keys(session: Session, oids: list[int]) -> list[ForeignKey]:
    """Return the foreign keys from and to these tables."""
    keys = []
    for row in await session.fetch(_FOREIGN_KEYS, oids):
        child, parent = await read_relation(session, row["conrelid"]), await read_relation(session, row["confrelid"])
        if row["is_temporal"]:
            raise cannot_undo(f"Undo cannot check the temporal foreign key {row['conname']} of {child.name}.")
        columns, comparisons = (row["child_columns"], row["parent_columns"]), _parse_comparisons(row["comparisons"])
        keys.append(ForeignKey(row["conname"], child, parent, *columns, comparisons, row["is_indexed"]))
    return keys


def _parse_comparisons(text: str) -> list[Comparison]:
    return [Comparison(*parts) for parts in json.loads(text)]
