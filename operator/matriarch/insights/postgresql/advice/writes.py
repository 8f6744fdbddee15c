"""Weigh what an index saves against what it adds to the writes of the same period. Pure.

The unit is one block of a sequential scan, which is taken to cost as much as one new entry in a B-tree.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from matriarch.insights.postgresql.advice.candidates import Candidate
from matriarch.insights.postgresql.advice.results import Advice
from matriarch.insights.postgresql.catalog import Index
from matriarch.insights.postgresql.plans import Table, unquote
from matriarch.insights.postgresql.statements import Statement, identifiers, keywords, table_names
from matriarch.insights.redact import command

MIN_WRITE_CALLS = 20  # Fewer calls are an import, which will not recur.
_ENTRY_COST = {"gin": 5, "hnsw": 50}
_ASSIGNMENTS = re.compile(r"\bset\b(.*?)(?:\bwhere\b|\breturning\b|$)", re.IGNORECASE | re.DOTALL)


class WriteLoad:
    def __init__(self, statements: Sequence[Statement], indexes: Sequence[Index]) -> None:
        self._indexes = indexes
        frequent = [statement for statement in statements if statement.day.calls >= MIN_WRITE_CALLS]
        self._writers = [(statement, table) for statement in frequent for table in _written_tables(statement)]

    def weigh(self, advice: Advice) -> Advice:
        """Return the advice with its writes, and with an objection if they cost more than it saves."""
        entries = self._entries(advice.index)
        saved_by_statement = {gain.statement.id: gain.statement.day.blocks * gain.share for gain in advice.gains}
        saved = sum(saved_by_statement.values())
        if entries * _ENTRY_COST.get(advice.index.method, 1) <= saved:
            return replace(advice, index_writes=entries)
        objection = (
            f"It would add about {entries:,} index writes to save {saved:,.0f} block reads. "
            "Create it only if this query's latency matters more than the write throughput."
        )
        return replace(advice, index_writes=entries, objection=objection)

    def _entries(self, candidate: Candidate) -> int:
        existing = [index for index in self._indexes if index.table == candidate.table]
        indexed = {unquote(column) for index in existing for column in (*index.columns, *index.referenced_columns)}
        predicate_columns = identifiers(candidate.predicate) - {"is", "not", "null", "and"}
        columns = set(map(unquote, candidate.columns)) | predicate_columns
        entries = 0
        for statement, table in self._writers:
            if table not in (candidate.table, Table("", candidate.table.name)):
                continue
            assigned = identifiers(" ".join(_ASSIGNMENTS.findall(statement.text)))
            if command(statement.text) != "update" or assigned & indexed:
                entries += statement.day.rows
            elif assigned & columns:  # The update is no longer heap-only, so it writes to every index.
                entries += statement.day.rows * (len(existing) + 1)
        return entries


def _written_tables(statement: Statement) -> list[Table]:
    if statement.plan:
        nodes = (node for node in statement.plan.nodes() if node.get("Operation") in ("Insert", "Update", "Merge"))
        return [statement.plan.relation(node).parent for node in nodes if "Relation Name" in node]
    verb = command(statement.text)
    writes = verb in ("insert", "update", "merge") or (verb == "copy" and "to" not in keywords(statement.text))
    return table_names(statement.text)[:1] if writes else []
