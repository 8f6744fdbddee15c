"""A logical restore leaves out what only the provider's servers have, and does not call the backup damaged."""

import pytest

from dev.host import PROJECT
from tests.sql.command import CommandError, matriarch

PROVIDER = (PROJECT / "tests/postgres/online_import/provider.sql").read_text()


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_providers_objects_are_left_out_and_named(source, target, tmp_path, form):
    source.create_database()
    older = PROVIDER.replace("EXTENSION pg_stat_statements", "EXTENSION pg_stat_statements VERSION '1.10'")
    source.sql(
        f"""{older.replace(" admin;", " app;")} UPDATE pg_event_trigger SET evtowner = 'heroku_admin'::regrole;
        INSERT INTO auth.users VALUES (7); INSERT INTO profiles VALUES (7)""",
        "postgres",
    )
    # The target lacks the provider's version, so it gets one whose functions have other arguments.
    source.sql("UPDATE pg_extension SET extversion = '1.10-host' WHERE extname = 'pg_stat_statements'", "postgres")
    matriarch("backup", "--url", source.url(), "--store", tmp_path, "--format", form)
    restored = matriarch("restore", "--store", tmp_path, "--to", target.url("postgres", "postgres"), "--no-amcheck")
    named = ("google_vacuum", "vacuum.limits", "pg_stat_statements_reset", "watch", "_Host")
    assert [name for name in named if name not in " ".join(restored["warnings"])] == []
    assert target.sql("TABLE profiles; TABLE auth.users; TABLE pg_event_trigger") == ["7", "7"]


@pytest.mark.parametrize(("login", "form"), [("postgres", "plain"), ("postgres", "directory"), ("app", "plain")])
def test_other_objects_are_left_out_only_on_request(source, target, tmp_path, login, form):
    for server in (source, target):
        server.create_database()
    source.sql(
        """CREATE EXTENSION pg_trgm; UPDATE pg_extension SET extname = 'rare' WHERE extname = 'pg_trgm';
        CREATE SCHEMA hidden CREATE TABLE users (id int PRIMARY KEY);
        CREATE TABLE note (author int CONSTRAINT by_user REFERENCES hidden.users, body text);
        ALTER TABLE note OWNER TO app; SET ROLE app; INSERT INTO note VALUES (NULL, 'kept');
        CREATE INDEX alike ON note USING gin (body gin_trgm_ops);
        CREATE SCHEMA old CREATE TABLE log (id serial PRIMARY KEY); INSERT INTO old.log DEFAULT VALUES""",
        "postgres",
    )
    matriarch("backup", "--url", source.url(), "--store", tmp_path, "--format", form)
    restore = ("restore", "--store", tmp_path, "--to", target.url(login), "--no-amcheck")
    with pytest.raises(CommandError, match="RestoreFailed"):
        matriarch(*restore)
    warnings = " ".join(matriarch(*restore, "--exclude-extension", "rare", "--exclude-schema", "old")["warnings"])
    assert [name for name in ("rare", "alike", "by_user", "old.log") if name not in warnings] == []
    assert target.sql("SELECT body, to_regnamespace('old') FROM note") == ["kept|"]
