"""Clients of a real PgBouncer that share one server connection, on a table with a tenant policy."""

from __future__ import annotations

import asyncio

import asyncpg
import pytest

from dev.applications.prisma_shop import PrismaShop
from matriarch.agent.pooler.console import first_login
from matriarch.insights.postgresql.own_work import is_workload
from matriarch.local.audit import audit_url
from matriarch.postgres.config.pgbouncer import _RESET
from matriarch.sql.lock_holders import MIGRATION_LOCK, MIGRATION_LOCK_HOLDER, describe_migration_lock
from tests.postgres.pgbox import eventually
from tests.postgres.pgpooler import pooler, service, write_settings

__all__ = ["pooler", "service"]

pytestmark = pytest.mark.timeout(600)

LOGIN = ("app_login_a", "rotated")
SCHEMA = """
    CREATE ROLE ann ROLE app; SET ROLE app;
    CREATE TABLE notes AS SELECT unnest(ARRAY['ann', 'bob']) AS tenant;
    GRANT SELECT ON notes TO ann;
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON notes USING (tenant IN (current_setting('app.tenant', true), current_user));
    CREATE SEQUENCE numbers;
    CREATE FUNCTION tenant() RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT current_setting('app.tenant', true) $$;
    CREATE FUNCTION planned() RETURNS SETOF text LANGUAGE plpgsql AS $$
        BEGIN RETURN QUERY SELECT tenant() WHERE tenant() <> ''; END $$;
"""
AS_ANN = "BEGIN; SET LOCAL app.tenant = 'ann'; {}; COMMIT"
LEAKS = (  # what one client runs, and how the next one would read its rows
    ("SET app.tenant = 'ann'", "TABLE notes"),
    ("SELECT set_config('app.tenant', 'ann', false)", "TABLE notes"),
    ("BEGIN; SET app.tenant = 'ann'; SET default_transaction_read_only = on; COMMIT", "TABLE notes"),
    ("SET ROLE ann", "TABLE notes"),
    (AS_ANN.format("CREATE TEMP TABLE mine AS TABLE notes"), "TABLE mine"),
    (AS_ANN.format("DECLARE held CURSOR WITH HOLD FOR TABLE notes"), "FETCH FIRST FROM held"),
    (AS_ANN.format("CREATE TEMP TABLE mine AS TABLE notes; SET default_transaction_read_only = on"), "TABLE mine"),
    (AS_ANN.format("SELECT planned()"), "SELECT planned()"),
    ("PREPARE mine AS SELECT 'ann'", "EXECUTE mine"),
    ("LISTEN ann", "SELECT pg_listening_channels()"),
    ("SELECT nextval('numbers')", "SELECT 'ann' WHERE lastval() > 0"),
    ("SELECT pg_advisory_lock(1)", "SELECT 'ann' WHERE pg_advisory_unlock(1)"),
)
NOT_INHERITED = (
    asyncpg.UndefinedTableError,
    asyncpg.InvalidCursorNameError,
    asyncpg.InvalidSQLStatementNameError,
    asyncpg.ObjectNotInPrerequisiteStateError,
)


@pytest.fixture
async def pair(box):
    """The pooler's servers. The application's password has been rotated."""
    primary = await box.primary()
    await primary.server.bootstrap.bootstrap_sql("app", "app", LOGIN[1], None, username=LOGIN[0], opened=True)
    session = await primary.connect()
    await session.execute(SCHEMA)
    await session.close()
    return (primary,)


@pytest.fixture
def reload(pooler, service):
    async def apply(*, reset, size=1, mode="transaction"):
        write_settings(pooler.folder, pooler.port, service, mode, reset=reset, size=size)
        await pooler.console.query("RELOAD")
        await first_login(pooler.folder / f".s.PGSQL.{pooler.port}")  # The reload may have interrupted a server login.

    return apply


def url(pooler):
    return f"postgresql://{':'.join(LOGIN)}@127.0.0.1:{pooler.port}/app?sslmode=require"


async def visible_tenants(client, query="TABLE notes"):
    try:
        return [tenant for (tenant,) in await client.fetch(query)]
    except NOT_INHERITED:
        return []


@pytest.mark.core
async def test_no_client_inherits_a_tenant(pooler, reload):
    for leave, read in LEAKS:
        await reload(reset=False)
        first = await pooler.connect(*LOGIN)
        second = await pooler.connect(*LOGIN)
        await first.execute(leave)
        assert await visible_tenants(second, read) == ["ann"], leave

        await reload(reset=True)
        assert await visible_tenants(second, read) == [], f"left before the reset was on: {leave}"
        backend = await second.fetchval("SELECT pg_backend_pid()")
        await first.execute(leave)
        assert await visible_tenants(second, read) == [], leave
        await first.execute(leave)
        await first.close()
        assert await visible_tenants(await pooler.connect(*LOGIN), read) == [], leave
        assert tuple(await second.fetchrow("SELECT pg_backend_pid(), current_user")) == (backend, "app")


@pytest.mark.parametrize("pooler", ["session"], indirect=True)
async def test_session_mode_keeps_the_tenant_until_its_client_leaves(pooler, reload):
    await reload(reset=True, mode="session")
    for leave, read in LEAKS:
        first = await pooler.connect(*LOGIN)
        await first.execute(leave)
        assert await visible_tenants(first, read) == ["ann"]
        await first.close()
        second = await pooler.connect(*LOGIN)
        assert (await visible_tenants(second, read), await second.fetchval("SELECT current_user")) == ([], "app")
        await second.close()


async def test_a_connection_whose_reset_failed_is_not_used_again(pair, pooler, reload):
    await pair[0].sql("ALTER ROLE app_login_a SET lock_timeout = 200")
    await reload(reset=True)
    first = await pooler.connect(*LOGIN)
    backend = await first.fetchval("SELECT pg_backend_pid()")
    await first.execute("BEGIN; SET app.tenant = 'ann'; CREATE TEMP TABLE mine ()")
    blocker = await pair[0].connect()
    await blocker.execute("BEGIN; LOCK pg_description IN SHARE MODE")  # dropping a table writes to this catalog
    await first.execute("COMMIT")
    await asyncio.sleep(1)
    await blocker.close()
    async with asyncio.timeout(20):
        second = await pooler.connect(*LOGIN)
        assert await visible_tenants(second) == []
    assert await second.fetchval("SELECT pg_backend_pid()") != backend


@pytest.mark.parametrize("cache", [0, 100])
async def test_prepared_statements_and_startup_parameters_keep_working(pooler, reload, cache):
    await reload(reset=True, size=2)

    async def work(tenant, zone):
        client = await pooler.connect(*LOGIN, statement_cache_size=cache, server_settings={"timezone": zone})
        for number in range(30):
            async with client.transaction():
                await client.execute("SELECT set_config('app.tenant', $1, true)", tenant)
                assert await visible_tenants(client) == [tenant]
            assert tuple(await client.fetchrow("SELECT $1::int, current_setting('timezone')", number)) == (number, zone)

    await asyncio.gather(*(work(*tenant) for tenant in [("ann", "Asia/Tokyo"), ("bob", "Europe/Oslo")] * 3))


async def test_a_time_zone_that_is_set_after_connecting_stays_with_its_client(pooler, reload):
    await reload(reset=True)
    first = await pooler.connect(*LOGIN)
    second = await pooler.connect(*LOGIN)
    default = await second.fetchval("SHOW timezone")
    await first.execute("SET TIME ZONE 'Asia/Tokyo'; SET intervalstyle = iso_8601")  # as Django and Rails do
    for _ in range(2):
        assert await second.fetchval("SHOW timezone") == default
        assert await first.fetchval("SHOW timezone") == "Asia/Tokyo"
        assert await first.fetchval("SELECT interval '1 day'::text") == "P1D"


async def test_the_reset_works_on_a_replica(box, pair, service, pooler, reload):
    service.target = await box.standby(2, pair[0], standby_names="")
    await reload(reset=True)
    await pooler.console.query("RECONNECT")
    client = await pooler.connect(*LOGIN)
    backend = await client.fetchval("SELECT pg_backend_pid() WHERE pg_is_in_recovery()")
    await client.execute("SET app.tenant = 'ann'; SET default_transaction_isolation = serializable")
    assert await visible_tenants(client) == []
    assert await client.fetchval("SELECT pg_backend_pid()") == backend


def test_insights_do_not_list_the_reset_as_the_applications_statements():
    assert [statement for statement in _RESET.split("; ") if is_workload(statement)] == []


async def test_a_prisma_application_keeps_working(pooler, reload):
    await reload(reset=True, size=3)
    shop = PrismaShop(url(pooler).replace("require", "no-verify"))
    await (await pooler.connect(*LOGIN)).execute(next(shop.migrations.glob("*/migration.sql")).read_text())
    await asyncio.to_thread(shop.populate)
    assert (await asyncio.to_thread(shop.use)).order_id > 0


async def test_the_audit_reports_policies_until_the_pooler_resets(pooler, reload):
    for reset, expected in ((False, ["public.notes"]), (True, [])):
        await reload(reset=reset, size=3)
        findings = (await audit_url(url(pooler))).findings
        assert [finding.evidence.get("tables") for finding in findings] == expected


async def migrate_like_prisma(pooler):
    """`prisma migrate deploy` frees its lock only by disconnecting."""
    client = await pooler.connect(*LOGIN)
    await client.execute(f"SELECT pg_advisory_lock({MIGRATION_LOCK})")
    await client.close()


async def test_prismas_lock_outlives_its_client_only_without_the_reset(pair, pooler, reload):
    direct = await pair[0].connect()

    async def is_free():
        return not await direct.fetch(MIGRATION_LOCK_HOLDER)

    for mode in ("transaction", "session"):
        await reload(reset=True, mode=mode)
        await migrate_like_prisma(pooler)
        await eventually(is_free, f"{mode} mode releases the lock")

    await reload(reset=False)
    await migrate_like_prisma(pooler)
    remedy = describe_migration_lock(await direct.fetch(MIGRATION_LOCK_HOLDER)).split("`")[1]
    await direct.execute(remedy)
    await eventually(is_free, "the remedy releases the lock")
    await direct.close()


async def test_a_search_path_is_rejected_and_never_ignored(pooler):
    for settings in ({"search_path": '"sales"'}, {"options": "-c search_path=sales"}):
        with pytest.raises(asyncpg.ProtocolViolationError, match="search_path"):
            await pooler.connect(*LOGIN, server_settings=settings)
