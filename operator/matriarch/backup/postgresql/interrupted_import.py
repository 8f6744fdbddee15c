"""Warn about restored databases that were part of an online import when they were backed up.

A restore does not reopen them: the import's other side may still be in use, and may have newer rows.
"""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.repository.manifest_body import Database

CLOSED_DATABASES = """
    SELECT coalesce(left(string_agg(datname, ', ' ORDER BY datname), 200), '')
    FROM pg_catalog.pg_db_role_setting JOIN pg_catalog.pg_database d ON d.oid = setdatabase
    WHERE setrole = 0 AND 'matriarch.import_closed=on' = ANY (setconfig)
"""


def in_backup(databases: Iterable[Database]) -> str:
    return ", ".join(
        database.name for database in databases if any(table.schema == "matriarch_import" for table in database.tables)
    )


def warnings(names: str) -> tuple[str, ...]:
    message = (
        f"These databases were part of an online import: {names}. A copy of its closed side rejects writes, and its "
        "sequences are behind. To use a copy on its own, run there: SET default_transaction_read_only = off; and then "
        "CALL matriarch_import.reopen();"
    )
    return (message,) if names else ()
