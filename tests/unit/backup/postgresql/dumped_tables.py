"""Build a table as a backup reads it from the catalog."""

from matriarch.backup.postgresql.logical.fingerprint import DumpedTable
from matriarch.sql.catalog import Column


def dumped_table(schema: str, name: str, columns: tuple[str, ...], **facts) -> DumpedTable:
    return DumpedTable(
        oid=1,
        schema=schema,
        name=name,
        printed_name=name,
        kind="r",
        unlogged=False,
        file_number=1,
        owner="app",
        owned=True,
        row_security=False,
        forced_row_security=False,
        replica_identity="d",
        estimated_rows=None,
        root=1,
        parents=[],
        columns=tuple(Column(n, column, "text", 25, -1, False, False, False) for n, column in enumerate(columns, 1)),
        sorted_columns=tuple(sorted(columns)),
        **facts,
    )
