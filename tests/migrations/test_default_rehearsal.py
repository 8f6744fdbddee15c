"""What `migrate deploy` rehearses, refuses and accepts when no option is set."""

from __future__ import annotations

import shutil
import sys
from contextlib import closing

import apsw
import pytest

from matriarch.backup.postgresql import installed_tools
from matriarch.common.scratch import LIMIT_VARIABLE
from tests.migrations.checks import deploy
from tests.migrations.failing_rows import run_job
from tests.migrations.project import Project

STORE = ("--store", "store")
START = """
    CREATE TABLE person (id integer PRIMARY KEY, name varchar(20), mail text, price numeric(10,2));
    INSERT INTO person VALUES (1, 'Ann', 'ann@example.org', 1.49), (2, 'Bob', 'bob@example.org', 2.49);
"""
ADDITIONS = "CREATE TABLE tag (id integer); ALTER TABLE person ADD age integer; CREATE INDEX by_age ON person (age)"
BACKFILL = "ALTER TABLE person ADD login text; UPDATE person SET login = lower(name)"
CLEAR = "UPDATE person SET mail = NULL"
TRIGGER = """
    CREATE TABLE trash (name text);
    CREATE TRIGGER keep AFTER DELETE ON person BEGIN INSERT INTO trash VALUES (old.name); END;
"""
POLICY = """
    CREATE FUNCTION tenant() RETURNS int LANGUAGE sql RETURN 1;
    CREATE POLICY own ON person AS RESTRICTIVE USING (id = tenant());
"""


def rebuild(columns: str, copy: str) -> str:
    return f"""PRAGMA foreign_keys=OFF; CREATE TABLE new_person (id integer PRIMARY KEY, {columns});
        INSERT INTO new_person {copy} FROM person; DROP TABLE person; ALTER TABLE new_person RENAME TO person;"""


SAME_VALUES = rebuild(
    "mail text NOT NULL, name text, price numeric", "(id, mail, name, price) SELECT id, mail, name, price"
)


@pytest.mark.parametrize(
    ("engine", "existing", "sql", "lost"),
    [
        ("postgresql", "", f"ALTER TABLE person ALTER price TYPE integer; {CLEAR}", {"Precision", "Values"}),
        ("postgresql", POLICY, "DROP FUNCTION tenant() CASCADE", {"Policy"}),
        ("sqlite", "", rebuild("mail text, name varchar(20), price numeric(10,2)", "SELECT *"), {"Exchanged"}),
        ("sqlite", TRIGGER, SAME_VALUES, {"Trigger"}),
    ],
    ids=["values", "policy", "exchanged", "trigger"],
)
def test_a_loss_is_refused_before_any_migration(request, engine: str, existing: str, sql: str, lost: set[str]) -> None:
    project = request.getfixturevalue(engine)
    project.prepare(START + existing, ADDITIONS.partition(";")[0], sql)
    rows = project.sql("SELECT * FROM person")
    report = deploy(project, *STORE, reason="DestructiveMigration")
    assert {loss["kind"] for loss in report["rehearsal"]["migrations"][1]["losses"]} == lost
    assert (project.plan().pending, project.sql("SELECT * FROM person")) == (("2", "3"), rows)


def test_ordinary_migrations_pass_their_rehearsal(project: Project) -> None:
    widening = "ALTER TABLE person ALTER name TYPE text, ALTER id TYPE bigint, ALTER price TYPE numeric(20,4)"
    retype = widening if project.engine == "postgresql" else SAME_VALUES
    project.prepare(START, retype, BACKFILL, "ALTER TABLE person RENAME mail TO email", "ALTER TABLE person DROP price")
    assert not run_job(project, "check").migration.harmless
    report = deploy(project, *STORE, "--allow-destructive", "5:person.price")
    assert len(report["rehearsal"]["migrations"]) == len(report["applied"]) == 4
    assert project.sql("SELECT login, email FROM person WHERE id = 1") == [("ann", "ann@example.org")]


def test_only_a_rehearsal_needs_the_servers_programs(postgresql: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    which = shutil.which
    versions = installed_tools._installed_versions
    monkeypatch.setattr(shutil, "which", lambda tool, **more: None if tool == "initdb" else which(tool, **more))
    monkeypatch.setattr(installed_tools, "_installed_versions", lambda tool: {} if tool == "initdb" else versions(tool))
    for name, sql in {"1": START + BACKFILL, "2": ADDITIONS}.items():  # The database is empty before the first.
        postgresql.add(name, sql)
        assert run_job(postgresql, "check").migration.harmless
        assert deploy(postgresql, *STORE)["rehearsal"] is None

    postgresql.add("3", CLEAR)
    report = deploy(postgresql, *STORE, reason="VersionUnsupported")
    assert (report["backup"], report["applied"]) == (None, [])
    assert "--no-rehearse" in report["error"]["message"]
    assert deploy(postgresql, *STORE, "--no-rehearse")["rehearsal"] is None
    assert postgresql.sql("SELECT count(mail) FROM person") == [(0,)]


def test_a_copy_without_space_stops_the_deploy(sqlite: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    sqlite.prepare(START, CLEAR)
    monkeypatch.setenv(LIMIT_VARIABLE, str((sqlite.root / "dev.db").stat().st_size * 3 // 2))
    report = deploy(sqlite, *STORE, reason="NoRoom")
    assert (report["backup"] is not None, sqlite.plan().pending) == (True, ("2",))
    assert "--no-rehearse" in report["error"]["message"]


def test_a_command_is_always_rehearsed(sqlite: Project) -> None:
    script = "import os, sqlite3, sys; sqlite3.connect(os.environ['DATABASE_URL'], uri=True).executescript(sys.argv[1])"
    command = (*STORE, "--yes", "--tool", "command", "--", sys.executable, "-c", script)
    assert deploy(sqlite, *command, START)["rehearsal"] is not None
    deploy(sqlite, *command, CLEAR, reason="DestructiveMigration")
    assert sqlite.sql("SELECT count(mail) FROM person") == [(2,)]


def test_a_rehearsal_on_sqlite_changes_no_other_file(sqlite: Project) -> None:
    def legacy_rows() -> int:
        with closing(apsw.Connection(str(sqlite.root / "legacy.db"))) as legacy:
            return legacy.execute("SELECT count(*) FROM guest").get

    with closing(apsw.Connection(str(sqlite.root / "legacy.db"))) as legacy:
        legacy.execute("CREATE TABLE guest (name text); INSERT INTO guest VALUES ('Cy'), ('Di')")
    move = "INSERT INTO person (name) SELECT name FROM old.guest; DELETE FROM old.guest WHERE name > ''"
    sqlite.prepare(START, f"VACUUM INTO 'before.db'; ATTACH DATABASE 'legacy' || '.db' AS old; {move}")
    assert deploy(sqlite, *STORE)["rehearsal"] is not None
    assert (sqlite.sql("SELECT count(*) FROM person"), legacy_rows()) == ([(4,)], 0)
    assert (sqlite.root / "before.db").is_file()
