"""Every way in which the product copies or loads a database. Each path starts with the sample on the source."""

from __future__ import annotations

import difflib
import json
from functools import partial
from pathlib import Path

from tests.sql.command import matriarch
from tests.sql.sample import Sample
from tests.sql.server import ROWS, SqlServer


def superuser_restore(sample: Sample, source: SqlServer, target: SqlServer, folder: Path, *, form: str) -> None:
    sample.configure(target)
    matriarch("backup", "--url", source.url("postgres"), "--store", folder, "--format", form)
    matriarch("restore", "--store", folder, "--to", target.url("postgres", "postgres"))
    assert_same(target.contents(), source.contents())
    target.sql(sample.writes)


def owner_restore(sample: Sample, source: SqlServer, target: SqlServer, folder: Path, *, form: str) -> None:
    before = source.contents()
    matriarch("backup", "--url", source.url(), "--store", folder, "--format", form)
    erase(source)
    matriarch("restore", "--store", folder, "--to", source.url(), "--in-place", "--drop-old", "--yes")
    assert_same(source.contents(), before)
    source.sql(sample.writes)


def copy(sample: Sample, source: SqlServer, target: SqlServer, folder: Path, *, scrub: bool) -> None:
    """The second run refreshes the copy. A script that changes nothing must leave no trace."""
    sample.configure(target)
    target.create_database()
    target.sql(sample.superuser, "postgres")
    script = folder / "scrub.sql"
    script.write_text("SELECT 1")
    command = ["copy", "--url", source.url(), "--to", target.url()]
    if scrub:
        command += ["--scrub", script]
    matriarch(*command)
    source.sql(sample.writes)
    matriarch(*command)
    target.sql("COMMENT ON DATABASE shop IS NULL")
    assert_same(target.contents(), source.contents())


def table_restore(sample: Sample, source: SqlServer, target: SqlServer, folder: Path) -> None:
    names = source.names("relkind IN ('r', 'p')")
    before = _read_rows(source, names)
    matriarch("backup", "--url", source.url("postgres"), "--store", folder)
    erase(source)
    tables = [f"--table={name}" for name in names]
    result = matriarch("restore", "--store", folder, "--to", source.url(), "--into-schema", "old", *tables)
    copies = {table["source"].replace('"', ""): table["copy"] for table in result["tables"]}
    copy_names = [copies[name.replace('"', "")] for name in names]
    assert _read_rows(source, copy_names) == before


def rehearsal(sample: Sample, source: SqlServer, target: SqlServer, folder: Path) -> None:
    """The migration fails unless it sees what the application sees, both on the copy and in production."""
    migration = _row_checks_sql(source) + sample.writes
    project = ("--url", source.url(), "--migrations", write_migrations(folder, "SELECT 1;", migration))
    matriarch("migrate", "resolve", *project, "--applied", "0_step")
    matriarch("migrate", "deploy", *project, "--store", folder / "store", "--rehearse")
    sample.create(target)
    target.sql(sample.writes)
    assert_same(source.contents(), target.contents())


def online_import(sample: Sample, source: SqlServer, target: SqlServer, folder: Path) -> None:
    sample.configure(target)
    target.create_database()
    sides = ("--url", source.url("postgres"), "--to", target.url("postgres"), "--yes", "--timeout", 20)
    definitions = source.contents()["definitions"]
    matriarch("import", "start", *sides)
    source.sql(sample.writes)
    before = source.contents() | {"definitions": definitions}
    matriarch("import", "cutover", *sides)
    matriarch("import", "finish", *sides)
    assert_same(target.contents(), before)


def export(sample: Sample, source: SqlServer, target: SqlServer, folder: Path) -> None:
    sample.create(target)
    erase(target)
    matriarch("topology", "export", "--url", source.url("postgres"), "--to", target.url())
    assert_same(target.contents(), source.contents())
    target.sql(sample.writes)


def undo(sample: Sample, source: SqlServer, target: SqlServer, folder: Path) -> None:
    before = source.contents()
    archive = back_up_files(source)
    mistake = sample.mistake or _delete_all_rows_sql(source)
    matriarch("undo", *archive, "--transaction", commit(source, mistake), "--apply")
    assert_same(source.contents(), before)
    source.sql(sample.writes)


PATHS = {
    "plain": partial(superuser_restore, form="plain"),
    "directory": partial(superuser_restore, form="directory"),
    "owner_plain": partial(owner_restore, form="plain"),
    "owner_directory": partial(owner_restore, form="directory"),
    "copy": partial(copy, scrub=False),
    "scrubbed_copy": partial(copy, scrub=True),
    "tables": table_restore,
    "rehearsal": rehearsal,
    "import": online_import,
    "export": export,
    "undo": undo,
}


def assert_same(found: dict[str, list[str]], expected: dict[str, list[str]]) -> None:
    def lines(contents: dict[str, list[str]]) -> list[str]:
        return [f"{name}: {row}" for name in sorted(contents) for row in ("exists", *contents[name])]

    if found != expected:
        difference = difflib.unified_diff(lines(expected), lines(found), "expected", "found", n=0, lineterm="")
        raise AssertionError("\n".join(line[:300] for line in difference if not line.startswith("@@")))


def erase(server: SqlServer) -> None:
    """Empty all tables, and restart all sequences."""
    tables = ", ".join(server.names("relkind IN ('r', 'p')"))
    restarts = "".join(f"ALTER SEQUENCE {name} RESTART;" for name in server.names("relkind = 'S'"))
    server.sql(f"TRUNCATE {tables}; {restarts}")


def commit(server: SqlServer, script: str) -> str:
    """Run a script in one transaction, and return the transaction's ID."""
    return server.sql(f"BEGIN; {script}; SELECT pg_current_xact_id(); COMMIT")[-1]


def back_up_files(source: SqlServer) -> tuple[object, ...]:
    """Add a physical backup to the source's archive, and return the options that name both."""
    options = ("--url", source.url("postgres"), "--store", source.folder / "archive")
    matriarch("backup", *options, "--method", "physical", "--pgdata", source.data)
    return options


def write_migrations(folder: Path, *scripts: str) -> Path:
    for number, script in enumerate(scripts):
        step = folder / "migrations" / f"{number}_step"
        step.mkdir(parents=True, exist_ok=True)
        (step / "migration.sql").write_text(script)
    return folder / "migrations"


def _read_rows(server: SqlServer, tables: list[str]) -> list[str]:
    return server.sql(";".join(ROWS % name for name in tables), "postgres")


def _row_checks_sql(server: SqlServer) -> str:
    """Return a script that fails unless every table has the rows that it has on `server` now."""
    rows = server.rows()
    blocks = []
    for name in server.names("relkind IN ('r', 'p', 'm') AND relispopulated AND NOT relforcerowsecurity"):
        query = ROWS % name
        expected = json.dumps(rows[name])
        check = f"IF ({query}) <> $rows${expected}$rows$ THEN RAISE division_by_zero; END IF;"
        blocks.append(f"DO $check$ BEGIN {check} END $check$;\n")
    return "".join(blocks)


def _delete_all_rows_sql(server: SqlServer) -> str:
    tables = reversed(server.names("relkind = 'r'"))
    return "".join(f"DELETE FROM {name};" for name in tables)
