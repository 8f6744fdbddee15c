"""A provider's objects, what is left out, and the tables that are copied during the pause."""

from pathlib import Path

import asyncpg
import pytest

from matriarch.online_import.model import WRONG_PHASE
from matriarch.postgres.providers import LeftOut
from tests.postgres.online_import.servers import Load, findings_by_reason, refusal_reason

PROVIDER = Path(__file__).with_name("provider.sql").read_text()
SIGN_UP = """WITH u AS (INSERT INTO auth.users DEFAULT VALUES RETURNING id), s AS (INSERT INTO auth.sessions TABLE u)
             INSERT INTO profiles TABLE u"""


async def test_a_hosted_database_arrives_with_the_proposed_options(server, new_pair):
    pair = new_pair(server(16), server(18))
    source = pair.source
    target = pair.target
    await source.execute(PROVIDER + SIGN_UP, "postgres")
    before = source.dump("--schema-only")
    report = await pair.importer().check()
    assert {obstacle.reason for obstacle in report.obstacles} == {"MissingExtension", "NotOwner"}
    assert report.proposed_options == LeftOut(("_Host", "vacuum"), (), ("google_vacuum",)).arguments
    assert "vacuum.limits" in await pair.command("start", "--yes", *report.proposed_options)
    assert await refusal_reason(pair.importer(left_out=LeftOut()).start()) == WRONG_PHASE
    await source.execute(f'{SIGN_UP}; CREATE TABLE "_Host".later ()', "postgres")

    status = await pair.importer().cutover()
    assert (status.problems, status.roles_without_password) == ((), ("console",))
    assert any("pg_stat_statements_reset" in warning for warning in status.warnings)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await source.execute("DELETE FROM auth.sessions", "supabase_auth_admin")
    assert await target.column("SELECT evtname FROM pg_event_trigger WHERE evtname = 'watch'") == []
    await target.execute("TABLE profiles", "console")
    await target.execute(f"{SIGN_UP}; DELETE FROM auth.users WHERE id = 1")

    await pair.importer().rollback()
    await pair.importer().finish()
    await source.execute(f'{SIGN_UP}; DROP TABLE "_Host".later', "postgres")
    for table in ("auth.users", "auth.sessions", "profiles"):
        assert await source.column(f"TABLE {table} ORDER BY 1") == [2, 3, 4]
    assert source.dump("--schema-only") == before


async def test_what_depends_on_an_exclusion_is_named(pair):
    await pair.source.execute("""
        CREATE EXTENSION citext; CREATE EXTENSION pg_trgm;
        CREATE TABLE "Lo*g" (id serial PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF "Lo*g" DEFAULT;
        CREATE TABLE "Long" (id int PRIMARY KEY CONSTRAINT link REFERENCES "Lo*g", mail citext, note text);
        CREATE INDEX alike ON "Long" USING gin (note gin_trgm_ops); COMMENT ON INDEX alike IS 'search';
        CREATE VIEW recent AS TABLE "Lo*g"; CREATE VIEW newest AS TABLE recent; GRANT SELECT ON newest TO web""")
    found = await findings_by_reason(pair, "obstacle", left_out=LeftOut(tables=("typo",), extensions=("citext",)))
    assert ("typo" in found["UnknownExclusion"], "mail" in found["ExclusionNeeded"]) == (True, True)
    left_out = LeftOut(tables=("Lo*g",), extensions=("pg_trgm",))
    dependents = (await findings_by_reason(pair, "consent", left_out=left_out))["LeftOut"]
    assert [name for name in ("link", "alike", "recent", "newest") if name not in dependents] == []
    assert "public.part" in " ".join((await pair.importer(left_out=left_out).start()).warnings)
    await pair.importer().cutover()
    relations = "SELECT table_name::text FROM information_schema.tables WHERE table_schema = 'public' ORDER BY 1"
    assert await pair.target.column(relations) == ["Long", "ledger"]


@pytest.mark.parametrize("login", ["admin", "postgres"])
async def test_tables_that_cannot_be_replicated_are_copied_in_both_pauses(server, new_pair, login):
    pair = new_pair(server(17), server(18), (login, login))
    await pair.source.execute("""
        CREATE UNLOGGED TABLE locks (id serial PRIMARY KEY, entry int REFERENCES ledger, holder int);
        CREATE UNLOGGED TABLE holders (id int PRIMARY KEY REFERENCES locks ON DELETE CASCADE);
        ALTER TABLE locks ADD FOREIGN KEY (holder) REFERENCES holders DEFERRABLE INITIALLY DEFERRED;
        CREATE TABLE documents (body json);
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN INSERT INTO holders VALUES (NEW.id); INSERT INTO documents VALUES ('{}'); RETURN NULL; END$$;
        CREATE TRIGGER hold AFTER INSERT ON locks FOR EACH ROW EXECUTE FUNCTION hold()""")
    assert (await findings_by_reason(pair, "consent")).keys() == {"UnloggedTables", "NoReplicaIdentity"}
    async with Load(pair, "INSERT INTO locks (entry) VALUES (currval('ledger_id_seq'))").running() as load:
        assert (await pair.importer().start()).problems == ()
        assert (await pair.importer().cutover()).problems == ()
        await load.progress()
        await pair.importer().rollback()
    await load.assert_complete(pair.source)
    counts = " UNION ".join(f"SELECT count(*) FROM {table}" for table in ("ledger", "locks", "holders", "documents"))
    assert len(await pair.source.column(counts)) == 1


async def test_a_table_that_the_login_can_only_read(pair):
    await pair.source.execute("CREATE TABLE plans (id serial); GRANT SELECT ON plans TO admin", "postgres")
    assert (await findings_by_reason(pair, "consent")).keys() == {
        "OtherOwner",
        "UnguardedTables",
        "UnreadableSequences",
    }
    await pair.importer().start()
    await pair.source.execute("INSERT INTO plans DEFAULT VALUES", "postgres")
    await pair.importer().cutover()
    assert await pair.target.column("INSERT INTO plans DEFAULT VALUES RETURNING id") == [2]
    assert await refusal_reason(pair.importer().rollback()) == "PermissionDenied"
    assert await pair.writable() == ["target"]


async def test_the_configuration_of_pg_partman_and_pg_cron_arrives(server, new_pair):
    pair = new_pair(server(17, "cluster_name = old"), server(17, "cluster_name = new"), ("postgres", "postgres"))
    for side in (pair.source, pair.target):
        side.server.stop()
        side.server.configure(f"shared_preload_libraries = pg_cron\ncron.database_name = {side.name}").start()
    await pair.source.execute(
        """CREATE EXTENSION pg_cron; SELECT cron.schedule('0 0 31 2 *', 'SELECT');
        SET ROLE admin; CREATE EXTENSION pg_partman; CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
        SELECT create_parent('public.events', 'id', '10')""",
        "postgres",
    )
    assert "part_config" in (await findings_by_reason(pair, "consent"))["ExtensionRows"]
    await pair.importer().start()
    assert await pair.target.column("TABLE cron.job") == []
    await pair.source.execute("UPDATE part_config SET premake = 7", "postgres")
    await pair.importer().cutover()
    await pair.target.execute("UPDATE part_config SET premake = premake + 1")
    assert await pair.target.column("SELECT premake FROM part_config") == [8]
    assert await pair.target.column("SELECT cron.schedule('0 0 30 2 *', 'SELECT')") == [2]
    assert await pair.target.column("SELECT database FROM cron.job") == [pair.target.name] * 2
    await pair.importer().rollback()
    assert await pair.source.column("SELECT database FROM cron.job") == [pair.source.name] * 2
    for side in (pair.source, pair.target):
        side.server.stop()
