"""Which database and migrations `init` finds in the usual layouts, and how later commands follow that setting."""

import os
import shutil
import sys
from pathlib import Path

import pytest
import typer

from dev.host import run as run_program
from matriarch.cli.project.choice import choose_database
from matriarch.cli.standalone.migration_project import choose_command, choose_files
from matriarch.common.database_variables import find_settings
from matriarch.migrations.database import Timeouts
from matriarch.migrations.project_tool import detect_tool
from matriarch.settings.env_file import read_variables
from matriarch.settings.project import Project
from matriarch.settings.sources import reference
from tests.sqlite.support import NOTES, execute
from tests.unit.cli.project.support import json_output, run

SQLITE = None  # as a file's content
SHOP = "postgresql://app:0123@localhost:5433/shop"
PIECES = "DB_HOST=localhost\nDB_PORT=5433\nDB_NAME=shop\nDB_USER=app\nDB_PASSWORD=0123\n"
WITHOUT_NAME = "POSTGRES_HOST=localhost\nPOSTGRES_PORT=5433\nPOSTGRES_USER=app\nPOSTGRES_PASSWORD=0123\n"
UNPUBLISHED = """
services:
  metrics:
    image: acme/postgres-exporter
    ports: ["9187:9187"]
  db:
    image: postgres:17
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD: 0123
      POSTGRES_DB: ${POSTGRES_DB:-shop}
"""
COMPOSE = UNPUBLISHED + "    ports: [5433:5432]\n"
OVERRIDE = "services: {db: {ports: !override [{published: 5433, target: 5432}]}}"
RAILS = """
shared: &shared
  adapter: postgresql
  host: localhost
  port: <%= ENV.fetch("SHOP_PORT") { 5433 } %>
  username: <%= ENV["SHOP_USER"] || "app" %>
  password: <%= ENV["SHOP_PASSWORD"] %>
development:
  cache: {<<: *shared, database: shop_cache}
  primary: {<<: *shared, database: shop}
production: {<<: *shared, database: shop_live}
"""
ECTO = """
config :shop, Shop.Repo,
  # database: "earlier",
  username: "app", # the owner
  password: System.get_env("SHOP_PASSWORD", "0123"),
  hostname: "localhost",
  port: 5433,
  database: "shop"

config :shop, Shop.Endpoint, port: 4000
"""


@pytest.fixture(autouse=True)
def empty_project(database, monkeypatch):
    shutil.rmtree("prisma")
    Path(".env").unlink()
    Path(".git").mkdir()
    for setting in find_settings(os.environ):
        monkeypatch.delenv(setting.variable)
    monkeypatch.setattr(reference, "is_known_host", lambda name: False)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        if text is SQLITE:
            execute(Path(name), NOTES)
        else:
            Path(name).write_text(text)


def choose():
    return choose_database(Path.cwd(), detect_tool(Path.cwd()))


def current_file():
    return Path(Project.find().database(None).address).name


@pytest.mark.parametrize(
    ("files", "source"),
    [
        ({".env": f"STORAGE={SHOP}\nTEST_URL={SHOP}2", ".env.example": f"STORAGE={SHOP}3"}, ".env:STORAGE"),
        ({".env": f"PG_URL=postgres://pooler/shop\nPG_URL_NON_POOLING={SHOP}"}, ".env:PG_URL_NON_POOLING"),
        ({"apps/api/.env": PIECES, "compose.yaml": COMPOSE}, "apps/api/.env:DB_NAME"),
        ({".env": PIECES + "DB_PASSWORD=other", ".env.local": "DB_PASSWORD=0123"}, ".env.local:DB_NAME"),
        ({"compose.yaml": COMPOSE, ".env": "POSTGRES_DB=shop"}, "compose.yaml:db"),
        ({"compose.yaml": UNPUBLISHED, "compose.override.yaml": OVERRIDE}, "compose.yaml:db"),
        ({"compose.yaml": COMPOSE, "app.env": "DSN=postgresql://app:0123@db:5432/shop"}, "app.env:DSN"),
        ({"compose.yaml": "services: [", ".env": PIECES, "cities.db": SQLITE}, ".env:DB_NAME"),
        ({"config/database.yml": RAILS, ".env": "SHOP_PASSWORD=0123"}, "config/database.yml:development"),
        ({"compose.yaml": COMPOSE + "    container_name: pg", ".env": "DSN=postgresql://app:0123@pg/shop"}, ".env:DSN"),
        ({"compose.yaml": COMPOSE, ".env": WITHOUT_NAME}, "compose.yaml:db"),
        ({"config/dev.exs": ECTO}, "config/dev.exs:Shop.Repo"),
        ({"api/alembic.ini": f"[alembic]\nsqlalchemy.url = {SHOP}"}, "api/alembic.ini"),
    ],
)
def test_a_server_is_found_and_its_setting_can_be_followed(files, source):
    write(files)
    assert str(choose().reference) == source
    write({"matriarch.env": f"DATABASE_FROM={source}"})
    assert Project.find().database(None).url == SHOP


@pytest.mark.parametrize(
    "files",
    [
        {"instance/test.db": SQLITE, "node_modules/x/a.db": SQLITE, "notes.db": "x" * 512},
        {".env": "SQLALCHEMY_DATABASE_URI=sqlite:///app.db", "other.db": SQLITE},
        {".env": "DATABASE_URL=instance/app.db", "other.db": SQLITE},
        {".env": 'DATABASE_URL="sqlite:///%kernel.project_dir%/instance/app.db"', "other.db": SQLITE},
        {
            ".env": "DATABASE_URL=sqlite:///%kernel.project_dir%/instance/%kernel.environment%.db",
            "instance/test.db": SQLITE,
        },
    ],
)
def test_a_sqlite_file_is_found(files):
    write({"instance/app.db": SQLITE, **files})
    assert choose().url == f"file:{Path.cwd()}/instance/app.db"


def test_a_database_without_a_name_is_named_after_its_user():
    write({".env": WITHOUT_NAME})
    assert choose().is_guess
    write({"matriarch.env": f"DATABASE_FROM={choose().reference}"})
    assert Project.find().database(None).url == "postgresql://app:0123@localhost:5433/app"


def test_later_commands_find_the_file_behind_a_placeholder():
    write({"var/app.db": SQLITE, ".env": 'DATABASE_URL="sqlite:///%kernel.project_dir%/var/app.db"'})
    run("init")
    run("backup")
    assert len(json_output("backups")["backups"]) == 2


def test_a_tool_gets_the_rest_of_env_but_no_setting_of_libpq_or_of_backups():
    unsafe = "PGPASSWORD=a\nBACKUP_S3_SECRET_KEY=b\nMODE=a\n"
    write({".env": f"DB_TYPE=postgres\nFEATURE=on\n{unsafe}", ".env.local": "MODE=b", "alembic.ini": ""})
    command = choose_command(SHOP, None, None, (), Timeouts())
    assert command.settings.passed_on == {"DB_TYPE": "postgres", "FEATURE": "on"}


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_a_committed_sqlite_file_comes_last():
    write({"cities": SQLITE, "live": SQLITE})
    run_program("git", "init")
    run_program("git", "add", "cities")
    assert choose().url.endswith("/live")


@pytest.mark.parametrize(
    "files",
    [
        {"a.db": SQLITE, "b.db": SQLITE},
        {"test.db": SQLITE},
        {"a.db": SQLITE, ".env": "DB_CONNECTION=mysql"},
        {"a.db": SQLITE, ".env": "DATABASE_URL=mysql://app:0123@localhost/shop"},
        {"a.db": SQLITE, ".env": "DB_PATH=missing.db"},
        {"a.db": SQLITE, ".env": PIECES + "DB_HOST=$(hostname)"},
        {".env": f"PG_URL={SHOP}", ".env.production": f"PG_URL={SHOP}2"},
        {"config/dev.exs": ECTO.replace('"localhost"', "find_host()")},
        {"compose.yaml": UNPUBLISHED},
    ],
)
def test_an_unclear_choice_is_refused_without_a_terminal(files):
    write(files)
    assert ":0123" not in run("init", "--yes", code=2).stderr
    assert not Path("matriarch.env").exists()


@pytest.fixture
def two_databases():
    write({".env": "DATABASE_URL=file:shared.db", ".env.local": "DATABASE_URL=file:mine.db"})
    write({"shared.db": SQLITE, "mine.db": SQLITE})


def test_a_terminal_is_asked_until_it_chooses(two_databases, monkeypatch):
    answers = iter(["7", "2"])
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(typer, "prompt", lambda *_, **__: next(answers))
    assert choose().origin == ".env.local:DATABASE_URL"


def test_a_script_gets_the_database_of_env_and_a_warning(two_databases):
    assert "mine.db" in run("init").stderr
    assert current_file() == "shared.db"
    assert "mine.db" in run("backup").stderr


def test_settings_of_an_older_init_keep_their_database(two_databases):
    write({"matriarch.env": "BACKUP_KEY_FILE=.matriarch/backup.key"})
    assert current_file() == "shared.db"


def test_the_chosen_setting_is_followed_and_never_replaced_by_another(two_databases):
    write({".env.local": "DATABASE_URL=file:mine.db\nBACKUP_STORE=store"})
    run("init", "--from", ".env.local:DATABASE_URL")
    assert len(json_output("backups", "--store", "store")["backups"]) == 1
    write({".env.local": "DATABASE_URL=file:moved.db"})
    assert current_file() == "moved.db"
    Path(".env.local").unlink()
    assert Project.find().database(None) is None


def test_an_exported_url_that_a_file_has_too_is_not_copied(monkeypatch):
    write({".envrc": f"export DATABASE_URL={SHOP}"})
    monkeypatch.setenv("DATABASE_URL", SHOP)
    assert str(choose().reference) == ".envrc:DATABASE_URL"


def test_a_tool_in_a_subfolder_shares_the_settings_of_the_root(monkeypatch):
    write({".env": PIECES, "backend/alembic.ini": "", "examples/blog/manage.py": ""})
    assert choose_command(SHOP, None, None, (), Timeouts()).folder == Path.cwd() / "backend"
    monkeypatch.chdir("backend")
    assert choose().origin == "../.env:DB_NAME"


def test_sql_files_in_a_subfolder_are_used_unless_there_are_several_sets():
    write({"lib/db/migrations/1_a.sql": ""})
    assert choose_files(SHOP, None, None, ()).directory == Path("lib/db/migrations")
    write({"billing/migrations/1_a.sql": ""})
    with pytest.raises(SystemExit):
        choose_files(SHOP, None, None, ())


@pytest.mark.parametrize(("marker", "code"), [("src/manage.py", 2), ("knexfile.js", 2), ("main.go", 1)])
def test_other_projects_are_not_asked_for_the_folder_of_another_tool(marker, code):
    write({marker: "", "app.db": SQLITE, ".env": "DATABASE_URL=file:app.db"})
    assert "prisma" not in run("migrate", "status", code=code).output
    assert "prisma" not in run("doctor").output


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("$USER:$PW@h/$NAME", "ann:secret@h/shop"),
        ("${UNSET:-a}$USER:$DB_PASSWORD@h/$UNSET", "aann:exported@h/$UNSET"),
        ("app:pa$NAME@h/$NAME", "app:pa$NAME@h/shop"),
        ("app:$USER@h/db", "app:$USER@h/db"),
        ("app:$$PW@h/db", "app:$$PW@h/db"),
        ("h/db?password=a$PW", "h/db?password=a$PW"),
    ],
)
def test_names_in_a_url_are_expanded_and_a_literal_password_is_kept(written, expected):
    content = f"NAME=shop\nPW=secret\nURL=postgres://{written}".encode()
    *_, url = read_variables([(".env", content)], {"USER": "ann", "DB_PASSWORD": "exported"})
    assert url.value == f"postgres://{expected}"
