"""Backup and restore by an owner who is not a superuser. A superuser's pg_dump judges the results."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.result import RestoreResult
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Server
from tests.postgres.backup.bed import CONTENT, KEY, Postgres, in_loop, make_backup, restore_backup
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.logical.hosted_schema import APPLICATION, PROVIDER

UNUSUAL = (
    *(sql for sql in CONTENT if "EXTENSION" not in sql),
    'CREATE SCHEMA "Odd ""one"".x"',
    'GRANT USAGE ON SCHEMA "Odd ""one"".x" TO readers',
    "CREATE TYPE span AS RANGE (subtype = float8)",
    "CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int)",
    "CREATE OPERATOR === (function = int4eq, leftarg = int, rightarg = int)",
    "CREATE COLLATION plain (locale = 'C')",
    "CREATE TEXT SEARCH CONFIGURATION words (COPY = english)",
    "CREATE STATISTICS pairs ON id, buyer FROM orders",
    "CREATE CAST (text AS state) WITH INOUT",
    "CREATE PROCEDURE tidy(s state) BEGIN ATOMIC DELETE FROM orders WHERE state = s; END",
    "CREATE FUNCTION inner_one(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'",
    "CREATE FUNCTION outer_one(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT inner_one($1)'",
    "CREATE TABLE child (i int, g int GENERATED ALWAYS AS (outer_one(i)) STORED) INHERITS (private)",
    "INSERT INTO child (i) VALUES (1)",
    "CREATE INDEX ON shop.events (n)",
    "CREATE PUBLICATION feed FOR TABLE orders",
)


@dataclass
class Hosted:
    server: Postgres
    store: LocalDirectory

    def owner(self, *statements: str) -> list[tuple[Any, ...]]:
        return self.server.sql(*statements, database="shop", user="app")

    def provider(self, *statements: str) -> list[tuple[Any, ...]]:
        return self.server.sql(*statements, database="shop")

    def dump(self) -> str:
        return self.server.dump("shop")

    def back_up(self, form: str = "plain", user: str = "app") -> OpenedManifest:
        servers = [Server.from_url(self.server.url("shop", user))]
        task = {"databases": ("shop",), "form": form}
        return make_backup(self.store, self.server, servers=servers, cluster=None, task=task)

    def restore(self, user: str = "app", stop: StopFlag | None = None, **options: Any) -> tuple[RestoreResult, str]:
        task = RestoreTask(**{"backup": "latest", "mode": "in-place", "restore_id": "r", **options})
        servers = [Server.from_url(self.server.url("shop", user))]
        tracker = ProgressTracker()
        request = RestoreRequest(
            store=self.store, servers=servers, keys=(KEY,), task=task, tracker=tracker, stop=stop or StopFlag()
        )
        return in_loop(restore(request)), "\n".join(tracker.warnings)


@pytest.fixture
def hosted(target: Postgres, store: LocalDirectory) -> Iterator[Hosted]:
    target.sql("CREATE ROLE app LOGIN", "CREATE ROLE readers", "CREATE DATABASE shop OWNER app")
    hosted = Hosted(target, store)
    hosted.provider(*PROVIDER)
    hosted.owner(*APPLICATION)
    target.sql("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC")
    yield hosted
    target.sql("GRANT CONNECT ON DATABASE postgres TO PUBLIC")


@pytest.mark.usefixtures("all_tables_large")
@pytest.mark.parametrize(
    ("form", "user"),
    [
        pytest.param("plain", "app", marks=pytest.mark.core),
        ("directory", "app"),
        ("plain", "postgres"),
        ("directory", "postgres"),
    ],
)
def test_a_restore_in_place_is_exact(hosted: Hosted, form: str, user: str) -> None:
    hosted.owner(*UNUSUAL)
    before = hosted.dump()
    (database,) = hosted.back_up(form, user).details.databases
    assert database.omitted_schemas == (("vault",) if user == "app" else ())
    hosted.owner(
        "DELETE FROM orders WHERE id = 1",
        "ALTER TYPE state ADD VALUE 'paid'",
        "CREATE TABLE later (id serial)",
        "TRUNCATE shop.secret",
        "SELECT lo_put(4711, 0, 'changed to something longer')",
        'DROP SCHEMA "Odd ""one"".x"',
        "GRANT CREATE ON SCHEMA public, shop TO readers",
        "ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT ALL ON TABLES TO readers",
        "CREATE OR REPLACE FUNCTION signed_up() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
    )
    result, warnings = hosted.restore(keep_old=True)
    large_objects, public, shop = result.kept_schemas
    assert hosted.owner(f"SELECT id, state FROM {public}.orders") == [(2, "new")]
    assert hosted.owner(f"SELECT has_table_privilege('readers', '{public}.orders', 'SELECT, INSERT')") == [(False,)]
    hosted.owner(f"DROP SCHEMA {large_objects}, {public}, {shop} CASCADE")
    assert hosted.dump() == before
    assert result.schemas == ('Odd "one".x', "public", "shop")
    assert "Skipped" not in warnings


def test_a_member_of_the_owner_restores_ownership_and_many_rows(hosted: Hosted) -> None:
    hosted.provider("CREATE ROLE deployer LOGIN IN ROLE app")
    hosted.owner(
        "CREATE TABLE wide AS SELECT i, repeat(md5(i::text), 5) FROM generate_series(1, 50000) i",
        "ALTER TABLE wide ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    )
    before = hosted.dump()
    hosted.back_up(user="deployer")
    hosted.owner("DROP TABLE wide")
    assert hosted.restore("deployer")[0].rows == 50002
    assert hosted.dump() == before


def test_other_schemas_stay_and_are_named(hosted: Hosted) -> None:
    hosted.provider("ALTER SCHEMA public OWNER TO postgres", "GRANT ALL ON SCHEMA public TO app")
    hosted.back_up()
    hosted.owner("CREATE SCHEMA reports", "CREATE TABLE reports.t AS SELECT 1", "INSERT INTO auth.users DEFAULT VALUES")
    before = hosted.dump()
    _, warnings = hosted.restore()
    assert hosted.dump() == before
    assert all(name in warnings for name in ("reports", "auth", "vault", "provider_version"))


@pytest.mark.parametrize(
    "dependent",
    [
        "CREATE VIEW vault.outside AS TABLE orders",
        "CREATE VIEW public.outside AS TABLE orders",
        "CREATE TABLE vault.outside (id int REFERENCES orders)",
        "CREATE TABLE vault.outside (states state[])",
        "CREATE TABLE vault.outside (id int DEFAULT nextval('orders_id_seq'))",
        "CREATE TABLE vault.outside PARTITION OF events DEFAULT",
        "CREATE POLICY outside ON vault.keys USING (EXISTS (TABLE orders))",
        "CREATE PUBLICATION outside FOR TABLE orders",
    ],
)
def test_outside_dependents_stop_the_restore(hosted: Hosted, dependent: str) -> None:
    hosted.owner("CREATE TABLE events (id int) PARTITION BY LIST (id)")
    hosted.back_up()
    hosted.provider(dependent)
    before = hosted.dump()
    with pytest.raises(Refused, match="outside"):
        hosted.restore()
    assert hosted.dump() == before


def test_a_late_failure_changes_nothing(hosted: Hosted) -> None:
    hosted.owner("SELECT lo_from_bytea(7, 'the dump commits after large objects')")
    hosted.back_up()
    hosted.owner("UPDATE orders SET buyer = NULL", "DELETE FROM auth.users", "INSERT INTO orders DEFAULT VALUES")
    before = hosted.dump()
    with pytest.raises(Refused, match="orders_buyer_fkey"):
        hosted.restore(keep_old=True)
    assert hosted.dump() == before


def test_a_cancelled_restore_changes_nothing(hosted: Hosted) -> None:
    hosted.back_up()
    hosted.owner("DELETE FROM orders")
    hosted.provider(
        "CREATE FUNCTION vault.stall() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(60); END'",
        "CREATE EVENT TRIGGER stall ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION vault.stall()",
    )
    before = hosted.dump()
    stop = StopFlag()
    deadline = time.monotonic() + 50
    with ThreadPoolExecutor(1) as pool:
        restoring = pool.submit(hosted.restore, stop=stop)
        while not hosted.provider("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"):
            assert time.monotonic() < deadline
            time.sleep(0.1)
        stop.set()
        with pytest.raises(MatriarchError) as error:
            restoring.result(30)
    assert hosted.owner("SET lock_timeout = '20s'", "TABLE orders") == []  # The locks are released.
    assert (error.value.reason, hosted.dump()) == ("Cancelled", before)


def test_rows_are_compared_before_the_commit(hosted: Hosted) -> None:
    hosted.back_up()
    hosted.provider(
        "CREATE FUNCTION vault.edit() RETURNS event_trigger LANGUAGE plpgsql AS "
        "'BEGIN UPDATE public.orders SET note = NULL; EXCEPTION WHEN undefined_table THEN END'",
        "CREATE EVENT TRIGGER edit ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION vault.edit()",
    )
    before = hosted.dump()
    with pytest.raises(Corrupt) as error:
        hosted.restore()
    assert (error.value.reason, hosted.dump()) == ("VerificationFailed", before)


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_partial_backup_never_replaces_a_whole_database(hosted: Hosted, form: str) -> None:
    hosted.owner("ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    assert any("vault" in warning for warning in hosted.back_up(form).body.warnings)
    with pytest.raises(Refused, match="vault"):
        restore_backup(hosted.store, hosted.server, mode="in-place")
    with pytest.raises(Refused, match="--in-place"):
        hosted.restore(mode="new")
    assert restore_backup(hosted.store, hosted.server, renamed={"shop": "copy"}).rows == 3


def test_a_backup_names_the_omitted_objects_that_it_needs(hosted: Hosted) -> None:
    hosted.provider("REVOKE SELECT ON auth.users FROM app")
    before = hosted.dump()
    assert any("auth.users" in warning for warning in hosted.back_up().body.warnings)
    hosted.owner("DELETE FROM orders")
    hosted.restore()
    assert hosted.dump() == before


def test_an_unreadable_table_in_an_own_schema_fails_the_backup(hosted: Hosted) -> None:
    hosted.provider("CREATE TABLE public.unreadable ()")
    with pytest.raises(Refused, match="unreadable"):
        hosted.back_up()


@pytest.mark.parametrize("privileged", [True, False])
def test_a_restore_by_another_owner(hosted: Hosted, privileged: bool) -> None:
    hosted.owner("ALTER DATABASE shop SET work_mem = '9MB'")
    hosted.back_up()
    hosted.provider("DROP OWNED BY readers", "DROP ROLE readers")
    attributes = "CREATEDB CREATEROLE" if privileged else ""
    hosted.provider(f"CREATE ROLE tenant LOGIN {attributes}")
    if not privileged:
        hosted.provider("CREATE DATABASE copy OWNER tenant")
    result, warnings = hosted.restore("tenant", mode="new", renamed={"shop": "copy"})
    query = "SELECT count(*), current_setting('work_mem') = '9MB' FROM orders"
    assert hosted.server.sql(query, database="copy", user="tenant") == [(2, privileged)]
    assert result.roles_without_password == (("readers",) if privileged else ())
    assert "readers" in warnings
    assert "pg_stat_statements" in warnings


def test_a_failed_restore_drops_the_database_that_it_created(hosted: Hosted) -> None:
    hosted.provider("REVOKE SELECT ON auth.users FROM app", "ALTER ROLE app CREATEDB")
    hosted.back_up()
    with pytest.raises(Refused, match="auth"):
        hosted.restore(mode="new", renamed={"shop": "copy"})
    assert hosted.server.databases() == ["postgres", "shop"]


def test_restore_reverts_a_partly_applied_deploy(hosted: Hosted, tmp_path: Path) -> None:
    url = hosted.server.url("shop", "app") + "&schema=public"
    store = ("--store", hosted.store.address)
    folder = tmp_path / "migrations"
    for name, sql in {"0_init": "SELECT 1;", "1_add": "ALTER TABLE orders ADD n int;", "2_bad": "SELECT 1/0;"}.items():
        (folder / name).mkdir(parents=True)
        (folder / name / "migration.sql").write_text(sql)
    project = ("--url", url, "--migrations", str(folder))
    matriarch("migrate", "resolve", *project, "--applied", "0_init")
    hosted.owner("ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    before = hosted.dump()
    assert "division by zero" in matriarch("migrate", "deploy", *project, *store, code=1)
    assert hosted.dump() == before
    assert "division by zero" in matriarch("migrate", "deploy", *project, *store, "--no-rehearse", code=1)
    assert hosted.dump() != before
    matriarch("restore", *store, "--to", url, "--in-place", "--drop-old", "--yes")
    assert hosted.dump() == before
    matriarch("restore", *store, "--to", url, "--in-place", "--yes")
    hosted.owner("ALTER TABLE orders NO FORCE ROW LEVEL SECURITY")
    matriarch("verify", *store, "--url", url)


def test_an_application_in_the_database_postgres(target: Postgres, store: LocalDirectory) -> None:
    target.sql("CREATE ROLE app LOGIN", "CREATE SCHEMA app AUTHORIZATION app")
    target.sql("CREATE TABLE t AS SELECT 1", user="app")
    make_backup(store, target, servers=[target.server("app")], cluster=None)
    target.sql("DELETE FROM app.t")
    command = ("restore", "--store", store.address, "--to", target.url(user="app"), "--in-place", "--yes")
    assert "--drop-old" in matriarch(*command, code=1)  # The role may not create a schema for the replaced rows.
    matriarch(*command, "--drop-old")
    assert target.sql("TABLE app.t") == [(1,)]


@pytest.mark.parametrize(
    "close", ["REVOKE CONNECT ON DATABASE provider FROM PUBLIC", "ALTER DATABASE provider ALLOW_CONNECTIONS false"]
)
def test_a_closed_database_suggests_choosing(target: Postgres, store: LocalDirectory, close: str) -> None:
    target.sql("CREATE ROLE app LOGIN", "CREATE DATABASE provider", close)
    with pytest.raises(MatriarchError, match="--database"):
        make_backup(store, target, servers=[target.server("app")], cluster=None)


def test_a_database_that_pg_hba_closes_suggests_choosing(target: Postgres, store: LocalDirectory) -> None:
    rules = target.folder / "data" / "pg_hba.conf"
    original = rules.read_text()
    rules.write_text(f"local provider all reject\n{original}")
    try:
        target.sql("SELECT pg_reload_conf()", "CREATE ROLE app LOGIN", "CREATE DATABASE provider")
        with pytest.raises(Refused, match="--database") as error:
            make_backup(store, target, servers=[target.server("app")], cluster=None)
        assert error.value.reason == "CredentialsRefused"
    finally:
        rules.write_text(original)
        target.sql("SELECT pg_reload_conf()")


def test_created_superusers_and_logins_without_a_password_are_listed(target: Postgres, store: LocalDirectory) -> None:
    target.sql("CREATE ROLE app LOGIN", "CREATE ROLE provider SUPERUSER LOGIN", "CREATE ROLE web LOGIN PASSWORD 'x'")
    make_backup(store, target, servers=[target.server("app")], cluster=None, key=None)
    target.sql("DROP ROLE provider, web")
    command = ("restore", "--store", store.address, "--to", target.url())
    assert "--allow-unencrypted" in matriarch(*command, code=1)
    output = matriarch(*command, "--allow-unencrypted", "-o", "json")
    result, _ = json.JSONDecoder().raw_decode(output[output.index("{") :])
    assert (result["superusers"], result["roles_without_password"]) == (["provider"], ["provider", "web"])


def test_grants_by_the_providers_event_trigger_are_taken_back(hosted: Hosted) -> None:
    hosted.owner("CREATE FUNCTION hidden() RETURNS int RETURN 1")
    hosted.provider(
        "CREATE FUNCTION vault.share() RETURNS event_trigger LANGUAGE plpgsql AS $$ DECLARE o record; BEGIN "
        "FOR o IN SELECT * FROM pg_event_trigger_ddl_commands() WHERE object_identity !~ 'signed_up' LOOP "
        "EXECUTE format('GRANT ALL ON %s %s TO readers', o.object_type, o.object_identity); END LOOP; END $$",
        "CREATE EVENT TRIGGER share ON ddl_command_end "
        "WHEN TAG IN ('CREATE TABLE', 'CREATE SEQUENCE', 'CREATE FUNCTION') EXECUTE FUNCTION vault.share()",
    )
    before = hosted.dump()
    hosted.back_up()
    hosted.restore()
    assert hosted.dump() == before


@pytest.mark.usefixtures("all_tables_large")
@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_table_that_its_owner_made_read_only(hosted: Hosted, form: str) -> None:
    hosted.owner("CREATE TABLE lines (id int REFERENCES orders)", "REVOKE ALL ON orders FROM app")
    hosted.owner("GRANT SELECT ON orders TO app")
    before = hosted.dump()
    hosted.back_up(form)
    hosted.restore()
    assert hosted.dump() == before


def test_kept_rows_stay_hidden_from_roles_that_read_all_data(hosted: Hosted) -> None:
    hosted.provider("CREATE ROLE analyst IN ROLE pg_read_all_data")
    hosted.owner("ALTER TABLE orders ENABLE ROW LEVEL SECURITY")
    hosted.back_up()
    (kept_schema,) = hosted.restore(keep_old=True)[0].kept_schemas
    query = f"SELECT count(*) FROM {kept_schema}.orders"
    assert (hosted.owner(query), hosted.provider("SET ROLE analyst", query)) == ([(2,)], [(0,)])


def test_kept_rows_are_not_published(hosted: Hosted) -> None:
    hosted.back_up()
    hosted.provider("CREATE PUBLICATION everything FOR ALL TABLES")
    with pytest.raises(Refused, match=r"everything.*--drop-old"):
        hosted.restore(keep_old=True)
    assert "everything" in hosted.restore()[1]


def test_overwritten_large_objects_are_kept(hosted: Hosted) -> None:
    hosted.owner("SELECT lo_from_bytea(7, 'old')")
    hosted.back_up()
    hosted.owner("SELECT lo_put(7, 0, 'newer'), lo_put(7, 3000000, 'end')")
    newer = hosted.owner("SELECT md5(lo_get(7))")
    kept_schema = hosted.restore(keep_old=True)[0].kept_schemas[0]
    query = f"SELECT md5(string_agg(data, '' ORDER BY start)) FROM {kept_schema}.large_objects WHERE loid = 7"
    assert (hosted.owner(query), hosted.owner("SELECT lo_get(7)")) == (newer, [(b"old",)])


def test_a_newer_publication_that_loses_its_tables_is_named(hosted: Hosted) -> None:
    hosted.back_up()
    hosted.owner("CREATE PUBLICATION newer FOR TABLE orders")
    assert "public.orders in newer" in hosted.restore()[1]


def test_a_subscribed_table_stops_the_restore(hosted: Hosted) -> None:
    hosted.back_up()
    hosted.provider(
        "CREATE SUBSCRIPTION inflow CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)",
        "INSERT INTO pg_subscription_rel SELECT oid, 'orders'::regclass, 'r' FROM pg_subscription",
    )
    try:
        with pytest.raises(Refused, match="inflow"):
            hosted.restore()
    finally:
        hosted.provider("DROP SUBSCRIPTION inflow")


def test_a_schema_gets_its_owner_back(hosted: Hosted) -> None:
    hosted.provider("CREATE ROLE billing ROLE app", "CREATE SCHEMA billing AUTHORIZATION billing CREATE TABLE t ()")
    before = hosted.dump()
    hosted.back_up()
    hosted.owner("ALTER SCHEMA billing OWNER TO app")
    hosted.restore()
    assert hosted.dump() == before


def test_a_backup_names_what_its_owner_cannot_restore(hosted: Hosted) -> None:
    hosted.provider("CREATE VIEW vault.outside AS TABLE orders")
    warnings = "\n".join(hosted.back_up().body.warnings)
    assert "vault.outside" in warnings
    assert "signed_up on table auth.users" in warnings


def test_a_new_restore_overwrites_no_large_object(hosted: Hosted) -> None:
    hosted.owner("SELECT lo_from_bytea(7, 'saved')")
    hosted.back_up()
    hosted.provider("CREATE DATABASE copy OWNER app")
    hosted.server.sql("SELECT lo_from_bytea(7, 'unrelated')", database="copy", user="app")
    with pytest.raises(Refused, match="large object 7"):
        hosted.restore(mode="new", renamed={"shop": "copy"})


def test_doctor_promises_no_restore_that_would_be_refused(hosted: Hosted, tmp_path: Path) -> None:
    def report(user: str) -> str:
        options = ("--url", hosted.server.url("shop", user), "--store", hosted.store.address)
        return matriarch("doctor", "migrations", *options, "--migrations", str(folder))

    folder = tmp_path / "migrations"
    (folder / "0_init").mkdir(parents=True)
    (folder / "0_init" / "migration.sql").write_text("SELECT 1;")
    url = hosted.server.url("shop", "app")
    matriarch("migrate", "resolve", "--url", url, "--migrations", str(folder), "--applied", "0_init")
    hosted.back_up(user="postgres")
    assert "PASS  rollback" in report("app")
    hosted.provider("CREATE VIEW vault.outside AS TABLE orders")
    assert "WARN  rollback" in report("app")
    assert "PASS  rollback" in report("postgres")
