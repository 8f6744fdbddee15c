"""A primary that crashes during a segment switch leaves no gap. The agent, PostgreSQL and the S3 server are real."""

from __future__ import annotations

import asyncpg
import pytest

from tests.postgres.pgbox import eventually
from tests.postgres.replica_cluster.far_site import RemoteSite, far, follow_archive_only

__all__ = ["far"]

pytestmark = [pytest.mark.timeout(300), pytest.mark.usefixtures("tools")]


async def test_the_unmarked_segment_is_archived_and_can_be_replayed(far: RemoteSite) -> None:
    home = far.home
    await far.back_up()
    await far.insert_row(1, finished=False)
    session = await home.member.connect()
    backend, segment = await session.fetchrow("SELECT pg_backend_pid(), pg_walfile_name(pg_current_wal_lsn())")
    # The backend writes the switch record, and panics halfway through the padding.
    await session.execute(f"COPY (SELECT WHERE false) TO PROGRAM 'prlimit --pid {backend} --fsize={8 << 20}'")
    with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, OSError)):
        await session.execute("SELECT pg_switch_wal()")
    session.terminate()
    await home.crash()

    await home.start()
    await home.wait_primary()
    await far.insert_row(2)
    await eventually(
        lambda: any(len(n) == 24 and n[8:] > segment[8:] for n in far.source_wal_files()), "later WAL", within=60
    )
    assert not list((home.member.paths.pgdata / "pg_wal" / "archive_status").glob(f"{segment}.*"))
    await eventually(lambda: segment in far.source_wal_files(), "the unmarked segment is archived", within=60)
    follow_archive_only(far.away)
    await far.away.start()
    await far.wait_row_count(2)
