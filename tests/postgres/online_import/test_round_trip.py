"""Import a varied schema, roll back, and compare both databases with pg_dump."""

import pytest

from matriarch.online_import.model import NO_ROLLBACK, OBSTACLES, Phase
from tests.postgres.online_import.servers import CHANGES, PASSWORD, VARIED, Load, refusal_reason

SETTINGS = (
    "DateStyle = 'SQL, DMY'",
    "IntervalStyle = sql_standard",
    "extra_float_digits = -3",
    "search_path = x, public",
)


@pytest.mark.parametrize(("major", "logins"), [(17, ("admin", "admin")), (13, ("postgres", "postgres"))])
async def test_there_and_back(server, new_pair, major, logins):
    pair = new_pair(server(major), server(18), logins)
    source = pair.source
    target = pair.target
    importer = pair.importer()
    await source.execute(VARIED + "".join(f"ALTER DATABASE {source.name} SET {setting};" for setting in SETTINGS))
    schema = source.dump("--schema-only", "--create")
    async with Load(pair).running() as load:
        assert (await importer.check()).rollback_available
        assert (await importer.start()).phase == Phase.FOLLOWING
        await source.execute(CHANGES)
        assert (await importer.verify()).differences == ()
        assert load.errors == []
        assert await pair.writable() == ["source"]

        print(await importer.cutover())
        assert await pair.writable() == ["target"]
        assert await target.column("TABLE again") == [2]
        assert await target.column("SHOW DateStyle") == ["SQL, DMY"]
        assert await target.column("SELECT 1 FROM pg_stats WHERE tablename = 'events_0'")
        assert await target.column("SELECT has_schema_privilege('web', 'public', 'CREATE')") == [major < 15]
        await target.execute(CHANGES)
    assert (await importer.rollback()).phase == Phase.ROLLED_BACK
    await load.assert_complete(source)
    assert source.dump("--data-only") == target.dump("--data-only")
    await importer.finish()
    assert await pair.writable() == ["source"]
    assert await source.replication_objects() == await target.replication_objects() == []
    assert source.dump("--schema-only", "--create") == schema

    await source.execute(CHANGES)
    for operation in (importer.start, importer.cutover, importer.finish, importer.finish):
        await operation()
    assert await pair.writable() == ["target"]
    assert source.dump("--data-only") == target.dump("--data-only")
    assert not [line for line in target.dump("--schema-only", "--create") if "matriarch" in line]


async def test_the_targets_owner_takes_over(server, new_pair):
    server(18).sql(
        "SET log_statement = none", f"CREATE ROLE app LOGIN PASSWORD '{PASSWORD}' IN ROLE pg_create_subscription"
    )
    pair = new_pair(server(17), server(18), ("admin", "app"))
    await pair.source.execute(VARIED)
    await pair.importer().start()
    await pair.importer().cutover()
    await pair.target.execute(CHANGES, "app")
    assert await pair.target.column("SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname = 'public'") == ["app"]
    assert await pair.target.column("SELECT qual FROM pg_policies") == await pair.source.column(
        "SELECT qual FROM pg_policies"
    )


async def test_offline_copy_has_the_writes_up_to_the_cutover(server, new_pair):
    pair = new_pair(server(17, "wal_level = replica"), server(18))
    await pair.source.execute(VARIED + "CREATE UNLOGGED TABLE cache AS SELECT point(1, 2)")
    assert await refusal_reason(pair.importer().start()) == OBSTACLES
    async with Load(pair).running() as load:
        await pair.command("start", "--offline")
        assert load.errors == []
        await pair.importer().cutover()
    await load.assert_complete(pair.target)
    assert await pair.target.column("SELECT point::text FROM cache") == ["(1,2)"]
    assert await refusal_reason(pair.importer().rollback()) == NO_ROLLBACK
    assert await pair.writable() == ["target"]
