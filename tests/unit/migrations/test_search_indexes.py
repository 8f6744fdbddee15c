"""Which statements stop a SearchIndex, or make it inexact."""

import pytest

from matriarch.jobs.migration_spec import IndexedTable
from matriarch.migrations.search_indexes import search_index_findings
from matriarch.migrations.source import MigrationFile

INDEXES = [
    IndexedTable(name="listed", schema="public", table="Item", columns=("title", "price")),
    IndexedTable(name="all", schema="public", table="Item", bypass_row_security=True),
]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ('ALTER TABLE "Item" RENAME COLUMN title TO name', ["listed stops"]),
        ('alter table only public."Item" add note text, drop column "price"', ["listed stops"]),
        ('ALTER TABLE "Item" ALTER price TYPE numeric(10, 2)', ["listed keeps", "all keeps"]),
        ('ALTER TABLE "Item" ALTER COLUMN stock SET DATA TYPE numeric', ["all keeps"]),
        ('ALTER TABLE "Item" DROP COLUMN price, ADD COLUMN price text', ["listed keeps", "all keeps"]),
        ('ALTER TABLE "Item" ENABLE ROW LEVEL SECURITY', ["listed stops"]),
        ('ALTER TABLE "Item" RENAME TO product', ["listed stops", "all stops"]),
        ('ALTER TABLE "Item" DROP CONSTRAINT "Item_pkey"', ["listed stops", "all stops"]),
        ('DROP TABLE old, "Item" CASCADE', ["listed stops", "all stops"]),
        ('ALTER TABLE "Item" DROP COLUMN stock, ALTER title DROP NOT NULL', []),
        ('ALTER TABLE "Item" RENAME CONSTRAINT title TO name', []),
        ('DROP TABLE item; DROP TABLE archive."Item"; -- DROP TABLE "Item"', []),
    ],
)
def test_each_affected_index_is_named(sql, expected):
    findings = search_index_findings([MigrationFile("1", sql)], INDEXES)
    assert [" ".join(finding.message.split()[3:5]).rstrip(",") for finding in findings] == expected
