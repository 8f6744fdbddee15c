"""Run a migration step on one writer, without sending its changes to the others."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Sequence
from dataclasses import astuple, dataclass, field

from matriarch.common.errors import Refused, Unavailable
from matriarch.migrations.allowances import ALLOW_ALL
from matriarch.migrations.drivers.base import StepError, Table
from matriarch.migrations.drivers.postgresql import PostgresDatabase
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.statements import Statement, split_statements
from matriarch.migrations.steps import StatementGroup
from matriarch.sql.server import Session
from matriarch.sql.sessions import DRIVER_ERRORS, Connection
from matriarch.topology.pglogical.migration import rows
from matriarch.topology.pglogical.migration.seeds import Seed
from matriarch.topology.pglogical.pause import SCHEMAS

# Each table's activity changes when a step writes to it or rewrites it.
_ACTIVITY = """
SELECT c.oid, format('%I.%I', schema, name) AS name,
       ARRAY(SELECT attname::text FROM pg_attribute
              WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY 1) AS columns,
       (relfilenode, pg_stat_get_xact_tuples_inserted(c.oid), pg_stat_get_xact_tuples_updated(c.oid),
        pg_stat_get_xact_tuples_deleted(c.oid))::text AS activity
  FROM matriarch.relations JOIN pg_class c ON c.oid = id
 WHERE kind = 'r' AND has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
"""


@dataclass(frozen=True, slots=True)
class SavedStep:
    """What a writer that missed the commit needs. Stored as a JSON list, which had two items before release 0.4."""

    script: str
    record: str  # the statement that writes the history row
    seeds: Sequence[Seed] = ()
    values: str = "{}"  # the first writer's matriarch.step_values()
    digests: dict[str, str] = field(default_factory=dict)  # of the tables that the step wrote

    @classmethod
    def parse(cls, text: str) -> SavedStep:
        return cls(*json.loads(text))


@dataclass(frozen=True, slots=True)
class StepEffects:
    columns: dict[str, list[str]]  # of every table
    written: dict[str, int]  # names and OIDs
    shrunk: set[int]  # the tables that were dropped or lost a column
    former_names: dict[int, str]

    def sources(self, tables: Collection[str]) -> dict[int, str]:
        """Return the earlier tables whose data may now be only in these tables, by OID."""
        oids = self.shrunk | {self.written.get(table) for table in tables}
        return {oid: name for oid, name in self.former_names.items() if oid in oids or name in tables}


class WriterDatabase(PostgresDatabase):
    """`admin` is the superuser's session, which never runs a migration's statements."""

    def __init__(self, name: str, session: Session, admin: Connection, schema: str) -> None:
        super().__init__(session, schema, f"writer {name}")
        self.name = name
        self.session = session
        self.admin = admin

    async def read_tables(self) -> tuple[Table, ...]:
        return tuple(table for table in await super().read_tables() if table.schema not in SCHEMAS)

    async def read_version(self) -> tuple[int, str]:
        ((version, last_step),) = await self.admin.fetch("SELECT version, last_step FROM matriarch.schema_version")
        return version, last_step

    async def run_locally(self, step: StatementGroup, seeds: Sequence[Seed]) -> StepEffects:
        """Begin a transaction that is not replicated, and run the step."""
        await self.session.execute(f"SELECT matriarch.keep_local(true); {self._begin}")
        for seed in seeds:
            await self.session.execute("SELECT matriarch.resume_seeding($1, $2, $3)", *seed)
        before = {row["oid"]: row for row in await self.session.fetch(_ACTIVITY)}
        await self.run_guarded(step)
        await self.session.execute(rows.TEXT_FORMAT)
        after = {row["oid"]: row for row in await self.session.fetch(_ACTIVITY)}
        kept = before.keys() & after.keys()
        untouched = {oid for oid in kept if before[oid]["activity"] == after[oid]["activity"]}
        return StepEffects(
            columns={row["name"]: row["columns"] for row in after.values()},
            written={row["name"]: oid for oid, row in after.items() if oid not in untouched},
            shrunk=before.keys() - {oid for oid in kept if set(before[oid]["columns"]) <= set(after[oid]["columns"])},
            former_names={oid: row["name"] for oid, row in before.items()},
        )

    async def finish(self, saved: SavedStep, *, announce: bool) -> bool:
        """Write the history row and prepare new tables, without committing. Return whether any table is unsafe."""
        await self.session.execute(saved.record or "SELECT")
        return bool(
            await self.session.fetch("SELECT matriarch.finish_step($1, $2)", json.dumps(astuple(saved)), announce)
        )

    async def replay(self, saved: SavedStep) -> None:
        """Commit a step that only other writers have committed. Raises Refused or Unavailable."""
        try:
            await self.run_locally(
                StatementGroup(tuple(split_statements(saved.script, "postgresql")), allowance=ALLOW_ALL), saved.seeds
            )
            await self.session.execute("SELECT matriarch.adopt_values($1)", saved.values)
            for table, expected in saved.digests.items():
                if rows.digest(await rows.read_buckets(self.session, table)) != expected:
                    raise StepError(MigrationReason.FAILED, f"it would get different rows in {table}")
            await self.finish(saved, announce=False)
            await self.session.execute("COMMIT")
        except StepError as error:
            message = f"Writer {self.name} cannot complete the interrupted migration: {error.message}."
            if error.reason == MigrationReason.FAILED:
                message += " It now copies another writer. Deploy again when the cluster is Ready."
                raise Refused(message, reason=MigrationReason.DATABASE_REFUSED) from error
            raise Unavailable(f"{message} Try again.", reason=MigrationReason.DATABASE_UNAVAILABLE) from error
        finally:
            await self.end_step()

    async def end_step(self) -> None:
        """Roll back unless the step has committed, and replicate this session's changes again."""
        with contextlib.suppress(*DRIVER_ERRORS):
            if self.session.is_in_transaction():
                await self.session.execute("ROLLBACK")
            await self.session.execute("SELECT matriarch.keep_local(false)")

    async def run_online(self, statement: Statement) -> None:
        await self._run_outside_transaction(statement)
