"""Changes between `start` and `finish` that replication does not carry."""

import asyncio

import asyncpg
import pytest

from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.online_import.model import DIFFERS
from tests.postgres.backup.bed import local_store, make_backup, restore_backup
from tests.postgres.online_import.servers import Database, wait_until

UNLOGGED = "SET log_statement = none"
REOPEN = "CALL matriarch_import.reopen()"


async def problems(pair):
    status = await pair.importer().status()
    return [problem.reason for problem in status.problems], status.rollback_available


async def test_what_the_source_withdraws_is_withdrawn_on_the_target(pair):
    source = pair.source
    target = pair.target
    source.login = "postgres"
    roles = [
        f"CREATE ROLE {name} LOGIN PASSWORD 'first' IN ROLE pg_monitor" for name in ("rotated", "chosen", "dropped")
    ]
    source.server.sql(UNLOGGED, *roles, "GRANT chosen TO web")
    await source.execute(f"GRANT CREATE ON DATABASE {source.name} TO web; ALTER DATABASE {source.name} SET jit = off")
    await pair.importer().start()
    target.server.sql(UNLOGGED, "ALTER ROLE chosen PASSWORD 'second'")
    source.server.sql(UNLOGGED, "ALTER ROLE rotated PASSWORD 'second'", "DROP ROLE dropped", "REVOKE chosen FROM web")
    await source.execute(f"REVOKE CREATE ON DATABASE {source.name} FROM web; ALTER DATABASE {source.name} RESET jit")
    await pair.importer().cutover()

    async def logs_in(user, password):
        try:
            await (await asyncpg.connect(target.url(), user=user, password=password)).close()
        except asyncpg.InvalidAuthorizationSpecificationError:
            return False
        return True

    logins = [await logs_in(*login) for login in (("rotated", "second"), ("chosen", "second"), ("dropped", "first"))]
    privileges = await target.column("""VALUES (has_database_privilege('web', current_database(), 'CREATE')),
                                  (pg_has_role('web', 'chosen', 'USAGE')), (current_setting('jit') = 'off')""")
    assert (logins, privileges) == ([True, True, False], [False] * 3)


async def test_access_that_only_the_targets_existing_roles_keep_is_named(pair):
    """An earlier attempt or `pg_dumpall --roles-only` leaves such roles, and the import does not alter them."""
    source = pair.source
    withdrawn = ["disabled", "deleted", "demoted"]
    logins = [*withdrawn, "unchanged"]
    create = [f"CREATE USER {name} PASSWORD 'first' IN ROLE analysts" for name in logins]
    for side in (source, pair.target):
        side.server.sql(UNLOGGED, "CREATE ROLE analysts", *create)
    pair.target.server.sql("CREATE USER unrelated")
    try:
        await source.execute("GRANT SELECT ON ledger TO analysts")
        await pair.importer().start()
        source.server.sql("ALTER ROLE disabled NOLOGIN", "DROP ROLE deleted", "REVOKE analysts FROM demoted")
        warnings = " ".join((await pair.importer().cutover()).warnings)
        assert [name for name in (*logins, "unrelated") if name in warnings] == withdrawn
    finally:
        for side in (source, pair.target):
            side.server.sql(f"DROP ROLE IF EXISTS unrelated, {', '.join(logins)}")


async def test_a_new_copy_drops_revoked_schema_grants(pair):
    await pair.source.execute("CREATE SCHEMA payroll; GRANT CREATE ON SCHEMA payroll, public TO web")
    await pair.importer().start()
    await pair.source.execute("REVOKE CREATE ON SCHEMA payroll, public FROM web")
    await pair.importer().start()
    granted = "SELECT nspname FROM pg_namespace WHERE has_schema_privilege('web', oid, 'CREATE')"
    assert await pair.target.column(granted) == []


async def test_a_migration_after_the_cutover_is_reported(pair):
    await pair.importer().start()
    await pair.importer().cutover()
    for change, when_on_both in [
        ("ALTER TABLE ledger ADD note text", ([], True)),
        ("CREATE TABLE added (id int)", ([DIFFERS], False)),
    ]:
        await pair.target.execute(change)
        assert await problems(pair) == ([DIFFERS], False)
        await pair.source.execute(change)
        assert await problems(pair) == when_on_both
    await pair.source.execute("CREATE TABLE misdirected AS SELECT 1")
    (warning,) = (await pair.importer().finish()).warnings
    assert "public.misdirected" in warning


async def test_two_writable_sides_are_reported(pair):
    await pair.importer().start()
    await pair.importer(rollback=False).cutover()
    await pair.source.execute("DROP SCHEMA matriarch_import CASCADE")
    assert await problems(pair) == (["BothSidesOpen"], False)


@pytest.mark.parametrize("login", ["admin", "postgres"])
async def test_reopening_by_hand_issues_no_id_twice(pair, login):
    pair.source.login = login
    write = 'INSERT INTO ledger (token) VALUES (1); INSERT INTO "Odd %" DEFAULT VALUES'
    await pair.source.execute("""CREATE SEQUENCE shared; CREATE TABLE "Odd %" (
        "Id" int GENERATED ALWAYS AS IDENTITY (INCREMENT -2) PRIMARY KEY, n bigint DEFAULT nextval('shared') UNIQUE)""")
    await pair.importer().start()
    await pair.importer().cutover()
    await pair.target.execute(write)
    await pair.importer().verify()
    with pytest.raises(asyncpg.ObjectInUseError):
        await pair.source.execute(REOPEN, login)
    pair.target.server.stop()
    try:
        await wait_until(lambda: pair.source.column("SELECT 1 FROM pg_stat_subscription WHERE received_lsn IS NULL"))
        await pair.source.execute(REOPEN, login)
    finally:
        pair.target.server.start()
    pair.source.server.sql(*write.split(";"), database=pair.source.name)
    assert await pair.source.column('SELECT t::text FROM "Odd %" t ORDER BY n') == ["(-1,1)", "(-3,2)"]
    assert await pair.source.replication_objects() == []
    assert await pair.source.column("TABLE pg_db_role_setting") == []


async def test_a_rollback_waits_until_it_can_set_every_sequence_that_was_used(pair):
    source = pair.source
    await source.execute(
        "CREATE SEQUENCE invoice; CREATE SEQUENCE idle; GRANT USAGE, SELECT ON invoice, idle TO admin", "postgres"
    )
    await pair.importer().start()
    await pair.importer().cutover()
    assert await pair.target.column("SELECT nextval('invoice')") == [1]

    with pytest.raises(Refused) as caught:
        await pair.importer().rollback()
    assert caught.value.reason == DIFFERS
    assert (await source.is_writable(), await pair.target.is_writable()) == (False, True)

    for side in (source, pair.target):
        await side.execute("GRANT UPDATE ON invoice TO admin", "postgres")
    await pair.importer().rollback()
    assert await source.column("SELECT nextval('invoice')") == [2]


async def test_a_restored_copy_of_the_closed_side_is_reported_and_can_be_reopened(pair, server, tmp_path):
    write = "INSERT INTO ledger (token) VALUES (1)"
    target = pair.target.server
    await pair.source.execute(write)
    await pair.importer().start()
    store = local_store(tmp_path)
    tracker = ProgressTracker()
    copy = Database(server(18, "cluster_name = restored"), pair.target.name, "postgres")
    await asyncio.to_thread(make_backup, store, target, servers=[target.server()], task={"databases": (copy.name,)})
    await asyncio.to_thread(restore_backup, store, copy.server, tracker=tracker, amcheck=False)
    assert not await copy.is_writable()
    assert REOPEN in " ".join(tracker.warnings)
    await copy.execute(f"{REOPEN}; {write}", "postgres")
    assert await copy.column("SELECT id FROM ledger ORDER BY 1") == [1, 2]
    await pair.source.execute(write)
    assert (await pair.importer().verify()).differences == ()
