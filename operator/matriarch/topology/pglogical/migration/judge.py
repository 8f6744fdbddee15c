"""Decide which unsafe tables a deploy may pass through.

A table that fails the rules after a step is held: only migrations can change it. That costs nothing for a table that
the deploy created, so only its final state counts. For a table in use it is an outage, so the step is rolled back,
unless a trial shows that the following statements make the table safe again.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

import asyncpg

from matriarch.common.errors import Refused
from matriarch.migrations.drivers.base import StepError
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import Statement
from matriarch.migrations.steps import CONCURRENT, StatementGroup, plan_steps
from matriarch.topology.pglogical.migration.one_writer import WriterDatabase
from matriarch.topology.pglogical.table_rules import describe_problems

_TRIAL_SECONDS = 60.0  # Writes are paused meanwhile.
_CONCURRENTLY = re.compile(r"(?i)\sCONCURRENTLY\b")
_HELD = "SELECT id FROM matriarch.homes JOIN matriarch.relations USING (id) WHERE held"
_TABLES = f"SELECT id::oid, id::text, id IN ({_HELD}) FROM matriarch.relations WHERE kind = 'r'"  # noqa: S608
_REFUSED = "SELECT * FROM matriarch.refused_tables()"


def without_concurrently(statement: Statement) -> Statement:
    if not statement.match(CONCURRENT):
        return statement
    text = _CONCURRENTLY.sub("", statement.text, count=1)
    code = _CONCURRENTLY.sub("", statement.code, count=1)
    return replace(statement, text=text, code=code)


class TableJudge:
    """OIDs are those of the first writer."""

    def __init__(self, writers: Sequence[WriterDatabase]) -> None:
        self._first, *self._others = writers
        self._in_use: dict[int, str] = {}  # the tables that accepted writes before the deploy
        self._existing: set[int] = set()
        self._remaining: list[Statement] = []

    async def start(self, pending: Sequence[MigrationFile]) -> None:
        tables = await self._first.admin.fetch(_TABLES)
        self._existing = {oid for oid, _, _ in tables}
        self._in_use = {oid: name for oid, name, held in tables if not held}
        self._remaining = []
        with suppress(Refused):  # The deploy stops at that file.
            for file in pending:
                steps = plan_steps(file, "postgresql")
                self._remaining += [statement for step in steps for statement in step.statements]

    def reach(self, step: StatementGroup) -> None:
        """Note that this step runs next."""
        if tuple(self._remaining[: len(step.statements)]) == step.statements:
            del self._remaining[: len(step.statements)]

    def is_in_use(self, oid: int) -> bool:
        return oid in self._in_use

    def with_client_rows(self, tables: Mapping[int, str]) -> list[str]:
        return [name for oid, name in tables.items() if oid in self._existing]

    async def holds_tables(self) -> bool:
        return bool(await self._first.admin.fetch(_HELD))

    async def check_step(self) -> None:
        """Raise StepError if the open transactions must not commit."""
        refused = await self._first.session.fetch(_REFUSED)
        problems = {(row["name"], row["problem"]) for row in refused}
        for writer in self._others:
            writer_problems = {(row["name"], row["problem"]) for row in await writer.session.fetch(_REFUSED)}
            if differences := problems.symmetric_difference(writer_problems):
                message = f"On some writers only: {describe_problems(differences)}"
                raise StepError(MigrationReason.DATABASE_REFUSED, message)
        if not (in_use := self._among_used(refused)):
            return
        # One edit of the spec makes a replicable table safe, without any outage.
        if any(row["replicable"] for row in in_use) or not await self._becomes_safe():
            raise StepError(MigrationReason.DATABASE_REFUSED, describe_problems(problems))

    async def check_result(self) -> None:
        if await self.holds_tables():
            problems = describe_problems(
                (row["name"], row["problem"]) for row in await self._first.session.fetch(_REFUSED)
            )
            raise Refused(
                f"All migrations are applied, but these tables accept no writes yet. {problems}",
                reason=MigrationReason.DATABASE_REFUSED,
            )

    def _among_used(self, refused: Sequence[asyncpg.Record]) -> list[asyncpg.Record]:
        """A table stays in use when it is renamed, or rebuilt under its name."""
        return [row for row in refused if row["id"] in self._in_use or row["name"] in self._in_use.values()]

    async def _becomes_safe(self) -> bool:
        session = self._first.session
        is_safe = False
        await session.execute("SAVEPOINT matriarch_trial")
        with suppress(asyncpg.PostgresError, TimeoutError):
            async with asyncio.timeout(_TRIAL_SECONDS):
                for statement in self._remaining:
                    await session.execute(without_concurrently(statement).text)
                    if is_safe := not self._among_used(await session.fetch(_REFUSED)):
                        break
        await session.execute("ROLLBACK TO matriarch_trial")
        return is_safe
