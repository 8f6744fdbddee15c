"""Settings of servers, databases and roles that change results or what is logged."""

from tests.postgres.online_import.servers import PASSWORD

AUDITED = "shared_preload_libraries = pgaudit\npgaudit.log = 'ddl'"


async def test_materialized_views_are_computed_with_their_owners_settings(pair):
    source = pair.source
    source.login = "postgres"
    await source.execute(f"""ALTER DATABASE {source.name} SET TimeZone = 'Asia/Tokyo';
                             ALTER ROLE admin IN DATABASE {source.name} SET DateStyle = German""")
    await source.execute("""
        CREATE MATERIALIZED VIEW daily AS SELECT to_timestamp(80000)::date::text; SET app.tenant = 'ann';
        CREATE MATERIALIZED VIEW of_tenant AS SELECT 1 WHERE current_setting('app.tenant', true) = 'ann'""")
    await pair.importer().start()
    status = await pair.importer().cutover()
    assert await pair.target.column("TABLE daily") == await source.column("TABLE daily") == ["02.01.1970"]
    assert ["of_tenant" in warning for warning in status.warnings] == [True]


async def test_defaults_that_do_not_move_need_consent(server, new_pair):
    async def consents():
        return {finding.reason for finding in (await pair.importer().check()).findings if finding.severity == "consent"}

    pair = new_pair(server(17, "timezone = 'Europe/Berlin'"), server(18))
    server(18).sql("CREATE ROLE app LOGIN", f"ALTER DATABASE {pair.target.name} OWNER TO app")
    await pair.source.execute("CREATE SCHEMA admin")
    assert await consents() == {"ServerSettings", "UserSchema"}
    await pair.source.execute(f"DROP SCHEMA admin; ALTER DATABASE {pair.source.name} SET TimeZone = 'Europe/Berlin'")
    assert await consents() == set()


async def test_a_default_role_follows_the_new_owner(server, new_pair):
    pair = new_pair(server(17), server(18))
    server(18).sql("CREATE ROLE shop LOGIN", f"ALTER DATABASE {pair.target.name} OWNER TO shop")
    server(17).sql("CREATE ROLE deploy LOGIN IN ROLE admin", "ALTER ROLE deploy SET role = admin")
    await pair.importer().start()
    assert server(18).sql("SELECT current_user", database=pair.target.name, user="deploy") == [("shop",)]


async def test_pgaudit_logs_no_password(server, new_pair):
    audited = server(17, AUDITED)
    log = audited.folder / "log"
    await new_pair(server(17), audited).importer().start()
    assert "AUDIT" in log.read_text()
    assert PASSWORD not in log.read_text()
    report = await new_pair(server(17), audited, ("admin", "admin")).importer().check()
    assert "PasswordLogged" in [finding.reason for finding in report.findings]


async def test_the_check_finds_a_library_that_is_not_preloaded(server, new_pair):
    pair = new_pair(server(17, AUDITED), server(17))
    await pair.source.execute("CREATE EXTENSION pgaudit", "postgres")
    assert [finding.reason for finding in (await pair.importer().check()).obstacles] == ["LibraryNotLoaded"]


async def test_a_role_that_would_see_other_rows_is_reported(pair):
    pair.source.server.sql("CREATE ROLE tenant")
    pair.target.server.sql("CREATE ROLE tenant BYPASSRLS")
    await pair.source.execute("ALTER TABLE ledger ENABLE ROW LEVEL SECURITY; GRANT SELECT ON ledger TO tenant")
    assert "tenant" in " ".join((await pair.importer().start()).warnings)
