"""Find every row that cannot move, without writing anything.

The check converts each value exactly as the load will. Where PostgreSQL parses a type, the check compares its result
with the source's value. It also computes the checksum that each table must have in PostgreSQL afterwards, and can
hand the checked rows to the load.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from matriarch.common.progress import ProgressTracker
from matriarch.move import load, target
from matriarch.move.column_type import DATETIME_TYPES, ColumnType
from matriarch.move.columns import convert_column
from matriarch.move.conversion import converter_for
from matriarch.move.copy_format import encode_column, join_fields, join_lines
from matriarch.move.date_survey import DateSurvey
from matriarch.move.findings import Findings, Key, Notice, Problem
from matriarch.move.large_values import check_large_value, encode_large_row
from matriarch.move.plan import TablePlan
from matriarch.move.source import Row, Source
from matriarch.move.stored_values import find_changed
from matriarch.move.target import TargetColumn, ValueDigest
from matriarch.move.values import ConversionError, LargeValue, Value
from matriarch.sql.rows import Checksum
from matriarch.sql.server import Server, Session

_BATCH_BYTES = 512 << 10  # A batch costs one round trip for each column that the server parses.
_MONEY_DECIMALS = 2

_Columns = Mapping[str, Sequence[Any]]
_Texts = Iterable[str | None]
_Report = Callable[[int, Problem | Notice, str], None]  # reports the value at a position in the batch
Digests = dict[str, set[ValueDigest]]  # of large values, by the target's column


@dataclass(slots=True)
class TableResult:
    plan: TablePlan
    with_checksum: bool  # If false, `checksum` only counts the rows.
    checksum: Checksum = field(default_factory=Checksum)  # of the source
    digests: Digests = field(default_factory=dict)
    checked: bool = False
    already_present: bool = False
    verified: bool = False


@dataclass(slots=True)
class Check:
    source: Source
    session: Session
    findings: Findings
    tracker: ProgressTracker
    _assumed_utc: list[tuple[str, str]] = field(default_factory=list)

    async def check_values(self, table: TableResult) -> None:
        """Report the table's values that cannot move, and compute its checksum."""
        async for _ in self._check_batches(table, encode=table.with_checksum):
            pass

    async def check_and_encode(self, table: TableResult) -> AsyncIterator[bytes]:
        """Like `check_values`, but also yield the COPY text of each batch before the first that has a problem."""
        types = [column.type for column in table.plan.columns.values()]
        async for first_row, lines in self._check_batches(table, encode=True):
            if self.findings.problems:
                continue
            if LargeValue in map(type, first_row):
                for piece in encode_large_row(types, first_row):
                    yield piece
            else:
                yield join_lines(lines)

    async def _check_batches(self, table: TableResult, *, encode: bool) -> AsyncIterator[tuple[Row, list[bytes]]]:
        """Yield the first row of each checked batch and, if `encode` is set, the lines to send."""
        plan = table.plan
        selected = table.plan.selected_columns
        dates = {
            name: DateSurvey(column.type, has_local_default=name in plan.source.local_times)
            for name, column in plan.columns.items()
            if column.type.name in DATETIME_TYPES
        }
        batch_bytes = _BATCH_BYTES if plan.is_parsed_by_server else load.BATCH_BYTES
        for batch in plan.read_batches(self.source, batch_bytes):
            batch_columns = zip(*batch, strict=True)
            values = dict(zip(selected, batch_columns, strict=False))  # This omits the rows' sizes, which come last.
            sent: list[list[bytes]] = []
            expected: list[list[bytes]] = []
            for name in plan.columns:
                texts, printed = await self._check_column(table, name, values)
                if encode:
                    sent.append(encode_column(texts))
                    expected.append(sent[-1] if printed == texts else encode_column(printed))
            for name, survey in dates.items():
                survey.add(values[name])
            lines = join_fields(sent)
            if table.with_checksum:
                table.checksum.add_lines(lines if expected == sent else join_fields(expected))
            else:
                table.checksum.rows += len(batch)
            yield batch[0], lines
            self.tracker.note = f"{plan.name}, {table.checksum.rows:,} rows"
            await asyncio.sleep(0)  # Let progress and Ctrl-C through.
        for name, survey in dates.items():
            for reason, message in survey.findings():
                self.findings.add(reason, plan.name, name, message + _advice(reason, f"{plan.name}.{name}"))
            if survey.assumes_utc and name not in plan.source.local_times:
                self._assumed_utc.append((plan.name, name))
        table.checked = True

    def report_time_zone(self) -> None:
        """Add one notice for all checked columns in which a time without an offset became an instant."""
        if self._assumed_utc:
            others = f", as in {len(self._assumed_utc) - 1} other columns" if self._assumed_utc[1:] else ""
            message = f"times without an offset are read as UTC{others}; for local times, use --time-zone"
            self.findings.add(Notice.ASSUMED_UTC, *self._assumed_utc[0], message)

    async def check_currency(self, plans: Sequence[TablePlan], server: Server) -> None:
        """Report `money` that the application would misread. The move stores cents, and lc_monetary sets the unit."""
        columns = [
            (plan.name, name)
            for plan in plans
            for name, column in plan.columns.items()
            if (column.type.element or column.type).name == "money" and self.source.has_nonzero(plan.name, name)
        ]
        if columns and (scale := await target.read_money_scale(server)) != _MONEY_DECIMALS:
            message = (
                f"the target's lc_monetary has {scale} decimal places, but the move writes money with 2; make the "
                "column numeric, and change it back after the move"
            )
            for table, name in columns:
                self.findings.add(Problem.VALUE_CHANGED, table, name, message)

    def _report_value(
        self, plan: TablePlan, column: str, batch: _Columns, position: int, reason: Problem | Notice, message: str
    ) -> None:
        key = {name: batch[name][position] for name in plan.source.key}
        self.findings.add(reason, plan.name, column, message + _advice(reason, f"{plan.name}.{column}"), key)

    async def _check_column(self, table: TableResult, name: str, batch: _Columns) -> tuple[_Texts, _Texts]:
        """Return one column's texts to send, and those that PostgreSQL will print. A rejected value becomes None."""
        column = table.plan.columns[name]
        values = batch[name]
        report = partial(self._report_value, table.plan, name, batch)
        texts: _Texts
        if isinstance(values[0], LargeValue):
            texts = [await self._digest(column, values[0], report, table.digests)]
            return texts, texts
        if column.not_null and not all(values):
            for position, value in enumerate(values):
                if value is None:
                    report(position, Problem.NULL_NOT_ALLOWED, "the value is NULL, but the column is NOT NULL")
        try:
            texts = convert_column(column.type.without_rounding(), values)
        except ConversionError:
            texts = list(_convert_each(column.type, values, report))
        if column.type.validated_by_server or (table.with_checksum and column.type.parsed_by_server):
            texts = list(texts)
            return texts, await self._parse_on_server(column.type, texts, report)
        return texts, texts

    async def _parse_on_server(self, kind: ColumnType, texts: list[str | None], report: _Report) -> list[str | None]:
        distinct = [text for text in set(texts) if text is not None]
        results = zip(distinct, await target.parse_values(self.session, kind, distinct), strict=True)
        printed = {text: result for text, result in results if result is not None}
        changed = find_changed(kind.without_rounding(), printed)
        if changed or len(printed) < len(distinct):
            for position, text in enumerate(texts):
                if text in changed:
                    report(position, *_describe_change(kind))
                elif text is not None and text not in printed:
                    report(position, Problem.INVALID_VALUE, f"PostgreSQL does not accept it as {kind.sql}")
        return [None if text is None else printed.get(text) for text in texts]

    async def _digest(self, column: TargetColumn, value: LargeValue, report: _Report, digests: Digests) -> str | None:
        try:
            digest, changed = await check_large_value(self.session, column.type, value)
        except ConversionError as error:
            report(0, error.problem, str(error))
            return None
        if changed:
            report(0, *_describe_change(column.type))
        digests.setdefault(column.name, set()).add(digest)
        return digest.sha256

    def check_constraints(self, plan: TablePlan, plans: Sequence[TablePlan]) -> None:
        """Report rows that violate the target's foreign and unique keys. Blocks while SQLite searches."""
        self.tracker.note = f"keys of {plan.name}"
        by_oid = {table.target.oid: table for table in plans}
        for foreign_key in plan.target.foreign_keys:
            parent = by_oid.get(foreign_key.parent.oid)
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


def _convert_each(kind: ColumnType, values: Sequence[Value | None], report: _Report) -> Iterator[str | None]:
    convert_exactly = converter_for(kind.without_rounding())
    convert = converter_for(kind)
    for position, value in enumerate(values):
        text = None
        if value is not None:
            try:
                text = convert_exactly(value)
            except ConversionError:
                try:
                    text = convert(value)
                    report(position, *_describe_change(kind))
                except ConversionError as error:
                    report(position, error.problem, str(error))
        yield text


def _describe_change(kind: ColumnType) -> tuple[Problem | Notice, str]:
    if kind.rules.rounding:
        return Notice.ROUNDED, f"rounded to fit {kind.sql}"
    if kind.name == "jsonb":
        return Problem.VALUE_CHANGED, "an object repeats a key, and jsonb keeps only the last value"
    problem = Problem.LOST_PRECISION if kind.name in ("money", "interval", "timetz") else Problem.VALUE_CHANGED
    return problem, f"PostgreSQL would store a different value as {kind.sql}"


def _advice(reason: Problem | Notice, place: str) -> str:
    if reason is Problem.AMBIGUOUS_UNIT:
        return f"; state it with --unit {shlex.quote(place + '=UNIT')}"
    if reason in (Problem.LOST_PRECISION, Problem.VALUE_CHANGED):
        return f"; to accept that, add --round {shlex.quote(place)}"
    return ""
