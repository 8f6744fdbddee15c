"""Match the table names that a user typed with the tables of a backup, and name their copies. Pure."""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.kept_schemas import is_kept_schema
from matriarch.postgres.sql import quote

_MAX_LISTED = 10  # items that are reported individually
MAX_NAME_BYTES = 63
COPY_MARK = "Restored by Matriarch"
"""How the comment of a copy begins."""


class TableName(NamedTuple):
    schema: str  # empty on SQLite
    name: str

    @property
    def sql(self) -> str:
        return quote(*self) if self.schema else quote(self.name)

    def spellings(self) -> set[str]:
        """Return every way to type the name: with or without its schema, and each part with or without quotes."""
        names = {self.name, quote(self.name)}
        schemas = (self.schema, quote(self.schema)) if self.schema else ()
        return names | {f"{schema}.{name}" for schema in schemas for name in names}


def copy_comment(restore_id: str) -> str:
    return f"{COPY_MARK} ({restore_id})"


def resolve_tables(
    typed: Iterable[str],
    tables: Collection[TableName],
    *,
    place: str = "The restored data",
    advice: str = "If it had been dropped by then, choose an earlier backup or time.",
) -> list[TableName]:
    """Return the table for each name, without duplicates. Raises Refused (TableNotFound, BadSpec).

    A shell removes the quotes of `"User"`, so names are not folded as in SQL. Case is ignored only if nothing matches.
    """
    return list(dict.fromkeys(_resolve(text, tables, place, advice) for text in typed))


def _resolve(text: str, tables: Collection[TableName], place: str, advice: str) -> TableName:
    # The rows that a restore replaced are older than the backup, so they are taken only with their schema's name.
    eligible = [table for table in tables if not is_kept_schema(table.schema) or table.schema.lower() in text.lower()]
    matches = [table for table in eligible if text in table.spellings()]
    matches = matches or [table for table in eligible if text.lower() in map(str.lower, table.spellings())]
    if len(matches) == 1:
        return matches[0]
    if matches:
        choices = ", ".join(table.sql for table in sorted(matches)[:_MAX_LISTED])
        raise Refused(f"{text} matches several tables. Name one of them: {choices}.", reason=Reason.BAD_SPEC)
    name = text.rpartition(".")[2].strip('"').lower()
    close = difflib.get_close_matches(name, {table.name.lower() for table in tables})
    similar = [table.sql for table in sorted(tables) if table.name.lower() in close][:5]
    hint = f" Similar names: {', '.join(similar)}." if similar else ""
    raise Refused(f"{place} has no table {text}.{hint} {advice}", reason=Reason.TABLE_NOT_FOUND)


def copy_names(tables: Sequence[TableName]) -> list[str]:
    """Return the names in the new schema. Tables that share a name get their schema as a prefix."""
    uses = Counter(table.name for table in tables)
    names = [table.name if uses[table.name] == 1 else f"{table.schema}_{table.name}" for table in tables]
    for table, name in zip(tables, names, strict=True):
        if names.count(name) > 1 or (name != table.name and len(name.encode()) > MAX_NAME_BYTES):
            raise Refused(
                f"{table.sql} gets no name of its own in one schema with the other tables. Restore it separately.",
                reason=Reason.BAD_SPEC,
            )
    return names


def prefixed_name(prefix: str, table: str) -> str:
    """Return the name of a SQLite copy."""
    return f"{prefix.removesuffix('_')}_{table}"
