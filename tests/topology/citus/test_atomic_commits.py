"""Restore points, errors and cancelled commits do not divide a transaction between the coordinator and a shard."""

import asyncio
import contextlib

import asyncpg
import pytest
import pytest_asyncio

from matriarch.common.errors import Unavailable
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology.citus.engine import create_restore_point
from tests.postgres.pgbox import eventually
from tests.topology.citus.bank import SCHEMA
from tests.topology.citus.cluster import CitusServers
from tests.topology.citus.support import TABLES

pytestmark = pytest.mark.asyncio(loop_scope="module")

PLAIN_WRITE = "INSERT INTO audit VALUES (7)"
SHARD_WRITE = "INSERT INTO transfer VALUES (1, 7)"
TWO_PHASE_WRITE = f"DELETE FROM transfer WHERE false; {SHARD_WRITE}; {PLAIN_WRITE}"
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'"
TRANSFERS = "SELECT count(*) FROM transfer"
PREPARED = "SELECT count(*) FROM pg_prepared_xacts"
TRIGGER = """
    CREATE TABLE request (id int);
    CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN INSERT INTO transfer VALUES (1, new.id); RETURN NULL; END $$;
    CREATE TRIGGER book AFTER INSERT ON request FOR EACH ROW EXECUTE FUNCTION book()
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_bank(citus_root, pg_template):
    servers = CitusServers(citus_root, pg_template)
    try:
        await servers.start("citus", "co", "s1", tables=TABLES, buckets=2, unlisted_tables="coordinator")
        await servers.run(f"{SCHEMA}; {TRIGGER}")
        await servers.settle()
        await servers.settle()
        yield servers
    finally:
        await servers.close()


@pytest_asyncio.fixture(loop_scope="module")
async def bank(shared_bank):
    await shared_bank.run("DELETE FROM transfer; DELETE FROM audit")
    return shared_bank


@contextlib.asynccontextmanager
async def absent_standby(bank, name):
    """Make the member's commits wait until the block ends."""
    quorum = bank.primaries[name].server.quorum
    await quorum.set_standby_names("ANY 1 (absent)", slots=[])
    try:
        yield
    finally:
        await quorum.set_standby_names("", slots=[])


async def wait_for_commit(bank, name):
    await eventually(lambda: bank.value(name, f"SELECT count(*) {WAITING}"), f"a commit waits on {name}", within=20)


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(f"BEGIN; {PLAIN_WRITE}; {SHARD_WRITE}; COMMIT", id="coordinator first"),
        pytest.param(f"BEGIN; {SHARD_WRITE}; {PLAIN_WRITE}; COMMIT", id="shard first"),
        pytest.param(f"{PLAIN_WRITE}; WITH t AS ({SHARD_WRITE} RETURNING id) TABLE t", id="CTE"),
        pytest.param("INSERT INTO request VALUES (7)", id="trigger"),
    ],
)
async def test_no_restore_point_lies_between_the_commits_of_shard_and_coordinator(bank, script):
    async with absent_standby(bank, "s1"):
        write = asyncio.create_task(bank.run(script))
        await wait_for_commit(bank, "s1")
        with pytest.raises(Unavailable, match="lock timeout"):
            await asyncio.wait_for(create_restore_point(bank.members, "between"), 5)
    await write
    await create_restore_point(bank.members, "after")


async def test_an_open_transaction_does_not_delay_a_restore_point(bank):
    async with bank.connect("co", as_owner=True) as session:
        await session.execute("SET search_path = public")
        async with session.transaction():
            await session.execute(f"{PLAIN_WRITE}; {SHARD_WRITE}")
            await create_restore_point(bank.members, "before")
    assert await bank.value("s1", TRANSFERS) == 1


async def test_a_failed_statement_undoes_what_its_trigger_wrote_on_a_shard(bank):
    with pytest.raises(asyncpg.UniqueViolationError):
        await bank.run("INSERT INTO request VALUES (7), (7)")
    assert await bank.value("s1", TRANSFERS) == 0


@pytest.mark.parametrize("interrupt", ["pg_cancel_backend", "pg_terminate_backend"])
async def test_an_interrupted_commit_reaches_the_shard_only_after_the_coordinators_standbys(bank, interrupt):
    async with absent_standby(bank, "co"):
        write = asyncio.create_task(bank.run(TWO_PHASE_WRITE))
        await wait_for_commit(bank, "co")
        await bank.sql("co", f"SELECT {interrupt}(pid) {WAITING}")
        with pytest.raises(DRIVER_ERRORS):
            await write
        await bank.primaries["co"].sql("SELECT recover_prepared_transactions()", synchronous_commit="local")
        assert await bank.value("s1", TRANSFERS) == 0
        assert await bank.value("s1", PREPARED) == 1
    await bank.reconcile_until(lambda _: bank.value("s1", TRANSFERS))
    assert await bank.value("co", "SELECT count(*) FROM audit") == 1


async def test_a_shard_reports_a_transaction_as_prepared_until_its_standbys_have_the_commit(bank):
    """The coordinator would otherwise forget its decision, and roll the transaction back after the shard's failover."""
    async with contextlib.AsyncExitStack() as stack:
        async with absent_standby(bank, "co"):
            write = asyncio.create_task(bank.run(TWO_PHASE_WRITE))
            await wait_for_commit(bank, "co")
            await stack.enter_async_context(absent_standby(bank, "s1"))
        await wait_for_commit(bank, "s1")
        await bank.sql("s1", f"SELECT pg_cancel_backend(pid) {WAITING}")
        await write
        assert await bank.value("s1", PREPARED) == 1
    await eventually(lambda: bank.value("s1", TRANSFERS), "the shard has committed")
