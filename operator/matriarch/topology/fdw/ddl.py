"""Write the DDL that carries a change of the templates over to the buckets and the routers. Pure.

A new bucket is the change from no templates to the current ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from matriarch.common.digests import short_digest
from matriarch.jobs.topology_spec import Table
from matriarch.postgres.sql import literal, quote
from matriarch.topology.fdw.installation import TEMPLATES, bucket_schema
from matriarch.topology.fdw.templates import Column, Constraint, Template

Templates = Mapping[str, Template]
Conversions = Mapping[tuple[str, str], str]
"""The USING expressions of ALTER COLUMN ... TYPE, by table and column."""

# Values of `Constraint.kind`.
_FOREIGN_KEY = "f"
_INDEX = "i"


def bucket_statements(
    before: Templates, after: Templates, bucket: int, buckets: int, conversions: Conversions
) -> list[str]:
    """Return the statements for one bucket. Its schema must be the first in the search path."""
    old = _bucket_constraints(before)
    new = _bucket_constraints(after)
    statements = [_drop_constraint(*old[constraint_id]) for constraint_id in reversed(old) if constraint_id not in new]
    statements += [f"DROP TABLE {quote(name)}" for name in before if name not in after]
    for name, table in after.items():
        previous = before.get(name)
        if previous is None:
            statements += _create_table(table, bucket, buckets)
        else:
            statements += _alter_columns(previous, table, conversions, is_router=False)
        # A move replicates updates and deletes, which needs a way to identify the row.
        has_default_identity = previous is None or previous.has_primary_key
        if table.has_primary_key != has_default_identity:
            identity = "DEFAULT" if table.has_primary_key else "FULL"
            statements.append(f"ALTER TABLE {quote(name)} REPLICA IDENTITY {identity}")
    for constraint_id, (name, constraint) in new.items():
        old_constraint = old[constraint_id][1] if constraint_id in old else None
        statements += _change_constraint(name, old_constraint, constraint)
    return statements


def _bucket_constraints(templates: Templates) -> dict[str, tuple[str, Constraint]]:
    """Return the constraints that buckets have, with their tables. Foreign keys come last, as they need the others."""
    constraints = {}
    foreign_keys = {}
    for table in templates.values():
        for constraint in table.constraints:
            if constraint.kind != _FOREIGN_KEY:
                constraints[constraint.id] = (table.name, constraint)
            elif constraint.enforced:
                foreign_keys[constraint.id] = (table.name, constraint)
    return constraints | foreign_keys


def _drop_constraint(table: str, constraint: Constraint) -> str:
    if constraint.kind == _INDEX:
        return f"DROP INDEX IF EXISTS {quote(constraint.name)}"
    return f"ALTER TABLE {quote(table)} DROP CONSTRAINT {quote(constraint.name)}"


def _change_constraint(table: str, old: Constraint | None, new: Constraint) -> Iterator[str]:
    alter = f"ALTER TABLE {quote(table)}"
    name = quote(new.name)
    if old is None:
        yield new.definition if new.kind == _INDEX else f"{alter} ADD CONSTRAINT {name} {new.definition}"
    elif old.name != new.name and new.kind == _INDEX:
        yield f"ALTER INDEX {quote(old.name)} RENAME TO {name}"
    elif old.name != new.name:
        yield f"{alter} RENAME CONSTRAINT {quote(old.name)} TO {name}"
    elif new.validated and not old.validated:
        yield f"{alter} VALIDATE CONSTRAINT {name}"


def _create_table(table: Template, bucket: int, buckets: int) -> list[str]:
    # postgres_fdw does not check partition bounds. Without this constraint, a row whose key changes would stay in a
    # bucket where queries do not search for it. The function takes the hash method from a partitioned table.
    key_type = next(column.type for column in table.columns if column.name == table.key)
    hashing = quote(TEMPLATES, "hash_" + short_digest(key_type))
    check = f"satisfies_hash_partition({literal(hashing)}::regclass, {buckets}, {bucket}, {quote(table.key)})"
    columns = ", ".join(_column_definition(column, with_default=False) for column in table.columns)
    return [
        f"CREATE TABLE IF NOT EXISTS {hashing} (key {key_type}) PARTITION BY HASH (key)",
        f"CREATE TABLE {quote(table.name)} ({columns}, CONSTRAINT shard_key_cannot_change CHECK ({check}))",
    ]


def _column_definition(column: Column, *, with_default: bool) -> str:
    definition = f"{quote(column.name)} {column.type}"
    if column.not_null:
        definition += " NOT NULL"
    if column.generated:
        return f"{definition} GENERATED ALWAYS AS ({column.default}) STORED"
    return f"{definition} DEFAULT ({column.default})" if with_default and column.default else definition


def _alter_columns(before: Template, after: Template, conversions: Conversions, *, is_router: bool) -> list[str]:
    """Only routers keep defaults, so that sequences and functions are needed only on the coordinator."""
    old = {column.number: column for column in before.columns}
    remaining = {column.number for column in after.columns}
    dropped = [column for column in before.columns if column.number not in remaining]
    # A generated column must be dropped before the columns that it reads.
    dropped.sort(key=lambda column: (not column.generated, column.number))
    actions = [f"DROP COLUMN {quote(column.name)}" for column in dropped]
    for column in after.columns:
        if column.number in old:
            conversion = conversions.get((after.name, column.name))
            actions += _change_column(old[column.number], column, conversion, is_router=is_router)
        else:
            actions += _add_column(column, is_router=is_router)
    table = after.router if is_router else quote(after.name)
    return [f"ALTER TABLE {table} {action}" for action in actions]


def _add_column(column: Column, *, is_router: bool) -> Iterator[str]:
    yield f"ADD COLUMN {_column_definition(column, with_default=True)}"
    if column.default and not column.generated and not is_router:
        yield f"ALTER COLUMN {quote(column.name)} DROP DEFAULT"


def _change_column(old: Column, new: Column, conversion: str | None, *, is_router: bool) -> Iterator[str]:
    alter = f"ALTER COLUMN {quote(new.name)}"
    if old.name != new.name:
        yield f"RENAME COLUMN {quote(old.name)} TO {quote(new.name)}"
    retyped = old.type != new.type
    resets_default = is_router and not new.generated and (retyped or old.default != new.default)
    if resets_default and old.default:
        yield f"{alter} DROP DEFAULT"
    if retyped or conversion:
        expression = "NULL" if is_router and not new.generated else conversion
        using = f" USING {expression}\n" if expression else ""  # The expression can end with a comment.
        yield f"{alter} TYPE {new.type}{using}"
    if resets_default and new.default:
        yield f"{alter} SET DEFAULT ({new.default})"
    if old.not_null != new.not_null:
        yield f"{alter} SET NOT NULL" if new.not_null else f"{alter} DROP NOT NULL"


def router_statements(before: Templates, after: Templates, placement: Mapping[int, str], *, cascade: bool) -> list[str]:
    """Return the statements for the coordinator. `cascade` also drops the views that depend on what is dropped."""
    suffix = " CASCADE" if cascade else ""
    statements = [f"DROP TABLE {table.router}{suffix}" for name, table in before.items() if name not in after]
    for name, table in after.items():
        partitions: list[str] = []
        for bucket, shard in placement.items():
            partitions += create_partition(table.schema, name, bucket, len(placement), shard)
        drop_column = f"ALTER TABLE {table.router} DROP COLUMN "
        changes = _alter_columns(before[name], table, {}, is_router=True)
        changes = [change + suffix if change.startswith(drop_column) else change for change in changes]
        types = {column.number: column.type for column in before[name].columns}
        if any(types.get(column.number, column.type) != column.type for column in table.columns):
            # A foreign table does not accept USING.
            changes = [*(drop_partition(name, bucket) for bucket in placement), *changes, *partitions]
        statements += changes
    return statements


def create_router(table: Table) -> list[str]:
    assert table.key is not None
    router = quote(table.schema, table.name)
    return [
        (
            f"CREATE TABLE {router} (LIKE {quote(TEMPLATES, table.name)} INCLUDING DEFAULTS "
            f"INCLUDING GENERATED INCLUDING IDENTITY) PARTITION BY HASH ({quote(table.key)})"
        ),
        (
            f"CREATE TRIGGER matriarch_guard_truncate BEFORE TRUNCATE ON {router} "
            "EXECUTE FUNCTION matriarch_fdw.guard('*')"
        ),
    ]


def create_partition(schema: str, table: str, bucket: int, buckets: int, shard: str) -> list[str]:
    partition = quote(bucket_schema(bucket), table)
    return [
        (
            f"CREATE FOREIGN TABLE {partition} PARTITION OF {quote(schema, table)} "
            f"FOR VALUES WITH (MODULUS {buckets}, REMAINDER {bucket}) SERVER {quote(shard)}"
        ),
        create_guard(partition, shard),
    ]


def drop_partition(table: str, bucket: int) -> str:
    return f"DROP FOREIGN TABLE {quote(bucket_schema(bucket), table)}"


def create_guard(table: str, member: str) -> str:
    """Return the trigger that refuses a write to this table in a transaction that has written to another member."""
    return (
        f"CREATE TRIGGER matriarch_guard BEFORE INSERT OR UPDATE OR DELETE ON {table} FOR EACH ROW "
        f"WHEN (pg_catalog.current_setting('matriarch.written', true) IS DISTINCT FROM {literal(member)}) "
        f"EXECUTE FUNCTION matriarch_fdw.guard({literal(member)})"
    )
