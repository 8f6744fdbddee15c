"""Statements of a dump that a restore must change."""

import pytest

from matriarch.backup.postgresql.load.search_path import rewrite_for_rows
from matriarch.sql.application import (
    ApplicationSettings,
)


def rewritten(sql, *extensions):
    script = b"".join(rewrite_for_rows(iter([memoryview(sql.encode())]), ApplicationSettings(), extensions)).decode()
    return script.replace("\\;\n;", ";")  # the end of a batch


@pytest.mark.parametrize("table", ["TABLE ONLY public.t", 'FOREIGN TABLE ONLY public."a (b"'])
@pytest.mark.parametrize(
    ("options", "kept"),
    [("pg_attver=7", ""), ("pg_attver=7, n_distinct=-1", "n_distinct=-1"), ("n_distinct=5", "n_distinct=5")],
)
def test_the_attribute_version_of_an_older_pg_dump_is_dropped(table, options, kept):
    statement = f'ALTER {table} ALTER COLUMN "i d" SET (%s);\n'
    assert rewritten(statement % options) == (statement % kept if kept else "")


def test_names_do_not_hide_the_referenced_table():
    sql = '-- " REFERENCES c(\nALTER TABLE t ADD CONSTRAINT " REFERENCES x(" FOREIGN KEY (a) REFERENCES s."y("(a);\n'
    assert '$s."y("$' in rewritten(sql, "timescaledb")
    assert rewritten(sql) == sql
