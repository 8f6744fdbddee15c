"""A PostgreSQL database that belongs to an ordinary role, and problems to plant in it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import asyncpg

from matriarch.insights.postgresql.server import Server
from tests.postgres.backup.bed import Postgres

SECRET = "hunter2-4711"


@dataclass
class Database:
    postgres: Postgres
    name: str

    @property
    def url(self) -> str:
        return self.postgres.url(self.name, "app")

    @property
    def server(self) -> Server:
        """The logins of a cluster's monitor: pg_monitor only, and the owner."""
        return Server(
            "db-1",
            lambda name: asyncpg.connect(self.postgres.url(name, "monitor")),
            lambda name: asyncpg.connect(self.postgres.url(name, "app")),
            "postgres",
            (self.name,),
        )

    def sql(self, *statements: str, user: str = "app") -> list[tuple[Any, ...]]:
        with ThreadPoolExecutor(1) as thread:  # Postgres.sql needs an event loop of its own.
            return thread.submit(self.postgres.sql, *statements, database=self.name, user=user).result()

    @contextlib.asynccontextmanager
    async def blocking_chain(self) -> AsyncIterator[list[int]]:
        """Yield the PIDs of an idle transaction, a migration that waits for it, and a query that waits for that."""
        self.sql("CREATE TABLE accounts (id serial PRIMARY KEY, token text)", "INSERT INTO accounts DEFAULT VALUES")
        sessions = [await asyncpg.connect(self.url) for _ in range(3)]
        waiting = []
        try:
            await sessions[0].execute(f"BEGIN; UPDATE accounts SET token = '{SECRET}'")
            for session, statement in zip(
                sessions[1:], ("ALTER TABLE accounts ADD a int", "TABLE accounts"), strict=True
            ):
                waiting.append(asyncio.create_task(session.execute(statement)))
                for _ in range(200):
                    await asyncio.sleep(0.05)
                    if self.sql(f"SELECT FROM pg_locks WHERE NOT granted AND pid = {session.get_server_pid()}"):
                        break
            await asyncio.sleep(1.1)
            yield [session.get_server_pid() for session in sessions]
        finally:
            for session in sessions:
                session.terminate()
            await asyncio.gather(*waiting, return_exceptions=True)
