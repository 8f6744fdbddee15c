"""Outside the application's database, a Migration deploys through a login that stands in for the owner."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

from matriarch.controller.migration.tool_login import _CONTROLS_SERVER
from matriarch.postgres.temporary_login import TOOL_LOGIN, create_tool_login, drop_login


async def test_only_privileged_owners_control_the_server(server):
    async with server.server().session("postgres", name="test") as session:
        await session.execute("CREATE ROLE file_reader IN ROLE pg_read_server_files")
        found = [await session.fetchval(_CONTROLS_SERVER, role) for role in ("app", "postgres", "file_reader")]
    assert found == [False, True, True]


def test_an_owner_without_login_owns_all_that_the_deploy_creates(server, postgresql):
    database = urlsplit(postgresql.url).path[1:]
    login = create_tool_login(
        "secret", datetime.now(UTC) + timedelta(hours=1), owner="previewer", settings_of="previewer"
    )
    server.sql(
        "CREATE ROLE previewer",
        f"ALTER DATABASE {database} OWNER TO previewer",
        f"REVOKE ALL ON DATABASE {database} FROM PUBLIC",
        f"DO $login$ BEGIN {login}; END $login$",
    )
    project = replace(postgresql, url=server.url(database, TOOL_LOGIN))
    project.prepare("CREATE TABLE a (id int); INSERT INTO a VALUES (1)", "RESET ROLE; CREATE TABLE b AS TABLE a")
    project.deploy()

    owners = project.sql("SELECT tableowner FROM pg_tables WHERE schemaname = 'public'")
    server.sql(drop_login(TOOL_LOGIN, objects_to="previewer"), database=database)
    assert owners == [("previewer",)] * 3
