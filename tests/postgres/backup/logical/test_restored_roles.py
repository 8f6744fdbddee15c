"""Restoring roles, passwords, settings and privileges. Existing roles stay, and a new cluster gets the rest."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.common.errors import Corrupt
from matriarch.common.progress import ProgressTracker
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Session
from tests.postgres.backup.bed import Postgres, local_store, make_backup, restore_backup


def test_roles_that_exist_keep_their_passwords(store: LocalDirectory, shop: Postgres) -> None:
    before = shop.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'keeper'")
    restore_backup(store, shop, mode="in-place", amcheck=False)
    assert shop.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'keeper'") == before


def test_memberships_that_were_revoked_do_not_come_back(store: LocalDirectory, target: Postgres) -> None:
    roles = ('CREATE ROLE "a b"', 'CREATE ROLE "still here" IN ROLE "a b"', 'CREATE ROLE gone IN ROLE "a b"')
    target.sql(*roles, "CREATE DATABASE shop")
    make_backup(store, target, servers=[target.server()])
    target.sql('REVOKE "a b" FROM "still here"', "DROP ROLE gone")
    restore_backup(store, target, mode="in-place", amcheck=False)
    members = "SELECT rolname FROM pg_auth_members JOIN pg_roles r ON r.oid = member WHERE rolname !~ '^pg_'"
    assert target.sql(members) == [("gone",)]


def test_settings_of_all_roles_are_restored_only_into_a_new_cluster(store: LocalDirectory, target: Postgres) -> None:
    query = "SELECT setconfig FROM pg_db_role_setting WHERE setrole = 0 AND setdatabase = 0"
    target.sql("CREATE DATABASE shop")
    try:
        target.sql("ALTER ROLE ALL SET my.words TO 'it''s; \n two'", "ALTER ROLE ALL SET array_nulls TO off")
        target.sql("CREATE TABLE t AS SELECT ARRAY[NULL, 'a'] AS a", database="shop")
        make_backup(store, target, servers=[target.server()])
        before = target.sql(query)
        target.sql("ALTER ROLE ALL RESET ALL")
        restore_backup(store, target, mode="in-place", amcheck=False)
        assert target.sql(query) == []
        target.sql("DROP DATABASE shop")
        restore_backup(store, target, amcheck=False, restore_id="new")
        assert target.sql(query) == before
    finally:
        target.sql("ALTER ROLE ALL RESET ALL")


def test_parameter_grants_are_restored_only_for_new_roles_or_into_a_new_cluster(
    store: LocalDirectory, target: Postgres
) -> None:
    query = """SELECT parname, grantee::regrole::text, privilege_type, is_grantable
              FROM pg_parameter_acl, aclexplode(paracl) WHERE grantee <> 10 ORDER BY 1, 2, 3"""
    revoke = "REVOKE ALL ON PARAMETER log_min_duration_statement, my.words FROM PUBLIC"
    target.sql("CREATE DATABASE shop", 'CREATE ROLE "a b"', 'CREATE ROLE "still here"')
    target.sql("CREATE TABLE t (i int)", database="shop")
    try:
        target.sql(
            'GRANT SET, ALTER SYSTEM ON PARAMETER log_min_duration_statement TO "a b" WITH GRANT OPTION',
            'GRANT SET ON PARAMETER my.words, session_replication_role TO "still here"',
            "GRANT SET ON PARAMETER log_min_duration_statement, my.words TO PUBLIC",
            "ALTER ROLE ALL SET array_nulls TO on",
        )
        before = target.sql(query)
        assert len(before) == 6
        make_backup(store, target, servers=[target.server()])
        target.sql(revoke, 'DROP OWNED BY "still here"', 'DROP OWNED BY "a b"', 'DROP ROLE "a b"')
        assert target.sql(query) == []
        restore_backup(store, target, mode="in-place", amcheck=False)
        assert target.sql(query) == [row for row in before if row[1] == '"a b"']
        target.sql("DROP DATABASE shop", 'DROP OWNED BY "a b"', 'DROP ROLE "a b"')
        restore_backup(store, target, amcheck=False, restore_id="new")
        assert target.sql(query) == before
    finally:
        target.sql(revoke, "ALTER ROLE ALL RESET ALL")


def test_grant_on_an_unknown_parameter_is_skipped(store: LocalDirectory, target: Postgres) -> None:
    """A newer major version of PostgreSQL may have removed the parameter."""
    query = "SELECT parname, grantee::regrole::text FROM pg_parameter_acl, aclexplode(paracl) WHERE grantee <> 10"
    target.sql("CREATE DATABASE shop", "CREATE ROLE keeper")
    target.sql("CREATE TABLE t (i int)", database="shop")
    try:
        target.sql(
            "GRANT ALTER SYSTEM ON PARAMETER deadlock_timeout, log_statement TO keeper",
            "GRANT SET ON PARAMETER deadlock_timeout TO PUBLIC",
            "SET allow_system_table_mods = on",
            "UPDATE pg_parameter_acl SET parname = 'gone_since' WHERE parname = 'deadlock_timeout'",
        )
        make_backup(store, target, servers=[target.server()])
        target.sql("DROP DATABASE shop", "DROP OWNED BY keeper", "DROP ROLE keeper")
        target.sql("REVOKE ALL ON PARAMETER gone_since FROM PUBLIC")
        tracker = ProgressTracker()
        restore_backup(store, target, amcheck=False, tracker=tracker)
        assert target.sql(query) == [("log_statement", "keeper")]
        assert [warning.split(" (")[0] for warning in tracker.warnings] == [
            'passed over: GRANT ALTER SYSTEM ON PARAMETER "gone_since" TO "keeper"',
            'passed over: GRANT SET ON PARAMETER "gone_since" TO PUBLIC',
        ]
    finally:
        target.sql("DELETE FROM pg_parameter_acl WHERE parname = 'gone_since'")


def test_passwords_are_not_logged(store: LocalDirectory, target: Postgres, tmp_path: Path) -> None:
    target.sql("CREATE ROLE teller LOGIN PASSWORD 'word'", "CREATE DATABASE till OWNER teller")
    own_store = local_store(tmp_path / "own")
    make_backup(own_store, target, servers=[target.server()])
    target.sql("DROP DATABASE till", "DROP ROLE teller", "ALTER SYSTEM SET log_statement = 'all'")
    target.sql("SELECT pg_reload_conf()")
    log = target.folder / "log"
    before = log.stat().st_size
    try:
        restore_backup(own_store, target, amcheck=False)
    finally:
        target.sql("ALTER SYSTEM RESET log_statement")
        target.sql("SELECT pg_reload_conf()")
    assert target.sql("SELECT rolpassword LIKE 'SCRAM%' FROM pg_authid WHERE rolname = 'teller'") == [(True,)]
    assert "SCRAM-SHA-256$" not in log.read_text()[before:]


def test_a_new_clusters_owner_gets_all_but_the_password(store: LocalDirectory, target: Postgres) -> None:
    """Bootstrap has already created the role. On a server that has other data, existing roles are not changed."""
    query = """SELECT rolcreatedb, rolconnlimit, rolcanlogin, rolvaliduntil, rolconfig,
              shobj_description(oid, 'pg_authid'),
              (SELECT rolpassword FROM pg_authid a WHERE a.oid = r.oid) FROM pg_roles r WHERE rolname = 'app'"""
    target.sql(
        "CREATE ROLE app NOLOGIN CREATEDB CONNECTION LIMIT 7 PASSWORD 'old' VALID UNTIL '2021-01-01'",
        "ALTER ROLE app SET search_path = shop, public",
        "COMMENT ON ROLE app IS 'owns it'",
        "CREATE DATABASE app OWNER app",
    )
    target.sql("CREATE TABLE t (i int)", database="app")
    make_backup(store, target, servers=[target.server()])
    bootstrap = ("DROP DATABASE app", "DROP ROLE app", "CREATE ROLE app LOGIN", "CREATE DATABASE app OWNER app")

    target.sql(*bootstrap, "CREATE DATABASE other")
    target.sql("CREATE TABLE t (i int)", database="other")
    before = target.sql(query)
    restore_backup(store, target, amcheck=False)
    assert target.sql(query) == before

    target.sql("DROP DATABASE other", *bootstrap, "ALTER ROLE app PASSWORD 'new'")
    password = target.sql(query)[0][-1]
    restore_backup(store, target, amcheck=False, restore_id="new")
    settings = ["search_path=shop, public"]
    assert target.sql(query) == [(True, 7, True, None, settings, "owns it", password)]


def test_failed_restore_drops_only_the_roles_that_it_created(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.sql("GRANT SET ON PARAMETER log_statement TO keeper")
    make_backup(store, shop, servers=[shop.server()])
    shop.sql("DROP DATABASE shop WITH (FORCE)", "DROP OWNED BY keeper", "DROP ROLE keeper")

    async def create_role_and_fail(session: Session, *_: object) -> list[Difference]:
        assert await session.fetchval("SELECT true FROM pg_roles WHERE rolname = 'keeper'")
        await session.execute("CREATE ROLE stranger LOGIN PASSWORD 'x'")
        return [Difference("table t", "is not as it was")]

    monkeypatch.setattr(restore, "compare_database", create_role_and_fail)
    with pytest.raises(Corrupt, match="table t"):
        restore_backup(store, shop)
    assert shop.sql("SELECT rolname FROM pg_roles WHERE rolname IN ('keeper', 'stranger')") == [("stranger",)]
