"""A restore interprets data as the source did, with the database's settings and its functions' search path."""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.common.progress import ProgressTracker
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Session
from tests.postgres.backup.bed import Postgres, count_rows, local_store, make_backup, restore_backup


def test_a_databases_own_settings_and_triggers_do_not_stop_its_restore(
    store: LocalDirectory, target: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    compare = restore.compare_database

    async def compare_without_timeout(session: Session, *more: Any) -> list[Difference]:
        assert await session.fetchval("SHOW transaction_timeout") == "0"
        return await compare(session, *more)

    monkeypatch.setattr(restore, "compare_database", compare_without_timeout)
    target.sql("CREATE DATABASE shop")
    target.sql(
        "CREATE TABLE t AS SELECT generate_series(1, 1000) i",
        "CREATE FUNCTION no() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'not here'; END$$",
        "CREATE EVENT TRIGGER no ON ddl_command_start EXECUTE FUNCTION no()",
        "ALTER DATABASE shop SET default_transaction_read_only = on",
        "ALTER DATABASE shop SET transaction_timeout = '1min'",
        "ALTER DATABASE shop SET statement_timeout = '1ms'",  # also applies to pg_amcheck
        database="shop",
    )
    make_backup(store, target, servers=[target.server()])
    restore_backup(store, target, mode="in-place")
    target.sql("ALTER DATABASE shop RESET statement_timeout")
    assert count_rows(target) == 1000
    with pytest.raises(asyncpg.RaiseError, match="not here"):
        target.sql("SET default_transaction_read_only = off", "CREATE TABLE u ()", database="shop")


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_constraints_are_checked_in_the_time_zone_of_their_database(
    target: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    monkeypatch.setattr(large_tables, "LEAST", 0)
    target.sql("CREATE DATABASE shop")
    target.sql("ALTER DATABASE shop SET timezone = 'Asia/Tokyo'")
    target.sql(
        "CREATE TABLE t (i int, at timestamptz, day date CHECK (day = at::date))",
        "INSERT INTO t SELECT i, '2026-03-01 23:30+00', '2026-03-02' FROM generate_series(1, 500) i",
        database="shop",
    )
    store = local_store(tmp_path / "own")
    make_backup(store, target, servers=[target.server()], task={"form": form} if form == "directory" else {})
    restore_backup(store, target, mode="in-place")
    assert count_rows(target) == 500


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_money_is_restored_into_a_server_with_another_currency(target: Postgres, tmp_path: Path, form: str) -> None:
    target.sql("CREATE DATABASE shop", "ALTER DATABASE shop SET lc_monetary = 'de_DE.UTF-8'")
    target.sql(
        "CREATE TABLE t AS SELECT i, (i * 1234.5)::numeric::money AS price FROM generate_series(1, 500) i",
        "ALTER TABLE t ALTER price SET DEFAULT '1.234,50 €'",
        "CREATE INDEX dear ON t (i) WHERE price > '1.234,50 €'",
        "CREATE MATERIALIZED VIEW said AS SELECT price::text FROM t WHERE i = 1",
        database="shop",
    )
    store = local_store(tmp_path / "own")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    restore_backup(store, target, mode="in-place")
    target.sql("INSERT INTO t (i) VALUES (501)", database="shop")
    query = """SELECT sum(price)::numeric, pg_get_expr(indpred, indrelid) FROM t, pg_index
              WHERE indexrelid = 'dear'::regclass GROUP BY 2"""
    predicate = "(price > '1.234,50 €'::money)"
    assert target.sql(query, database="shop") == [(Decimal("154622359.5"), predicate)]
    assert target.sql("SELECT price FROM said", database="shop") == [("1.234,50 €",)]


@pytest.mark.parametrize(
    ("form", "least"), [("plain", 1 << 40), ("plain", 0), ("directory", 0)], ids=["plain", "big tables", "directory"]
)
def test_functions_called_while_loading_rows_resolve_unqualified_names(
    target: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str, least: int
) -> None:
    """At the source they use the search path of the writing session, but a dump sets an empty one."""
    monkeypatch.setattr(large_tables, "LEAST", least)
    target.sql("CREATE ROLE keeper", "CREATE DATABASE shop OWNER keeper", "CREATE DATABASE odd")
    target.sql('ALTER DATABASE odd SET search_path = "a, b", public')
    for name, schema in (("shop", "keeper"), ("odd", '"a, b"')):
        target.sql(
            f"CREATE SCHEMA {schema}",
            f"SET search_path = {schema}, public",
            f"CREATE FUNCTION {schema}.plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)'",
            "CREATE FUNCTION public.known(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT plain($1)'",
            "CREATE FUNCTION public.lower(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT 1 / 0'",
            "CREATE TABLE public.t (i int, w text CHECK (known(w) > ''), k text GENERATED ALWAYS AS (known(w)) STORED)",
            "INSERT INTO t SELECT i, 'Ä' || i FROM generate_series(1, 500) i",
            database=name,
        )
    store = local_store(tmp_path / "own")
    make_backup(store, target, servers=[target.server()], task={"form": form} if form == "directory" else {})
    restore_backup(store, target, mode="in-place")
    assert count_rows(target) == 500
    settings_query = "SELECT datname, setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase"
    assert target.sql(settings_query) == [("odd", ['search_path="a, b", public'])]


@pytest.mark.parametrize("whose", ["ALTER ROLE keeper", "ALTER SYSTEM"])
def test_search_path_for_loading_rows_can_come_from_a_role_or_the_server(
    store: LocalDirectory, target: Postgres, whose: str
) -> None:
    target.sql("CREATE ROLE keeper", "CREATE DATABASE shop OWNER keeper")
    target.sql(
        "CREATE SCHEMA deep",
        "CREATE FUNCTION deep.plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)'",
        "SET search_path = deep, public",
        "CREATE FUNCTION public.known(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT plain($1)'",
        "CREATE TABLE public.t AS SELECT 'Ä' || i AS w FROM generate_series(1, 500) i",
        "ALTER TABLE t ADD CHECK (known(w) > '')",
        database="shop",
    )
    try:
        target.sql(f"{whose} SET search_path = deep, public")
        make_backup(store, target, servers=[target.server()])
        target.sql("DROP DATABASE shop", "DROP ROLE keeper")
        restore_backup(store, target, amcheck=False)
        assert count_rows(target) == 500
    finally:
        target.sql("ALTER SYSTEM RESET search_path")


_BOUND = """
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'c' AND connamespace = 'public'::regnamespace
UNION ALL SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
UNION ALL SELECT pg_get_expr(polqual, polrelid) FROM pg_policy
UNION ALL SELECT pg_get_viewdef('public.v') ORDER BY 1
"""


@pytest.mark.parametrize(
    ("form", "least"), [("plain", 1 << 40), ("plain", 0), ("directory", 0)], ids=["plain", "big tables", "directory"]
)
def test_restored_definitions_bind_to_the_same_functions(
    target: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str, least: int
) -> None:
    """PostgreSQL prefers an exact type match anywhere in the path, and a dump leaves built-in functions unqualified."""
    monkeypatch.setattr(large_tables, "LEAST", least)
    target.sql("CREATE DATABASE shop")
    checked = "CHECK (num_nonnulls(i, j) = 1)"
    target.sql(
        "CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)'",
        "CREATE FUNCTION known(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT plain($1)'",
        f"CREATE TABLE t (i int, j int, w text CHECK (known(w) > ''), {checked}, "
        "n int GENERATED ALWAYS AS (num_nonnulls(i, j)) STORED)",
        f"CREATE TABLE made (i int, j int, w text, k text GENERATED ALWAYS AS (known(w)) STORED, {checked})",
        "CREATE TABLE parts (i int, j int, w text CHECK (known(w) > '')) PARTITION BY RANGE (i)",
        "CREATE TABLE part PARTITION OF parts FOR VALUES FROM (1) TO (1000)",
        "CREATE VIEW v AS SELECT num_nonnulls(i, j) AS n FROM t",
        "CREATE POLICY p ON t USING (num_nonnulls(i, j) = 1)",
        "INSERT INTO t SELECT i, NULL, 'Ä' || i FROM generate_series(1, 500) i",
        "INSERT INTO made SELECT i, NULL, w FROM t",
        "INSERT INTO parts SELECT i, NULL, w FROM t",
        "CREATE FUNCTION num_nonnulls(int, int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1'",
        database="shop",
    )
    sources = "SELECT proname, prosrc, proconfig FROM pg_proc WHERE pronamespace = 'public'::regnamespace ORDER BY 1"
    before = [target.sql("SET search_path = ''", query, database="shop") for query in (_BOUND, sources)]
    store = local_store(tmp_path / "own")
    make_backup(store, target, servers=[target.server()], task={"form": form} if form == "directory" else {})
    restore_backup(store, target, mode="in-place")
    assert count_rows(target) == 500
    assert [target.sql("SET search_path = ''", query, database="shop") for query in (_BOUND, sources)] == before


def test_functions_in_definitions_resolve_their_nested_calls(target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE DATABASE shop")
    target.sql(
        "CREATE FUNCTION inner_(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 / 2'",
        "CREATE FUNCTION half(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT inner_($1)'",
        "CREATE TABLE t (i int)",
        "INSERT INTO t SELECT generate_series(1, 500)",
        "CREATE FUNCTION fine(t) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN half($1.i) >= 0; END'",
        "ALTER TABLE t ADD CONSTRAINT fine CHECK (fine(t.*))",
        "CREATE TABLE parts (i int) PARTITION BY RANGE (half(i))",
        "CREATE TABLE part PARTITION OF parts FOR VALUES FROM (0) TO (1000)",
        "INSERT INTO parts SELECT i FROM t",
        "CREATE FUNCTION slug(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN inner_($1); END'",
        "CREATE TABLE named (i int)",
        "CREATE INDEX ON named (slug(i))",
        "ALTER TABLE named ADD EXCLUDE (slug(i) WITH =)",
        "INSERT INTO named SELECT i * 2 FROM t",
        database="shop",
    )
    store = local_store(tmp_path / "own")
    make_backup(store, target, servers=[target.server()])
    tracker = ProgressTracker()
    restore_backup(store, target, mode="in-place", tracker=tracker)
    (warning,) = tracker.warnings
    assert 'ANALYZE of shop failed for "public"."named"' in warning
    assert "inner_(integer) does not exist" in warning
    analyzed = "SELECT DISTINCT tablename FROM pg_stats WHERE schemaname = 'public' ORDER BY 1"
    assert target.sql(analyzed, database="shop") == [("part",), ("parts",), ("t",)]
    assert count_rows(target) == 500
    assert target.sql("SELECT count(*) FROM parts", database="shop") == [(500,)]
    assert target.sql("SELECT proname FROM pg_proc WHERE oid >= 16384 AND proconfig IS NOT NULL", database="shop") == []


def test_template_database_is_restored_as_a_template(target: Postgres, tmp_path: Path) -> None:
    target.sql(
        "CREATE DATABASE forms IS_TEMPLATE true", "CREATE DATABASE shut IS_TEMPLATE true ALLOW_CONNECTIONS false"
    )
    target.sql("CREATE TABLE form AS SELECT 1", database="forms")
    store = local_store(tmp_path / "own")
    kind = "SELECT datistemplate FROM pg_database WHERE datname = 'forms'"
    try:
        opened = make_backup(store, target, servers=[target.server()])
        assert "not in the backup: shut" in opened.body.warnings[0]
        assert restore_backup(store, target, mode="in-place").kept == ()
        assert target.sql(kind) == [(True,)]
        target.sql("ALTER DATABASE forms IS_TEMPLATE false", "DROP DATABASE forms")
        restore_backup(store, target, restore_id="again")
        assert target.sql(kind) == [(True,)]
        assert target.sql("SELECT * FROM form", database="forms") == [(1,)]
    finally:
        for name in ("forms", "shut"):
            target.sql(f"ALTER DATABASE {name} IS_TEMPLATE false")


def test_search_path_of_all_roles_applies_while_loading_a_new_cluster(target: Postgres, tmp_path: Path) -> None:
    """The setting itself is restored last, because it could change how the rest of the dump is read."""
    target.sql("CREATE DATABASE shop", "ALTER ROLE ALL SET search_path = odd, public")
    target.sql(
        "CREATE SCHEMA odd",
        "CREATE FUNCTION odd.plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)'",
        "CREATE FUNCTION public.known(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT plain($1)'",
        "CREATE TABLE public.t (i int, w text CHECK (public.known(w) > ''))",
        "INSERT INTO t SELECT i, 'w' FROM generate_series(1, 500) i",
        database="shop",
    )
    store = local_store(tmp_path / "store")
    make_backup(store, target, servers=[target.server()])
    target.sql("DROP DATABASE shop", "ALTER ROLE ALL RESET search_path")
    restore_backup(store, target, amcheck=False)
    assert count_rows(target) == 500
