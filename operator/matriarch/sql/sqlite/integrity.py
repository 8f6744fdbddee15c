"""Check a SQLite database for damage, even if its schema needs the application's functions or collations.

`quick_check` reads every page, and `integrity_check` also compares each index with its table. SQLite compiles neither
while a function or collation is missing. Placeholders then stand in, and only the results that do not depend on them
count: the structure of the pages.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from dataclasses import dataclass
from pathlib import Path

import apsw

from matriarch.postgres.sql import quote
from matriarch.sql.sqlite import wal_file
from matriarch.sql.sqlite.database import damaged

_MAX_FAULTS = 20
_UNKNOWN_FUNCTION = re.compile(r"unknown function: (.+)\(\)$")
_STRUCTURAL = "*** in database"  # SQLite reports damaged pages first, before any fault in a value or an index.


@dataclass(frozen=True, slots=True)
class Integrity:
    faults: tuple[str, ...] = ()
    pages_checked: bool = True
    incomplete_reason: str = ""  # why the values and indexes of some tables were not checked


def check_integrity(connection: apsw.Connection, *, quick: bool = False) -> Integrity:
    """Check the whole database. No other statement may be running on the connection."""
    try:
        return Integrity(_run(connection, "quick_check" if quick else "integrity_check"))
    except apsw.SQLError as error:
        incomplete_reason = str(error)

    # Something of the application's is missing. Check the pages, and then each table that does not need it.
    try:
        faults = page_faults(connection)
        pages_checked = True
    except apsw.SQLError:  # A virtual table needs the application's tokenizer.
        faults = ()
        pages_checked = False
    if not quick and not faults:
        for (table,) in connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table'").fetchall():
            with contextlib.suppress(apsw.SQLError):
                faults += _run(connection, f"integrity_check({quote(str(table))})")
    return Integrity(faults[:_MAX_FAULTS], pages_checked, incomplete_reason)


def require_intact(connection: apsw.Connection, what: Path | str, *, quick: bool = False) -> Integrity:
    """Like `check_integrity`, but raise Corrupt (DatabaseCorrupt) for a fault."""
    result = check_integrity(connection, quick=quick)
    if result.faults:
        raise damaged(what, "; ".join(result.faults[:3]))
    return result


def check_length(connection: apsw.Connection, path: Path) -> None:
    """Raise CorruptError if the file is truncated: SQLite reads the missing part as zeros. Needs a transaction."""
    pages = connection.pragma("page_count")
    page_size = connection.pragma("page_size")
    size = path.stat().st_size
    missing = range(size // page_size + 1, pages + 1)
    # The file lacks pages until a checkpoint has copied them from the WAL, and one may be running.
    if missing and not wal_file.holds_pages(path, missing, page_size) and path.stat().st_size == size:
        raise apsw.CorruptError("the file is truncated")


def page_faults(connection: apsw.Connection, table: str | None = None) -> tuple[str, ...]:
    """Return the structural faults of one table or of all. Raises SQLError if SQLite cannot compile the check."""
    pragma = "PRAGMA quick_check" + (f"({quote(table)})" if table is not None else "")
    with contextlib.ExitStack() as placeholders:
        _define_placeholders(connection, pragma, placeholders)
        try:
            with contextlib.closing(connection.execute(pragma)) as results:
                (first,) = next(results)
        except apsw.SQLError:  # An expression failed, so the pages have passed.
            return ()
    return _lines(first) if first.startswith(_STRUCTURAL) else ()


def _define_placeholders(connection: apsw.Connection, statement: str, cleanup: contextlib.ExitStack) -> None:
    """Define a placeholder for each collation and function that `statement` lacks. `cleanup` removes them."""

    def define_collation(_: apsw.Connection, name: str) -> None:
        connection.create_collation(name, lambda _a, _b: 0)
        cleanup.callback(connection.create_collation, name, None)

    connection.collation_needed(define_collation)
    cleanup.callback(connection.collation_needed, None)

    # SQLite has no such callback for functions, and reports one at a time. Compile until none is missing.
    defined: set[str] = set()
    while True:
        try:
            connection.execute(f"EXPLAIN {statement}", can_cache=False).close()
            return
        except apsw.SQLError as error:
            missing = _UNKNOWN_FUNCTION.search(str(error))
            if missing is None or (name := missing[1]) in defined:
                raise
        defined.add(name)
        connection.create_scalar_function(name, lambda *_: None, deterministic=True, flags=apsw.SQLITE_INNOCUOUS)
        cleanup.callback(connection.create_scalar_function, name, None)


def _run(connection: apsw.Connection, pragma: str) -> tuple[str, ...]:
    try:
        with contextlib.closing(connection.execute(f"PRAGMA {pragma}")) as results:
            return _lines("\n".join(text for (text,) in itertools.islice(results, _MAX_FAULTS)))
    except apsw.CorruptError as error:
        return (str(error),)


def _lines(report: str) -> tuple[str, ...]:
    return tuple(line for line in report.splitlines() if line != "ok" and not line.startswith("***"))[:_MAX_FAULTS]
