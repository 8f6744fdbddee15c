"""A real PostgreSQL to which tests apply Database specs, as the controller does."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import asyncpg

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.database import Database
from matriarch.controller.database.apply import apply_database
from matriarch.controller.database.spec import desired_database
from matriarch.decide.database.desired import spec_problems
from matriarch.decide.database.report import Outcome, overall_verdict
from matriarch.sql.sessions import SETTINGS
from tests.postgres.backup.bed import Postgres, in_loop
from tests.specs.api_manifests import manifest

CLUSTER = DatabaseCluster.model_validate(manifest("DatabaseCluster"))
ROLES = (
    "CREATE ROLE app LOGIN",
    "CREATE ROLE reader LOGIN",
    "CREATE ROLE matriarch_backup LOGIN BYPASSRLS IN ROLE pg_read_all_data",
)


def reason_of(outcome):
    return overall_verdict(outcome).reason


@dataclass
class Managed:
    """One database of the server. The role `app` owns it by default."""

    server: Postgres
    name: str

    @asynccontextmanager
    async def connect(self, database, user):
        connection = await asyncpg.connect(self.server.url(), database=database, user=user, server_settings=SETTINGS)
        try:
            yield connection
        finally:
            await connection.close()

    def attempt(self, **spec: Any) -> Outcome:
        """Run one pass, and return its outcome."""
        desired = desired_database(Database.model_validate(manifest("Database", {**spec, "name": self.name})), CLUSTER)
        assert spec_problems(desired) == []

        async def record(owner, extensions):
            self.recorded = extensions

        return in_loop(apply_database(desired, self.connect, record, {}))

    def apply(self, **spec: Any) -> list[str]:
        """Apply the spec in full, check that a second pass changes nothing, and return the changed subjects."""
        outcome = self.attempt(**spec)
        assert outcome.pending == [], outcome
        second_outcome = self.attempt(**spec)
        assert (second_outcome.changed, second_outcome.pending) == ([], []), second_outcome
        return outcome.changed

    def sql(self, *statements: str, user: str = "app") -> list[tuple[Any, ...]]:
        """Run the statements in one session, and return the rows of the last."""

        async def run():
            connection = await asyncpg.connect(self.server.url(), database=self.name, user=user)
            try:
                for statement in statements[:-1]:
                    await connection.execute(statement)
                return [tuple(row) for row in await connection.fetch(statements[-1])]
            finally:
                await connection.close()

        return in_loop(run())
