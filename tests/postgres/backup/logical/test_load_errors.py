"""The error of a restore is shown in statuses and Events, so it must name the cause and quote no row."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Corrupt, Refused
from tests.insights.health.cli import matriarch
from tests.postgres.backup.bed import Postgres, make_backup, restore_backup
from tests.support.small_disk import leave_free, small_disk

FUNCTION = "CREATE OR REPLACE FUNCTION f(text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN {}; END$$"


@pytest.mark.parametrize("form", ["plain", "directory"])
@pytest.mark.parametrize(
    ("use", "body"),
    [
        ("ALTER TABLE t ADD CHECK (f(a) > 0)", "RETURN $1::int"),
        ("CREATE INDEX ON t (f(a))", "RAISE 'customer % does not exist', $1"),
        ("CREATE INDEX ON t (f(a))", "RAISE 'role % does not exist', left($1, 9)"),
        ("CREATE INDEX ON t (f(a))", "RAISE 'must be an address: %', $1"),
        ("CREATE INDEX ON t (f(a))", "RAISE WARNING 'checking %', $1; RETURN 1 / 0"),
    ],
)
def test_an_error_quotes_no_value(target, store, form, use, body):
    target.sql("CREATE DATABASE shop")
    table = r"CREATE TABLE t AS SELECT E'swordfish\nerror swordfish' AS a"
    target.sql(FUNCTION.format("RETURN 1"), table, use, FUNCTION.format(body), database="shop")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE shop")
    with pytest.raises(Corrupt) as error:
        restore_backup(store, target)
    assert error.value.reason == "RestoreFailed"
    assert "swordfish" not in str(error.value)


def test_the_error_of_an_owners_restore_quotes_no_value(target, tmp_path):
    target.sql("CREATE ROLE app LOGIN", "CREATE DATABASE shop OWNER app", "CREATE DATABASE copy OWNER app")
    table = ("CREATE TABLE t (a text CHECK (f(a) > 0))", "INSERT INTO t VALUES ('swordfish')")
    target.sql(FUNCTION.format("RETURN 1"), *table, FUNCTION.format("RETURN $1::int"), database="shop", user="app")
    matriarch("backup", "--url", target.url("shop", "app"), "--store", tmp_path, "--unencrypted")
    output = matriarch("restore", "--store", tmp_path, "--to", target.url("copy", "app"), expect=1)
    assert ("[RestoreFailed]" in output, "swordfish" in output) == (True, False), output


@pytest.mark.parametrize("user", ["postgres", "app"])
def test_the_warnings_of_a_restore_quote_no_value(target, tmp_path, user):
    target.sql("CREATE ROLE app LOGIN", "CREATE DATABASE shop OWNER app", "CREATE DATABASE copy OWNER app")
    target.sql(
        "CREATE TABLE t (a text)",
        'CREATE MATERIALIZED VIEW "v (old)" AS SELECT a::int FROM t',
        "CREATE STATISTICS s ON (a::int) FROM t",
        "INSERT INTO t VALUES ('swordfish')",
        database="shop",
        user="app",
    )
    matriarch("backup", "--url", target.url("shop", user), "--store", tmp_path, "--unencrypted")
    output = matriarch("restore", "--store", tmp_path, "--to", target.url("copy", user), "-o", "json")
    assert ("v (old)" in output, "swordfish" in output) == (True, False), output


@pytest.mark.parametrize("form", ["plain", "directory"])
@pytest.mark.parametrize("fillfactor", [10, 100], ids=["a table does not fit", "WAL does not fit"])
def test_a_full_target_is_no_damage(target, store, short_folder, form, fillfactor):
    target.sql("CREATE DATABASE shop")
    rows = "SELECT repeat('x', 500) AS a FROM generate_series(1, 40000)"
    target.sql(f"CREATE TABLE t WITH (fillfactor = {fillfactor}) AS {rows}", database="shop")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    with small_disk(short_folder / "small", 200) as disk:
        full = Postgres(disk / "full").create()
        try:
            leave_free(disk, 28)
            with pytest.raises(Refused) as error:
                restore_backup(store, full)
        finally:
            full.stop()
    assert error.value.reason == "NoRoom"
