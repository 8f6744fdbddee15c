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
        records: list[RelationEvent | RowChange] = []
        for xid in chain((end.xid,), end.subtransactions):
            records.extend(self._records.pop(xid, ()))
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
            elif record.kind == "insert":
                new_types.add(record.fields.group("block", "item"))
            elif record.kind == "delete":
                deleted_types.add(record.fields.group("block", "item"))
        ddl.dropped = set(end.dropped_relations) - ddl.created
        ddl.drops_table = end.drops_files and bool(deleted_types - new_types)
        # Without TRUNCATE records: an old relation got a new file, and no rewrite's transient table was dropped.
        has_replacement_file = bool(ddl.created - ddl.locked)
        is_rewrite = not ddl.created.isdisjoint(end.dropped_relations)
        if not self._logs_truncate and has_replacement_file and not is_rewrite:
            ddl.truncated = ddl.locked - ddl.created
        ddl.truncated -= ddl.dropped | ddl.created
        return ddl
