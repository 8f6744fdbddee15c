"""Logical backups restore every type, roles and databases with unusual names, on every kind of store."""

from __future__ import annotations

import gzip
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.repository import expire
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from tests.postgres.backup.azurebed import azure_store
from tests.postgres.backup.bed import (
    KEY,
    ODD,
    Postgres,
    keys_in,
    load_by_hand,
    local_store,
    make_backup,
    restore_backup,
    s3_store,
)
from tests.postgres.backup.gcsbed import gcs_store


@pytest.fixture(params=["s3", "gcs", "azure", "local"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Store:
    if request.param == "local":
        return local_store(tmp_path / "store")
    if request.param == "azure":
        return azure_store(request.getfixturevalue("azure_server"), tmp_path / "credentials", tmp_path.name)
    if request.param == "gcs":
        return gcs_store(request.getfixturevalue("gcsserver"), "backups", tmp_path.name)
    s3server: S3Server = request.getfixturevalue("s3server")
    return s3_store(s3server, "backups", tmp_path / "credentials", prefix=tmp_path.name)


@pytest.mark.core
def test_restored_server_matches_the_source(store: Store, source: Postgres, target: Postgres) -> None:
    opened = make_backup(store, source)
    assert {d.name for d in opened.details.databases} == {"app", ODD}
    assert keys_in(store, "logical") == [opened.body.object.path]
    assert keys_in(store, "running") == []

    result = restore_backup(store, target)

    assert set(result.databases) == {"app", ODD}
    assert (result.tables, result.rows) == (opened.body.tables, opened.body.rows)
    assert target.databases() == source.databases()
    for name in ("app", ODD):
        assert target.dump(name) == source.dump(name)
    for query in _SHARED:
        assert target.sql(query) == source.sql(query)


def test_restore_works_on_a_server_without_the_role_postgres(
    target: Postgres, short_folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`initdb -U dev` creates such a server."""
    target.sql("CREATE DATABASE app")
    target.sql(
        "CREATE FUNCTION nothing() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
        "CREATE EVENT TRIGGER made ON ddl_command_end EXECUTE FUNCTION nothing()",
        database="app",
    )
    store = local_store(tmp_path / "store")
    make_backup(store, target, servers=[target.server()])
    other = Postgres(short_folder / "dev")
    try:
        other.create().sql("CREATE ROLE dev LOGIN SUPERUSER")
        other.sql("ALTER ROLE postgres RENAME TO initial", user="dev")
        as_dev = other.server("dev")
        monkeypatch.setattr(other, "server", lambda: as_dev)
        restore_backup(store, other, amcheck=False)
        query = "SELECT evtowner::regrole::text, rolcanlogin FROM pg_event_trigger JOIN pg_roles r ON r.oid = evtowner"
        assert other.sql(query, database="app", user="dev") == [("postgres", False)]
    finally:
        other.stop()


def test_every_statement_of_a_dump_is_understood(source: Postgres, target: Postgres) -> None:
    """Anything that the parser does not recognize, including rows, is loaded with the dump's own search path."""
    views = target.sql(
        "SELECT pg_get_viewdef(oid) FROM pg_class WHERE relkind = 'v' AND relnamespace IN "
        "('pg_catalog'::regnamespace, 'information_schema'::regnamespace) "
        "AND oid NOT IN (SELECT attrelid FROM pg_attribute WHERE atttypid = 'anyarray'::regtype)"
    )
    target.sql("CREATE DATABASE views")
    target.sql(*(f"CREATE VIEW v{n} AS {text}" for n, (text,) in enumerate(views)), database="views")
    create = "CREATE OPERATOR {} (FUNCTION = int4div, LEFTARG = int, RIGHTARG = int)"
    target.sql(*(create.format(sign) for sign in ("/", "<->", "@@/", "~|#&%^?!`")), database="views")
    for server, name in ((source, "app"), (source, ODD), (target, "views")):
        found = Statements([server.dump(name).encode("latin-1")])
        outlines = []
        for statement in found:
            outlines.append(statement.outline)
            if statement.outline.endswith(b" FROM stdin ;"):
                assert b"".join(found.rows()).endswith(b"\\.\n")
        begins = rb"(ALTER|BEGIN|COMMENT|COMMIT|COPY|CREATE|GRANT|REFRESH|REVOKE|SELECT|SET) "
        assert [o for o in outlines if not re.match(begins, o)] == []
    assert len([o for o in outlines if o.startswith(b"CREATE VIEW ")]) == len(views)


_SHARED = (
    """SELECT rolname, rolpassword, rolconnlimit, rolvaliduntil::text, rolcanlogin FROM pg_authid
       WHERE rolname !~ '^(pg_|matriarch_)' ORDER BY 1""",
    """SELECT roleid::regrole::text, member::regrole::text, admin_option, inherit_option, set_option
       FROM pg_auth_members WHERE member::regrole::text !~ '^(pg_|matriarch_)' ORDER BY 1, 2""",
    """SELECT coalesce(datname, ''), setrole::regrole::text, array(SELECT unnest(setconfig) ORDER BY 1)
       FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase
       WHERE setrole::regrole::text !~ '^matriarch_' ORDER BY 1, 2""",
    """SELECT datname, pg_get_userbyid(datdba), pg_encoding_to_char(encoding), datcollate, datconnlimit, datallowconn,
              shobj_description(oid, 'pg_database') FROM pg_database ORDER BY 1""",
    "SELECT shobj_description(oid, 'pg_authid') FROM pg_authid WHERE rolname = 'readers'",
)


def test_retention_keeps_the_newest_backup(store: Store, source: Postgres) -> None:
    old, new = (make_backup(store, source, task={"databases": ("app",)}) for _ in range(2))
    retention_result = expire.retain(store, (KEY,), Retention(count=1), None)
    assert (retention_result.deleted, retention_result.kept, retention_result.frozen) == ((old.body.id,), 1, None)
    assert keys_in(store, "logical") == [new.body.object.path]
    assert keys_in(store, "manifests") == [new.manifest.key]
    assert len(keys_in(store, "tombstones")) == 1


@pytest.mark.core
def test_the_file_is_plain_sql_once_it_is_decrypted(tmp_path: Path, source: Postgres, target: Postgres) -> None:
    """There is no lock-in: the key, gunzip and psql are enough."""
    store = local_store(tmp_path / "store")
    opened = make_backup(store, source)
    (tmp_path / "key").write_text(KEY.secret.hex())
    script = Path(__file__).parents[4] / "docs" / "recovery" / "matriarch-decrypt.py"
    file = tmp_path / "store" / opened.body.object.path
    packed = subprocess.run(
        [sys.executable, "-I", script, "object", tmp_path / "key", file], capture_output=True, check=True
    ).stdout
    subprocess.run(
        ["psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", "-d", f"host={target.folder} user=postgres dbname=postgres"],
        input=gzip.decompress(packed),
        check=True,
        capture_output=True,
    )
    for name in ("app", ODD):
        assert target.dump(name) == source.dump(name)


def test_database_settings_do_not_block_a_manual_load(target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE ROLE app", "CREATE DATABASE one", "CREATE DATABASE two")
    for name in ("one", "two"):
        target.sql(
            "CREATE TABLE t AS SELECT 1 AS i",
            f"ALTER DATABASE {name} SET default_transaction_read_only = on",
            f"ALTER DATABASE {name} SET role = app",
            database=name,
        )
    store = local_store(tmp_path / "store")
    server = replace(target.server(), parameters={"role": "none"})
    opened = make_backup(store, target, key=None, servers=[server], task={"compression": False})
    target.sql("DROP DATABASE one", "DROP DATABASE two")
    load_by_hand(store, opened, target)
    for name in ("one", "two"):
        assert target.sql("SET ROLE NONE", "SELECT i FROM t", database=name) == [(1,)]
        assert target.sql("SHOW default_transaction_read_only", database=name) == [("on",)]


@pytest.mark.parametrize("compression", [True, False])
@pytest.mark.parametrize("encryption", [True, False])
def test_file_name_reflects_compression_and_encryption(
    tmp_path: Path, source: Postgres, target: Postgres, compression: bool, encryption: bool
) -> None:
    store = local_store(tmp_path / "store")
    key = KEY if encryption else None
    opened = make_backup(store, source, key=key, task={"compression": compression})
    endings = ".sql" + (".gz" if compression else "") + (".enc" if encryption else "")
    assert opened.body.file == opened.body.name + endings
    assert bool([w for w in opened.body.warnings if "not encrypted" in w]) == (not encryption)
    assert restore_backup(store, target, keys=(key,) if key else ()).rows == opened.body.rows
