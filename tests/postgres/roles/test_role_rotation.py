"""Rotations in front of a real PgBouncer, which caches verifiers and logs in to PostgreSQL with them."""

import asyncio
import contextlib

import asyncpg
import pytest

from matriarch.controller.role.server import Outcome, apply_roles
from matriarch.decide.role.facts import Credentials, DesiredRole
from matriarch.sql.sessions import SETTINGS
from tests.postgres.pgpooler import pair, pooler, service

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)


@pytest.mark.parametrize("pooler", ["transaction", "session"], indirect=True)
async def test_old_and_new_credentials_work_side_by_side(pair, pooler):
    @contextlib.asynccontextmanager
    async def connect(database):
        connection = await pair[0].connect(database=database, **SETTINGS)
        yield connection
        await connection.close()

    async def apply(login, previous):
        role = DesiredRole(
            name="app", database="app", attributes={}, credentials=Credentials(*login, b"s" * 16, previous)
        )
        await apply_roles(connect, "app", [role], {"app": Outcome()})

    async def log_in(login, times):
        for _ in range(times):
            client = await pooler.connect(*login)
            assert await client.fetchval("SELECT current_user FROM t RIGHT JOIN (SELECT) one ON true") == "app"
            await client.close()

    old = ("app", "secret")
    for new in (("app_login_a", "first"), ("app_login_b", "second"), ("app_login_a", "third")):
        await asyncio.gather(log_in(old, 5), apply(new, old[0]))
        await asyncio.gather(*(log_in(login, 3) for login in (old, new) * 3))
        await asyncio.gather(log_in(new, 3), apply(new, None))
        with pytest.raises(asyncpg.PostgresError):
            await pooler.connect(*old)
        old = new
