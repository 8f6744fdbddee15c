"""Describe how an application's tables will behave differently on Citus, each time with the way out. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

from matriarch.common.plural import counted
from matriarch.topology.citus.hints import GUIDE
from matriarch.topology.citus.review.facts import SchemaFacts
from matriarch.topology.citus.review.tenant_keys import (
    TenantKey,
    copied_tables_with_tenant,
    lossless_tables,
    parse_options,
)
from matriarch.topology.citus.review.unique_names import lost_names
from matriarch.topology.citus.schema import Name, crosses_shards, label
from matriarch.topology.citus.settings import describe_readers

_MAX_NAMED = 12

_TIME_ZONE = (
    "A session's time zone does not reach the shards. If the application sets one, use "
    "`ALTER ROLE CURRENT_USER SET timezone = 'ZONE'`, or `SET LOCAL timezone` in each transaction."
)
_QUERIES = (
    "Citus refuses an UPDATE that assigns the shard key, even its current value, as ORMs do that save every column. "
    "Leave it out of SET. Filter every sharded table of a query by the tenant's value. Joins, subqueries, SELECT FOR "
    f"UPDATE and WITH RECURSIVE can fail otherwise. See {GUIDE}#orms."
)
_ACROSS_TENANTS = (
    "Citus refuses a correlated subquery from an unsharded table into a sharded one, such as NOT EXISTS: write a "
    "LEFT JOIN. A queue that is read with SKIP LOCKED across tenants must stay on the coordinator."
)
_INSERT_SELECT = (
    "INSERT ... SELECT within one tenant, as in `WHERE NOT EXISTS`, can draw its id on the shard. An integer id then "
    f"fails, and a bigint one is far ahead of later rows. Read the rows in a WITH query first; see {GUIDE}#ids."
)
_PRISMA = (
    "Prisma: leave the shard key out of the `data` of updates and nested creates. To change a relation that includes "
    "the shard key, set its other field, because `connect` and `disconnect` assign both."
)
_DJANGO = (
    "Django: add the printed module, and put any printed SQL into a RunSQL migration. For a new installation, create "
    "the cluster without `tables`, run `manage.py migrate`, and then add `tables`. Write an exclude() across two "
    f"sharded tables as Exists() with both shard keys. For later migrations, see {GUIDE}#django."
)


def review_notes(facts: SchemaFacts, keys: Sequence[TenantKey]) -> list[str]:
    notes = [*_unique_name_notes(facts), *_layout_notes(facts), *_column_notes(facts), _TIME_ZONE]
    if facts.setting_readers:
        notes.append(describe_readers(facts.setting_readers, limit=None))
    notes += [_QUERIES, _ACROSS_TENANTS, _INSERT_SELECT]
    if facts.uses_prisma:
        notes.append(_PRISMA)
    if facts.uses_django:
        notes.append(_DJANGO)
    return [*notes, *_key_notes(facts, keys), *_other_table_lists(facts, keys)]


def _unique_name_notes(facts: SchemaFacts) -> Iterator[str]:
    """A generated ID is unique without its key. A name that people choose is not, so this note comes first."""
    lost = lost_names(facts)
    if not lost:
        return
    note = (
        "These unique keys seem to hold names rather than generated IDs, and two tenants could get the same value: "
        f"{_names(key for keys in lost.values() for key in keys)}."
    )
    if others := {name: facts.shard_key(name) for name in facts.sharded if name not in lost}:
        note += f" To keep them, do not shard those tables: {_table_options(others)}"
    yield note


def _layout_notes(facts: SchemaFacts) -> Iterator[str]:
    if copied := _names(label(name) for name, table in facts.tables.items() if table.kind == "reference"):
        yield (
            f"These tables are copied to every shard: {copied}. An update of one blocks other writers until it "
            "commits, also on the copied tables that foreign keys link with it."
        )
    if with_tenant := copied_tables_with_tenant(facts):
        yield f"Copied tables that have the tenant can be sharded instead: {_table_options(with_tenant)}"
        nullable = (name for name, column in with_tenant.items() if column not in facts.tables[name].not_null)
        if names := _names(map(label, nullable)):
            yield f"Before you shard {names}, give every row a tenant, and make that column NOT NULL."
    managed = _names(label(name) for name, table in facts.tables.items() if table.kind == "managed")
    if managed:
        yield f"These tables stay on the coordinator, but Citus manages them for their foreign keys: {managed}."
    yield (
        "On sharded, copied and managed tables, Citus refuses some functions in updates, as in "
        "`SET at = coalesce(at, now())` and `DO UPDATE SET at = now()`. Pass such values as parameters."
    )


def _column_notes(facts: SchemaFacts) -> Iterator[str]:
    nullable = [name for name in facts.sharded if facts.shard_key(name) not in facts.tables[name].not_null]
    if columns := _names(f"{label(name)}.{facts.shard_key(name)}" for name in nullable):
        yield f"These shard keys allow NULL, but Citus refuses such rows: {columns}. Always give them a value."
    narrow = _names(
        f"{label(name)}.{column}"
        for name, table in facts.tables.items()
        for column in table.identities
        if table.kind != "local" and table.columns[column] != "bigint"
    )
    if narrow:
        yield (
            f"Citus refuses to widen these identity columns later: {narrow}. If one may run out, first run "
            f"`ALTER TABLE TABLE_NAME ALTER COLUMN_NAME TYPE bigint`. See {GUIDE}#identity-columns."
        )


def _key_notes(facts: SchemaFacts, keys: Sequence[TenantKey]) -> Iterator[str]:
    kept = {key.original for key in keys}
    with_shard_key = [
        key
        for key in facts.foreign_keys
        if key.table in facts.sharded
        and (key in kept or (facts.shard_key(key.table) in key.columns and not crosses_shards(key, facts.sharded)))
    ]
    changed = (key.name for key in with_shard_key if parse_options(key).on_update not in ("NO ACTION", "RESTRICT"))
    if names := _names(changed):
        prisma = " In schema.prisma, that is `onUpdate: NoAction`." if facts.uses_prisma else ""
        yield f"These keys become ON UPDATE NO ACTION, so changing a value that they refer to fails: {names}.{prisma}"
    of_sharded = (key for key in facts.foreign_keys if key.table in facts.sharded)
    if any("DEFERRED" in parse_options(key).attributes for key in of_sharded):
        yield "A violated deferred key can fail the commit with SQLSTATE XX000, instead of an integrity error."
    if keys:
        yield (
            f"The printed SQL keeps {counted(len(keys), 'foreign key')} and the ON DELETE actions. A row can then "
            "refer only to rows with the same shard key. The SQL locks its tables while it checks their rows."
        )
    if any(key.options.cleared for key in keys):
        yield "The printed SQL replaces ON DELETE SET NULL or SET DEFAULT by a trigger, which needs --allow-triggers."


def _other_table_lists(facts: SchemaFacts, keys: Sequence[TenantKey]) -> Iterator[str]:
    with_tenant = {
        key.table: column
        for key in facts.foreign_keys
        if key.table in facts.tables and key.table not in facts.sharded and key.target in facts.sharded
        for column, target_column in zip(key.columns, key.target_columns, strict=True)
        if target_column == facts.shard_key(key.target) and column in facts.tables[key.table].not_null
    }
    if with_tenant:
        yield f"To keep more foreign keys, also shard the tables that have the tenant: {_table_options(with_tenant)}"
    lossless = lossless_tables(facts, {key.original for key in keys})
    if lossless and len(lossless) < len(facts.sharded):
        options = _table_options({name: facts.shard_key(name) for name in lossless})
        yield f"To keep every foreign key, and every unique key except the rows' ids, shard fewer tables: {options}"


def _table_options(shard_keys: Mapping[Name, str]) -> str:
    return " ".join("--table " + shlex.quote(f"{label(name)}={key}") for name, key in shard_keys.items())


def _names(names: Iterable[str]) -> str:
    listed = list(names)
    more = f" and {len(listed) - _MAX_NAMED} more" if len(listed) > _MAX_NAMED else ""
    return ", ".join(listed[:_MAX_NAMED]) + more
