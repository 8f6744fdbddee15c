"""Test standbys that start during a transaction with more than 64 subtransactions.

Such a standby accepts no connections until the transaction ends. It learns about that only from later WAL, which it
must get from a primary, and until then it cannot be queried for its end of WAL. The instances are those of
`test_cascading.py`, with cascading disabled.
"""

from __future__ import annotations

import asyncpg
import pytest

from tests.postgres.pgbox import Member, eventually
from tests.postgres.pgsites import Site
from tests.postgres.replication.cascade import configure_cascading, force_takeover, insert_rows, sites, wait_streaming  # noqa: F401 - a fixture

pytestmark = pytest.mark.timeout(240)

SAVEPOINTS = 70


async def _begin_overflowed_transaction(one: Member, *standbys: Member) -> asyncpg.Connection[asyncpg.Record]:
    """Open a transaction with overflowed subtransactions that spans each member's latest checkpoint."""
    session = await one.connect()
    await session.execute("BEGIN")
    for number in range(SAVEPOINTS):
        await session.execute(f"SAVEPOINT s{number}; INSERT INTO t VALUES ({number})")
    await one.sql("CHECKPOINT")
    end = await one.value("SELECT pg_current_wal_flush_lsn()::text")
    for member in standbys:

        async def replayed(m: Member = member) -> bool:
            return bool(await m.value("SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn", end))

        await eventually(replayed, "the checkpoint is replayed")
        await member.sql("CHECKPOINT")
    return session


async def _start(site: Site) -> None:
    await site.start()
    configure_cascading(site, enabled=False)


async def test_a_replica_follows_before_it_takes_connections(sites: list[Site]) -> None:  # noqa: F811
    one, two, three = sites
    configure_cascading(three, enabled=False)
    session = await _begin_overflowed_transaction(one.member, two.member)
    await two.crash()
    await insert_rows(one, 3)
    await _start(two)
    await wait_streaming(one, two)
    with pytest.raises(asyncpg.CannotConnectNowError):
        await two.count()
    await session.execute("COMMIT")
    await session.close()
    await one.member.sql("CHECKPOINT")  # avoids waiting several seconds for PostgreSQL
    await two.wait_row_count(SAVEPOINTS + 3)


async def test_voters_rejoin_after_power_loss(sites: list[Site]) -> None:  # noqa: F811
    one = sites[0]
    for site in sites:
        configure_cascading(site, enabled=False, number=1)
    await eventually(lambda: len(one.api.state.voters) == 2, "both vote", within=60)
    session = await _begin_overflowed_transaction(*(s.member for s in sites))
    for site in sites:
        await site.crash()
    session.terminate()
    for site in sites:
        await site.start()
        configure_cascading(site, enabled=False, number=1)
    await one.wait_primary()
    await insert_rows(one, 3)
    for site in sites:
        await site.wait_row_count(3, within=60)


async def test_a_former_primary_past_the_fork_is_rewound_before_it_takes_connections(
    sites: list[Site],  # noqa: F811
) -> None:
    one, two, three = sites
    configure_cascading(three, enabled=False)
    await insert_rows(one, 3)
    session = await _begin_overflowed_transaction(one.member)
    for site in (two, three):
        await site.wait_row_count(3)
        await site.member.server.following.cut_stream()
    await insert_rows(one, 5)
    await one.crash()
    session.terminate()
    await force_takeover(two)
    await insert_rows(two, 1)
    await _start(one)
    await wait_streaming(two, one)
    await two.member.sql("CHECKPOINT")
    for site in (one, three):
        await site.wait_row_count(4, within=60)
