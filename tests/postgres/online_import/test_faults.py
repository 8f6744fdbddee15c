"""Kill the command, fail the target over, and lose a slot or a server."""

import asyncio
import os
import signal

import pytest

from matriarch.online_import.model import DIFFERS, SLOT_LOST, Phase
from tests.postgres.online_import.servers import Load, refusal_reason, wait_until

BEFORE_COMMIT = "switch._prepare", "guard.close", "switch._close_live_side", "switch._drain", "switch._copy_sequences"
ORDERS = """
    CREATE TABLE orders (id serial PRIMARY KEY, n int); INSERT INTO orders (n) SELECT generate_series(1, 60000);
    CREATE TABLE items (id serial PRIMARY KEY, order_id int REFERENCES orders); INSERT INTO items DEFAULT VALUES;
    CREATE TABLE small (n int PRIMARY KEY); INSERT INTO small VALUES (1)
"""
ORDER = "WITH o AS (INSERT INTO orders DEFAULT VALUES RETURNING id) INSERT INTO items (order_id) TABLE o"


@pytest.mark.parametrize(
    "steps", [(*BEFORE_COMMIT, "switch._commit"), ("switch._open_live_side#2",)], ids=["closed", "opened"]
)
async def test_kill_at_each_step_of_cutover_and_rollback(pair, steps):
    async with Load(pair).running() as load:
        await pair.importer().start()
        for action, old, new in (("cutover", "source", "target"), ("rollback", "target", "source")):
            for step in steps:  # Each run resumes the one before it.
                await pair.command(action, "--yes", kill_after=step)
                assert await pair.writable() in ([], [old if step in BEFORE_COMMIT else new])
            assert (await getattr(pair.importer(), action)()).writable == new
            assert await pair.writable() == [new]
            await load.progress()
    await load.assert_complete(pair.source)


async def test_cancel_reopens_the_source_after_a_killed_cutover(pair):
    await pair.importer().start()
    await pair.command("cutover", "--yes", kill_after="switch._drain")
    assert (await pair.importer().status()).writable is None
    await pair.command("cancel", "--yes", kill_after="cleanup.drop_subscription")
    await pair.importer().cancel()
    assert await pair.writable() == ["source"]
    assert await pair.source.replication_objects() == await pair.target.replication_objects() == []


@pytest.mark.parametrize("major", [13, 17])
async def test_kill_during_the_copy_keeps_finished_tables(server, new_pair, major):
    pair = new_pair(server(major), server(18))
    await pair.source.execute(ORDERS)
    files = "SELECT pg_relation_filenode(name) FROM matriarch_import.tables WHERE copied"
    async with Load(pair, ORDER).running() as load:
        for step in ("state.create_state", "schema.create_tables", "initial_copy._copy_rows#4"):
            await pair.command("start", kill_after=step)
        finished = set(await pair.target.column(files))
        assert 0 < len(finished) < 4
        assert (await pair.importer().status()).phase == Phase.COPYING
        assert await pair.writable() == ["source"]
        await pair.importer().start()
        assert finished < set(await pair.target.column(files))
        assert load.errors == []
        await pair.importer().cutover()
    await load.assert_complete(pair.target)


@pytest.mark.parametrize("synchronous", [True, False])
async def test_failover_of_the_target(server, new_pair, synchronous):
    primary = server(18, f"cluster_name = failover_{synchronous}")
    pair = new_pair(server(17), primary)
    replica = primary.replica(primary.folder.with_suffix(".replica"))
    try:
        if synchronous:
            primary.sql("ALTER SYSTEM SET synchronous_standby_names = 'replica'", "SELECT pg_reload_conf()")
        async with Load(pair).running() as load:
            await pair.importer().start()
            if not synchronous:  # The slot passes changes that the replica never receives.
                caught_up = (
                    f"SELECT pg_last_wal_replay_lsn() >= '{primary.sql('SELECT pg_current_wal_lsn()::text')[0][0]}'"
                )
                await wait_until(lambda: replica.sql(caught_up)[0][0])
                replica.stop()
                await load.progress()
                (position,) = await pair.source.column("SELECT pg_current_wal_insert_lsn()::text")
                passed = f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn > '{position}'"
                await wait_until(lambda: pair.source.column(passed))
            primary.stop(signal.SIGQUIT)
            pair.target.server = replica if synchronous else replica.start()
            replica.sql("SELECT pg_promote()")
            assert "Unverified" in [problem.reason for problem in (await pair.importer().status()).problems]
            if not synchronous:
                assert await refusal_reason(pair.importer().cutover()) == DIFFERS
                await pair.importer().start()
            await pair.importer().cutover()
        await load.assert_complete(pair.target)
        assert await pair.target.column("SELECT failover FROM pg_replication_slots") == [True]
    finally:
        replica.stop()


async def test_the_default_wal_cap_follows_the_source(pair):
    await pair.importer().start()
    importer = pair.importer(max_retained_bytes=1000, scales_wal_cap=True)
    size = (await pair.source.column("SELECT pg_database_size(current_database())"))[0]
    assert size // 10 < (await importer.status()).retained_limit_bytes <= size // 5
    pair.target.server.stop()
    await pair.source.execute("INSERT INTO ledger (token) SELECT generate_series(1, 100)")
    assert not await importer.enforce_wal_cap()
    await pair.source.execute("INSERT INTO ledger (token) SELECT generate_series(101, 50000)")
    assert await importer.enforce_wal_cap()
    pair.target.server.start()


async def test_the_source_is_protected_while_the_target_is_down(pair):
    await pair.importer().start()
    pair.target.server.stop()
    await pair.source.execute("INSERT INTO ledger (token) SELECT generate_series(1, 20000)")
    assert not await pair.importer(max_retained_bytes=1 << 30).enforce_wal_cap()
    assert await pair.importer(max_retained_bytes=1 << 20).enforce_wal_cap()
    pair.target.server.start()
    assert await refusal_reason(pair.importer().cutover()) == SLOT_LOST
    await pair.importer().start()
    assert (await pair.importer().verify()).rows == 20000

    pair.target.server.stop()
    assert [problem.reason for problem in (await pair.importer().cancel()).problems] == ["LeftBehind"]
    assert await pair.source.replication_objects() == []
    pair.target.server.start()
    assert (await pair.importer().cancel()).problems == ()
    assert await pair.target.replication_objects() == []
    assert await pair.writable() == ["source"]


async def test_finish_while_the_source_is_down(pair):
    await pair.importer().start()
    await pair.importer().cutover()
    pair.source.server.stop()
    assert [problem.reason for problem in (await pair.importer().finish()).problems] == ["LeftBehind"]
    assert await pair.target.replication_objects() == []
    pair.source.server.start()
    assert (await pair.importer().finish()).problems == ()
    assert await pair.source.replication_objects() == []
    assert await pair.writable() == ["target"]


async def test_cancel_waits_for_a_slow_wal_sender(server, new_pair):
    pair = new_pair(server(18, "cluster_name = source"), server(18))
    await pair.importer().start()
    (sender,) = await pair.source.column("SELECT active_pid FROM pg_replication_slots")
    os.kill(sender, signal.SIGSTOP)
    try:
        cancel = asyncio.create_task(pair.importer().cancel())
        await asyncio.wait([cancel], timeout=8)
    finally:
        os.kill(sender, signal.SIGCONT)
    await cancel
    assert await pair.source.replication_objects() == []
