"""`matriarch migrate check` on SQL files."""

from __future__ import annotations

import re
import socket
from dataclasses import replace

import pytest

from dev.host import PROJECT, run
from dev.servers import s3
from dev.toolchain import conda
from matriarch.migrations.comparison.scratch import Scratch
from tests.install.workflow_tools import ACTIONLINT
from tests.migrations.checks import check, deploy, matriarch

SECRET = "ada@example.org"
START = f"""
    CREATE TABLE guest (id integer PRIMARY KEY, mail text, note text); CREATE UNIQUE INDEX guest_mail ON guest (mail);
    INSERT INTO guest VALUES (1, '{SECRET}', 'x'), (2, 'b', 'x');
    CREATE TABLE visit (id integer PRIMARY KEY); INSERT INTO visit VALUES (1);
"""


@pytest.mark.core
def test_a_backup_shows_failures_and_losses_without_the_database(sqlite):
    sqlite.prepare(START)
    matriarch(sqlite, "backup", "--url", sqlite.url, "--store", "store")
    (sqlite.root / "dev.db").unlink()
    assert check(sqlite, "--store", "store")["pending"] == []
    exchange = """CREATE TABLE new (id integer PRIMARY KEY, note text, mail text); INSERT INTO new SELECT * FROM guest;
                  DROP TABLE guest; ALTER TABLE new RENAME TO guest"""
    for sql, allowed, reason in (
        ("ALTER TABLE guest ADD age integer", "2:none", None),
        ("CREATE UNIQUE INDEX one_note ON guest (note)", "2", "RehearsalFailed"),
        ("DROP INDEX guest_mail", "2:none", None),
        (exchange, "2:guest.guest_mail", "DestructiveMigration"),
        ("ALTER TABLE guest DROP note", "2:guest.note", None),
        ("ALTER TABLE guest DROP note; DELETE FROM visit", "2:guest.note", "DestructiveMigration"),
    ):
        sqlite.add("2", sql)
        check(sqlite, "--store", "store", "--allow-destructive", allowed, reason=reason)
    markdown = matriarch(sqlite, "migrate", "check", "--store", "store", "-o", "markdown", expect=1).stdout
    assert re.search(r"(?m)^\| 2 \|.*guest\.note", markdown)
    assert not (sqlite.root / "dev.db").exists()


def test_a_backup_from_before_the_last_deploy_states_its_limits(sqlite):
    sqlite.prepare(START, "ALTER TABLE guest ADD age integer; ALTER TABLE guest DROP note")
    options = ("--store", "store", "--allow-destructive", "2:guest.note")
    deploy(sqlite, *options)
    on_backup = check(sqlite, "--store", "store", reason="DestructiveMigration")
    assert "take a new backup" in on_backup["error"]["message"]
    assert on_backup["backup"] in on_backup["checked_on"]
    sqlite.add("3", "ALTER TABLE guest DROP age")
    assert ["guest.age" in line for line in check(sqlite, *options)["not_checked"]] == [True]
    assert check(sqlite, "--url", sqlite.url)["not_checked"] == []


def test_the_database_is_checked_unless_a_backup_is_named(project):
    project.prepare(START, "ALTER TABLE guest DROP note")
    both = ("--store", "store", "--url", project.url)
    backup = deploy(project, "--store", "store", "--allow-destructive", "2")["backup"]
    project.add("3", "ALTER TABLE guest ADD age integer")
    live = check(project, *both)
    assert (live["backup"], live["pending"], live["not_checked"]) == (None, ["3"], [])
    named = check(project, *both, "--backup", "latest", reason="DestructiveMigration")
    assert (named["backup"], named["pending"]) == (backup, ["2", "3"])


def test_a_projects_check_sees_a_rollback_that_no_backup_has(sqlite):
    sqlite.prepare(START, "ALTER TABLE guest DROP note")
    (sqlite.root / ".env").write_text(f"DATABASE_URL={sqlite.url}\n")
    matriarch(sqlite, "init", "--yes")
    before = (sqlite.root / "dev.db").read_bytes()
    deploy(sqlite, "--allow-destructive", "2")
    matriarch(sqlite, "backup")
    (sqlite.root / "dev.db").write_bytes(before)
    assert check(sqlite, reason="DestructiveMigration")["pending"] == ["2"]

    (sqlite.root / "dev.db").unlink()
    without_database = check(sqlite)
    assert without_database["backup"] in without_database["checked_on"]
    assert len(without_database["not_checked"]) == 1


def test_a_developers_database_does_not_replace_productions_backup(project, server):
    project.prepare(START, "ALTER TABLE guest DROP note")
    matriarch(project, "backup", "--url", project.url, "--store", "store")
    url = f"file:{project.root / 'laptop.db'}"
    if project.engine == "postgresql":
        url = server.url("laptop", "app")
        server.sql("CREATE DATABASE laptop OWNER app")
    replace(project, url=url).deploy()
    report = check(project, "--store", "store", "--url", url, reason="DestructiveMigration")
    assert (report["pending"], report["not_checked"]) == (["2"], [])


def test_a_login_that_cannot_copy_the_database_gets_the_backup(postgresql, server):
    postgresql.prepare(START, "SELECT 1")
    matriarch(postgresql, "backup", "--url", postgresql.url, "--store", "store")
    server.sql("CREATE ROLE visitor LOGIN")
    report = check(postgresql, "--store", "store", "--url", postgresql.url.replace("//app@", "//visitor@"))
    assert (bool(report["backup"]), report["pending"], len(report["not_checked"])) == (True, ["2"], 1)


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("DROP INDEX guest_mail; CREATE UNIQUE INDEX wider ON guest (mail, note)", None),
        ("DROP INDEX guest_mail; UPDATE guest SET mail = 'same'", "DestructiveMigration"),
        ("-- matriarch: allow-destructive guest.note\nALTER TABLE guest DROP note", None),
        ("-- matriarch: allow-destructive guest.note -- unused since v2\nALTER TABLE guest DROP note", None),
    ],
)
def test_a_check_and_a_deploy_agree(sqlite, sql, reason):
    sqlite.prepare(START, sql)
    check(sqlite, "--url", sqlite.url, reason=reason)
    deploy(sqlite, "--store", "store", reason=reason)


def test_a_url_is_copied_and_only_touched_tables_are_read(project, monkeypatch):
    read = set()
    store = Scratch.store
    monkeypatch.setattr(
        Scratch, "store", lambda self, reader, table: read.add(table.label) or store(self, reader, table)
    )
    project.prepare(START, "ALTER TABLE guest RENAME TO person", "DELETE FROM person WHERE id = 2")
    report = check(project, "--url", project.url, "--scratch", "scratch", reason="DestructiveMigration")
    renamed, deleted = report["rehearsal"]["migrations"]
    assert (renamed["losses"], [loss["rows"] for loss in deleted["losses"]]) == ([], [1])
    assert renamed["lock"]["mode"] in ("AccessExclusiveLock", "DatabaseWriteLock")
    assert read == {"guest", "person"}
    assert (project.plan().pending, list((project.root / "scratch").iterdir())) == (("2", "3"), [])


def test_only_show_errors_prints_a_row(project):
    failing = {"sqlite": "SELECT json_extract('{}', mail) FROM guest", "postgresql": "SELECT mail::int FROM guest"}
    project.prepare(START, failing[project.engine])
    matriarch(project, "backup", "--url", project.url, "--store", "store")
    arguments = ("migrate", "check", "--store", "store")
    assert SECRET not in matriarch(project, *arguments, "-o", "json", expect=1).output
    shown = matriarch(project, *arguments, "--show-errors", expect=1)
    assert (SECRET in shown.stdout, SECRET in shown.stderr) == (False, True)


def test_an_empty_database_fails_only_for_new_destructive_files(project):
    project.add("1", "CREATE TABLE guest (id integer, old text, note text)")
    project.add("2", "ALTER TABLE guest DROP old")
    project.add("3", "ALTER TABLE guest DROP note")
    new = ("--new", "prisma/migrations/3/migration.sql", "--new", "prisma/migrations/migration_lock.toml")
    assert check(project, *new, reason="DestructiveMigration")["pending"] == ["3"]
    assert check(project, *new, "--allow-destructive", "3:guest.note", "--empty", project.engine)["not_checked"]
    project.add("3", "ALTER TABLE guest DROP note; -- matriarch: allow-destructive guest.note")
    check(project, *new)
    check(project, "--new", "4", reason="BadSpec")


def test_a_copy_reaches_no_foreign_server(postgresql):
    project = postgresql.as_superuser()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        project.prepare(
            f"""{START} CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink;
            CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw
                OPTIONS (host '127.0.0.1', port '{port}', connect_timeout '2');
            CREATE USER MAPPING FOR postgres SERVER other; CREATE FOREIGN TABLE remote (id int) SERVER other""",
            f"""DO $$ BEGIN PERFORM dblink_exec('host=127.0.0.1 port={port}', 'SELECT 1');
                EXCEPTION WHEN connection_exception THEN END $$""",
            "DELETE FROM remote",
        )
        report = check(project, "--url", project.url, "--statement-timeout", "20", reason="RehearsalFailed")
        assert report["rehearsal"]["failure"]["migration"] == "3"
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


def test_the_rehearsal_of_a_deploy_reads_a_foreign_table_but_does_not_write_it(postgresql, server):
    project = postgresql.as_superuser()
    options = ("--store", "store", "--rehearse")
    ((name,),) = project.sql("SELECT current_database()")
    project.prepare(
        f"""{START} CREATE EXTENSION postgres_fdw;
        CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw
            OPTIONS (host '{server.folder}', dbname '{name}', updatable 'true');
        CREATE USER MAPPING FOR postgres SERVER other;
        CREATE FOREIGN TABLE remote (id int) SERVER other OPTIONS (table_name 'visit')""",
        "CREATE TABLE fetched AS TABLE remote",
    )
    deploy(project, *options)
    project.add("3", "INSERT INTO remote VALUES (2)")
    deploy(project, *options, reason="RehearsalFailed")
    assert project.sql("TABLE fetched") == project.sql("TABLE visit") == [(1,)]


def test_a_physical_backup_is_checked_as_the_role_that_migrates(postgresql, server):
    postgresql.prepare(START, "DELETE FROM guest WHERE id = 1 AND current_user = 'app'")
    source = ("--url", server.url(), "--method", "physical", "--pgdata", server.folder / "data")
    matriarch(postgresql, "backup", *source, "--store", "store")
    ((name,),) = postgresql.sql("SELECT current_database()")
    check(postgresql, "--store", "store", "--database", name, reason="DestructiveMigration")


def test_a_bucket_is_checked_with_the_backup_of_a_deploy(sqlite, monkeypatch):
    sqlite.prepare(START, "ALTER TABLE guest ADD age integer")
    with s3.temporary(sqlite.root / "s3") as server:
        server.make_bucket("backups")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", server.access_key)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", server.secret_key)
        monkeypatch.setenv("AWS_DEFAULT_REGION", s3.REGION)
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        store = ("--store", "s3://backups/shop", "--endpoint", server.endpoint, "--scratch", sqlite.root)
        backup = deploy(sqlite, *store, "--rehearse")["backup"]
        report = check(sqlite, *store, "--backup", backup)
    assert (report["backup"], report["pending"]) == (backup, ["2"])


def test_the_recipe_passes_actionlint(tmp_path):
    if not conda.is_supported():
        pytest.skip("actionlint comes from conda-forge, which needs micromamba on Linux x86-64")
    (recipe,) = re.findall(r"(?s)```yaml\n(.*?)```", (PROJECT / "docs/schema/pull-requests.md").read_text())
    (tmp_path / "recipe.yaml").write_text(recipe)
    conda.fetch(ACTIONLINT, tmp_path)
    assert run(tmp_path / "actionlint", tmp_path / "recipe.yaml", timeout=60) == ""
