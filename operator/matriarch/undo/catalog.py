# ruff: noqa: S608 - the queries are made of constants
"""Read the columns, keys and constraints of tables. All names and expressions are SQL, quoted by PostgreSQL."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.role_settings import split_list
from matriarch.sql import keys
from matriarch.sql.application import (
    application_settings,
)
from matriarch.sql.server import Session

_SIZED_TYPE = re.compile(r"(?:text|character varying|(?P<numeric>numeric))(?:\((?P<size>\d+)(?P<scale>,\d+)?\))?")


@dataclass(frozen=True, slots=True)
class Column:
    number: int
    name: str
    type: str
    generated: str | None  # the expression
    is_always_identity: bool
    type_members: list[str] = field(compare=False)  # the enum labels and composite fields in its type, with their IDs
    version: str | None = field(compare=False)  # ALTER COLUMN TYPE changes it, and VACUUM FULL does not.

    def is_converted_from(self, old: Column, *, is_rewritten: bool) -> bool:
        """Return whether old values have changed their meaning, even if the type has kept its name."""
        is_altered = is_rewritten and old.version not in (None, self.version)
        keeps_values = old.type == self.type or (not is_rewritten and _is_widened(old.type, self.type))
        return is_altered or not keeps_values or not set(old.type_members) <= set(self.type_members)


def _is_widened(old_type: str, new_type: str) -> bool:
    old = _SIZED_TYPE.fullmatch(old_type)
    new = _SIZED_TYPE.fullmatch(new_type)
    if not old or not new or old["numeric"] != new["numeric"]:
        return False
    return not new["size"] or (old["scale"] == new["scale"] and float(old["size"] or math.inf) <= int(new["size"]))


@dataclass(frozen=True, slots=True)
class InitialValue:
    """What the existing rows got when a column was added."""

    sql: str
    is_exact: bool  # Otherwise it is the present default.
    xid: int  # of the last change to the column's definition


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


@dataclass(frozen=True, kw_only=True)
class UniqueIndex(keys.UniqueKey):
    expressions: list[str]  # including plain columns
    predicate: str


@dataclass(frozen=True, slots=True)
class ForeignKey:
    name: str
    child: Relation
    parent: Relation
    child_columns: list[str]
    parent_columns: list[str]
    comparisons: list[keys.Comparison]  # with the parent on the left
    is_indexed: bool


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
# Django drops the default right after it adds a column, but PostgreSQL keeps the value for the older rows.
_INITIAL_VALUES = """
    SELECT quote_ident(attname),
           format('(%s)::%s', coalesce(
               quote_literal(array_to_string(leaf.attmissingval, '')), pg_get_expr(adbin, adrelid),
               'nextval(' || quote_literal(pg_get_serial_sequence(a.attrelid::regclass::text, attname)) || ')',
               pg_get_expr(typdefaultbin, 0), 'NULL'), format_type(a.atttypid, a.atttypmod)),
           leaf.atthasmissing, leaf.xmin
    FROM pg_attribute a JOIN pg_attribute leaf USING (attname) JOIN pg_type t ON t.oid = a.atttypid
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (a.attrelid, a.attnum)
    WHERE a.attrelid = $1 AND leaf.attrelid = $2 AND a.attnum > 0
"""
_INDEX_EXPRESSIONS = """
    SELECT ARRAY(SELECT pg_get_indexdef(indexrelid, n, false) FROM generate_series(1, indnkeyatts) n) AS expressions,
           coalesce(pg_get_expr(indpred, indrelid), 'true') AS predicate
    FROM pg_index WHERE indexrelid = $1 AND indisvalid
"""
_WITH_ANCESTORS = "SELECT $1::oid[] || ARRAY(SELECT pg_partition_ancestors(unnest($1::oid[]))::oid)"
_QUOTED = "SELECT ARRAY(SELECT quote_ident(unnest($1::text[])))"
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
_row_settings = WeakKeyDictionary[Session, dict[str, str]]()


def cannot_undo(cause: str) -> Refused:
    return Refused(
        f"{cause} To get the old rows, use `matriarch restore --table TABLE --into-schema SCHEMA` with a target before "
        "the mistake.",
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


async def read_initial_values(session: Session, leaf: Relation) -> dict[str, InitialValue]:
    return {name: InitialValue(*rest) for name, *rest in await session.fetch(_INITIAL_VALUES, leaf.root, leaf.oid)}


async def read_unique_indexes(session: Session, oid: int) -> list[UniqueIndex]:
    return [
        UniqueIndex(**vars(key), **row)
        for key in (await keys.read_keys(session, [oid]))[oid]
        for row in await session.fetch(_INDEX_EXPRESSIONS, key.oid)
    ]


async def read_checks(session: Session, oid: int) -> list[tuple[str, str]]:
    """Return the name and the condition of each constraint on a single row."""
    return [(name, condition) for name, condition in await session.fetch(_CHECKS, oid)]


async def read_foreign_keys(session: Session, oids: list[int]) -> list[ForeignKey]:
    """Return the foreign keys from and to these tables."""
    foreign_keys = []
    for key in await keys.read_foreign_keys(session, keys.FROM_OR_TO, await session.fetchval(_WITH_ANCESTORS, oids)):
        if not key.is_enforced:
            continue
        child = await read_relation(session, key.child.oid)
        parent = await read_relation(session, key.parent.oid)
        if key.is_temporal:
            raise cannot_undo(f"Undo cannot check the temporal foreign key {key.name} of {child.name}.")
        referencing = await session.fetchval(_QUOTED, key.columns)
        referenced = await session.fetchval(_QUOTED, key.parent_columns)
        foreign_keys.append(
            ForeignKey(key.name, child, parent, referencing, referenced, key.comparisons, key.is_indexed)
        )
    return foreign_keys
