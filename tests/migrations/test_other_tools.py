"""`--tool command` with real Alembic, Django and Prisma 8, in projects as their own commands create them."""

from __future__ import annotations

import os
import re
import shutil
import sys

import pytest

from dev import migration_tools
from dev.host import run
from matriarch.migrations.comparison.scratch import Scratch
from tests.migrations.checks import check, deploy, matriarch

pytestmark = pytest.mark.timeout(600)

GUESTS = "INSERT INTO guest (id, mail, note) VALUES (1, 'ada@example.org', 'x'), (2, 'b', 'y')"
LOSS = "DestructiveMigration"


@pytest.fixture
def app(project, monkeypatch):
    shutil.rmtree(project.root / "prisma")
    monkeypatch.setenv("PATH", f"{migration_tools.python_tools()}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.chdir(project.root)
    return project


def dropping_the_note_needs_an_allowance(app):
    report = check(app, "--url", app.url, reason=LOSS)
    assert [(loss["table"], loss["column"]) for loss in report["rehearsal"]["migrations"][0]["losses"]] == [
        ("guest", "note")
    ]
    assert app.sql("SELECT count(note) FROM guest") == [(2,)]
    report = deploy(app, "--store", "store", "--allow-destructive", "command:guest.note")
    assert (bool(report["backup"]), bool(report["rehearsal"]), len(report["applied"])) == (True, True, 1)
    assert app.sql("SELECT * FROM guest WHERE id = 2") == [(2, "b")]


def test_alembic_is_not_run_until_it_reads_the_copy(app):
    def add_migration(number, code):
        previous = f"r{number - 1}" if number > 1 else None
        header = f"from alembic import op\nrevision, down_revision = 'r{number}', {previous!r}"
        (app.root / f"db/versions/{number}.py").write_text(f"{header}\ndef upgrade():\n    {code}\n")

    run("alembic", "init", "db")
    ini = app.root / "alembic.ini"
    env = app.root / "db/env.py"
    url = app.url.replace("file:", "sqlite:///").replace("%", "%%")
    if app.engine == "postgresql":
        url += "&port=5432"
    ini.write_text(re.sub(r"(?m)^sqlalchemy.url = .*", f"sqlalchemy.url = {url}", ini.read_text()))
    add_migration(1, "op.execute('CREATE TABLE guest (id integer PRIMARY KEY, mail text UNIQUE, note text)')")
    run("alembic", "upgrade", "head")
    app.sql(GUESTS)
    add_migration(2, "with op.batch_alter_table('guest') as batch: batch.drop_column('note')")
    usual = env.read_text()
    command = ("--tool", "command", "--", "alembic", "upgrade", "head")
    deploy(app, "--store", "store", "--yes", *command, reason="CopyNotReached")
    # An application that connects on import opens the copy, although Alembic does not use it.
    connect = "sa.inspect(sa.create_engine(os.environ['DATABASE_URL'])).get_table_names()"
    env.write_text(f"import os, sqlalchemy as sa\n{connect}\n{usual}")
    check(app, "--store", "store", reason="CopyNotReached")
    assert app.sql("SELECT * FROM alembic_version") == [("r1",)]

    advised = 'import os; config.set_main_option("sqlalchemy.url", os.environ["DATABASE_URL"].replace("%", "%%"))'
    env.write_text(usual.replace("config = context.config", f"config = context.config\n{advised}"))
    dropping_the_note_needs_an_allowance(app)

    add_migration(3, "op.execute('ALTER TABLE guest ADD age integer')")
    add_migration(4, "with op.batch_alter_table('guest') as batch: batch.drop_column('age')")
    assert ["guest.age" in line for line in check(app, "--store", "store", reason=LOSS)["not_checked"]] == [True]


def test_django_works_with_settings_that_ignore_the_url(app):
    def add_migration(name, dependencies, operation):
        (app.root / f"shop/migrations/{name}.py").write_text(
            "from django.db import migrations as m, models as f\n"
            f"class Migration(m.Migration): dependencies, operations = {dependencies}, [{operation}]\n"
        )

    run("django-admin", "startproject", "shop", ".")
    settings = app.root / "shop/settings.py"
    settings.write_text(f"{settings.read_text()}\nINSTALLED_APPS += ['shop']\n")
    (app.root / "shop/migrations").mkdir()
    (app.root / "shop/migrations/__init__.py").touch()
    fields = "('id', f.AutoField(primary_key=True)), ('mail', f.TextField(unique=True)), ('note', f.TextField())"
    add_migration("first", [], f"m.CreateModel('Guest', [{fields}], dict(db_table='guest'))")
    deploy(app, "--no-backup")
    app.sql(GUESTS)
    rebuild = "m.AlterField('Guest', 'mail', f.TextField(unique=True, null=True)), m.RenameField('Guest', 'mail', 'to')"
    add_migration("second", [("shop", "first")], f"{rebuild}, m.RemoveField('Guest', 'note')")
    dropping_the_note_needs_an_allowance(app)
    assert not (app.root / "db.sqlite3").exists()

    explicit = ("--store", "store", "--tool", "command", "--", "python", "manage.py", "migrate", "shop", "--noinput")
    check(app, *explicit, reason="CopyNotReached")
    with settings.open("a") as file:
        file.write("import dj_database_url\nDATABASES = {'default': dj_database_url.config()}\n")
    add_migration("third", [("shop", "second")], "m.AddField('Guest', 'age', f.IntegerField(default=0))")
    add_migration("fourth", [("shop", "third")], "m.RemoveField('Guest', 'age')")
    assert ["guest.age" in line for line in check(app, *explicit, reason=LOSS)["not_checked"]] == [True]


def test_a_prisma_8_project_is_recognised(app, monkeypatch):
    def plan(name, fields, *options):
        header = "// use prisma-8\n"
        if app.engine == "postgresql":
            header += "capabilities {\n+postgres17\n+postgresDriver\n}"
        (app.root / "contract.prisma").write_text(f"{header}\nmodel guest {{\n id Int @id\n {fields}\n}}\n")
        run("node_modules/.bin/prisma", "contract", "emit")
        run("node_modules/.bin/prisma", "migration", "plan", "--name", name, *options)

    for name, value in migration_tools.install_prisma_8(app.root, app.engine).items():
        monkeypatch.setenv(name, value)
    (app.root / "prisma.config.ts").write_text(f"""
        import {{ definePrismaConfig }} from "@prisma/cli-engine";
        import {{ defineConfig }} from "@prisma/orm-{app.engine.removesuffix("ql")}/config";
        const db = {{ connection: process.env.DATABASE_URL }};
        export default definePrismaConfig({{ orm: defineConfig({{ contract: "./contract.prisma", db }}) }});
    """)
    plan("first", "mail String @unique\n note String")
    deploy(app, "--store", "store")
    app.sql(GUESTS)
    consent = ("--delete", "guest.note") if app.engine == "postgresql" else ()  # The release candidate does not ask.
    plan("second", "mail String @unique", "--from", next(app.root.glob("migrations/app/*first")).name, *consent)
    dropping_the_note_needs_an_allowance(app)


def test_a_command_that_does_not_load_env_gets_its_variables(sqlite, monkeypatch):
    monkeypatch.chdir(sqlite.root)
    sqlite.prepare("CREATE TABLE guest (id)")
    (sqlite.root / ".env").write_text("SHOP_TABLE=visit\n")
    connect = "import os, sqlite3; sqlite3.connect(os.environ['DATABASE_URL'], uri=True)"
    code = connect + ".execute('CREATE TABLE %s (id)' % os.environ['SHOP_TABLE'])"
    report = deploy(sqlite, "--yes", "--store", "store", "--tool", "command", "--", sys.executable, "-c", code)
    assert (bool(report["rehearsal"]), sqlite.sql("SELECT count(*) FROM visit")) == (True, [(0,)])


def test_another_command_needs_consent_and_is_guarded(sqlite, monkeypatch):
    def command(sql):
        code = f"import os, sqlite3; sqlite3.connect(os.environ['DATABASE_URL'], uri=True).executescript({sql!r})"
        return ("--store", "store", "--tool", "command", "--", sys.executable, "-c", code)

    tables_read = set()
    store = Scratch.store
    monkeypatch.setattr(
        Scratch, "store", lambda self, reader, table: tables_read.add(table.label) or store(self, reader, table)
    )
    sqlite.prepare(f"CREATE TABLE guest (id, mail, note); {GUESTS}; CREATE TABLE other AS SELECT 1 AS n")
    erase = command("UPDATE guest SET note = NULL")
    matriarch(sqlite, "migrate", "deploy", "--url", sqlite.url, *erase, expect=2)
    deploy(sqlite, "--yes", *erase, reason=LOSS)
    assert (tables_read, sqlite.sql("SELECT count(note) FROM guest")) == ({"guest"}, [(2,)])

    failing = command("SELECT json_extract('{}', mail) FROM guest")
    assert "ada@" not in matriarch(sqlite, "migrate", "check", "--yes", "-o", "json", *failing, expect=1).output
    deploy(sqlite, "--no-rehearse", *failing, reason="CommandFailed")
    options = ("--yes", "--store", "store", "--statement-timeout", "1", "--tool", "command", "--")
    check(sqlite, *options, "true", reason="CopyNotReached")
    check(sqlite, *options, "sleep", "60", reason="StatementTimeout")
    check(sqlite, *options, "./missing", reason="BadSpec")
