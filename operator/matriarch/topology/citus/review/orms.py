"""Write the changes that a Prisma or Django application needs for its sharded tables. Pure."""

from __future__ import annotations

import json
from collections.abc import Sequence

from matriarch.topology.citus.review.facts import SchemaFacts
from matriarch.topology.citus.review.key_sql import missing_indexes
from matriarch.topology.citus.review.tenant_keys import TenantKey
from matriarch.topology.citus.schema import Name, crosses_shards

_PRISMA_HEADER = """\
// Make these changes in schema.prisma, or its next migration undoes the SQL. Keep each relation's own name.
// The names are those of tables and columns: where you use @map or @@map, write your own."""

_DJANGO_MODULE = '''\
"""Fit Django's queries to Citus. Save this as sharding.py, and add "sharding" to INSTALLED_APPS."""

from django.db.models import F, ForeignKey, Model
from django.db.models.lookups import Exact

SHARD_KEYS = {{
{shard_keys}}}
TENANT_RELATIONS = [
{relations}]

original_update = Model._do_update


def shard_field(model):
    column = SHARD_KEYS.get(model._meta.db_table)
    return next((field for field in model._meta.concrete_fields if field.column == column), None)


def update_within_shard(self, rows, using, pk, values, *args, **kwargs):
    """save() assigns every column, and Citus refuses that for the shard key. Filter by the key instead."""
    key = shard_field(rows.model)
    same_shard = {{field.attname: value for field, _, value in values if field == key}}
    if same_shard:
        unchanged = [(field, model, F(key.attname) if field == key else value) for field, model, value in values]
        updated = original_update(self, rows.filter(**same_shard), using, pk, unchanged, *args, **kwargs)
        if updated or not rows.filter(pk=pk).exists():
            return updated
    return original_update(self, rows, using, pk, values, *args, **kwargs)  # Citus refuses a changed key.


def join_within_shard(field, alias, related_alias):
    """Citus joins two sharded tables only on their shard keys."""
    if alias and related_alias and (field.model._meta.db_table, field.column) in TENANT_RELATIONS:
        return Exact(shard_field(field.model).get_col(related_alias), shard_field(field.related_model).get_col(alias))
    return None


Model._do_update = update_within_shard
ForeignKey.get_extra_restriction = join_within_shard'''


def prisma_changes(keys: Sequence[TenantKey], facts: SchemaFacts) -> str:
    """Return the attributes that describe the migration's result. With them, Prisma also joins on the shard key."""
    models: dict[Name, list[str]] = {}
    for key in keys:
        arguments = [
            f"fields: {_prisma_list(key.columns)}",
            f"references: {_prisma_list(key.target_columns)}",
            f"onDelete: {_prisma_action(key.on_delete)}",
            f"onUpdate: {_prisma_action(key.on_update)}",
            f"map: {_string(key.original.name)}",
        ]
        lines = models.setdefault(key.original.table, [])
        lines.append(f"  // instead of the relation with fields: {_prisma_list(key.original.columns)}")
        lines.append(f"  @relation({', '.join(arguments)})")
    for index in missing_indexes(keys, facts):
        lines = models.setdefault(index.table, [])
        lines.append(f"  @@unique({_prisma_list(index.columns)}, map: {_string(index.name)})")
    blocks = ["\n".join([f"model {name} {{", *lines, "}"]) for (_, name), lines in models.items()]
    return "\n".join([_PRISMA_HEADER, *blocks]) if blocks else ""


def _prisma_list(columns: Sequence[str]) -> str:
    return f"[{', '.join(columns)}]"


def _prisma_action(action: str) -> str:
    return action.title().replace(" ", "")


def _string(text: str) -> str:
    """Return a string constant for Prisma or Python."""
    return json.dumps(text, ensure_ascii=False)


def django_module(keys: Sequence[TenantKey], facts: SchemaFacts) -> str:
    """Return the module. It is the same before and after the migration has run."""
    replaced = {key.original for key in keys}
    relations = set()
    for key in facts.foreign_keys:
        if key in replaced or (key.target in facts.sharded and not crosses_shards(key, facts.sharded)):
            relations |= {(key.table[1], column) for column in key.columns if column != facts.shard_key(key.table)}
    return _DJANGO_MODULE.format(
        shard_keys="".join(f"    {_string(name[1])}: {_string(facts.shard_key(name))},\n" for name in facts.sharded),
        relations="".join(f"    ({_string(table)}, {_string(column)}),\n" for table, column in sorted(relations)),
    )
