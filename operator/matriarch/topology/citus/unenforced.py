"""Keep a record of the foreign keys that Citus cannot enforce.

A check constraint that is always true takes such a key's place and name. PostgreSQL then maintains the record: it
commits with the migration, is restored with the data, and is dropped by that name, or with its table or column.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from matriarch.postgres.sql import literal, quote, quote_list

MARKER = "matriarch: unenforced foreign key to "

_MAX_NAME_BYTES = 63


def default_key_name(table: str, columns: Sequence[str], taken: Collection[str]) -> str:
    """Name a foreign key as PostgreSQL does, so that a later migration can drop its placeholder."""
    suffixes = ["fkey", *(f"fkey{number}" for number in range(1, len(taken) + 1))]
    candidates = (_join_shortened(table, "_".join(columns), suffix) for suffix in suffixes)
    return next(name for name in candidates if name not in taken)


def _join_shortened(table: str, columns: str, suffix: str) -> str:
    """Shorten the longer of the first two parts until the name fits."""
    first = table.encode()
    second = columns.encode()
    while len(first) + len(second) + len(f"__{suffix}") > _MAX_NAME_BYTES:
        if len(first) > len(second):
            first = first[:-1]
        else:
            second = second[:-1]
    return "_".join([first.decode(errors="ignore"), second.decode(errors="ignore"), suffix])


def placeholder_sql(*, table: tuple[str, str], name: str, columns: Sequence[str], target: tuple[str, str]) -> str:
    """Return the statement that runs instead of adding the key."""
    condition = f"{literal(MARKER + '.'.join(target))} <> '' OR num_nulls({quote_list(columns)}) = 0"
    return f"ALTER TABLE {quote(*table)} ADD CONSTRAINT {quote(name)} CHECK ({condition}) NOT VALID"
