"""A deployed command changes the database that was backed up and rehearsed, and no other."""

from __future__ import annotations

import os
import shutil

import pytest

from dev import migration_tools
from matriarch.sql.url import parse_url
from tests.migrations.checks import check, deploy
from tests.migrations.project import Project
from tests.postgres.backup.bed import Postgres

pytestmark = pytest.mark.timeout(600)

CREATE = "CREATE TABLE guest (id integer PRIMARY KEY, note text)"
ENV_PY = """
import glob, os, sqlalchemy
from alembic import context

for file in glob.glob(".env*"):
    for line in open(file):
        os.environ.setdefault(*line.strip().split("=", 1))
url = {url}
with sqlalchemy.create_engine(url).begin() as connection:
    context.configure(connection=connection)
    context.run_migrations()
"""
MIGRATION = """
from alembic import op

revision = "a"
down_revision = None

def upgrade():
    op.execute("ALTER TABLE guest DROP COLUMN note")
"""
VARIABLE = "SQLALCHEMY_DATABASE_URI"
ALEMBIC = ("--tool", "command", "--", "alembic", "upgrade", "head")
on_postgresql = pytest.mark.parametrize("project", ["postgresql"], indirect=True)


@pytest.fixture
def target(project, monkeypatch):
    monkeypatch.setenv("PATH", f"{migration_tools.python_tools()}{os.pathsep}{os.environ['PATH']}")
    shutil.rmtree(project.root / "prisma")
    (project.root / "db/versions").mkdir(parents=True)
    (project.root / "db/versions/a.py").write_text(MIGRATION)
    (project.root / "alembic.ini").write_text("[alembic]\nscript_location = db\n")
    take_url_from(project, f"os.environ[{VARIABLE!r}]")
    project.sql(CREATE)
    project.sql("INSERT INTO guest VALUES (1, NULL)")
    return project


@pytest.fixture
def other(target, request, tmp_path_factory):
    root = tmp_path_factory.mktemp("other")
    url = f"file:{root / 'other.db'}"
    if target.engine == "postgresql":
        server = request.getfixturevalue("server")
        server.sql(f"CREATE DATABASE {root.name} OWNER app")
        url = server.url(root.name, "app")
    project = Project(root, target.engine, url)
    project.sql(CREATE)
    project.sql("INSERT INTO guest VALUES (1, 'keep')")
    return project


def take_url_from(project, expression):
    (project.root / "db/env.py").write_text(ENV_PY.format(url=expression))


def tool_url(project):
    return project.url.replace("file:", "sqlite:///").replace("postgresql:", "postgresql+psycopg:")


def assert_only_target_changed(target, other):
    assert other.sql("SELECT * FROM guest") == [(1, "keep")]
    assert target.sql("SELECT * FROM guest") == [(1,)]


@pytest.mark.parametrize(
    ("source", "options"),
    [(".env", ["--store", "store"]), (".env.local", ["--no-backup"]), ("exported", ["--no-backup"])],
)
def test_the_tools_variable_is_redirected_although_another_names_the_target(
    target, other, source, options, monkeypatch
):
    for name, value in {VARIABLE: tool_url(other), "STAGING_URL": tool_url(target)}.items():
        if source == "exported":
            monkeypatch.setenv(name, value)
        else:
            with (target.root / source).open("a") as file:
                file.write(f"{name}={value}\n")
    deploy(target, *options, *ALEMBIC)
    assert_only_target_changed(target, other)
    deploy(target, *options, *ALEMBIC)  # Nothing is pending.


def test_an_argument_is_redirected_as_in_the_rehearsal(target, other):
    (target.root / ".env").write_text(f"DATABASE_URL={tool_url(other)}\n")
    take_url_from(target, "context.get_x_argument(as_dictionary=True)['url']")
    command = ("alembic", "-x", f"url={tool_url(other)}", "upgrade", "head")
    deploy(target, "--store", "store", "--tool", "command", "--", *command)
    assert_only_target_changed(target, other)


@on_postgresql
def test_an_exported_service_does_not_lead_elsewhere(target, other, monkeypatch):
    (target.root / "services").write_text(f"[other]\ndbname={other.root.name}\n")
    monkeypatch.setenv("PGSERVICEFILE", str(target.root / "services"))
    monkeypatch.setenv("PGSERVICE", "other")
    take_url_from(target, "'postgresql+psycopg://'")
    deploy(target, "--no-backup", *ALEMBIC)
    assert_only_target_changed(target, other)


@on_postgresql
def test_another_address_of_the_target_keeps_its_role(target):
    direct = "postgresql+psycopg://postgres@/{dbname}?host={host}/.".format_map(parse_url(target.url).settings)
    (target.root / ".env").write_text(f"DATABASE_URL={target.url}\n{VARIABLE}={direct}\n")
    deploy(target, "--no-backup", *ALEMBIC)
    assert target.sql("SELECT tableowner FROM pg_tables WHERE tablename = 'alembic_version'") == [("postgres",)]


@on_postgresql
def test_a_database_of_the_same_name_on_another_server_is_left_alone(target, short_folder, tmp_path_factory):
    name = parse_url(target.url).settings["dbname"]
    server = Postgres(short_folder / "production")
    try:
        server.create().sql(f"CREATE DATABASE {name}")
        other = Project(tmp_path_factory.mktemp("other"), "postgresql", server.url(name, "postgres"))
        other.sql("CREATE TABLE guest AS SELECT 1 AS id, 'keep' AS note")
        (target.root / ".env").write_text(f"DATABASE_URL={target.url}\nSHOP_DSN={tool_url(other)}\n")
        take_url_from(target, "os.environ['SHOP_DSN']")
        deploy(target, "--store", "store", *ALEMBIC)
        assert_only_target_changed(target, other)
    finally:
        server.stop()


def test_a_command_that_changes_only_the_copy_fails_the_deploy(target, other, monkeypatch):
    monkeypatch.setenv(VARIABLE, tool_url(target))
    given = f"os.environ[{VARIABLE!r}]"
    take_url_from(target, f"{tool_url(other)!r} if {given} == {tool_url(target)!r} else {given}")
    assert deploy(target, "--store", "store", *ALEMBIC, reason="TargetNotReached")["applied"] == []


@on_postgresql
def test_a_command_that_never_connects_fails_without_a_rehearsal(target, other):
    take_url_from(target, repr(tool_url(other)))
    deploy(target, "--no-backup", *ALEMBIC, reason="TargetNotReached")


SCRIPT = """
import os, sys, sqlalchemy

for line in open(".env"):
    os.environ.setdefault(*line.strip().split("=", 1))
for database, statement in zip(sys.argv[1::2], sys.argv[2::2]):
    url = os.environ.get(database, database).replace("file:", "sqlite:///")
    with sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:")).begin() as connection:
        connection.exec_driver_sql(statement)
"""
DROP = "ALTER TABLE guest DROP COLUMN note"


def full_url(project):
    """Without a port of its own, libpq would take that of the copy from PGPORT."""
    return tool_url(project) + ("&port=5432" if project.engine == "postgresql" else "")


def script(project, dotenv, *steps):
    """Return the options for a tool that Matriarch does not know. A step is a variable or a URL, and then its SQL."""
    (project.root / "tool.py").write_text(SCRIPT)
    (project.root / ".env").write_text(dotenv)
    return ("--yes", "--tool", "command", "--", "python", "tool.py", *steps)


@pytest.mark.parametrize("source", [".env", "exported", "argument"])
def test_a_rehearsal_spares_the_applications_database_under_a_name_of_its_own(target, other, source, monkeypatch):
    dotenv = f"STAGING_URL={tool_url(target)}\n"
    if source == ".env":
        dotenv += f"MYAPP_URL={full_url(other)}\n"
    elif source == "exported":
        monkeypatch.setenv("MYAPP_URL", full_url(other))
    command = script(target, dotenv, full_url(other) if source == "argument" else "MYAPP_URL", DROP)

    report = deploy(target, "--store", "store", *command, reason="CopyNotReached")
    assert other.sql("SELECT * FROM guest") == [(1, "keep")]
    assert ("argument 2" if source == "argument" else "MYAPP_URL") in report["error"]["message"]
    check(target, "--url", target.url, *command, reason="CopyNotReached")
    assert other.sql("SELECT * FROM guest") == [(1, "keep")]


def test_a_variable_that_is_declared_as_the_applications_gets_the_target(target, other, monkeypatch):
    monkeypatch.setenv("DATABASE_FROM", ".env:MYAPP_URL")
    deploy(target, "--store", "store", *script(target, f"MYAPP_URL={full_url(other)}\n", "MYAPP_URL", DROP))
    assert_only_target_changed(target, other)


@pytest.mark.parametrize("reads_first", [False, True])
def test_a_script_may_read_a_second_database(target, other, reads_first):
    read = ("LEGACY_URL", "SELECT note FROM guest")
    steps = (*read, "DATABASE_URL", DROP) if reads_first else ("DATABASE_URL", DROP, *read)
    deploy(target, "--store", "store", *script(target, f"LEGACY_URL={full_url(other)}\n", *steps))
    assert_only_target_changed(target, other)


def test_a_script_that_writes_to_a_second_database_runs_only_without_a_rehearsal(target, other):
    steps = ("DATABASE_URL", DROP, "LEGACY_URL", "UPDATE guest SET id = id * 100")
    command = script(target, f"LEGACY_URL={full_url(other)}\n", *steps)
    report = deploy(target, "--store", "store", *command, reason="RehearsalFailed")
    assert "LEGACY_URL" in report["error"]["message"]
    assert other.sql("SELECT id FROM guest") == [(1,)]
    deploy(target, "--store", "store", "--no-rehearse", *command)
    assert other.sql("SELECT id FROM guest") == [(100,)]


def shell(project, code):
    (project.root / "migrate.sh").write_text(f"set -e\n{code}\n")
    return ("--url", project.url, "--yes", "--no-backup", "--tool", "command", "--", "sh", "migrate.sh")


PIECES = 'PGPASSWORD=${0}_PASSWORD psql -h "${0}_HOST" -p "${0}_PORT" -U "${0}_USER" "${0}_NAME"'


@on_postgresql
@pytest.mark.parametrize(
    ("variables", "psql"),
    [
        ({"OLD": "host={host} port=5432 dbname={dbname} user=app"}, 'psql "$OLD"'),
        ({"OLD": "postgres://app@/{dbname}?host={host}&port=5432"}, 'psql "$OLD"'),
        ({"OPTIONS": "-X -d postgres://app@/{dbname}?host={host}&port=5432"}, "psql $OPTIONS"),
        ({"OLD_DB_HOST": "{host}", "OLD_DB_NAME": "{dbname}", "OLD_DB_USER": "app"}, PIECES.format("OLD_DB")),
        ({"OLD_HOST": "{host}", "OLD_NAME": "{dbname}", "OLD_USER": "app"}, PIECES.format("OLD")),
    ],
)
def test_a_check_finds_a_second_database_in_any_spelling(target, other, variables, psql, monkeypatch):
    for name, value in variables.items():
        monkeypatch.setenv(name, value.format_map(parse_url(other.url).settings))
    move = f"psql -c 'SELECT 1'; {psql} -c 'BEGIN READ WRITE; TRUNCATE guest; COMMIT'"
    report = check(target, *shell(target, move), reason="RehearsalFailed")
    assert any(name in report["error"]["message"] for name in variables)
    assert other.sql("SELECT * FROM guest") == [(1, "keep")]


@on_postgresql
def test_a_server_is_needed_only_if_the_command_uses_it(target, tmp_path, monkeypatch):
    monkeypatch.setenv("SHADOW_DATABASE_URL", f"postgresql://app@/shadow?host={tmp_path}")
    monkeypatch.setenv("REDIS_URL", "redis://cache/0")
    check(target, *shell(target, 'test "$REDIS_URL" = redis://cache/0; psql -c "SELECT 1"'))
    report = check(target, *shell(target, 'psql "$SHADOW_DATABASE_URL" -c "SELECT 1"'), reason="RehearsalFailed")
    assert "SHADOW_DATABASE_URL" in report["error"]["message"]


@pytest.mark.parametrize("project", ["sqlite"], indirect=True)
@pytest.mark.parametrize(("sql", "reason"), [("PRAGMA journal_mode = WAL", None), (DROP, "RehearsalFailed")])
def test_a_file_is_recognised_by_its_content(target, other, sql, reason, monkeypatch):
    shutil.copy(other.root / "other.db", target.root / "archive.data")
    monkeypatch.setenv("ARCHIVE", "archive.data")
    monkeypatch.setenv("CACHE_DATABASE_PATH", "cache.db")
    run = "python -c 'import sqlite3, sys; sqlite3.connect(sys.argv[1], uri=True).execute(sys.argv[2])'"
    code = f'{run} $DATABASE_URL "VACUUM"; {run} $CACHE_DATABASE_PATH "{CREATE}"; {run} $ARCHIVE "{sql}"'
    check(target, *shell(target, code), reason=reason)
    assert (target.root / "archive.data").read_bytes() == (other.root / "other.db").read_bytes()
    assert not (target.root / "cache.db").exists()


@on_postgresql
def test_a_script_that_sources_its_dotenv_file_gets_the_copies(target, other):
    dotenv = f"export DATABASE_URL='{target.url}'\nLEGACY_URL='{other.url}'\n"
    (target.root / ".env").write_text(dotenv)
    code = '. ./.env; psql "$DATABASE_URL" -c "TRUNCATE guest"; psql "$LEGACY_URL" -c "TRUNCATE guest"'
    check(target, *shell(target, code), reason="RehearsalFailed")
    assert (target.sql("SELECT id FROM guest"), other.sql("SELECT id FROM guest")) == ([(1,)], [(1,)])
    assert (target.root / ".env").read_text() == dotenv
