"""Write the migration that replaces foreign keys as `tenant_keys.py` decided. Pure.

It runs on one PostgreSQL and on tables that are sharded already, so it fits into the application's own history.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.postgres.sql import literal, quote, quote_list
from matriarch.topology.citus.review.facts import SchemaFacts
from matriarch.topology.citus.review.tenant_keys import TenantKey
from matriarch.topology.citus.schema import Name

_MAX_NAME = 63  # bytes

_REPLACE_KEY = """\
ALTER TABLE {table} DROP CONSTRAINT IF EXISTS {name};
ALTER TABLE {table} ADD CONSTRAINT {name}
    FOREIGN KEY ({columns}) REFERENCES {target} ({target_columns})
    {options};"""
_CLEAR_BODY = """
BEGIN
    UPDATE {table} SET {assignments} WHERE ({columns}) = ({old_values});
    RETURN NULL;
END"""
_CLEAR_TRIGGER = """\
-- This replaces ON DELETE {action}. Triggers fire by name, and this one must precede the key's RI_ConstraintTrigger.
CREATE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql AS {body};
CREATE TRIGGER {trigger} AFTER DELETE ON {target}
    FOR EACH ROW EXECUTE FUNCTION {function}();"""


@dataclass(frozen=True, slots=True)
class UniqueIndex:
    table: Name
    columns: tuple[str, ...]

    @property
    def name(self) -> str:
        return _object_name(self.table[1], *self.columns, "key")


def missing_indexes(keys: Sequence[TenantKey], facts: SchemaFacts) -> list[UniqueIndex]:
    """Return the indexes that the keys refer to. A one-to-one relation gets one on both sides, as Prisma requires."""
    indexes = []
    for key in keys:
        original = key.original
        indexes.append(UniqueIndex(original.target, key.target_columns))
        if facts.uses_prisma and facts.tables[original.table].is_unique(*original.columns):
            indexes.append(UniqueIndex(original.table, key.columns))
    return [index for index in dict.fromkeys(indexes) if not facts.tables[index.table].is_unique(*index.columns)]


def migration_sql(keys: Sequence[TenantKey], facts: SchemaFacts) -> str:
    parts = [
        f"CREATE UNIQUE INDEX {quote(index.name)} ON {quote(*index.table)} ({quote_list(index.columns)});"
        for index in missing_indexes(keys, facts)
    ]
    for key in keys:
        parts.append(_replace_key(key))
        if key.options.match_full and len(key.original.columns) > 1:
            parts.append(_match_full_check(key))
        if key.options.cleared:
            parts.append(_clear_trigger(key))
    return "\n\n".join(parts)


def _table(key: TenantKey) -> Name:
    return key.original.partition or key.original.table


def _replace_key(key: TenantKey) -> str:
    return _REPLACE_KEY.format(
        table=quote(*_table(key)),
        name=quote(key.original.name),
        columns=quote_list(key.columns),
        target=quote(*key.original.target),
        target_columns=quote_list(key.target_columns),
        options=f"ON DELETE {key.on_delete} ON UPDATE {key.on_update} {key.options.attributes}".rstrip(),
    )


def _match_full_check(key: TenantKey) -> str:
    """MATCH FULL itself would refuse a row that has a tenant and refers to nothing."""
    columns = key.original.columns
    name = quote(_object_name(key.original.name, "full"))
    condition = f"num_nulls({quote_list(columns)}) IN (0, {len(columns)})"
    return f"ALTER TABLE {quote(*_table(key))} ADD CONSTRAINT {name} CHECK ({condition});"


def _clear_trigger(key: TenantKey) -> str:
    schema, table = _table(key)
    value = key.options.on_delete.removeprefix("SET ")
    name = _object_name("Clear", table, key.original.name.removeprefix(f"{table}_"))
    body = _CLEAR_BODY.format(
        table=quote(schema, table),
        assignments=", ".join(f"{quote(column)} = {value}" for column in key.options.cleared),
        columns=quote_list(key.columns),
        old_values=", ".join(f"OLD.{quote(column)}" for column in key.target_columns),
    )
    return _CLEAR_TRIGGER.format(
        action=key.options.on_delete,
        function=quote(schema, name),
        body=literal(body) if "$$" in body else f"$${body} $$",
        trigger=quote(name),
        target=quote(*key.original.target),
    )


def _object_name(*parts: str) -> str:
    """Join the parts. A long name ends with a hash, because PostgreSQL would cut two of them to the same."""
    name = "_".join(parts).encode()
    if len(name) <= _MAX_NAME:
        return name.decode()
    suffix = "_" + hashlib.sha256(name).hexdigest()[:8]
    return name[: _MAX_NAME - len(suffix)].decode(errors="ignore") + suffix
