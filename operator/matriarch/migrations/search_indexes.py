"""Warn of pending statements that would stop a SearchIndex, or make its searches inexact. Pure.

This reads the text, so it misses what a function or a DO block does. It never stops a deploy.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from matriarch.jobs.migration_spec import FindingResult, IndexedTable
from matriarch.migrations.destructive import ALTER_TABLE, DROP_COLUMN
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import (
    IDENTIFIER,
    QUALIFIED,
    Statement,
    parse_name,
    split_clauses,
    split_statements,
)

_DROP_TABLES = r"DROP TABLE (?:IF EXISTS )?(?P<tables>.*)"
_RENAME_COLUMN = rf"(?i)RENAME (?!CONSTRAINT\b)(?:COLUMN )?(?P<column>{IDENTIFIER}) TO "
_ADD_COLUMN = rf"(?i)ADD (?:COLUMN )?(?:IF NOT EXISTS )?(?P<column>{IDENTIFIER})"
_CHANGE_TYPE = rf"(?i)ALTER (?:COLUMN )?(?P<column>{IDENTIFIER}) (?:SET DATA )?TYPE\b"
_ROW_SECURITY = r"(?i)ENABLE ROW LEVEL SECURITY"
_STOPPING_ACTIONS = {
    r"(?i)RENAME TO |SET SCHEMA ": "the table gets another name. Change spec.table or spec.schema afterwards",
    r"(?i)SET UNLOGGED": "an unlogged table cannot be indexed",
    r"(?i)REPLICA IDENTITY NOTHING": "it needs the primary key as the replica identity. Suspend it first",
    r'(?i)DROP CONSTRAINT (?:IF EXISTS )?\S+_pkey"?(?: |$)': "it needs a primary key. Suspend it first",
}


def search_index_findings(files: Sequence[MigrationFile], indexes: Sequence[IndexedTable]) -> list[FindingResult]:
    findings = []
    for file in files:
        for statement in split_statements(file.sql, "postgresql"):
            for index in indexes:
                for effect in _effects(statement, index):
                    message = f"Line {statement.line}: SearchIndex {index.name} {effect}."
                    findings.append(FindingResult(migration=file.name, kind="SearchIndex", message=message))
    return findings


def _effects(statement: Statement, index: IndexedTable) -> Iterator[str]:
    dropped = statement.match(_DROP_TABLES)
    if dropped and any(_is_table(name, index) for name in re.findall(QUALIFIED, dropped["tables"])):
        yield "stops, because its table is dropped"
    altered = statement.match(ALTER_TABLE)
    if altered is None or not _is_table(altered["table"], index):
        return
    actions = [action.strip() for action in split_clauses(altered["actions"], ",")]
    removed = _columns(DROP_COLUMN, actions) | _columns(_RENAME_COLUMN, actions)
    replaced = removed & _columns(_ADD_COLUMN, actions)  # Prisma changes a type in this way if there is no cast.
    # Without a list, the index follows the table's columns.
    for column in sorted((removed - replaced).intersection(index.columns)):
        yield f"stops, because spec.columns lists {column}. Change that list afterwards"
    for column in sorted(_columns(_CHANGE_TYPE, actions) | replaced):
        if not index.columns or column in index.columns:
            yield f"keeps its field type for {column}, so searches may miss rows. Check its condition LossyMapping"
    for action in actions:
        if re.match(_ROW_SECURITY, action) and not index.bypass_row_security:
            yield "stops, because the table's policies would not apply in the index. See spec.bypassRowSecurity"
        for pattern, cause in _STOPPING_ACTIONS.items():
            if re.match(pattern, action):
                yield f"stops, because {cause}"


def _is_table(name: str, index: IndexedTable) -> bool:
    """A name without a schema matches in every schema."""
    *qualifiers, table = parse_name(name, "postgresql")
    return table == index.table and qualifiers[-1:] in ([], [index.schema])


def _columns(pattern: str, actions: Sequence[str]) -> set[str]:
    matches = (re.match(pattern, action) for action in actions)
    return {parse_name(match["column"], "postgresql")[-1] for match in matches if match}
