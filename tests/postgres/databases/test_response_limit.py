"""The controller ends a session whose response is too large, instead of buffering it."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.sql.sessions import open_session

pytestmark = [pytest.mark.core, pytest.mark.timeout(120)]

TOO_LARGE = (
    "SELECT repeat('x', 20000000)",
    "SELECT repeat('x', 10000) FROM generate_series(1, 2000)",
    "DO $$ BEGIN RAISE '%', repeat('x', 20000000); END $$",
)


async def test_each_response_has_a_limit(box):
    server = await box.primary()
    tls = sql.verifying_context((server.paths.secret / "ca.crt").read_text(), "orders-rw.test.svc")

    async def run(*statements):
        async with (
            open_session("orders", server.address, "app", "app", "secret", tls, port=box.port) as session,
            session.transaction(),
        ):
            return [await session.fetch(statement) for statement in statements]

    for statement in TOO_LARGE:
        with pytest.raises(Unavailable, match="16 MiB"):
            await run(statement)
    assert [len(rows[0][0]) for rows in await run(*["SELECT repeat('x', 10000000)"] * 2)] == [10_000_000] * 2
