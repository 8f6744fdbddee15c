"""The difference is exactly one transaction's, whatever its statements and tables are."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from matriarch.common.errors import Refused
from matriarch.undo.listing import commits
from tests.postgres.pgbox import POSTGRES_VERSION
from tests.postgres.undo.archived_site import XID

pytestmark = pytest.mark.timeout(240)

NUMBERS = "CREATE TABLE t (id int PRIMARY KEY, a int, b int); INSERT INTO t SELECT generate_series(1, 300), 0, 0"


def test_every_kind_of_table_and_statement_is_reverted_exactly(site):
    storage = "STORED" if POSTGRES_VERSION == "17" else "VIRTUAL"
    site.create(rf"""
        CREATE EXTENSION citext;
        CREATE TYPE mood AS ENUM ('sad', 'ok'); CREATE TYPE pair AS (a int, b text);
        CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
        CREATE TABLE typed (gone int, id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, j json, p point, f float8,
            n numeric, c citext UNIQUE, s text, t pair, old positive, at timestamptz, live interval, x xml, l text[],
            big text, twice int GENERATED ALWAYS AS (id * 2) {storage}
            CHECK (twice < 100));
        ALTER TABLE typed DROP gone;
        INSERT INTO typed (j, p, f, n, c, t, old, at, live, x, l, big)
            SELECT '{{"a":  1}}', '(1,2)', 0.1::float8 + 0.2, 1.50, 'Ann' || g, (NULL, NULL)::pair, g, now(),
                   '-1 day -2 hours', 'a<b/>', ARRAY[NULL, 'NULL', E'ü\t\n\\.'],
                   (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 900) i) FROM generate_series(1, 5) g;
        CREATE SCHEMA "O'd d";
        CREATE TABLE "O'd d"."_A""{{}}%s$$" ("A" mood NOT NULL, "select" char(3) NOT NULL, UNIQUE ("A", "select"));
        INSERT INTO "O'd d"."_A""{{}}%s$$" VALUES ('sad', 'ab'), ('sad', 'ac');
        CREATE TABLE events (id int, year int, note text, PRIMARY KEY (id, year)) PARTITION BY LIST (year);
        CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1);
        CREATE TABLE events_2 (note text, year int NOT NULL, id int NOT NULL);
        ALTER TABLE events ATTACH PARTITION events_2 DEFAULT;
        INSERT INTO events VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c');
        CREATE TABLE p (id int PRIMARY KEY, event int, year int,
            FOREIGN KEY (event, year) REFERENCES events MATCH FULL ON UPDATE CASCADE ON DELETE CASCADE);
        INSERT INTO p VALUES (1, 1, 1), (2, 3, 2);
        CREATE TABLE animals (id int PRIMARY KEY, name text); CREATE TABLE cats (PRIMARY KEY (id)) INHERITS (animals);
        INSERT INTO animals VALUES (1, 'any'); INSERT INTO cats VALUES (1, 'tom');
        CREATE TABLE seats (id int PRIMARY KEY, a int UNIQUE, b int UNIQUE DEFERRABLE INITIALLY DEFERRED);
        INSERT INTO seats SELECT g, g, g FROM generate_series(1, 4) g;
        CREATE UNLOGGED TABLE cache (id int);
        {NUMBERS};
        CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM t; CREATE UNIQUE INDEX ON total (count)""")
    before = site.rows()
    xid = site.commit(
        """
        LOCK typed; CREATE TEMP TABLE ids (id serial PRIMARY KEY, note text); ANALYZE t;
        UPDATE typed SET j = '{"a": 1}', p = '(1,2.0000001)', f = 0.3, n = 1.5, c = upper(c), s = '', t = NULL, old = 9
            WHERE id = 1;
        UPDATE typed SET big = big || '!' WHERE id = 2; DELETE FROM typed WHERE id = 3;
        UPDATE typed SET id = DEFAULT WHERE id = 4;
        DELETE FROM "O'd d"."_A""{}%s$$" WHERE "select" = 'ab'; UPDATE "O'd d"."_A""{}%s$$" SET "A" = 'ok';
        DELETE FROM events WHERE id = 3; UPDATE events SET id = id + 10; UPDATE events SET year = 2;
        UPDATE events SET year = 3;
        UPDATE animals SET name = 'x';
        UPDATE seats SET a = -a WHERE id < 3; UPDATE seats SET a = 3 + a WHERE id < 3;
        UPDATE seats SET b = 7 - b WHERE id > 2;
        COPY t (id) FROM PROGRAM 'seq 1000 4000';
        INSERT INTO t VALUES (1, 5, 5), (500, 5, 5) ON CONFLICT (id) DO UPDATE SET a = 5;
        DELETE FROM t WHERE id IN (2, 3, 1000); INSERT INTO t VALUES (2, 0, 0), (3, 1, 1);
        UPDATE t SET id = -id WHERE id IN (10, 11); UPDATE t SET id = 21 + id WHERE id < 0;
        REFRESH MATERIALIZED VIEW CONCURRENTLY total""",
        user="postgres",
    )
    site.commit("UPDATE events SET note = 'later' WHERE id = 11; UPDATE t SET b = 7 WHERE id = 10")
    site.sql("VACUUM FULL typed")
    damaged = site.rows()
    unusual_settings = {
        "extra_float_digits": -5,
        "IntervalStyle": "sql_standard",
        "xmloption": "document",
        "array_nulls": "off",
    }
    site.sql(
        *(f"ALTER DATABASE app SET {name} = {value}" for name, value in (unusual_settings | {"role": "app"}).items())
    )

    result = site.undo(xid)

    site.sql("ALTER DATABASE app RESET ALL")
    assert (result.outcome, result.conflicts) == ("Applied", ())
    before["events_1"][0] = "(1,1,later)"
    before["t"][before["t"].index("(11,0,0)")] = "(11,0,7)"
    assert site.rows() == before
    assert all(name in " ".join(result.warnings) for name in ("public.total", "public.cache"))

    ((undo_xid,),) = site.sql(f"SELECT xmin FROM pg_replication_origin WHERE roname = 'matriarch_undo_{xid}'")
    assert site.undo(undo_xid).outcome == "Applied"
    assert site.rows() == damaged


def test_a_long_prepared_transaction_with_subtransactions_among_others(site, monkeypatch):
    monkeypatch.setattr(commits, "OPEN_IN_MEMORY", 10)
    site.create(NUMBERS)
    with site.client() as mistake, site.client() as other_client:
        mistake("""BEGIN; DO $$BEGIN FOR n IN 1..200 LOOP BEGIN
                       UPDATE t SET a = 1 WHERE id = n; PERFORM 1 / (n % 4);
                   EXCEPTION WHEN division_by_zero THEN END; END LOOP; END$$""")
        xid = mistake(XID)
        site.backup()  # A standby cannot start from this one while the transaction is open.
        site.commit("UPDATE t SET a = 2 WHERE id IN (4, 250)")
        site.postgres.sql("CHECKPOINT")
        site.switch_wal()
        since = datetime.now(UTC)
        other_client("BEGIN; UPDATE t SET a = 3 WHERE id = 8; SELECT FROM t WHERE id = 250 FOR KEY SHARE")
        mistake("UPDATE t SET a = 1 WHERE id = 250; PREPARE TRANSACTION 'line\nbreak'")
        site.commit("UPDATE t SET a = 4 WHERE id = 12")
        mistake("COMMIT PREPARED 'line\nbreak'")
        other_client("UPDATE t SET b = 3 WHERE id = 1; COMMIT")
    site.postgres.sql("CREATE TABLE elsewhere AS SELECT generate_series(1, 20)")
    site.sql("VACUUM FULL t")
    site.backup()

    listed = [(entry.database, entry.tables[0].table, entry.rows) for entry in site.transactions(since, 2)]
    assert listed == [("app", "public.t", 151), ("postgres", "public.elsewhere", 20)]
    with pytest.raises(Refused, match=f"--transaction {xid}"):
        site.undo(xid + 1)
    assert site.undo(xid, skip_conflicts=True).reverted == 150
    assert site.conflicts() == {"t 1 Edited"}  # because of the rewrite
    concurrent_changes = [(1, 1, 3), (4, 2, 0), (8, 3, 0), (12, 4, 0), (250, 2, 0)]
    assert site.sql("SELECT * FROM t WHERE a + b > 0 ORDER BY id") == concurrent_changes


@pytest.mark.parametrize(
    ("mistake", "later", "named"),
    [
        ("TRUNCATE victim; SELECT lo_from_bytea(0, 'x')", "", "victim.*large objects"),
        ("ALTER TABLE victim DROP note", "", "victim"),
        ("DELETE FROM victim", "ALTER TABLE victim DROP note, ADD note text", "victim.*note"),
        ("DELETE FROM victim", "DROP TABLE victim; CREATE TABLE victim (id int PRIMARY KEY, note text)", "victim"),
        ("", "CREATE SCHEMA matriarch_fdw", "sharded"),
    ],
)
def test_what_cannot_be_undone_is_refused_by_name(site, mistake, later, named):
    site.create(f"{NUMBERS}; CREATE TABLE victim (id int PRIMARY KEY, note text); INSERT INTO victim VALUES (1)")
    xid = site.commit(f"DELETE FROM t; {mistake}")
    site.commit(later)
    with pytest.raises(Refused, match=named) as refusal:
        site.undo(xid)
    assert refusal.value.reason == "CannotUndo"
    assert site.sql("TABLE t") == []
