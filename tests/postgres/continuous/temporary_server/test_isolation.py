"""A temporary server changes nothing on a second server, or in a folder, that its data names."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.postgres.continuous.machine import Postgres, Project, eventually

_STATE = """
    SELECT count(*) FROM note; SELECT count(*) FROM pg_replication_slots; SELECT count(*) FROM pg_class
"""


@pytest.fixture(params=[15, 18])
def major(request) -> int:
    return request.param


@pytest.fixture
def other(new_server, major) -> Postgres:
    other = new_server(major, "wal_level = logical\nlog_connections = on")
    other.sql("INSERT INTO note VALUES (1); CREATE PUBLICATION notes FOR TABLE note")
    return other


@pytest.fixture
def outside(folder) -> Path:
    path = folder / "outside"
    path.mkdir()
    path.chmod(0o777)
    return path


@pytest.fixture
def project(new_server, new_project, other, major) -> Project:
    """Its database reaches the other server in every way that needs no further software."""
    server = new_server(major)
    address = f"host '127.0.0.1', port '{other.port}', dbname 'shop'"
    server.sql(f"""
        CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink; CREATE EXTENSION file_fdw;
        CREATE SERVER plain FOREIGN DATA WRAPPER postgres_fdw OPTIONS ({address});
        CREATE SERVER tuned FOREIGN DATA WRAPPER postgres_fdw
            OPTIONS ({address}, options '-c work_mem=8MB', target_session_attrs 'read-write');
        CREATE USER MAPPING FOR admin SERVER plain OPTIONS (user 'admin');
        CREATE USER MAPPING FOR admin SERVER tuned OPTIONS (user 'admin');
        CREATE FOREIGN TABLE remote (id int) SERVER plain OPTIONS (table_name 'note', updatable 'true');
        CREATE FOREIGN TABLE remote_tuned (id int) SERVER tuned OPTIONS (table_name 'note');
        CREATE FUNCTION visit() RETURNS text LANGUAGE sql AS $$
            SELECT public.dblink_exec('{other.url()}', 'INSERT INTO note SELECT max(id) + 1 FROM note') $$;
        CREATE MATERIALIZED VIEW visited AS SELECT visit();
        CREATE SUBSCRIPTION notes CONNECTION '{other.url()}' PUBLICATION notes WITH (copy_data = false);
    """)
    project = new_project(server)
    (project.folder / "migrations").mkdir()
    (project.folder / "migrations" / "0_start.sql").write_text("SELECT 1")
    project.run("migrate", "adopt", "--up-to", "0_start", *_source(project))
    return project


def _source(project: Project) -> tuple[str, ...]:
    return ("--url", project.server.url(), "--tool", "sql", "--migrations", "migrations")


def _migrate(project: Project, sql: str, *command: str) -> dict:
    """Return the report."""
    (project.folder / "migrations" / "1_change.sql").write_text(sql)
    return json.loads(project.attempt("migrate", *command, *_source(project), "-o", "json").stdout)


def _connections(server: Postgres) -> int:
    return (server.data.parent / "log").read_text().count("connection received")


def test_drills_restores_and_undo_reach_nothing(project, other, outside, major):
    server = project.server
    for setting, value in {
        "archive_mode": "on",
        "archive_command": f"touch {outside}/archived",
        "archive_cleanup_command": f"touch {outside}/cleaned",
        "recovery_end_command": f"touch {outside}/ended",
        "restore_command": f"touch {outside}/fetched; false",
        "primary_conninfo": other.url(),
        "logging_collector": "on",
        "log_directory": str(outside),
        "external_pid_file": f"{outside}/pid",
        "unix_socket_directories": str(outside),
        "shared_preload_libraries": "absent",
    }.items():  # The source never restarts, so they are only in its files.
        server.sql(f"ALTER SYSTEM SET {setting} = '{value}'")
    with (server.data / "postgresql.conf").open("a") as file:
        file.write(f"data_directory = '{server.data}'\nrecovery_end_command = 'touch {outside}/ended'\n")
    server.sql(f"""
        CREATE USER MAPPING FOR PUBLIC SERVER plain OPTIONS (user 'admin', password 'any');  -- for a drill's own role
        CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
        CREATE FOREIGN TABLE listing (line text) SERVER files OPTIONS (program 'touch {outside}/ran');
    """)
    if major >= 17:
        server.sql("""
            CREATE FUNCTION on_login() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
                IF inet_server_port() IS NULL THEN PERFORM public.visit(); END IF;
            END $$;
            CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION on_login();
        """)
    serve = project.serve()
    serve.await_event("BaseBackupComplete")
    serve.await_event("BackupComplete")
    server.sql("INSERT INTO note SELECT generate_series(101, 110)")
    before = server.now()
    server.sql("DELETE FROM note WHERE id = 101")
    project.await_archived()
    eventually(lambda: other.sql("SELECT active FROM pg_replication_slots") == ["t"], "the source subscribes")
    (logical,) = [path.name for path in project.store_path.rglob("*.sql.gz.enc")]
    connections = _connections(other)

    drill = project.attempt("drill")
    assert drill.returncode == 0
    assert "foreign table public.listing" in drill.stderr
    project.run("drill", "--backup", logical)
    for query in ("SELECT visit()", "TABLE listing"):
        assert project.refusal("drill", "--query", query) == "QueryFailed"
    assert "connects to no other server" in project.attempt("drill", "--query", "TABLE remote").stderr
    project.run("restore", "--table", "note", "--into-schema", "dumped", "--backup", logical)
    project.run("restore", "--table", "note", "--into-schema", "old", "--target-time", before)
    if major >= 17:
        transactions = project.run("undo")["transactions"]
        (mistake,) = [entry for entry in transactions if any(table["deleted"] for table in entry["tables"])]
        project.run(*mistake["undo_command"].split(" ")[1:])

    assert _connections(other) == connections
    assert not any(outside.iterdir())


def test_a_rehearsal_reads_other_servers_but_changes_none(project, other):
    state = other.sql(_STATE)
    new_server = f"""
        CREATE SERVER fresh FOREIGN DATA WRAPPER postgres_fdw
            OPTIONS (host '127.0.0.1', port '{other.port}', dbname 'shop' {{}});
        CREATE USER MAPPING FOR admin SERVER fresh OPTIONS (user 'admin');
        CREATE FOREIGN TABLE fresh (id int) SERVER fresh OPTIONS (table_name 'note');
    """
    writes = (
        "INSERT INTO remote VALUES (50)",
        "TRUNCATE remote_tuned",
        "PERFORM visit()",
        "PERFORM dblink_exec('plain', 'CREATE TABLE more ()')",
        new_server.format("") + "INSERT INTO fresh VALUES (50)",
    )
    refused = "EXCEPTION WHEN read_only_sql_transaction THEN"
    attempts = [f"DO $$ BEGIN {write}; RAISE 'written'; {refused} END $$;" for write in writes]
    with_own_options = new_server.format(", options '-c work_mem=8MB'") + "INSERT INTO fresh VALUES (50)"
    attempts.append(f"DO $$ BEGIN {with_own_options}; RAISE 'written'; EXCEPTION WHEN SQLSTATE '08001' THEN END $$;")
    # The last statement fails, so that the deploy itself does not run.
    error = _migrate(project, "".join(attempts) + "DROP SUBSCRIPTION notes; SELECT 1 / 0", "deploy", "--rehearse")[
        "error"
    ]
    assert (error["reason"], "22012" in error["message"]) == ("RehearsalFailed", True)
    assert other.sql(_STATE) == state

    read = """
        CREATE TABLE fetched AS TABLE remote UNION TABLE remote_tuned UNION TABLE fresh
        UNION SELECT * FROM dblink('plain', 'SELECT id FROM note') AS linked (id int)
    """
    assert _migrate(project, new_server.format("") + read, "deploy", "--rehearse")["error"] is None
    assert project.server.sql("SELECT id FROM fetched ORDER BY id") == list(map(str, other.notes()))


def test_a_check_reaches_no_server_and_names_the_code_that_it_cannot_confine(project, other, outside):
    project.server.sql(f"""
        CREATE FUNCTION export() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            COPY note TO PROGRAM 'cat > {outside}/notes'; RETURN NULL;
        END $$;
        CREATE FUNCTION harmless() RETURNS text LANGUAGE sql AS $$ SELECT 'a copy to keep' $$;
    """)
    eventually(lambda: other.sql("SELECT active FROM pg_replication_slots") == ["t"], "the source subscribes")
    connections = _connections(other)

    assert _migrate(project, "SELECT visit()", "check")["error"]["reason"] == "RehearsalFailed"
    report = _migrate(project, "CREATE FOREIGN TABLE more (id int) SERVER plain", "check")

    assert report["safe"]
    (warning,) = report["warnings"]
    assert ("public.export" in warning, "harmless" in warning) == (True, False)
    assert _connections(other) == connections


def test_links_and_tablespaces_of_the_source_are_not_followed(new_server, new_project, outside):
    server = new_server()
    server.stop()
    (server.data / "pg_wal").symlink_to((server.data / "pg_wal").rename(outside / "wal"))
    server.start()
    project = new_project(server)
    physical = project.run("backup", "--method", "physical", "--pgdata", server.data)["name"]
    tablespace = outside / "tablespace"
    tablespace.mkdir()
    shutil.chown(tablespace, server.data.owner())
    server.sql(f"CREATE TABLESPACE fast LOCATION '{tablespace}'; ALTER TABLE note SET TABLESPACE fast")
    assert project.refusal("backup", "--method", "physical", "--pgdata", server.data) == "BadSpec"
    logical = project.run("backup")["name"]
    server.stop()
    files = {path: path.stat().st_mtime_ns for path in outside.rglob("*")}

    project.run("drill", "--backup", physical)
    project.run("drill", "--backup", logical)

    assert {path: path.stat().st_mtime_ns for path in outside.rglob("*")} == files


def test_a_rehearsed_tablespace_stays_inside_the_copy(new_server, new_project, outside):
    server = new_server(15)
    server.add_note(1)
    project = new_project(server)
    shutil.chown(outside, server.data.owner())
    migrations = project.folder / "migrations"
    migrations.mkdir()
    (migrations / "0_start.sql").write_text("SELECT 1")
    project.run("migrate", "adopt", "--up-to", "0_start", *_source(project))
    project.run("backup", "--method", "physical")  # Its superuser is not called postgres.
    (migrations / "1_create.sql").write_text(f"create tablespace fast\n  location '{outside}';")
    (migrations / "2_move.sql").write_text("ALTER TABLE note SET TABLESPACE fast;")

    project.run("migrate", "check", *_source(project))
    assert list(outside.iterdir()) == []

    project.run("migrate", "deploy", "--rehearse", *_source(project))
    assert server.sql("SELECT pg_tablespace_location(reltablespace) FROM pg_class WHERE relname = 'note'") == [
        str(outside)
    ]
