"""Decide which foreign keys Citus can enforce once they include the tenant column. Pure.

A key from page (folder) to folder (id) may lead to any shard. One from page (team, folder) to folder (team, id) stays
on the team's shard, and means the same as long as no page is in another team's folder.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from matriarch.migrations.statements import parse_name
from matriarch.topology.citus.review.facts import SchemaFacts
from matriarch.topology.citus.schema import ForeignKey, Name, crosses_shards

_ACTION = "CASCADE|RESTRICT|SET NULL|SET DEFAULT"
# The end of what pg_get_constraintdef() prints.
_OPTIONS = re.compile(
    rf"\)(?P<full> MATCH FULL)?(?: ON UPDATE (?P<update>{_ACTION}))?"
    rf"(?: ON DELETE (?P<delete>{_ACTION})(?: \((?P<columns>.+)\))?)?"
    r"(?P<rest>(?: DEFERRABLE| INITIALLY DEFERRED| NOT VALID| NOT ENFORCED)*)$",
    re.DOTALL,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyOptions:
    on_update: str
    on_delete: str
    cleared: tuple[str, ...]  # the columns that a delete sets to NULL or to their default
    match_full: bool
    attributes: str  # such as DEFERRABLE


@dataclass(frozen=True, slots=True, kw_only=True)
class TenantKey:
    """The replacement of a foreign key between two sharded tables."""

    original: ForeignKey
    options: KeyOptions  # of the original
    columns: tuple[str, ...]
    target_columns: tuple[str, ...]

    @property
    def on_delete(self) -> str:
        """Citus refuses SET NULL and SET DEFAULT even for a list of other columns. A trigger does that work."""
        return "NO ACTION" if self.options.cleared else self.options.on_delete

    @property
    def on_update(self) -> str:
        return "RESTRICT" if self.options.on_update == "RESTRICT" else "NO ACTION"


def parse_options(key: ForeignKey) -> KeyOptions:
    match = _OPTIONS.search(key.definition)
    parts = match.groupdict() if match else {}
    on_delete = parts.get("delete") or "NO ACTION"
    cleared = parse_name(parts.get("columns") or "", "postgresql") or key.columns
    return KeyOptions(
        on_update=parts.get("update") or "NO ACTION",
        on_delete=on_delete,
        cleared=cleared if on_delete.startswith("SET") else (),
        match_full=bool(parts.get("full")),
        attributes=parts.get("rest", "").strip(),
    )


def find_tenant_keys(facts: SchemaFacts) -> list[TenantKey]:
    between_sharded = (key for key in facts.foreign_keys if key.table in facts.sharded and key.target in facts.sharded)
    return [replacement for key in between_sharded if (replacement := _replacement(key, facts))]


def _replacement(key: ForeignKey, facts: SchemaFacts) -> TenantKey | None:
    tenant = facts.shard_key(key.table)
    target_tenant = facts.shard_key(key.target)
    options = parse_options(key)
    if not crosses_shards(key, facts.sharded):
        if options.cleared and tenant not in options.cleared:
            return TenantKey(original=key, options=options, columns=key.columns, target_columns=key.target_columns)
        return None
    if tenant in key.columns or target_tenant in key.target_columns or not _share_tenant(key.table, key.target, facts):
        return None
    return TenantKey(
        original=key,
        options=options,
        columns=(tenant, *key.columns),
        target_columns=(target_tenant, *key.target_columns),
    )


def _share_tenant(first: Name, second: Name, facts: SchemaFacts) -> bool:
    """Return whether two tables' shard keys refer to the same column, or else have the same name."""
    first_key = facts.shard_key(first)
    second_key = facts.shard_key(second)
    if facts.tables[first].columns[first_key] != facts.tables[second].columns[second_key]:
        return False
    first_origins = _origins(first, first_key, facts.foreign_keys)
    second_origins = _origins(second, second_key, facts.foreign_keys)
    if first != second and not set(first_origins).isdisjoint(second_origins):
        return True
    refer_to_different_tables = first != second and len(first_origins) > 1 and len(second_origins) > 1
    are_row_ids = facts.tables[first].is_unique(first_key) and facts.tables[second].is_unique(second_key)
    return first_key == second_key and not refer_to_different_tables and not are_row_ids


def _origins(table: Name, column: str, foreign_keys: Sequence[ForeignKey]) -> list[tuple[Name, str]]:
    """Return the column, and all to which foreign keys lead from it."""
    found = [(table, column)]
    for child, child_column in found:  # The list grows meanwhile.
        for key in foreign_keys:
            if key.table == child and child_column in key.columns:
                parent = (key.target, key.target_columns[key.columns.index(child_column)])
                if parent not in found:
                    found.append(parent)
    return found


def copied_tables_with_tenant(facts: SchemaFacts) -> dict[Name, str]:
    """Return each such table with its column that refers to what a shard key refers to."""
    keys = [key for key in facts.foreign_keys if len(key.columns) == 1 and key.table in facts.tables]
    of_shard_keys = (key for key in keys if key.table in facts.sharded and facts.shard_key(key.table) in key.columns)
    tenants = {(key.target, key.target_columns) for key in of_shard_keys}
    found = {}
    for key in keys:
        table = facts.tables[key.table]
        if table.kind != "reference" or (key.target, key.target_columns) not in tenants:
            continue
        if key.table not in found or key.columns[0] in table.not_null:
            found[key.table] = key.columns[0]
    return found


def lossless_tables(facts: SchemaFacts, kept: Collection[ForeignKey]) -> list[Name]:
    """Return the listed tables that can be sharded without the loss of a key, other than that of a row's own id."""
    sharded = {name: table for name, table in facts.sharded.items() if not _loses_unique_key(name, facts)}
    while True:
        lost = [
            key
            for key in facts.foreign_keys
            if crosses_shards(key, sharded) and not (key in kept and key.table in sharded)
        ]
        if not lost:
            return list(sharded)
        for key in lost:  # Any table can refer to one that is not sharded.
            sharded.pop(key.target, None)


def _loses_unique_key(table: Name, facts: SchemaFacts) -> bool:
    keys = facts.tables[table].unique_keys
    row_id = [key.columns[0] for key in keys if key.is_primary and len(key.columns) == 1]
    return any({facts.shard_key(table), *row_id}.isdisjoint(key.columns) for key in keys)
