"""Test that the image's PgBouncer accepts only the passwords that are stored in PostgreSQL."""

from __future__ import annotations

import asyncpg
import pytest

from matriarch.postgres.config.pgbouncer import _NOTHING, POOLER_ROLE
from tests.postgres.pgbox import Member
from tests.postgres.pgpooler import Pooler, pair, pooler, service

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)


async def test_clients_log_in_with_their_own_password(pooler: Pooler) -> None:
    client = await pooler.connect()
    assert await client.fetchval("SELECT current_user") == "app"
    assert await client.fetchval("SELECT $1::int + 1", 41) == 42  # the extended protocol, in transaction mode
    with pytest.raises(asyncpg.PostgresError):
        await pooler.connect(password="wrong")
    for user in ("postgres", POOLER_ROLE, "nobody"):
        for password in ("secret", ""):
            with pytest.raises(asyncpg.PostgresError):
                await pooler.connect(user=user, password=password)
    with pytest.raises((OSError, asyncpg.PostgresError)):  # TLS is required
        await asyncpg.connect(
            host="127.0.0.1", port=pooler.port, user="app", password="secret", database="app", ssl=False
        )


async def test_md5_verifiers_are_still_accepted(pair: tuple[Member, Member], pooler: Pooler) -> None:
    """A migrated server may still have verifiers that are years old."""
    one, _ = pair
    await one.sql("CREATE ROLE old LOGIN PASSWORD 'word'", password_encryption="md5")
    assert str(await one.value("SELECT rolpassword FROM pg_authid WHERE rolname = 'old'")).startswith("md5")
    for port, address in ((one.box.port, one.address), (pooler.port, "127.0.0.1")):
        client = await asyncpg.connect(
            host=address, port=port, user="old", password="word", database="app", ssl="require"
        )
        assert await client.fetchval("SELECT current_user") == "old"
        await client.close()
        with pytest.raises(asyncpg.PostgresError):
            await asyncpg.connect(host=address, port=port, user="old", password="x", database="app", ssl="require")


async def test_placeholder_verifier_permits_no_login(pooler: Pooler) -> None:
    """With md5, knowing the verifier is enough to log in, and our placeholder is public."""
    assert _NOTHING in (pooler.folder / "pgbouncer.ini").read_text()
    for password in (_NOTHING, "", "md5" + "0" * 32):
        for user in (POOLER_ROLE, "nobody"):
            with pytest.raises(asyncpg.PostgresError):
                await pooler.connect(user=user, password=password)


async def test_login_without_password_is_refused(pair: tuple[Member, Member], pooler: Pooler) -> None:
    """PgBouncer keeps passwordless entries for its `auth_user` and for every user that has logged in.

    It falls back on such an entry when the lookup returns no row.
    """
    one, _ = pair
    await one.sql("CREATE ROLE teller LOGIN PASSWORD 'word'")
    await (await pooler.connect(user="teller", password="word")).execute("SELECT 1")
    await one.sql("ALTER ROLE teller NOLOGIN")
    for user, database in (
        (POOLER_ROLE, "postgres"),
        (POOLER_ROLE, "app"),
        ("teller", "app"),
        ("postgres", "postgres"),
    ):
        for _ in range(2):
            with pytest.raises((asyncpg.PostgresError, OSError)):
                await asyncpg.connect(
                    host="127.0.0.1", port=pooler.port, user=user, password="", database=database, ssl="require"
                )


async def test_lookup_exposes_only_the_requested_client_verifier(pair: tuple[Member, Member], pooler: Pooler) -> None:
    one, _ = pair
    assert len(await one.sql("SELECT * FROM matriarch_pooler.lookup('app')", database="postgres")) == 1
    for name in ("postgres", "matriarch_stream", "matriarch_pooler", "nobody"):
        assert await one.sql("SELECT * FROM matriarch_pooler.lookup($1)", name, database="postgres") == []
    can_execute = "SELECT has_function_privilege($1, 'matriarch_pooler.lookup(text)', 'EXECUTE')"
    assert await one.value(can_execute, POOLER_ROLE, database="postgres") is True
    assert await one.value(can_execute, "app", database="postgres") is False
    assert await one.value("SELECT has_table_privilege($1, 'pg_authid', 'SELECT')", POOLER_ROLE) is False
