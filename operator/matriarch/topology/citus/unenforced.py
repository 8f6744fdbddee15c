"""Keep a record of the foreign keys that Citus cannot enforce.

A check constraint that is always true takes such a key's place and name. PostgreSQL then maintains the record: it
commits with the migration, is restored with the data, and is dropped by that name, or with its table or column.
"""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.postgres.sql import literal, quote, quote_list

MARKER = "matriarch: unenforced foreign key to "


def placeholder_sql(
    *, table: tuple[str, str], name: str | None, columns: Sequence[str], target: tuple[str, str]
) -> str:
    """Return the statement that runs instead of adding the key. Without `name`, it is named as PostgreSQL would."""
    name = name or "_".join([table[1], *columns, "fkey"])
    condition = f"{literal(MARKER + '.'.join(target))} <> '' OR num_nulls({quote_list(columns)}) = 0"
    return f"ALTER TABLE {quote(*table)} ADD CONSTRAINT {quote(name)} CHECK ({condition}) NOT VALID"
