"""Objects that a dump cannot carry to another server are omitted with a warning, and do not fail the restore."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from matriarch.backup.postgresql.load.restore import compare_database
from matriarch.backup.postgresql.logical import roles
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.repository.manifest import OpenedManifest
from matriarch.sql.server import Session
from tests.postgres.backup.bed import Postgres, in_loop, load_by_hand, local_store, make_backup, restore_backup


def differences(opened: OpenedManifest, server: Postgres) -> list[str]:
    """Return the objects in the server's database `app` that differ from the backup."""

    async def compare() -> list[str]:
        async with server.server().session("app", name="test") as session:
            (database,) = opened.details.databases
            return [found.what for found in await compare_database(session, database, ProgressTracker())]

    return in_loop(compare())


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_materialized_views_of_foreign_tables_come_back_without_rows(
    target: Postgres, tmp_path: Path, form: str
) -> None:
    far = tmp_path / "far"
    far.write_text("1\n2\n")
    far.chmod(0o644)
    target.sql("CREATE DATABASE app")
    target.sql(
        "CREATE EXTENSION file_fdw",
        "CREATE SERVER files FOREIGN DATA WRAPPER file_fdw",
        f"CREATE FOREIGN TABLE far (i int) SERVER files OPTIONS (filename '{far}')",
        "CREATE TABLE near AS SELECT 1 AS i",
        "CREATE TABLE parts (i int) PARTITION BY LIST (i)",
        f"CREATE FOREIGN TABLE part PARTITION OF parts DEFAULT SERVER files OPTIONS (filename '{far}')",
        "COMMENT ON FOREIGN TABLE part IS 'matriarch: backed up elsewhere'",
        "CREATE VIEW between AS SELECT i FROM far JOIN near USING (i)",
        'CREATE MATERIALIZED VIEW "of Far" AS SELECT i FROM between',
        'CREATE MATERIALIZED VIEW of_view AS SELECT i FROM "of Far"',
        "CREATE MATERIALIZED VIEW of_parts AS SELECT i FROM parts",
        "CREATE MATERIALIZED VIEW of_near AS SELECT i FROM near",
        "CREATE RULE kept AS ON DELETE TO near DO ALSO INSERT INTO far VALUES (old.i)",  # writes there, reads nothing
        "CREATE UNIQUE INDEX ON of_view (i)",
        database="app",
    )
    store = local_store(tmp_path / "store")
    opened = make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE app")
    far.unlink()
    restore_backup(store, target, amcheck=False)
    query = "SELECT relname, relispopulated FROM pg_class WHERE relkind = 'm' ORDER BY relname COLLATE \"C\""
    without = [("of Far", False), ("of_near", True), ("of_parts", False), ("of_view", False)]
    assert target.sql(query, database="app") == without
    (warning,) = [w for w in opened.body.warnings if "foreign tables" in w]
    assert '"public"."of Far", "public"."of_parts", "public"."of_view"' in warning
    assert "REFRESH MATERIALIZED VIEW" in warning


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_failed_materialized_view_refresh_does_not_fail_the_restore(
    target: Postgres, tmp_path: Path, form: str
) -> None:
    target.sql("CREATE DATABASE app")
    target.sql(
        "CREATE TABLE t AS SELECT 1 AS i",
        'CREATE MATERIALIZED VIEW "by $1;" AS SELECT 1 / i AS n FROM t',
        'CREATE MATERIALIZED VIEW of_view AS SELECT n FROM "by $1;"',
        "CREATE MATERIALIZED VIEW well AS SELECT i FROM t",
        "CREATE UNIQUE INDEX ON well (i)",
        "INSERT INTO t VALUES (0)",
        database="app",
    )
    store = local_store(tmp_path / "store")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE app")
    tracker = ProgressTracker()
    restore_backup(store, target, amcheck=False, tracker=tracker)
    query = "SELECT relname, relispopulated FROM pg_class WHERE relkind = 'm' ORDER BY relname"
    assert target.sql(query, database="app") == [("by $1;", False), ("of_view", False), ("well", True)]
    assert target.sql("SELECT i FROM well ORDER BY i", database="app") == [(0,), (1,)]
    first, second = tracker.warnings
    assert first == 'passed over: REFRESH MATERIALIZED VIEW public."by $1;" (division by zero)'
    assert second.startswith("passed over: REFRESH MATERIALIZED VIEW public.of_view (")


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_columns_with_dangling_oids_are_not_compared(target: Postgres, tmp_path: Path, form: str) -> None:
    """The OIDs of dropped tables may belong to other objects in the restored database."""
    target.sql("CREATE DATABASE app")
    target.sql(
        "CREATE DOMAIN thing AS regclass",
        "CREATE TABLE logged (i int, what thing, them regclass[], well regclass, t text)",
        "CREATE TABLE alone (what regclass)",
        "CREATE TABLE fine (what regclass)",
        "INSERT INTO fine VALUES ('fine'), (NULL), (0)",
        """INSERT INTO logged SELECT i, o::regclass, ARRAY['fine', NULL, o]::regclass[], 'logged', md5(i::text)
           FROM generate_series(1, 5000) i, LATERAL (SELECT ((SELECT max(oid::int8) FROM pg_class) + i)::oid AS o) n""",
        "INSERT INTO alone SELECT what FROM logged",
        database="app",
    )
    store = local_store(tmp_path / "store")
    opened = make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE app")
    restore_backup(store, target, amcheck=False)
    names = "SELECT count(*) > 0 FROM logged WHERE what::text !~ '^[0-9]+$'"
    assert target.sql(names, database="app") == [(True,)], "no OID was reused, so the test proves nothing"
    assert {t.name: t.columns for t in opened.details.databases[0].tables} == {
        "alone": (),
        "fine": ("what",),
        "logged": ("i", "t", "well"),
    }
    (warning,) = [w for w in opened.body.warnings if "regclass" in w]
    assert "public.alone.what, public.logged.them, public.logged.what" in warning

    # The other columns and the row counts are still compared.
    target.sql("UPDATE logged SET t = 'x' WHERE i = 7", database="app")
    assert differences(opened, target) == ["table public.logged"]
    target.sql("DELETE FROM alone WHERE ctid = '(0,1)'", database="app")
    assert differences(opened, target) == ["table public.alone", "table public.logged"]


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_xml_that_changes_on_every_round_trip_is_not_compared(target: Postgres, tmp_path: Path, form: str) -> None:
    """On output, PostgreSQL drops the XML declaration and one line break after it."""
    target.sql("CREATE DATABASE app")
    target.sql(
        "CREATE DOMAIN page AS xml",
        "CREATE TABLE logged (i int, x xml, p page, them xml[], well xml)",
        r"""INSERT INTO logged SELECT 1, v, v, ARRAY['<b/>', v], E'<?xml version="1.0"?>\n<a/>'
            FROM (SELECT E'<?xml version="1.0"?>\n\n<a/>'::xml) AS made (v)""",
        "INSERT INTO logged (i) VALUES (2)",
        database="app",
    )
    store = local_store(tmp_path / "store")
    opened = make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE app")
    restore_backup(store, target, amcheck=False)
    (warning,) = [w for w in opened.body.warnings if "xml" in w]
    assert "public.logged.p, public.logged.them, public.logged.x" in warning
    target.sql("UPDATE logged SET well = '<b/>' WHERE i = 1", database="app")
    assert differences(opened, target) == ["table public.logged"]


def test_security_label_without_its_provider_is_skipped_with_a_warning(target: Postgres, tmp_path: Path) -> None:
    """PostgreSQL Anonymizer masks data by this label. Without it, the role can read the unmasked data."""
    target.sql(
        "CREATE DATABASE app",
        "CREATE ROLE skynet LOGIN",
        "INSERT INTO pg_shseclabel VALUES ('skynet'::regrole, 'pg_authid'::regclass, 'anon', 'MASKED')",
    )
    store = local_store(tmp_path / "store")
    make_backup(store, target, servers=[target.server()])
    target.sql("DROP DATABASE app", "DROP ROLE skynet")
    tracker = ProgressTracker()
    restore_backup(store, target, amcheck=False, tracker=tracker)
    assert target.sql("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'skynet'") == [(True,)]
    label = """SECURITY LABEL FOR "anon" ON ROLE "skynet" IS 'MASKED'"""
    assert tracker.warnings == [f'passed over: {label} (security label provider "anon" is not loaded)']


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_role_created_during_the_backup_is_restored_without_login(
    target: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    target.sql("CREATE ROLE readers", "CREATE DATABASE app")
    target.sql("CREATE TABLE t AS SELECT 1 AS i", database="app")
    read_roles = roles.read_roles

    async def read_then_create_role(session: Session, **options):
        found = await read_roles(session, **options)
        async with target.server().session("app", name="test") as other:
            for statement in (
                'CREATE ROLE "Käthe" LOGIN IN ROLE readers',
                'GRANT SELECT ON public.t TO "Käthe"',
                'ALTER DATABASE app OWNER TO "Käthe"',
            ):
                await other.execute(statement)
        return found

    monkeypatch.setattr(roles, "read_roles", read_then_create_role)
    store = local_store(tmp_path / "store")
    task = {"form": form, "compression": False}
    opened = make_backup(store, target, key=None, servers=[target.server()], task=task)
    (warning,) = [w for w in opened.body.warnings if "created during the backup" in w]
    assert "without login: Käthe. " in warning
    query = """SELECT pg_get_userbyid(datdba)::text, has_table_privilege('Käthe', 'public.t', 'SELECT'), rolcanlogin
              FROM pg_database, pg_roles WHERE datname = 'app' AND rolname = 'Käthe'"""
    by_command = partial(restore_backup, store, target, keys=(), amcheck=False)
    for load in (by_command, partial(load_by_hand, store, opened, target)):
        target.sql("DROP DATABASE app", 'DROP ROLE "Käthe"')
        load()
        assert target.sql(query, database="app") == [("Käthe", True, False)]


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_superuser_only_objects_are_restored_with_a_superuser_as_owner(
    target: Postgres, tmp_path: Path, form: str
) -> None:
    """Their owner was a superuser when it created them, but no longer is."""
    target.sql("CREATE ROLE app SUPERUSER", "CREATE DATABASE app")
    target.sql(
        "SET ROLE app",
        "CREATE FUNCTION nothing() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
        'CREATE EVENT TRIGGER "on all;" ON ddl_command_end EXECUTE FUNCTION nothing()',
        "COMMENT ON EVENT TRIGGER \"on all;\" IS 'it''s here'",
        "CREATE FOREIGN DATA WRAPPER wrapped",
        "ALTER ROLE app NOSUPERUSER",
        database="app",
    )
    store = local_store(tmp_path / "store")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE app")
    tracker = ProgressTracker()
    restore_backup(store, target, amcheck=False, tracker=tracker)
    query = """SELECT evtowner::regrole::text, fdwowner::regrole::text, obj_description(t.oid, 'pg_event_trigger')
              FROM pg_event_trigger t, pg_foreign_data_wrapper"""
    assert target.sql(query, database="app") == [("postgres", "postgres", "it's here")]
    assert [warning.split(" (")[0] for warning in tracker.warnings] == [
        "passed over: ALTER FOREIGN DATA WRAPPER wrapped OWNER TO app",
        'passed over: ALTER EVENT TRIGGER "on all;" OWNER TO app',
    ]


def test_non_ascii_role_is_not_mistaken_for_a_new_one_in_another_encoding(target: Postgres, tmp_path: Path) -> None:
    """Role names have no encoding of their own, and their bytes may be invalid in a database's encoding."""
    target.sql('CREATE ROLE "Käthe"', 'CREATE ROLE "Иван"')
    for encoding in ("LATIN1", "WIN1251"):
        target.sql(f"CREATE DATABASE {encoding} ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    opened = make_backup(local_store(tmp_path / "store"), target, servers=[target.server()])
    assert not [w for w in opened.body.warnings if "created during the backup" in w]


@pytest.mark.usefixtures("all_tables_large")
@pytest.mark.parametrize("form", ["plain", "directory"])
def test_restore_error_does_not_quote_the_failing_row(target: Postgres, tmp_path: Path, form: str) -> None:
    """The message appears in a status and in Events, which more people can read than the database."""
    target.sql("CREATE DATABASE app")
    target.sql(
        "SET app.open = 'yes'",
        "CREATE TABLE patients (who text CHECK (current_setting('app.open', true) IS NOT DISTINCT FROM 'yes'))",
        "INSERT INTO patients VALUES ('Erika Mustermann')",
        database="app",
    )
    store = local_store(tmp_path / "store")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE app")
    with pytest.raises(Corrupt, match='new row for relation "patients" violates check constraint') as error:
        restore_backup(store, target, amcheck=False)
    assert "Mustermann" not in str(error.value)
    assert "Mustermann" not in (target.folder / "log").read_text()


@pytest.mark.parametrize("form", ["plain", "directory"])
@pytest.mark.parametrize("link", ["PARTITION OF nested DEFAULT", "() INHERITS (parent)"])
def test_a_table_with_rows_on_another_server_needs_consent(target, tmp_path, form, link):
    target.sql("CREATE DATABASE app")
    target.sql(
        "CREATE FOREIGN DATA WRAPPER w",
        "CREATE SERVER far FOREIGN DATA WRAPPER w",
        "CREATE TABLE parent (i int)",
        "CREATE TABLE root (i int) PARTITION BY LIST (i)",
        "CREATE TABLE nested PARTITION OF root DEFAULT PARTITION BY LIST (i)",
        f"CREATE FOREIGN TABLE cold {link} SERVER far",
        database="app",
    )
    back_up = partial(
        make_backup, local_store(tmp_path / "store"), target, servers=[target.server()], task={"form": form}
    )
    with pytest.raises(Refused) as caught:
        back_up()
    assert caught.value.reason == "ForeignPartitions"
    target.sql("COMMENT ON FOREIGN TABLE cold IS 'Old rows. matriarch: backed up elsewhere'", database="app")
    assert any("public.cold" in warning for warning in back_up().body.warnings)
