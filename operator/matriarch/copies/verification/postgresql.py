"""Sample and search the text of a PostgreSQL copy, in the transaction that loaded it."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial

from matriarch.common.progress import ProgressTracker
from matriarch.copies.verification.search import Rows, Sample, Search
from matriarch.copies.verification.tables import TextColumn, TextTable, sample_size
from matriarch.sql.catalog import read_tables
from matriarch.sql.copy import read_copy_text
from matriarch.sql.keys import DECLARED, read_foreign_keys
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION

TABLES = "c.relkind IN ('r', 'p') AND NOT c.relispartition"
MATERIALIZED_VIEWS = "c.relkind = 'm' AND c.relispopulated"

_READABLE = f"""
    {USER_RELATION} AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'USAGE')
    AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid)
"""
# The categories are arrays, composites, network addresses, strings and others, such as JSON. An array counts as its
# element type. A domain has the category and the output function of its base type.
_TEXT_TYPES = """
    SELECT t.oid, t.typoutput::text FROM pg_type t JOIN pg_type e
         ON e.oid = CASE WHEN t.typcategory = 'A' AND t.typelem <> 0 THEN t.typelem ELSE t.oid END
    WHERE t.oid = ANY ($1) AND e.typcategory IN ('A', 'C', 'I', 'S', 'U')
      AND e.typname NOT IN ('uuid', 'vector', 'halfvec', 'sparsevec', 'geometry', 'geography', 'raster')
"""
_AS_TEXT = "left(concat({column}), {length})"  # Unlike a cast, concat never calls a function of the application.
_ONLY_SEARCHED = {
    # Long binary values are mostly images or compressed, so less of them is read.
    "byteaout": "encode(substr({column}, 1, {length} / 16), 'escape')",
    "tsvectorout": """(SELECT string_agg(word.lexeme, ' ' ORDER BY place.number)
                       FROM unnest({column}) word LEFT JOIN unnest(word.positions) place (number) ON true)""",
}
_COPY_ESCAPE = re.compile(rb"\\\\(?P<octal>[023][0-7]{2})|\\(?P<character>.)")
_BATCH_ROWS = 200


async def read_text_tables(session: Session, kind: str) -> list[TextTable]:
    """`kind` is TABLES or MATERIALIZED_VIEWS. A partitioned table includes its partitions."""
    tables = await read_tables(session, f"{kind} AND {_READABLE}")
    types = {column.type_oid for table in tables for column in table.columns}
    output_functions = {row[0]: row[1] for row in await session.fetch(_TEXT_TYPES, types)}
    key_columns = defaultdict[int, set[str]](set)
    parents = defaultdict[int, set[str]](set)
    for key in await read_foreign_keys(session, DECLARED):
        key_columns[key.child.root].update(key.columns)
        parents[key.child.root].add(key.parent.label)

    text_tables = []
    for table in tables:
        columns = []
        for column in table.columns:
            if function := output_functions.get(column.type_oid):
                is_sampled = function not in _ONLY_SEARCHED and column.name not in key_columns[table.oid]
                columns.append(TextColumn(column.name, _ONLY_SEARCHED.get(function, _AS_TEXT), is_sampled))
        if columns:
            text_tables.append(
                TextTable(
                    label=table.label,
                    name=table.name.lower(),
                    rows=table.own_rows,
                    columns=tuple(columns),
                    parents=frozenset(parents[table.oid] - {table.label}),
                )
            )
    return text_tables


async def take_sample(session: Session, tracker: ProgressTracker, size: int | None = None) -> Sample:
    tables = await read_text_tables(session, TABLES)
    sample = Sample(tables, size or sample_size(tables))
    tracker.step("Sampling", tables_total=len(tables))
    for table in tables:
        if table.sampled_columns:
            ((row_count, *counts),) = await session.fetch(table.count_sql())
            rows: list[Sequence[str]] = []
            if any(counts):
                await _read(session, table.sample_sql(counts, sample.size), rows.extend)
            sample.add(table, row_count, rows)
        tracker.tables_done += 1
    return sample


async def search_tables(session: Session, tracker: ProgressTracker, search: Search, kind: str) -> None:
    tables = await read_text_tables(session, kind) if search.is_needed else []
    tracker.step("Searching", tables_total=len(tables))
    for table in tables:
        await _read(session, table.search_sql(), partial(search.scan, table))
        tracker.tables_done += 1


async def _read(session: Session, query: str, consume: Callable[[Rows], None]) -> None:
    """Stream the rows. Unlike a cursor, COPY bounds the memory in bytes, whatever the size of a row."""
    unfinished = b""

    def receive(chunk: bytes) -> None:
        nonlocal unfinished
        *lines, unfinished = (unfinished + chunk).split(b"\n")
        for start in range(0, len(lines), _BATCH_ROWS):
            consume([_fields(line) for line in lines[start : start + _BATCH_ROWS]])

    await read_copy_text(session, query, receive)


def _fields(line: bytes) -> list[str]:
    return _COPY_ESCAPE.sub(_unescape, line).decode(errors="replace").split("\t")


def _unescape(escape: re.Match[bytes]) -> bytes:
    """Control characters become spaces, since they only separate words."""
    if escape["octal"]:  # a byte of a bytea
        return bytes([max(int(escape["octal"], 8), ord(" "))])
    return {b"\\": b"\\", b"N": b""}.get(escape["character"], b" ")
