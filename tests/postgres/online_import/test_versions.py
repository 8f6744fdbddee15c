"""Every version as a source, and migrations that run on both sides."""

import pytest

from matriarch.online_import.guard import STILL_INSTALLED
from matriarch.online_import.model import DIFFERS, NO_IDENTITY, OPEN_TRANSACTIONS
from tests.postgres.online_import.servers import CHANGES, VARIED, findings_by_reason, refusal_reason

ON_JSON = """
    CREATE FUNCTION size(json, json[]) RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE OPERATOR ## (leftarg = json, rightarg = json[], function = size); CREATE CAST (json AS mood) WITH INOUT;
"""


@pytest.mark.parametrize("major", [14, 15, 16, 18])
async def test_an_owner_imports_from(server, new_pair, major):
    pair = new_pair(server(major, "cluster_name = source"), server(18))
    await pair.source.execute(VARIED + ON_JSON)
    await pair.importer().start()
    await pair.source.execute(CHANGES)
    print("pause:", (await pair.importer().cutover()).pause_seconds)
    await pair.importer().finish()
    assert pair.source.dump("--data-only") == pair.target.dump("--data-only")


async def test_a_view_that_prints_differently_needs_consent(server, new_pair):
    pair = new_pair(server(14, "cluster_name = source"), server(18), ("postgres", "postgres"))
    await pair.importer().start()
    for limit, action in enumerate(("cutover", "rollback")):
        view = f"CREATE OR REPLACE VIEW large AS SELECT id FROM ledger WHERE token > {limit}"
        await pair.source.execute(view)
        assert await refusal_reason(getattr(pair.importer(), action)()) == DIFFERS
        await pair.target.execute(view)
        assert (await pair.command(action, code=2)).count(f'"token" > {limit}') == 2
        await getattr(pair.importer(), action)()


@pytest.mark.parametrize("other_column", ["text", "json"])
async def test_replacing_a_unique_index_keeps_the_table_writable(server, new_pair, other_column):
    pair = new_pair(server(17), server(18), ("admin", "admin"))
    await pair.source.execute(f"""CREATE TABLE tags (n int NOT NULL, body {other_column});
                                  CREATE UNIQUE INDEX old ON tags (n); INSERT INTO tags VALUES (0, '1')""")
    await pair.importer().start()
    replace = "CREATE UNIQUE INDEX new ON tags (n); DROP INDEX old; ALTER INDEX new RENAME TO old"
    for live, follower, action in ((pair.source, pair.target, "cutover"), (pair.target, pair.source, "rollback")):
        await live.execute(f"{replace}; UPDATE tags SET n = n + 1")
        await follower.execute(replace)
        await getattr(pair.importer(), action)()
    await pair.importer().finish()
    assert await pair.source.column("SELECT n FROM tags") == [2]


@pytest.mark.parametrize("login", ["admin", "postgres"])
async def test_dropping_a_primary_key(pair, login):
    pair.source.login = login
    drop = "ALTER TABLE ledger DROP CONSTRAINT ledger_pkey"
    warning = (await findings_by_reason(pair, "warning")).get("UnwatchedKeys")
    assert (warning in (await pair.importer().start()).warnings) == (login == "admin")
    await pair.source.execute(drop)
    await pair.target.execute(drop)
    if login == "admin":
        assert [problem.reason for problem in (await pair.importer().status()).problems] == [NO_IDENTITY]
        await pair.importer().verify()
    await pair.source.execute("INSERT INTO ledger VALUES (1, 1); UPDATE ledger SET token = 2")
    await pair.importer().cutover()
    await pair.target.execute("ALTER TABLE ledger ADD n int GENERATED ALWAYS AS (id) STORED; UPDATE ledger SET id = 3")
    assert not (await pair.importer().status()).rollback_available
    await pair.importer().finish()
    for side in (pair.source, pair.target):
        assert await side.column("SELECT relreplident::text FROM pg_class WHERE relname = 'ledger'") == ["d"]
        assert await side.column("TABLE pg_event_trigger") == []


async def test_a_locked_table_delays_only_its_own_replica_identity(pair):
    await pair.source.execute("""CREATE TABLE tags (n int NOT NULL UNIQUE, body json); INSERT INTO tags VALUES (0, '1');
                                 CREATE TABLE unused (LIKE tags INCLUDING ALL)""")
    await pair.importer().start()
    async with pair.source.session("postgres") as reader:
        await reader.execute("BEGIN; TABLE tags")
        assert (await pair.importer(timeout=5).verify()).differences == ()
        assert STILL_INSTALLED in (await pair.importer().status()).warnings
        (problem,) = (await pair.importer().cutover()).problems
        assert (problem.reason, "public.tags" in problem.message) == (NO_IDENTITY, True)
        assert await pair.source.column("SELECT relname FROM pg_class WHERE relreplident = 'i'") == ["unused"]
        await pair.target.execute("UPDATE tags SET n = 1")
        assert await refusal_reason(pair.importer(timeout=0.1).verify()) == OPEN_TRANSACTIONS
    assert (await pair.importer().verify()).differences == ()
    assert (await pair.importer().status()).problems == ()


async def test_an_extension_that_needs_a_search_path_only_on_the_source(server, new_pair):
    pair = new_pair(server(17), server(18))
    await pair.source.execute("CREATE EXTENSION earthdistance VERSION '1.1' CASCADE", "postgres")
    await pair.source.execute("""CREATE TABLE places (n float8 PRIMARY KEY CHECK (ll_to_earth(n, n) IS NOT NULL));
                                 INSERT INTO places VALUES (1)""")
    assert "RollbackUnavailable" in await findings_by_reason(pair, "warning")
    await pair.importer().start()
    await pair.source.execute("INSERT INTO places VALUES (2)")
    assert (await pair.importer().verify()).differences == ()
