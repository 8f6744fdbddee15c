"""Find every row that cannot move, without writing anything.

The check converts each value exactly as the load will. It also computes the checksum that each table must have in
PostgreSQL afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from matriarch.common.progress import ProgressTracker
from matriarch.engines.postgresql.server import Session
from matriarch.move import datetimes, target
from matriarch.move.columns import convert_column
from matriarch.move.conversion import ColumnType, converter_for
from matriarch.move.copy_format import Checksum, encode_rows
from matriarch.move.findings import Findings, Key, Notice, Problem
from matriarch.move.plan import TablePlan
from matriarch.move.source import Source
from matriarch.move.target import TargetColumn
from matriarch.move.values import ConversionError, Value

_BATCH_BYTES = 512 << 10  # A batch costs one round trip for each column that the server parses.

_Columns = Mapping[str, Sequence[Value | None]]
_Reject = Callable[[int, Problem, str], None]  # reports the value at a position in the batch


@dataclass(frozen=True, slots=True)
class Check:
    source: Source
    session: Session
    findings: Findings
    tracker: ProgressTracker

    async def check_values(self, plan: TablePlan, *, with_checksum: bool) -> Checksum:
        """Report the table's values that cannot move. Without `with_checksum`, the result only counts the rows."""
        selected = plan.selected_columns
        checksum = Checksum()
        dates = {name: _DateSurvey() for name, column in plan.columns.items() if column.type.name in datetimes.TYPES}
        for batch in self.source.read_batches(plan.name, selected, large=plan.large_columns, batch_bytes=_BATCH_BYTES):
            values = dict(zip(selected, zip(*batch, strict=True), strict=False))
            texts = []
            for name, column in plan.columns.items():
                reject = partial(self._reject, plan, name, values)
                texts.append(await self._convert(column, values[name], reject, as_printed=with_checksum))
            for name, survey in dates.items():
                survey.add(values[name])
            if with_checksum:
                checksum.update(encode_rows(texts))
            else:
                checksum.rows += len(batch)
            self.tracker.note = f"{plan.name}, {checksum.rows:,} rows"
            await asyncio.sleep(0)  # Let progress and Ctrl-C through.
        for name, survey in dates.items():
            for notice, message in survey.notices():
                self.findings.add(notice, plan.name, name, message)
        return checksum

    def _reject(
        self, plan: TablePlan, column: str, batch: _Columns, position: int, problem: Problem, message: str
    ) -> None:
        self.findings.add(
            problem, plan.name, column, message, {name: batch[name][position] for name in plan.source.key}
        )

    async def _convert(
        self, column: TargetColumn, values: Sequence[Value | None], reject: _Reject, *, as_printed: bool
    ) -> Iterable[str | None]:
        """Return the texts of one column of a batch, with None in place of a rejected value."""
        if column.not_null and not all(values):
            for position, value in enumerate(values):
                if value is None:
                    reject(position, Problem.NULL_NOT_ALLOWED, "the value is NULL, but the column is NOT NULL")
        try:
            texts = convert_column(column.type, values)
        except ConversionError:
            texts = list(_convert_each(column.type, values, reject))
        if column.type.validated_by_server or (as_printed and column.type.parsed_by_server):
            return await self._parse_on_server(column.type, list(texts), reject)
        return texts

    async def _parse_on_server(self, kind: ColumnType, texts: list[str | None], reject: _Reject) -> list[str | None]:
        distinct = [text for text in set(texts) if text is not None]
        printed = dict(zip(distinct, await target.parse_values(self.session, kind, distinct), strict=True))
        if None in printed.values():
            for position, text in enumerate(texts):
                if text is not None and printed[text] is None:
                    reject(position, Problem.INVALID_VALUE, f"PostgreSQL does not accept it as {kind.sql}")
        return [None if text is None else printed[text] for text in texts]

    def check_constraints(self, plan: TablePlan, plans: Sequence[TablePlan]) -> None:
        """Report rows that violate the target's foreign and unique keys. Blocks while SQLite searches."""
        self.tracker.note = f"keys of {plan.name}"
        by_oid = {other.target.oid: other for other in plans}
        for foreign_key in plan.target.foreign_keys:
            parent = by_oid.get(foreign_key.parent_oid)
            columns = plan.source_columns(foreign_key.columns)
            # PostgreSQL validates a key with a side that is not moved at the end of the load.
            if parent and columns and (parent_columns := parent.source_columns(foreign_key.parent_columns)):
                orphans = self.source.find_orphans(plan.source, columns, parent.name, parent_columns)
                self._report(Problem.ORPHAN, plan, columns, f"the referenced row of {parent.name} is missing", orphans)
        for unique_key in plan.target.unique_keys:
            columns = plan.source_columns(unique_key)
            if columns and not any(enforced <= set(columns) for enforced in plan.source.unique):
                duplicates = self.source.find_duplicates(plan.source, columns)
                self._report(Problem.DUPLICATE, plan, columns, "the value must be unique in the target", duplicates)

    def _report(self, problem: Problem, plan: TablePlan, columns: list[str], message: str, keys: Iterator[Key]) -> None:
        for key in keys:
            self.findings.add(problem, plan.name, ",".join(columns), message, key)


def _convert_each(kind: ColumnType, values: Sequence[Value | None], reject: _Reject) -> Iterator[str | None]:
    convert = converter_for(kind)
    for position, value in enumerate(values):
        try:
            yield None if value is None else convert(value)
        except ConversionError as error:
            reject(position, error.problem, str(error))
            yield None


class _DateSurvey:
    """Tracks the forms in which one column stores its dates."""

    def __init__(self) -> None:
        self._forms: set[datetimes.Form] = set()
        self._resembles_seconds = False

    def add(self, values: Sequence[Value | None]) -> None:
        self._forms |= datetimes.forms_of(values)
        self._resembles_seconds |= datetimes.resemble_epoch_seconds(values)

    def notices(self) -> Iterator[tuple[Notice, str]]:
        if len(self._forms) > 1:
            forms = ", ".join(sorted(self._forms))
            yield Notice.MIXED_DATE_FORMATS, f"dates are stored in several forms ({forms}); all are converted to UTC"
        if self._resembles_seconds:
            yield Notice.EPOCH_SECONDS, "some numbers look like epoch seconds; as milliseconds, they move as 1970"
