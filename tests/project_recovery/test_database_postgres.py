"""A project whose application lives in the database `postgres`, or whose URL names no database."""

from __future__ import annotations

import pytest

from matriarch.postgres.config.settings import STREAM_FILE
from tests.project_recovery.support import ITEMS, assert_healthy, count_items, with_shop, write_env_file
from tests.unit.cli.project.support import json_output, run


@pytest.fixture
def server(new_server):
    """Its project has a backup with 50 items in `postgres`, of which 10 remain."""
    server = new_server()
    server.sql(ITEMS, "CREATE ROLE app LOGIN PASSWORD 'secret'", "ALTER TABLE item OWNER TO app")
    server.sql("CREATE EXTENSION pg_trgm", "ALTER DATABASE postgres SET work_mem = '7MB'")
    write_env_file(server.url())
    run("init")
    server.sql("DELETE FROM item WHERE id > 10")
    return server


def test_postgres_is_restored_in_place_and_keeps_the_replaced_rows(server):
    assert json_output("restore", "--dry-run")["destination"].startswith("postgres at")
    (kept,) = json_output("restore", "--yes")["kept_schemas"]
    assert count_items(server, "postgres") == 50
    assert server.sql(f"SELECT count(*) FROM {kept}.item") == [(10,)]
    assert server.databases() == ["postgres"]

    server.sql("INSERT INTO item VALUES (51)")
    run("backup", "--format", "directory")
    assert_healthy()
    server.sql("DROP TABLE item")
    run("restore", "--yes")
    assert count_items(server, "postgres") == 51


def test_a_new_server_gets_the_roles_and_settings(server, new_server):
    new = new_server()
    write_env_file(new.url())
    run("restore", "--yes")
    for query in (
        "SELECT rolcanlogin, rolpassword FROM pg_authid WHERE rolname = 'app'",
        "SELECT tableowner FROM pg_tables WHERE tablename = 'item'",
        "SELECT extname FROM pg_extension ORDER BY 1",
        "SHOW work_mem",
    ):
        assert new.sql(query) == server.sql(query)
    assert count_items(new, "postgres") == 50
    run("backup")
    assert_healthy()


def test_an_explicit_destination_leaves_postgres_alone(server):
    command = ("restore", "--to", server.url(), "--in-place", "--yes")
    assert json_output(*command, "--dry-run")["destination"].startswith("postgres_restored at")
    run(*command)
    assert count_items(server, "postgres") == 10
    assert count_items(server, "postgres_restored") == 50


def test_a_server_of_the_operator_keeps_postgres_and_the_restore_reports_it(server):
    (server.folder / "data" / STREAM_FILE).write_text("primary_conninfo = ''\n")
    with (server.folder / "data/postgresql.conf").open("a") as file:
        file.write(f"include '{STREAM_FILE}'\n")
    assert json_output("restore", "--yes", code=1)["databases"] == ["postgres_restored"]
    assert count_items(server, "postgres") == 10
    assert count_items(server, "postgres_restored") == 50


def test_a_url_without_a_database_backs_up_and_restores_all(server, new_server):
    write_env_file(with_shop(server).url(""))
    run("backup")
    for database in ("postgres", "shop"):
        server.sql("DELETE FROM item", database=database)
    for target in (server, new_server()):
        write_env_file(target.url(""))
        run("restore", code=2)  # It must ask first.
        assert json_output("restore", "--yes")["databases"] == ["postgres", "shop"]
        assert count_items(target, "postgres") == 10
        assert count_items(target, "shop") == 50
        run("backup")
        assert_healthy()


def test_kept_rows_do_not_pass_for_the_application(server):
    server.sql("INSERT INTO item SELECT generate_series(11, 60)")
    run("restore", "--yes")
    server.sql("DELETE FROM item WHERE id > 1")
    backup = json_output("backup")
    assert (backup["tables"], backup["rows"]) == (1, 1)
    assert "--backup backup-" in run("restore", "--table", "item", "--into-schema", "old").output
    assert server.sql("SELECT count(*) FROM old.item") == [(1,)]
    assert "postgres_restored" not in run("drill").output


def test_a_url_without_a_database_is_copied_and_its_restore_names_all_databases(server):
    write_env_file(server.url(""))
    run("copy", "--to", server.url("staging"))
    assert count_items(server, "staging") == 10
    backup = json_output("backup")
    question = run("restore", code=2).output
    assert "databases postgres, staging at" in question
    assert backup["id"][:10] in question
