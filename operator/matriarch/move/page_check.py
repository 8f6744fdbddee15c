"""Find damaged pages in a SQLite table, even if its schema needs the application's functions or collations."""

from __future__ import annotations

import re
from contextlib import closing

import apsw

from matriarch.postgres.sql import quote

_UNKNOWN_FUNCTION = re.compile(r"unknown function: (.+)\(\)$")


def check_table(connection: apsw.Connection, table: str) -> None:
    """Raise CorruptError for a damaged page, or SQLError if SQLite cannot compile the check."""
    check = f"PRAGMA quick_check({quote(table)})"
    connection.execute(f"EXPLAIN {check}").fetchall()
    # Pages are checked first. Later results and errors are about values, which the move checks against the target.
    try:
        with closing(connection.execute(check)) as results:
            (first,) = next(results)
    except apsw.SQLError:
        return
    if first.startswith("*** in database"):
        raise apsw.CorruptError(f"table {table} or one of its indexes fails PRAGMA quick_check")


def check_table_with_placeholders(connection: apsw.Connection, table: str) -> None:
    """Define the missing functions and collations, and check. Queries on this connection are wrong afterwards."""
    connection.collation_needed(lambda _, name: connection.create_collation(name, lambda _a, _b: 0))
    defined: set[str] = set()
    while True:
        try:
            return check_table(connection, table)
        except apsw.SQLError as error:
            missing = _UNKNOWN_FUNCTION.search(str(error))
            if missing is None or missing[1] in defined:
                raise
            defined.add(missing[1])
            connection.create_scalar_function(missing[1], lambda *_: None, deterministic=True)
