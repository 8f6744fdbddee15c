"""Health findings and inspections on a real PostgreSQL, with only the permissions that a cluster's monitor has."""

from __future__ import annotations

import asyncio
import time
import typing
from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest

from dev.codepal import data, schema
from matriarch.common.errors import Unavailable
from matriarch.insights.postgresql import health_rules
from matriarch.insights.postgresql.health import health_findings
from matriarch.insights.postgresql.inspections import MAX_ROWS, inspect
from matriarch.local.insights import postgresql_server
from matriarch.reports.insights import Finding, Inspection, Topic
from tests.insights.health.database import SECRET, Database
from tests.postgres.backup.bed import Postgres, in_loop

TOPICS = typing.get_args(Topic)


async def found(database: Database, kind: str) -> dict[str, Finding]:
    findings, notes = await health_findings(database.server)
    assert notes == []
    return {finding.subject: finding for finding in findings if finding.id == kind}


def records(inspection: Inspection) -> list[dict]:
    return [dict(zip(inspection.columns, row, strict=True)) for row in inspection.rows]


async def results(database: Database) -> set[tuple]:
    inspection = await inspect(database.server, "integrity")
    assert inspection.healthy == all(row["result"] != "failed" for row in records(inspection))
    return {(row["check"], row["result"], row["object"]) for row in records(inspection)}


async def test_healthy_codepal_has_no_findings_and_every_topic(database):
    connection = await asyncpg.connect(database.url)
    await schema.deploy(connection)
    await data.load(connection, 1, data.Scale(0.02))
    await connection.execute("ANALYZE")

    assert await health_findings(database.server) == ([], [])
    assert await health_findings(replace(database.server, databases=None)) == ([], [])
    assert (await health_findings(postgresql_server(f"{database.url}&schema=public")))[0] == []
    tables = {topic: await inspect(database.server, topic) for topic in TOPICS}
    as_owner = [await inspect(postgresql_server(database.url), topic) for topic in TOPICS]
    await connection.close()

    assert all(inspection.healthy and inspection.rows for inspection in [*tables.values(), *as_owner])
    assert [row["kind"] for row in records(tables["size"])] == ["database", "wal"]
    assert ("app", 1) in [(row["role"], row["connections"]) for row in records(tables["connections"])]
    assert records(tables["tables"])[0]["table"] == 'public."ProjectFile"'
    indexes = {row["index"]: row for row in records(tables["indexes"])}
    assert indexes["public.idx_project_file_path"]["columns"] == "projectId, path"
    assert ("amcheck", "skipped", None) in await results(database)


async def test_the_root_of_a_blocking_chain_is_named_without_its_literals(database):
    async with database.blocking_chain() as (root, middle, last):
        (finding,) = (await found(database, "blocking-chain")).values()
        inspections = [await inspect(database.server, topic) for topic in TOPICS]

        assert finding.subject == f"process {root}"
        assert finding.evidence["blockedPids"] == ", ".join(map(str, sorted((middle, last))))
        assert (finding.evidence["chainDepth"], finding.evidence["state"]) == (2, "idle in transaction")
        assert "UPDATE accounts" in finding.query
        assert SECRET not in repr((finding, inspections))
        assert "accounts" not in repr(replace(finding, query=None))
        assert [row["table"] for row in records(inspections[2])] == ["public.accounts"]  # despite the lock queue
        assert sum(row["waitingForLock"] for row in records(inspections[1])) == 2

        database.sql(finding.sql)
        await asyncio.sleep(0.3)
        assert await found(database, "blocking-chain") == {}


async def test_an_idle_transaction(database, monkeypatch):
    connection = await asyncpg.connect(database.url)
    await connection.execute(f"BEGIN; SELECT '{SECRET}'")
    await asyncio.sleep(1.1)
    assert await found(database, "idle-transaction") == {}
    monkeypatch.setattr(health_rules, "IDLE_SECONDS", 1)
    findings = await found(database, "idle-transaction")
    assert list(findings) == [f"process {connection.get_server_pid()}"]
    assert SECRET not in repr(findings)
    await connection.close()


async def test_sequences_near_their_end_and_their_fixes(database):
    database.sql(
        'CREATE SEQUENCE "Wide" AS bigint',
        """CREATE TABLE narrow ("Id" int DEFAULT nextval('"Wide"'))""",
        "CREATE TABLE serials (id serial, big bigserial, unused serial)",
        "CREATE TABLE identities (id smallint GENERATED ALWAYS AS IDENTITY)",
        "CREATE SEQUENCE down AS int INCREMENT -1",
        "CREATE SEQUENCE ring MAXVALUE 10 CYCLE",
        """SELECT setval('"Wide"', 2000000000), setval('serials_id_seq', 1700000000), setval('ring', 10),
                  setval('serials_big_seq', 2100000000), setval('identities_id_seq', 32000),
                  setval('down', -2000000000)""",
    )
    findings = await found(database, "sequence-exhaustion")
    assert {name: (f.severity, f.evidence["column"], f.evidence["limit"]) for name, f in findings.items()} == {
        'public."Wide"': ("critical", 'public.narrow."Id"', 2**31 - 1),
        "public.serials_id_seq": ("warning", "public.serials.id", 2**31 - 1),
        "public.identities_id_seq": ("critical", "public.identities.id", 2**15 - 1),
        "public.down": ("critical", None, -(2**31)),
    }
    database.sql(*(statement for finding in findings.values() for statement in finding.sql.split(";")[:-1]))
    assert await found(database, "sequence-exhaustion") == {}


async def test_a_sequence_of_another_role_is_noted(database):
    database.sql("CREATE SEQUENCE private", user="postgres")
    findings, notes = await health_findings(database.server)
    assert (findings, len(notes)) == ([], 1)


async def test_dead_rows_then_bloat_and_their_fixes(database, monkeypatch):
    monkeypatch.setattr(health_rules, "BLOAT_BYTES", 200_000)
    database.sql(
        "CREATE TABLE logs (id int PRIMARY KEY, line text) WITH (autovacuum_enabled = off)",
        "INSERT INTO logs SELECT i, md5(i::text) FROM generate_series(1, 30000) i",
        "ANALYZE logs",
    )
    assert await found(database, "bloat") == {}
    database.sql("DELETE FROM logs WHERE id % 10 <> 0", "SELECT pg_stat_force_next_flush()")
    database.sql((await found(database, "dead-rows"))["public.logs"].sql)
    findings = await found(database, "bloat")
    assert set(findings) == {"public.logs", "public.logs_pkey"}
    database.sql(*(finding.sql for finding in findings.values()))
    assert await found(database, "bloat") == {}


async def test_an_inactive_slot(database, monkeypatch):
    database.sql("SELECT pg_create_physical_replication_slot('forgotten', true)", user="postgres")
    assert (await found(database, "inactive-slot"))["forgotten"].severity == "info"
    monkeypatch.setattr(health_rules, "SLOT_BYTES", 1000)
    database.sql("CREATE TABLE filler AS SELECT generate_series(1, 1000)")
    finding = (await found(database, "inactive-slot"))["forgotten"]
    database.sql(finding.sql, user="postgres")
    assert finding.severity == "warning"
    assert await found(database, "inactive-slot") == {}


async def test_connections_near_the_limit_of_a_database(database):
    database.sql(f"ALTER DATABASE {database.name} CONNECTION LIMIT 5")
    sessions = [await asyncpg.connect(database.url) for _ in range(4)]
    findings = await found(database, "connections-near-limit")
    await asyncio.gather(*(session.close() for session in sessions))
    assert findings[f"database {database.name}"].evidence == {"connections": 4, "allowedConnections": 5}


async def test_invalid_indexes_constraints_and_collations(database):
    database.sql(
        "CREATE TABLE t AS SELECT 1 AS a, 'x' AS b FROM generate_series(1, 2)",
        "ALTER TABLE t ADD CONSTRAINT positive CHECK (a > 0) NOT VALID",
        "CREATE COLLATION old (provider = icu, locale = 'en', version = '1.0')",
        "CREATE INDEX ON t (b COLLATE old)",
    )
    with pytest.raises(asyncpg.UniqueViolationError):
        database.sql('CREATE UNIQUE INDEX CONCURRENTLY "Once" ON t (a)')
    assert {
        ("index validity", "failed", 'public."Once"'),
        ("constraints", "warning", "positive on public.t"),
        ("collations", "failed", "public.old"),
    } <= await results(database)
    database.sql("DELETE FROM t", (await found(database, "invalid-index"))['public."Once"'].sql)
    assert await found(database, "invalid-index") == {}


async def test_amcheck_runs_only_where_permitted_and_finds_a_misordered_index(database):
    function = "CREATE OR REPLACE FUNCTION compare(a int, b int) RETURNS int IMMUTABLE RETURN btint4cmp({})"
    database.sql(
        "CREATE EXTENSION amcheck",
        function.format("a, b"),
        "CREATE OPERATOR CLASS fickle FOR TYPE int USING btree "
        "AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 compare(int, int)",
        "CREATE TABLE t AS SELECT generate_series(1, 100) AS a",
        "CREATE INDEX ordered ON t (a fickle)",
        user="postgres",
    )
    assert ("amcheck", "skipped", None) in await results(database)
    database.sql("GRANT EXECUTE ON FUNCTION bt_index_check(regclass), verify_heapam TO app", user="postgres")
    assert {result for _, result, _ in await results(database)} == {"ok"}
    assert records(await inspect(database.server, "integrity", time_limit=0))[-1]["result"] == "skipped"
    database.sql(function.format("b, a"), user="postgres")
    assert ("amcheck", "failed", "public.ordered") in await results(database)


def test_a_checksum_failure(tools: Path, short_folder: Path):
    postgres = Postgres(short_folder / "damaged").create()
    try:
        ((file,),) = postgres.sql("CREATE TABLE t AS SELECT 1", "SELECT pg_relation_filepath('t')")
        postgres.stop()
        with (postgres.folder / "data" / file).open("r+b") as table:
            table.seek(8190)
            table.write(b"!")
        with pytest.raises(asyncpg.DataCorruptedError):
            postgres.start().sql("TABLE t")
        time.sleep(0.5)  # The backend reports its statistics as it exits.
        inspection = in_loop(inspect(postgresql_server(postgres.url()), "integrity"))
    finally:
        postgres.stop()
    assert not inspection.healthy
    assert inspection.rows[0][:3] == ("checksums", "postgres", "failed")


async def test_5000_tables(database):
    database.sql(
        """DO $$ BEGIN FOR i IN 1..5000 LOOP
               EXECUTE format('CREATE TABLE t%s (id serial PRIMARY KEY)', i);
               IF i % 100 = 0 THEN COMMIT; END IF;
           END LOOP; END $$""",
        "SELECT setval('t5000_id_seq', 2100000000)",
        "INSERT INTO t4000 SELECT generate_series(1, 5000)",
        "SELECT pg_stat_force_next_flush()",
    )
    started = time.monotonic()
    assert list(await found(database, "sequence-exhaustion")) == ["public.t5000_id_seq"]
    for topic, largest in (("tables", "public.t4000"), ("indexes", "public.t4000_pkey")):
        inspection = await inspect(database.server, topic)
        assert (len(inspection.rows), inspection.rows[0][1]) == (MAX_ROWS, largest)
    assert ("index validity", "ok", None) in await results(database)
    assert time.monotonic() - started < 20


async def test_a_closed_database_is_noted_and_a_closed_server_raises(database):
    findings, notes = await health_findings(replace(database.server, databases=("missing", database.name)))
    assert (findings, [(note.database, note.area) for note in notes]) == (
        [],
        [("missing", "indexes"), ("missing", "resources")],
    )
    with pytest.raises(Unavailable):
        await health_findings(replace(database.server, statistics_database="missing"))
