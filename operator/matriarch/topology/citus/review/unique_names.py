"""Tell generated ids from names that must be unique, and choose the tables to shard so that names stay so. Pure.

A unique key without the shard key holds only within each bucket. That is harmless if two tenants never have the same
value anyway. Any other key counts as a name, whatever its type: a subdomain, an email address, an invoice number.
"""

from __future__ import annotations

import re

from matriarch.jobs.topology_spec import Table
from matriarch.sql.keys import UniqueKey
from matriarch.topology.citus.review.facts import SchemaFacts
from matriarch.topology.citus.review.tenant_keys import copied_tables_with_tenant
from matriarch.topology.citus.schema import Name, label

_ID_COLUMN = re.compile(r"(^|_)(id|uid|uuid|guid)$|I[dD]$")


def lost_names(facts: SchemaFacts) -> dict[Name, list[str]]:
    """Describe each sharded table's unique keys for which two tenants could get the same value."""
    tenant_columns = copied_tables_with_tenant(facts) | {name: facts.shard_key(name) for name in facts.sharded}
    lost: dict[Name, list[str]] = {}
    for name in facts.sharded:
        # The rows that refer to one of a tenant's rows are all in that tenant's bucket.
        within_tenant = [{facts.shard_key(name)}]
        for reference in facts.foreign_keys:
            tenant = tenant_columns.get(reference.target)
            if reference.table == name and tenant and reference.target_columns != (tenant,):
                within_tenant.append(set(reference.columns))
        for key in facts.tables[name].unique_keys:
            if not _is_generated(key, name, facts) and not any(each.issubset(key.columns) for each in within_tenant):
                lost.setdefault(name, []).append(f"{label(name)} ({', '.join(key.columns) or key.name})")
    return lost


def _is_generated(key: UniqueKey, name: Name, facts: SchemaFacts) -> bool:
    table = facts.tables[name]
    references = {column for each in facts.foreign_keys if each.table == name for column in each.columns}
    for column in set(key.columns) - references:
        # ORMs generate ids in the client, so these have no default.
        is_row_id = _ID_COLUMN.search(column) if key.is_primary and len(key.columns) == 1 else column == "id"
        if is_row_id or column in table.generated_ids or table.columns[column] == "uuid":
            return True
    return False


def tables_that_keep_names(facts: SchemaFacts) -> tuple[Table, ...]:
    """Narrow a proposal, whose first table has the tenants. The result is empty if every table has a unique name."""
    lost = lost_names(facts)
    kept = {name: table for name, table in facts.sharded.items() if name not in lost}
    if lost and len(kept) > 1:
        # The tables that were left out keep their foreign keys to the tenants only if those are not sharded either.
        kept.pop(next(iter(facts.sharded)), None)
    return tuple(kept.values())
