"""A check leaves the real database alone, wherever real drizzle-kit, Knex and Alembic find its address."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil

import pytest

from dev import migration_tools
from dev.applications.packages import npm_packages
from dev.applications.urls import sqlite_file, with_host
from dev.host import run
from dev.migration_tools import prisma
from matriarch.backup.postgresql import installed_tools
from matriarch.sql.url import parse_url
from tests.migrations.checks import check, deploy, matriarch

pytestmark = pytest.mark.timeout(600)

CREATE = "CREATE TABLE guest (id integer PRIMARY KEY, note text)"
FILL = "INSERT INTO guest VALUES (1, 'keep')"
DROP = "ALTER TABLE guest DROP COLUMN note"
LOSS = "DestructiveMigration"
COMMAND = ("--tool", "command", "--")
DRIZZLE = ("--yes", "--scratch", "scratch", *COMMAND, "drizzle-kit", "migrate")


@pytest.fixture
def app(project, monkeypatch):
    shutil.rmtree(project.root / "prisma")
    (project.root / "node_modules").symlink_to(npm_packages().modules)
    monkeypatch.setenv("PATH", f"{migration_tools.python_tools()}{os.pathsep}{npm_packages().search_path}")
    monkeypatch.chdir(project.root)
    return project


@pytest.fixture
def without_namespaces(app, monkeypatch):
    """As in a container, which may not create a mount namespace."""
    refusing = app.root / "bin/unshare"
    refusing.parent.mkdir()
    refusing.symlink_to(shutil.which("false"))
    monkeypatch.setenv("PATH", str(refusing.parent), prepend=os.pathsep)


def node_url(app):
    """Without a port of its own, node-postgres would take that of the copy from PGPORT."""
    return app.url if sqlite_file(app.url) else f"{with_host(app.url)}&port=5432"


def is_intact(app):
    return app.sql("SELECT * FROM guest") == [(1, "keep")]


def prepare_drizzle(app, url="process.env.SHOP_URL", preamble=""):
    """Apply one migration with drizzle-kit, and add one that drops a column."""
    entries = []

    def add_migration(tag, sql):
        entries.append({"idx": len(entries), "when": 1767225600000 + 5000 * len(entries), "tag": tag})
        (app.root / f"drizzle/{tag}.sql").write_text(sql)
        (app.root / "drizzle/meta/_journal.json").write_text(json.dumps({"dialect": app.engine, "entries": entries}))

    (app.root / "drizzle/meta").mkdir(parents=True)
    (app.root / ".env").write_text(f"SHOP_URL={node_url(app)}\n")
    config = f"{{ dialect: '{app.engine}', out: 'drizzle', dbCredentials: {{ url: {url} }} }}"
    (app.root / "drizzle.config.ts").write_text(f"{preamble}\nexport default {config};")
    add_migration("0000_guest", CREATE)
    run("drizzle-kit", "migrate")
    app.sql(FILL)
    add_migration("0001_drop", DROP)


def follow_restore_advice(app, output):
    (advice,) = re.findall(r"`matriarch (restore .*?)`", output)
    matriarch(app, *(app.url if word == "URL" else word for word in shlex.split(advice)), "--yes")


def test_drizzle_kit_gets_the_copy_in_a_variable_of_the_dotenv_file(app):
    prepare_drizzle(app)
    check(app, "--url", app.url, *DRIZZLE, reason=LOSS)
    check(app, "--empty", app.engine, "--no-backup", *DRIZZLE)
    assert is_intact(app)
    assert not list((app.root / "scratch").iterdir())


def test_drizzles_files_are_checked_and_drizzle_kit_still_deploys_them(app):
    prepare_drizzle(app)
    assert check(app, "--url", app.url, reason=LOSS)["pending"] == ["0001_drop"]
    assert "Drizzle" in check(app, "--url", app.url, "--allow-destructive", "0001_drop")["adopted_from"]
    assert is_intact(app)
    deploy(app, "--no-backup", reason="NotBaselined")
    run("drizzle-kit", "migrate")
    assert check(app, "--url", app.url)["pending"] == []


def test_a_literal_url_is_undone_from_the_projects_store(app):
    prepare_drizzle(app, url=json.dumps(node_url(app)))
    app.sql("UPDATE guest SET note = 'older'")
    matriarch(app, "init", "--yes", "--url", app.url)
    app.sql("UPDATE guest SET note = 'keep'")

    result = matriarch(app, "migrate", "check", *DRIZZLE, expect=1)

    assert not is_intact(app)
    assert not list((app.root / "scratch").iterdir())
    follow_restore_advice(app, result.stderr)
    assert is_intact(app)
    matriarch(app, "backup")


def test_dotenvs_override_gets_the_copy(app):
    prepare_drizzle(app, preamble="require('dotenv').config({ override: true });")
    check(app, "--url", app.url, *DRIZZLE, reason=LOSS)
    assert is_intact(app)


def test_dotenvs_override_is_undone_without_a_project(app, without_namespaces):
    prepare_drizzle(app, preamble="require('dotenv').config({ override: true });")

    result = matriarch(app, "migrate", "check", "--empty", app.engine, "-o", "json", *DRIZZLE, expect=1)

    assert json.loads(result.stdout)["error"]["reason"] == "CopyNotReached"
    follow_restore_advice(app, result.stderr)
    assert is_intact(app)


def test_knex_gets_the_copy_in_pieces_and_is_stopped_if_it_overrides_them(app, without_namespaces):
    def add_migration(name, sql):
        code = f"exports.up = knex => knex.raw({sql!r}); exports.down = async () => {{}};"
        (app.root / f"migrations/{name}.js").write_text(code)

    if app.engine == "sqlite":
        variables = "DB_FILENAME=./dev.db"
        config = "client: 'better-sqlite3', useNullAsDefault: true, connection: { filename: env.DB_FILENAME }"
    else:
        variables = "DB_HOST={host}\nDB_NAME={dbname}\nDB_USER={user}".format_map(parse_url(app.url).settings)
        config = """client: 'pg', connection: {
            host: env.DB_HOST, port: env.DB_PORT, database: env.DB_NAME, user: env.DB_USER, password: env.DB_PASSWORD
        }"""
    (app.root / ".env.local").write_text(variables)
    knexfile = app.root / "knexfile.js"
    knexfile.write_text(f"""
        require('dotenv').config({{ path: '.env.local', override: false }});
        const env = process.env;
        module.exports = {{ {config} }};
    """)
    (app.root / "migrations").mkdir()
    add_migration("1_guest", CREATE)
    run("knex", "migrate:latest")
    app.sql(FILL)
    add_migration("2_drop", DROP)
    command = (*COMMAND, "knex", "migrate:latest")

    deploy(app, "--store", "store", *command, reason=LOSS)
    check(app, "--store", "store", *command, reason=LOSS)
    knexfile.write_text(knexfile.read_text().replace("override: false", "override: true"))
    check(app, "--url", app.url, *command, reason="CopyNotReached")
    assert is_intact(app)


def test_alembic_gets_the_copy_in_an_exported_variable_with_another_spelling(app, monkeypatch):
    def add_migration(revision, previous, sql):
        header = f"from alembic import op\nrevision = {revision!r}\ndown_revision = {previous!r}"
        (app.root / f"db/versions/{revision}.py").write_text(f"{header}\ndef upgrade():\n    op.execute({sql!r})\n")

    url = "sqlite:///dev.db" if sqlite_file(app.url) else app.url.replace("postgresql:", "postgresql+psycopg:")
    monkeypatch.setenv("SHOP_DSN", url)
    run("alembic", "init", "db")
    env = app.root / "db/env.py"
    setting = 'import os; config.set_main_option("sqlalchemy.url", os.environ["SHOP_DSN"].replace("%", "%%"))'
    env.write_text(env.read_text().replace("config = context.config", f"config = context.config\n{setting}"))
    add_migration("first", None, CREATE)
    run("alembic", "upgrade", "head")
    app.sql(FILL)
    add_migration("second", "first", DROP)

    check(app, "--url", app.url, reason=LOSS)
    assert is_intact(app)


def test_a_database_out_of_reach_does_not_stop_the_check(postgresql, tmp_path):
    postgresql.prepare(f"{CREATE}; {FILL}")
    matriarch(postgresql, "backup", "--url", postgresql.url, "--store", "store")
    unreachable = f"postgresql://app@/shop?host={tmp_path}"
    check(postgresql, "--store", "store", "--url", unreachable, "--yes", *COMMAND, "psql", "-c", DROP, reason=LOSS)


def test_another_tools_dirty_history_fails_the_check(sqlite):
    sqlite.sql(f"{CREATE}; CREATE TABLE schema_migrations AS SELECT 1 AS version, 1 AS dirty")
    (sqlite.root / "db").mkdir()
    (sqlite.root / "db/1_guest.up.sql").write_text(CREATE)
    check(sqlite, "--url", sqlite.url, "--tool", "sql", "--migrations", "db", reason="UnresolvedMigration")


def test_a_missing_server_is_reported_before_the_backup(postgresql, monkeypatch):
    postgresql.prepare(CREATE, DROP)
    monkeypatch.setenv("PATH", str(postgresql.root))
    monkeypatch.setattr(installed_tools, "INSTALL_FOLDERS", ())
    monkeypatch.setattr(installed_tools, "system_names", lambda: ["debian"])
    for command in (["check"], ["deploy", "--store", "store"]):
        result = matriarch(postgresql, "migrate", *command, "--url", postgresql.url, expect=1)
        assert re.search(r"apt install postgresql-\d+`", result.stderr)
    assert not (postgresql.root / "store").exists()


def test_prismas_usual_settings_are_rehearsed(postgresql, server):
    cli = prisma.ensure()
    server.sql(f"CREATE DATABASE {postgresql.root.name} OWNER app")
    settings = {
        "DATABASE_URL": with_host(postgresql.url),
        "DIRECT_URL": with_host(postgresql.url),
        "SHADOW_DATABASE_URL": with_host(server.url(postgresql.root.name, "app")),
        "REDIS_URL": "redis://localhost/0",
    }
    (postgresql.root / ".env").write_text("".join(f'{name}="{value}"\n' for name, value in settings.items()))
    (postgresql.root / "prisma/schema.prisma").write_text("""datasource db {
        provider = "postgresql"
        url = env("DATABASE_URL")
        directUrl = env("DIRECT_URL")
        shadowDatabaseUrl = env("SHADOW_DATABASE_URL")
    }""")
    postgresql.prepare(f"{CREATE}; {FILL}", "UPDATE guest SET id = id * 100")
    variables = [f"{name}={value}" for name, value in cli.variables.items() if name != "PATH"]
    command = ("env", *variables, *cli.command, "migrate", "deploy")
    report = deploy(postgresql, "--store", "store", "--yes", *COMMAND, *command)
    assert (bool(report["rehearsal"]), postgresql.sql("SELECT id FROM guest")) == (True, [(100,)])
