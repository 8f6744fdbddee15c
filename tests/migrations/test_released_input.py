"""0.3.0-second and the current code deploy the same folders. Needs that commit in the clone.

What the release deployed correctly gives the same rows. What it deployed with a loss is refused.
"""

from __future__ import annotations

import json
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.compat.release import V0_3_SECOND, Checkout
from tests.migrations.project import Project
from tests.postgres.backup.bed import Postgres

# Runs many command lines in one process, which saves most of the time.
RUN_ALL = """
import json, pkgutil, sys
main, codes = pkgutil.resolve_name(sys.argv[1]), []
for arguments in json.loads(sys.argv[2]):
    sys.argv = ["matriarch", *arguments]
    try:
        codes.append(main() or 0)
    except SystemExit as stop:
        codes.append(stop.code or 0)
print(json.dumps(codes))
"""
START = """CREATE TABLE parent (id integer PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
CREATE TABLE t (id integer PRIMARY KEY REFERENCES parent ON DELETE CASCADE, a text, b text);
INSERT INTO t VALUES (1, 'x', 'none'), (2, 'y', NULL);"""
LARGE = """CREATE TABLE t (id integer, format integer);
WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 150) INSERT INTO t SELECT i, 1 FROM n;"""
COUNTED = "id integer PRIMARY KEY AUTOINCREMENT"
REBUILD = "CREATE TABLE n ({}); INSERT INTO n SELECT * FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t;"
ADD = "ALTER TABLE t ADD c text;"
NOTE = "-- ALTER TABLE t DROP c;"
GOOSE = "-- +goose Up\n"


@dataclass(frozen=True)
class Case:
    pending: str
    start: str = START
    name: str = "{}_m.sql"
    others: dict[str, str] = field(default_factory=dict)
    parameters: str = ""  # of the URL
    rehearsed: bool = False
    is_refused: bool = False


COMMON = {
    "subfolders": Case(ADD, others=dict.fromkeys(["seeds/dev.sql", "seeds/7_x.sql", "x/1_m.sql"], "DELETE FROM t")),
    "set_aside": Case(ADD, name="V{}__m.sql", others={"old/V1__m.sql": "DROP TABLE t"}),
    "template": Case("UPDATE t SET a = 'Hello ${name}'"),
    "placeholder": Case("UPDATE t SET a = '${secret}'", name="V{}__m.sql", is_refused=True),
    "down_note": Case(f"BEGIN;\n{ADD}\n-- DOWN MIGRATION (manual)\n-- To roll back, run:\n{NOTE}\nCOMMIT;"),
    "rollback_note": Case(f"-- Up\nBEGIN;\n{ADD}\n-- Rollback:\n{NOTE}\nCOMMIT;"),
    "note_between": Case(f"-- Up\n{ADD}\n-- Rollback:\n{NOTE}\nCREATE INDEX i ON t (c);"),
    "targeted_delete": Case("DELETE FROM t WHERE format < 2", start=LARGE),
    "goose_cascade": Case(GOOSE + "DELETE FROM parent WHERE id = 1;", start=GOOSE + START),
    "broken_journal": Case(ADD, others={"meta/_journal.json": "<<<<<<< HEAD"}),
    "prisma_7_beside_8": Case(
        ADD,
        name="{}_m/migration.sql",
        others={"../../package.json": '{"devDependencies": {"prisma": "^8.0.1", "@prisma/prisma7": "7.10.0"}}'},
    ),
    "down_section": Case(f"BEGIN;\n{ADD}\n-- Rollback\nUPDATE t SET a = NULL;\nCOMMIT;", is_refused=True),
    "delete_all": Case("DELETE FROM t WHERE 1 = 1; INSERT INTO t (id) VALUES (1)", is_refused=True),
}
SQLITE = {
    "url_setting": Case(GOOSE + "REPLACE INTO parent VALUES (1);", start=GOOSE + START, parameters="?_fk=1"),
    "replaced_row": Case("DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (2, 'z', NULL)", rehearsed=True),
    "targeted_null": Case("UPDATE t SET b = NULL WHERE b = 'none'", rehearsed=True),
    "quoted_string": Case(f'UPDATE t SET a = "admin" WHERE id = 1; {ADD} UPDATE t SET c = "new"', rehearsed=True),
    "counter": Case(
        REBUILD.format(COUNTED),
        start=f"CREATE TABLE t ({COUNTED}); INSERT INTO t VALUES (1), (2); DELETE FROM t WHERE id = 2",
        rehearsed=True,
    ),
    "quoted_name": Case('UPDATE t SET a = "typo"', rehearsed=True, is_refused=True),
    "exchanged": Case(REBUILD.format("id integer PRIMARY KEY, b text, a text"), rehearsed=True, is_refused=True),
}


def deploy_all(checkout: Checkout, cases: dict[str, Case], projects: dict[str, Project], number: int) -> dict:
    """Add each case's first or second migration and deploy it. Return the exit code and the rows."""
    commands = []
    for name, case in cases.items():
        project = projects[name]
        sql = case.start if number == 1 else case.pending
        for path, text in {case.name.format(number): sql, **case.others}.items():
            (project.migrations / path).parent.mkdir(exist_ok=True)
            (project.migrations / path).write_text(text)
        rehearse = ["--store", f"{project.root}/store", "--unencrypted", "--rehearse"]
        source = ["--migrations", str(project.migrations), "--tool", "prisma" if "/" in case.name else "sql"]
        backup = rehearse if case.rehearsed and number == 2 else ["--no-backup"]
        commands.append(["migrate", "deploy", "--url", project.url + case.parameters, *source, *backup])
    result = checkout.run([sys.executable, "-P", "-c", RUN_ALL, checkout.scripts()["matriarch"], json.dumps(commands)])
    assert result.returncode == 0, result.stderr
    codes = zip(cases, json.loads(result.stdout.splitlines()[-1]), strict=True)
    return {name: (code, projects[name].sql("SELECT * FROM t ORDER BY id")) for name, code in codes}


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    return Checkout(V0_3_SECOND.check_out(tmp_path_factory.mktemp("release")))


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_only_losses_are_newly_refused(release: Checkout, server: Postgres, tmp_path: Path, engine: str) -> None:
    def create(name: str) -> Project:
        if engine == "sqlite":
            return Project(tmp_path / name, engine, f"file:{tmp_path / name}/app.db")
        server.sql(f"CREATE DATABASE {name} OWNER app")
        return Project(tmp_path / name, engine, server.url(name, "app"))

    cases = COMMON | (SQLITE if engine == "sqlite" else {})
    old = {name: create(f"old_{name}") for name in cases}
    new = {name: create(f"new_{name}") for name in cases}
    start = deploy_all(release, cases, old, 1)
    released = deploy_all(release, cases, old, 2)
    assert {code for code, _ in released.values()} == {0}
    assert deploy_all(Checkout(), cases, new, 1) == start
    refused = {name: (1, start[name][1]) for name, case in cases.items() if case.is_refused}
    assert deploy_all(Checkout(), cases, new, 2) == released | refused
