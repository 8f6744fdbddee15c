"""An undo on the live server: conflicts, triggers, privileges, concurrent writers and lost connections."""

from __future__ import annotations

import asyncio
import traceback
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import pytest

from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.database import apply
from matriarch.sql.server import Session
from matriarch.undo import run
from matriarch.undo.revert import transaction
from tests.postgres.archive.archivebed import wait_until

pytestmark = pytest.mark.timeout(240)

FAMILY = """
    CREATE TABLE parents (id int PRIMARY KEY, name text);
    CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents ON DELETE CASCADE);
    INSERT INTO parents SELECT g, 'p' || g FROM generate_series(1, 5) g;
    INSERT INTO children SELECT g, g FROM generate_series(1, 5) g
"""


def test_each_conflict_is_reported_and_skipped_with_what_depends_on_it(site):
    site.create(f"""{FAMILY};
        CREATE TABLE toys (id serial PRIMARY KEY, child int REFERENCES children ON DELETE CASCADE);
        CREATE INDEX ON toys (child); INSERT INTO toys VALUES (1, 1), (3, 3);
        CREATE TABLE u (id int PRIMARY KEY, mail text, active boolean, slot int UNIQUE NULLS NOT DISTINCT,
            late int UNIQUE DEFERRABLE, during int4range, EXCLUDE USING gist (during WITH &&));
        CREATE UNIQUE INDEX ON u (lower(mail)) WHERE active;
        INSERT INTO u SELECT g, 'm' || g, true, nullif(g, 3), g, int4range(g, g + 1) FROM generate_series(1, 5) g;
        CREATE TABLE v (id int PRIMARY KEY, low numeric, high int, note text, CHECK (low < high));
        INSERT INTO v SELECT g, 5, 9, 'old' FROM generate_series(1, 5) g;
        CREATE TABLE queue (id int PRIMARY KEY, place int UNIQUE DEFERRABLE);
        INSERT INTO queue SELECT g, g FROM generate_series(1, 300) g""")
    xid = site.commit("""
        DELETE FROM parents WHERE id IN (1, 3); DELETE FROM children WHERE id = 2;
        INSERT INTO parents VALUES (6), (7), (8), (9);
        INSERT INTO children VALUES (8, 8); INSERT INTO toys VALUES (8, 8);
        DELETE FROM u; UPDATE v SET low = 0, note = 'bad'; UPDATE queue SET place = place + 1""")
    site.commit("""
        INSERT INTO parents VALUES (1, 'a stranger'), (3, 'p3'); DELETE FROM parents WHERE id IN (2, 9);
        INSERT INTO children VALUES (6, 6); UPDATE parents SET name = 'used' WHERE id = 7;
        INSERT INTO u VALUES (11, 'M1', true, NULL, 4, '[5,9)'), (12, 'm2', false, 12, 12, NULL);
        UPDATE v SET high = 3 WHERE id = 1; UPDATE v SET low = 0.0 WHERE id = 2; DELETE FROM v WHERE id = 3;
        UPDATE v SET high = 7 WHERE id = 4; INSERT INTO queue VALUES (0, 1)""")
    damaged = site.rows()

    result = site.undo(xid, skip_conflicts=True)

    assert site.conflicts() == {
        *("parents 1 ValueTaken", "children 1 DependsOnSkipped", "toys 1 DependsOnSkipped", "children 2 ParentMissing"),
        *("parents 6 StillReferenced", "parents 7 Edited", "v 1 CheckFails", "v 2 Edited", "v 3 Deleted"),
        *(f"u {n} ValueTaken" for n in (1, 3, 4, 5)),
        "queue 1 ValueTaken",
        *(f"queue {n} DependsOnSkipped" for n in range(2, 301)),
    }
    assert (result.reverted, result.unchanged) == (9, 2)
    assert site.rows() == {
        "parents": [row for row in damaged["parents"] if row != "(8,)"],
        "children": ["(3,3)", "(4,4)", "(5,5)", "(6,6)"],
        "toys": ["(3,3)"],
        "u": [*damaged["u"], '(2,m2,t,2,2,"[2,3)")'],
        "v": ["(1,0,3,bad)", "(2,0.0,9,old)", "(4,5,7,old)", "(5,5,9,old)"],
        "queue": damaged["queue"],
    }


def test_only_the_audit_trail_and_logical_decoding_see_an_undo(site, monkeypatch):
    monkeypatch.setattr(apply, "TIME_BUDGET", 600)
    site.create(f"""{FAMILY};
        CREATE FUNCTION is_superuser() RETURNS boolean
            RETURN (SELECT rolsuper FROM pg_roles WHERE rolname = current_user);
        CREATE FUNCTION ordinary(text) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS
            $$BEGIN ASSERT public.is_superuser() IS NOT TRUE; RETURN true; END$$;
        CREATE FUNCTION unqualified(text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN ordinary($1); END';
        CREATE DOMAIN label AS text CHECK (ordinary(VALUE));
        ALTER TABLE parents ALTER name TYPE label, ADD CHECK (unqualified(name));
        CREATE UNIQUE INDEX ON parents (id, ordinary(name)) WHERE ordinary('planned')""")
    site.database.apply(audit={"tables": ["parents"], "redact": ["name"]})
    before = site.sql("TABLE parents ORDER BY id")
    xid = site.commit("DELETE FROM parents WHERE id = 1; UPDATE parents SET name = 'x' WHERE id = 2")
    site.commit("""
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'fired'; END$$;
        CREATE TRIGGER a BEFORE INSERT ON parents FOR EACH ROW EXECUTE FUNCTION fail();
        CREATE TRIGGER r AFTER UPDATE ON parents EXECUTE FUNCTION fail();
        CREATE RULE never AS ON INSERT TO children DO INSTEAD NOTHING; ALTER TABLE children ENABLE ALWAYS RULE never;
        ALTER TABLE parents ENABLE ALWAYS TRIGGER a, ENABLE REPLICA TRIGGER r,
            ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""")
    switches = """SELECT oid, tgenabled::text FROM pg_trigger UNION SELECT oid, ev_enabled::text FROM pg_rewrite
                  UNION SELECT oid, '' FROM pg_class WHERE relforcerowsecurity ORDER BY 1"""
    configured = site.sql(switches)
    with site.client("postgres") as subscriber:
        subscriber("SELECT pg_create_logical_replication_slot('search', 'test_decoding', true)::text")
        assert site.undo(xid).reverted == 3
        changes = "pg_logical_slot_get_changes('search', NULL, NULL)"
        assert subscriber(f"SELECT count(*) FROM {changes} WHERE data LIKE 'table public.%'") == 3

    assert site.sql(switches) == configured
    assert site.sql("ALTER TABLE parents NO FORCE ROW LEVEL SECURITY", "TABLE parents ORDER BY id") == before
    assert site.sql("SELECT user_id, action, new_values ->> 'name' FROM audit.audit_log ORDER BY id") == [
        ("app", "DELETE", None),
        ("app", "UPDATE", "[redacted]"),
        (f"matriarch undo {xid}", "UPDATE", "[redacted]"),
        (f"matriarch undo {xid}", "INSERT", "[redacted]"),
    ]


@pytest.mark.parametrize(("value", "state"), [("name::int", "22P02"), ("reject(name)", "55000")])
def test_an_error_shows_no_row_value(site, value, state):
    site.create(f"{FAMILY}; UPDATE parents SET name = 'hunter' || id")
    xid = site.commit("DELETE FROM parents")
    site.commit(f"""CREATE FUNCTION reject(text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
                        $$BEGIN RAISE '%', $1 USING ERRCODE = '55000'; END$$;
                    CREATE INDEX ON parents (({value}))""")
    site.commit("ALTER DATABASE app SET log_statement = 'all'", user="postgres")
    with pytest.raises(Refused, match=f"{state}.*parents") as refusal:
        site.undo(xid)
    assert "hunter" not in "".join(traceback.format_exception(refusal.value))
    assert "hunter" not in (site.postgres.folder / "log").read_text()
    assert site.sql("TABLE children") == []


def test_functions_get_neither_the_rows_nor_the_privileges_of_another_owner(site):
    site.create("""
        CREATE FUNCTION sees_nothing() RETURNS boolean LANGUAGE plpgsql AS $$BEGIN
            RETURN NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = pg_my_temp_schema()
                               AND relname ~ to_regclass('vault')::oid::text AND has_table_privilege(oid, 'SELECT'));
        END$$;
        CREATE FUNCTION num_nulls(bigint) RETURNS int RETURN (current_user = 'postgres')::int;
        CREATE TABLE notes (body text PRIMARY KEY CHECK (sees_nothing())); INSERT INTO notes VALUES ('a')""")
    site.commit("CREATE TABLE vault (id bigint PRIMARY KEY); INSERT INTO vault VALUES (1)", user="postgres")
    result = site.undo(site.commit("DELETE FROM notes; DELETE FROM vault", user="postgres"))
    assert (site.conflicts(), result.reverted) == (set(), 2)


def test_the_owner_of_a_linked_table_can_read_only_the_keys(site, monkeypatch):
    site.commit(
        """CREATE TABLE vault (id int PRIMARY KEY, secret text); GRANT REFERENCES ON vault TO app;
           INSERT INTO vault VALUES (71, 'swordfish'), (72, 'swordfish')""",
        user="postgres",
    )
    site.create("CREATE TABLE notes (id int PRIMARY KEY, vault int REFERENCES vault); INSERT INTO notes VALUES (1, 71)")
    xid = site.commit("DELETE FROM notes; DELETE FROM vault WHERE id = 71; UPDATE vault SET id = 73", user="postgres")
    site.commit("INSERT INTO notes VALUES (2, 73)")
    write = transaction._write
    readable = []

    async def read_then_write(session, table):
        query = """SELECT table_to_xml(oid, false, true, '')::text FROM pg_class WHERE relkind IN ('r', 'v')
                   AND relnamespace = pg_my_temp_schema() AND has_table_privilege('app', oid, 'SELECT')"""
        readable.extend(text for (text,) in await session.fetch(query))
        await write(session, table)

    monkeypatch.setattr(transaction, "_write", read_then_write)
    result = site.undo(xid, skip_conflicts=True)
    assert (result.reverted, [conflict.kind for conflict in result.conflicts]) == (2, ["StillReferenced"])
    assert ("(71" in "".join(readable), "swordfish" in "".join(readable)) == (True, False)


def test_a_write_that_waits_for_a_reinserted_row_is_kept(site, monkeypatch):
    site.create("CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE, note text); INSERT INTO t VALUES (1, 1), (2, 2)")
    xid = site.commit("UPDATE t SET n = -n; UPDATE t SET n = 3 + n")
    write = transaction._write
    waiting = "SELECT 1 FROM pg_locks WHERE NOT granted"

    async def write_while_a_client_waits(session, table):
        pool.submit(site.commit, "UPDATE t SET note = 'later'")
        await asyncio.to_thread(wait_until, lambda: site.postgres.sql(waiting), "the client waits")
        await write(session, table)

    monkeypatch.setattr(transaction, "_write", write_while_a_client_waits)
    with ThreadPoolExecutor() as pool:
        site.undo(xid)
    assert site.rows() == {"t": ["(1,1,later)", "(2,2,later)"]}


def test_writers_that_commit_during_the_undo_keep_their_writes(site):
    site.create(FAMILY)
    xid = site.commit("""UPDATE parents SET name = 'x' WHERE id = 1; DELETE FROM children WHERE id IN (2, 3, 4);
                         INSERT INTO parents VALUES (6)""")
    with site.client() as a, site.client() as b, site.client() as c, site.client() as d, ThreadPoolExecutor() as pool:
        a("BEGIN; UPDATE parents SET name = 'mine' WHERE id = 1")
        b("BEGIN; DELETE FROM parents WHERE id = 2")
        c("BEGIN; INSERT INTO children VALUES (6, 6)")
        d("BEGIN; INSERT INTO children VALUES (3, 5)")
        undoing = pool.submit(site.undo, xid, skip_conflicts=True)
        blocks = "SELECT count(*) FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"
        for writer in (a, b, c, d):
            wait_until(lambda writer=writer: undoing.done() or writer(blocks), "the undo waits for the writer")
            site.commit("SET lock_timeout = '1s'; UPDATE parents SET name = 'free' WHERE id = 4")
            writer("COMMIT")
        assert undoing.result().reverted == 1
    assert site.conflicts() == {
        "parents 1 Edited",
        "children 2 ParentMissing",
        "parents 6 StillReferenced",
        "children 3 ValueTaken",
    }


def test_a_held_lock_stops_an_undo_but_not_a_preview(site, monkeypatch):
    monkeypatch.setattr(transaction, "LOCK_TIMEOUT", "200ms")
    monkeypatch.setattr(run, "ATTEMPTS", 2)
    site.create(FAMILY)
    xid = site.commit("UPDATE parents SET name = 'x'")
    with site.client() as holder:
        holder("BEGIN; SELECT FROM parents WHERE id = 5 FOR UPDATE")
        assert site.undo(xid, apply=False).reverted == 5
        with pytest.raises(Unavailable, match="lock timeout"):
            site.undo(xid)
    assert site.sql("SELECT DISTINCT name FROM parents") == [("x",)]


def test_a_connection_that_is_lost_before_and_after_the_commit(site, monkeypatch):
    site.create(FAMILY)
    before = site.rows()
    xid = site.commit("DELETE FROM parents")
    arrives = [False, True]

    async def execute(session, query, *arguments, **options):
        if query != "COMMIT":
            return await asyncpg.Connection.execute(session, query, *arguments, **options)
        if arrives.pop(0):
            await asyncpg.Connection.execute(session, query)
        await asyncio.to_thread(site.postgres.sql, f"SELECT pg_terminate_backend({session.get_server_pid()}, 10000)")
        return await session.fetchval("SELECT 1")

    monkeypatch.setattr(Session, "execute", execute)
    result = site.undo(xid)
    assert (result.outcome, result.reverted, arrives) == ("Applied", 10, [])
    assert site.rows() == before


def test_a_sequence_that_was_set_back_continues_after_the_restored_rows(site):
    site.create("CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t VALUES (DEFAULT), (DEFAULT), (2147483647)")
    xid = site.commit("DELETE FROM t")
    site.commit("ALTER SEQUENCE t_id_seq RESTART")

    result = site.undo(xid)

    site.commit("INSERT INTO t DEFAULT VALUES")
    assert (result.warnings, sorted(site.rows()["t"])) == ((), ["(1)", "(2)", "(2147483647)", "(3)"])
