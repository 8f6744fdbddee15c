"""Collect what the WAL shows of a transaction's DDL. It has OIDs and file numbers, but no names. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import chain

from matriarch.undo.records import RelationEvent, RowChange, TransactionEnd


@dataclass(slots=True)
class TransactionDdl:
    database: int = 0
    locked: set[int] = field(default_factory=set)  # exclusively, which includes every new relation
    created: set[int] = field(default_factory=set)  # files; the first one of a relation has its OID as its number
    truncated: set[int] = field(default_factory=set)
    dropped: set[int] = field(default_factory=set)  # of any kind, without those that the transaction created
    drops_table: bool = False


class OpenDdl:
    """The DDL of the transactions that have not ended yet."""

    def __init__(self, *, logs_truncate: bool) -> None:
        self._logs_truncate = logs_truncate
        self._records: dict[int, list[RelationEvent | RowChange]] = {}

    def add(self, record: RelationEvent | RowChange) -> None:
        """Add an event, or a change to pg_type, in which a table has a row and an index has none."""
        self._records.setdefault(record.xid, []).append(record)

    def pop(self, end: TransactionEnd) -> TransactionDdl | None:
        records = [each for xid in chain((end.xid,), end.subtransactions) for each in self._records.pop(xid, ())]
        if not records:
            return None
        ddl = TransactionDdl()
        new_types = set[object]()
        deleted_types = set[object]()
        by_kind = {"lock": ddl.locked, "create": ddl.created, "truncate": ddl.truncated}
        for record in records:
            if isinstance(record, RelationEvent):
                by_kind[record.kind].update(record.numbers)
                ddl.database = record.database or ddl.database
            elif record.kind in ("insert", "delete"):
                (new_types if record.kind == "insert" else deleted_types).add(record.fields.group("block", "item"))
        ddl.dropped = set(end.dropped_relations) - ddl.created
        ddl.drops_table = end.drops_files and bool(deleted_types - new_types)
        # Without TRUNCATE records: an old relation got a new file, and no rewrite's transient table was dropped.
        if not self._logs_truncate and ddl.created - ddl.locked and ddl.created.isdisjoint(end.dropped_relations):
            ddl.truncated = ddl.locked - ddl.created
        ddl.truncated -= ddl.dropped | ddl.created
        return ddl
