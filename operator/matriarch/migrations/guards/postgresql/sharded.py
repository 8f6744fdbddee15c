"""Observe a step on the coordinator of a sharded cluster.

The coordinator's statistics do not count rows on shards, so every table that the step has written is probed. That
happens only before the commit, because an earlier probe would start a shard's snapshot too soon.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.postgresql.emptying import KEEPS_ROWS, EmptyingCheck
from matriarch.migrations.guards.postgresql.probes import has_rows
from matriarch.migrations.guards.postgresql.step import StepGuard
from matriarch.migrations.statements import Statement
from matriarch.postgres.sql import quote


class ShardedStepGuard(StepGuard):
    async def _after_statements(self, statements: Sequence[Statement], bodies: str) -> None:
        pass

    async def _before_removal(self, statement: Statement) -> None:
        pass

    async def _converted_with_values(self, statement: Statement) -> list[tuple[str, str]]:
        return []

    async def _before_commit(self) -> None:
        await self._activity.read_changes()
        oids = self._with_data(self._activity.touched())
        tables = await self._read_with_roots(oids)
        statements = self._step.statements
        writes = [statement for statement in statements if not statement.match(KEEPS_ROWS)]
        emptying = EmptyingCheck(self._session, writes or statements, self._activity, tables, transactional=True)
        for oid in oids:
            if oid not in tables:
                await self._follow_dropped(oid)
                continue
            self._check_columns(oid, tables[oid])
            if not await has_rows(self._session, tables[oid].root, may_lock=True):
                await self._record_emptied(oid, emptying)

    async def _record_emptied(self, oid: int, emptying: EmptyingCheck) -> None:
        loss = Loss("Rows", self._existing.pop(oid).label)
        if (await emptying.removals()).truncates or not await emptying.is_targeted(oid):
            self.losses.append(loss)
        else:
            self._deploy.emptied[oid] = loss

    async def _follow_dropped(self, oid: int) -> None:
        """Citus recreates a table when it changes its distribution."""
        table = self._existing.pop(oid)
        name = quote(table.schema, self._activity.original[oid].name)
        new = await self._session.fetchval("SELECT to_regclass($1)::oid", name)
        if new is not None and await has_rows(self._session, new, may_lock=True):
            self._existing[new] = replace(table, id=new, columns=())
        else:
            self.losses.append(Loss("Table", table.label))
