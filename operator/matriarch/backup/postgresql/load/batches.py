"""Decide which statements of a dump share a round trip to the server. Pure.

The server parses a whole batch before it runs any of it, and runs it in one transaction. Batches therefore have only
the kinds of statement that a dump repeats for every table, which change no setting and take few locks.
"""

from __future__ import annotations

import re

MAX_STATEMENTS = 50
MAX_STATEMENT_BYTES = 16 << 10

_BATCHED = re.compile(
    r"CREATE (UNLOGGED |UNIQUE )?(SCHEMA|TABLE|SEQUENCE|INDEX) "
    r"|ALTER (TABLE ONLY|SEQUENCE) "
    r"|ALTER TABLE .* ADD GENERATED "
    r"|ALTER .* OWNER TO "
    r"|(GRANT|REVOKE|COMMENT) "
    r"|SELECT pg_catalog \. setval "
)


def can_batch(outline: str, size: int) -> bool:
    """`outline` is that of `sql_statements.Statement`, and `size` the length of the statement."""
    return size <= MAX_STATEMENT_BYTES and bool(_BATCHED.match(outline))


class PsqlBatches:
    r"""Group psql's input. psql holds back a statement that ends with `\;`, and sends it with the next one."""

    def __init__(self) -> None:
        self._pending_statements = 0
        self._has_partitions = False

    def add(self, outline: bytes, sql: bytes) -> bytes:
        """Return psql's input for a statement, whose text may have been rewritten to `sql`."""
        self._has_partitions |= b" PARTITION BY " in outline
        # A foreign key locks every partition of the table that it refers to.
        may_lock_many = self._has_partitions and b" FOREIGN KEY " in outline
        if may_lock_many or not can_batch(outline.decode("latin-1"), len(sql)) or not sql.rstrip().endswith(b";"):
            return self.end() + sql
        if self._pending_statements + 1 >= MAX_STATEMENTS:
            return self.end_with(sql)
        return self.hold(sql)

    def hold(self, sql: bytes) -> bytes:
        self._pending_statements += 1
        return sql.rstrip().removesuffix(b";") + b"\\;\n"

    def end_with(self, sql: bytes) -> bytes:
        self._pending_statements = 0
        return sql

    def end(self) -> bytes:
        return self.end_with(b";\n" if self._pending_statements else b"")
