"""No statement uses up the reserved space. No agent polls here, so PostgreSQL has to protect itself."""

import asyncio
import subprocess
from dataclasses import replace

import asyncpg
import pytest

from matriarch.agent.volume.ballast import Ballast
from matriarch.decide.instance.disk_space import GB, MB, Space
from matriarch.postgres.config.preload import SPACE_GUARD, SYNC_WAIT
from tests.postgres.agent.filling import INSERT, SORT, fill_volume

SPACE = Space(total_bytes=2 * GB)
BULK = INSERT.format(rows=100_000)


@pytest.fixture
async def primary(box):
    """A server with the limits of a 2 GiB volume, on a smaller one."""
    volume = box.root / "orders-1" / "v"
    volume.mkdir(parents=True)
    await asyncio.to_thread(subprocess.run, ["mount", "-t", "tmpfs", "-o", "size=600m", "none", volume], check=True)
    try:
        Ballast(volume).make(SPACE.desired_ballast)
        member = await box.primary(
            preload=(SYNC_WAIT, "pg_stat_statements", SPACE_GUARD),
            parameters={"wal_buffers": "16MB", "autovacuum": "off"},
            volume=SPACE.total_bytes,
            reserved_bytes=SPACE.reserved_bytes,
        )
        await member.sql("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id")
        await member.sql("CREATE TABLE big (x text STORAGE PLAIN)")
        yield member
    finally:
        for member in box.members:
            member.kill()
        await asyncio.to_thread(subprocess.run, ["umount", "--lazy", volume], check=True)


async def assert_usable(member):
    _, free, ballast = Ballast(member.paths.volume).measure()
    assert free + ballast > SPACE.desired_ballast - 32 * MB
    assert await member.value("SELECT count(*) FROM kept") == 1000
    await member.sql("CHECKPOINT")
    await member.sql("TRUNCATE big")
    await member.sql("DROP TABLE big")
    assert "No space left" not in member.log.read_text()


@pytest.mark.parametrize(
    "statement",
    [
        BULK,
        f"ALTER TABLE big SET UNLOGGED; {BULK}",
        f"WITH unread AS ({BULK}) SELECT 1",
        f"DO $$ BEGIN LOOP BEGIN {INSERT.format(rows=1000)}; COMMIT; END; END LOOP; END $$",
        "COPY big FROM PROGRAM 'yes $(printf %04000d 0)'",
        "CREATE TABLE other AS SELECT repeat('x', 1000) FROM generate_series(1, 400000)",
        SORT.format(rows=400_000),
    ],
    ids=["insert", "unlogged", "with", "batches", "copy", "create table as", "temporary files"],
)
async def test_bulk_statement_and_its_retries_fail(primary, statement):
    fill_volume(primary, leave=60 * MB)
    session = await primary.connect()
    for _ in range(3):
        with pytest.raises(asyncpg.DiskFullError):
            await session.execute(statement)
    await session.close()
    await assert_usable(primary)


@pytest.mark.parametrize(
    "statement",
    [
        "VACUUM FULL big",
        "CREATE INDEX ON big (left(x, 500), left(x, 499), left(x, 498), left(x, 497), left(x, 496))",
        "ALTER TABLE big ADD r float DEFAULT random()",
    ],
    ids=["vacuum full", "create index", "alter table"],
)
async def test_rewrite_fails(primary, statement):
    await primary.sql(INSERT.format(rows=20_000))
    fill_volume(primary, leave=60 * MB)
    with pytest.raises(asyncpg.DiskFullError):
        await primary.sql(statement)
    assert await primary.value("SELECT count(*) FROM big") == 20_000
    await assert_usable(primary)


async def test_clients_that_override_read_only_are_stopped_and_resume_with_free_space(primary):
    await primary.server.lifecycle.configure(replace(primary.settings, read_only=True))
    fill_volume(primary, leave=60 * MB)

    async def write_until_refused():
        session = await primary.connect()
        await session.execute("BEGIN READ WRITE")
        try:
            while True:
                await session.execute(INSERT.format(rows=20))
        finally:
            await session.close()

    errors = await asyncio.gather(*(write_until_refused() for _ in range(8)), return_exceptions=True)
    assert {type(error) for error in errors} == {asyncpg.DiskFullError}
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await primary.sql(INSERT.format(rows=1))
    (primary.paths.volume / "unrelated").unlink()
    await primary.sql(INSERT.format(rows=1), default_transaction_read_only="off")


async def test_small_work_continues_on_a_full_volume_after_a_crash(primary):
    fill_volume(primary, leave=60 * MB)
    with pytest.raises(asyncpg.DiskFullError):
        await primary.sql(BULK)
    primary.kill()
    await primary.server.lifecycle.start_primary()
    assert await primary.value(SORT.format(rows=8000)) == 8000
    await primary.sql("ALTER ROLE app PASSWORD 'another'")
    await primary.server.bootstrap.bootstrap_sql("app", "app", "secret", None)
    with pytest.raises(asyncpg.QueryCanceledError):
        await primary.sql("SELECT pg_sleep(5)", statement_timeout="100ms")
    await primary.sql("VACUUM big")
    assert await primary.value("SELECT pg_relation_size('big')") == 0
    await assert_usable(primary)


async def test_read_that_writes_wal_is_stopped_before_the_last_segment(primary):
    await primary.sql(INSERT.format(rows=20_000))
    await primary.sql("CHECKPOINT")
    Ballast(primary.paths.volume).release()
    fill_volume(primary, leave=40 * MB)
    with pytest.raises(asyncpg.DiskFullError):
        await primary.sql("SELECT count(*) FROM big")  # sets the hint bits of every page
    assert await primary.value("SELECT count(*) FROM kept") == 1000
    await primary.sql("DROP TABLE big")
