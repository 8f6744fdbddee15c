"""What the check learns by loading the schema and the roles, and what the status shows of a failed start."""

from matriarch.online_import.model import FAILED
from tests.postgres.online_import.servers import PASSWORD, findings_by_reason, refusal_reason


async def test_what_the_target_rejects_is_an_obstacle(server, new_pair):
    pair = new_pair(server(13), server(18), ("admin", "admin"))
    await pair.source.execute(
        """CREATE EXTENSION amcheck; CREATE COLLATION pg_catalog.rare (locale = 'C'); SET ROLE admin;
        CREATE INDEX ON ledger ((token::text) COLLATE rare);
        CREATE INDEX ON ledger (numeric_fac(token))""",
        "postgres",
    )
    before = pair.target.dump("--create")
    assert (await findings_by_reason(pair, "obstacle")).keys() == {
        "MissingExtension",
        "MissingCollation",
        "SchemaRejected",
    }
    assert pair.target.dump("--create") == before


async def test_a_schema_with_too_many_locks_is_not_checked_but_arrives(server, new_pair):
    pair = new_pair(server(17), server(18, "max_locks_per_transaction = 10\nmax_connections = 10"))
    for batch in range(4):
        await pair.source.execute("".join(f"CREATE TYPE t{batch}_{n} AS (n int);" for n in range(700)))
    assert "NotChecked" in await findings_by_reason(pair, "warning")
    assert (await pair.importer().start()).problems == ()


async def test_the_advised_search_path_works(pair):
    await pair.source.execute(f'CREATE SCHEMA "U til"; ALTER DATABASE {pair.source.name} SET search_path = "U til"')
    await pair.source.execute("""
        CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1';
        CREATE FUNCTION public.minimum() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN one(); END';
        CREATE DOMAIN large AS int CHECK (VALUE > public.minimum()); CREATE TABLE checked AS SELECT 2::large""")
    (obstacle,) = (await pair.importer().check()).obstacles
    assert obstacle.reason == "FunctionSearchPath"
    await pair.source.execute(obstacle.fix.partition(": ")[2])
    await pair.importer().start()


async def test_a_failed_start_shows_in_the_status(pair):
    unreachable = f"host={pair.source.server.folder} port=1"
    for kind in (None, "Database"):  # Only the command has the flag.
        assert await refusal_reason(pair.importer(source_conninfo=unreachable, target_kind=kind).start()) == FAILED
        (problem,) = (await pair.importer().status()).problems
        assert (problem.reason, "--from-peer" in problem.message) == (FAILED, kind is None)
    assert (await pair.importer().start()).problems == ()
    await pair.importer().verify()
    assert not [line for line in pair.source.dump("-npublic") if "matriarch" in line]
    pair.target.server.stop()
    try:
        assert await refusal_reason(pair.importer().status()) == "TargetUnavailable"
    finally:
        pair.target.server.start()


async def test_only_the_databases_roles_arrive_and_differences_are_named(pair):
    source = pair.source
    target = pair.target
    source.server.sql("SET log_statement = none", f"CREATE ROLE blog LOGIN PASSWORD '{PASSWORD}'")
    source.server.sql("CREATE ROLE clerks", "CREATE ROLE clerk LOGIN IN ROLE clerks, pg_signal_backend")
    target.server.sql("CREATE ROLE clerk LOGIN IN ROLE pg_write_all_data")
    await source.execute("GRANT SELECT ON ledger TO clerks")
    found = await findings_by_reason(pair, "warning")
    assert await target.column("SELECT to_regrole('clerks')") == [None]
    assert ("blog" in found["MissingLogins"], "clerk" in found["NoPassword"]) == (True, True)
    assert ("pg_signal_backend" in found["LoginRights"], "public.ledger" in found["LoginRights"]) == (True, True)
    assert (await pair.importer().start()).roles_without_password == ("clerk",)
    assert await target.column("SELECT to_regrole('blog')") == [None]
    target.server.sql("ALTER ROLE clerk SET work_mem = '7MB'")
    assert "work_mem" in await pair.command("cutover", code=2)
    assert await pair.writable() == ["source"]


async def test_the_settings_of_a_superuser_need_consent(pair):
    pair.source.login = "postgres"
    pair.source.server.sql(f"ALTER ROLE postgres IN DATABASE {pair.source.name} SET timezone = 'America/Chicago'")
    (finding,) = (entry for entry in (await pair.importer().check()).findings if entry.severity == "consent")
    await pair.target.execute(finding.fix.partition(": ")[2], "postgres")
    await pair.importer().start()
    assert not [text for text in (await pair.importer().cutover()).warnings if "TimeZone" in text]
    assert await pair.target.column("SHOW timezone") == ["America/Chicago"]
