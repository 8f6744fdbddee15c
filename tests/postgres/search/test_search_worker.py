"""The search worker against real PostgreSQL and OpenSearch. Every test compares all documents with their rows."""

import asyncio
import signal
import ssl
from dataclasses import replace

import aiohttp
import asyncpg
import pytest
from aiohttp import web

from dev.machine.ports import free_port
from matriarch.search import publication
from matriarch.sql import replication
from tests.postgres.pgbox import eventually
from tests.postgres.search.pipeline import ITEMS, wait_until

pytestmark = pytest.mark.timeout(300, func_only=True)


async def read_slot(connection, source):
    return await replication.read_slot(connection, source.slot)


async def drop_slot(connection, source):
    await replication.drop_slot(connection, source.slot)


async def test_no_document_is_missing_or_stale_after_a_kill_on_each_side(pipeline):
    await pipeline.execute(ITEMS.format(rows=8000))
    await pipeline.as_operator(publication.install, "1")
    await pipeline.start_worker().wait_reason("Copying", "Streaming")
    stop = asyncio.Event()
    writing = asyncio.create_task(pipeline.write(10_000, 2500, stop))
    await pipeline.kill_each_side()
    stop.set()
    assert await writing > 200  # bench/search.py measures the rate on an idle machine
    await pipeline.wait_in_sync()
    assert pipeline.copies() == 1


async def test_keys_toast_partitions_and_large_rows(pipeline):
    await pipeline.execute("""
        CREATE TYPE kind AS ENUM ('b', 'a');
        CREATE TABLE items (body text, kind kind, "Na'me" text, at timestamptz DEFAULT '2026-01-01 12:00+02', data json,
                            PRIMARY KEY (kind, "Na'me")) PARTITION BY LIST (kind);
        CREATE TABLE a PARTITION OF items FOR VALUES IN ('a');
        CREATE TABLE b (data json, at timestamptz, "Na'me" text NOT NULL, kind kind NOT NULL, body text);
        ALTER TABLE items ATTACH PARTITION b FOR VALUES IN ('b');
        ALTER TABLE b REPLICA IDENTITY FULL;
        ALTER TABLE items ALTER body SET STORAGE EXTERNAL;
        INSERT INTO items SELECT 'x', k, n FROM generate_series(1, 1100) n, unnest(enum_range(NULL::kind)) k
    """)
    key = """format('[%s,%s]', to_json(kind), to_json("Na'me"))"""
    await pipeline.start()
    await pipeline.execute(r"""
        INSERT INTO items VALUES (repeat('long ', 400000), 'a', 'ü"\ '' --', DEFAULT, E'{"a":\n1}');
        UPDATE items SET body = repeat('text ', 5000) WHERE "Na'me" LIKE '7_'
    """)
    await pipeline.wait_in_sync(key)
    await pipeline.execute("""
        UPDATE items SET at = now() WHERE length(body) > 1;
        UPDATE items SET "Na'me" = "Na'me" || '!' WHERE "Na'me" LIKE '7%';
        UPDATE items SET kind = 'b' WHERE "Na'me" LIKE 'ü%';
        DELETE FROM items WHERE "Na'me" LIKE '5%'
    """)
    await pipeline.wait_in_sync(key)
    assert pipeline.copies() == 1

    for statement in (
        "ALTER TABLE items ADD price int DEFAULT 5",
        "ALTER TABLE items DROP body",
        "TRUNCATE a",
        "ALTER TABLE items DETACH PARTITION b",
    ):
        await pipeline.execute(statement)
        await pipeline.wait_in_sync(key)


async def test_a_key_has_the_same_text_in_the_slot_and_in_queries(pipeline):
    await pipeline.execute("""
        ALTER DATABASE app SET TimeZone = 'Asia/Tokyo'; ALTER DATABASE app SET DateStyle = 'German';
        CREATE SCHEMA hidden; CREATE DOMAIN hidden.code AS char(4) NOT NULL;
        CREATE TABLE items (t timestamptz, d bool, key hidden.code, b bytea, u uuid DEFAULT gen_random_uuid(),
                            f float8, n numeric, twice numeric GENERATED ALWAYS AS (2 * n) STORED, label int,
                            PRIMARY KEY (t, d, key, b, u, f, n))
    """)
    insert = """INSERT INTO items (t, d, key, b, f, n)
                SELECT now(), true, 'a', 'x', random(), 1.0 FROM generate_series(1, 1100)"""
    await pipeline.execute(insert)
    await pipeline.start()
    await pipeline.execute(f"UPDATE items SET n = 1.00 WHERE f < 0.5; DELETE FROM items WHERE f > 0.9; {insert}")
    await pipeline.execute("UPDATE items SET label = 1")
    await pipeline.wait_in_sync(r"""format('["%s","t","a   ","\\x78","%s","%s","%s"]', t, u, f, n)""")
    assert pipeline.copies() == 1


async def test_a_large_transaction_needs_little_memory_and_an_idle_table_retains_no_wal(pipeline):
    await pipeline.execute(ITEMS.format(rows=0) + "; CREATE TABLE other (note text)")
    await pipeline.start(columns=("n",))
    await pipeline.execute("""
        ALTER TABLE items ALTER title SET STORAGE EXTERNAL;
        INSERT INTO items SELECT n, n, repeat('x', 12000) FROM generate_series(1, 10000) n
    """)
    await pipeline.wait_in_sync(document="json_build_object('n', n)")
    assert pipeline.worker.peak_memory() < 80e6  # for a transaction of 120 MB

    await pipeline.execute("INSERT INTO other SELECT repeat('x', 1000) FROM generate_series(1, 20000)")

    async def is_released():
        await pipeline.execute("SELECT pg_log_standby_snapshot()")
        return (await pipeline.as_operator(read_slot)).retained_bytes < 1 << 20

    await eventually(is_released, "the slot advances")
    await wait_until(lambda: pipeline.worker.report().lag_seconds == 0, "the lag ends")


async def test_a_commit_is_read_only_when_it_is_visible(pipeline):
    await pipeline.execute(ITEMS.format(rows=1))
    await pipeline.start()
    quorum = pipeline.server.server.quorum
    await quorum.set_standby_names('ANY 1 ("absent")')
    committing = asyncio.create_task(pipeline.execute("UPDATE items SET n = 7"))
    await asyncio.sleep(2)  # the slot sends the commit, which waits for a replica
    assert not committing.done()
    await quorum.set_standby_names("")
    await committing
    await pipeline.wait_in_sync()


async def test_rejected_documents_are_reported_until_their_rows_are_corrected(pipeline):
    await pipeline.execute("CREATE TABLE items (id text PRIMARY KEY, size text, body text)")
    await pipeline.execute("INSERT INTO items VALUES ('good', '1'), ('spoiled', '2'), ('bad', 'confidential')")
    pipeline.definition = {"mappings": {"properties": {"size": {"type": "integer"}}}}
    await pipeline.start()
    await pipeline.execute("""
        UPDATE items SET size = 'confidential' WHERE id = 'spoiled';
        INSERT INTO items VALUES ('', '3', ''), (repeat('k', 600), '4', ''), ('huge', '5', repeat('x', 9000000))
    """)
    await pipeline.wait_in_sync(where="id = 'good'")
    await wait_until(lambda: pipeline.worker.report().rejected == 5, "all are counted")
    pipeline.worker.kill()
    await pipeline.start_worker().wait_reason("Streaming")
    assert pipeline.worker.report().rejected == 5
    assert "spoiled" in pipeline.log.read_text()
    assert "confidential" not in pipeline.log.read_text()

    await pipeline.execute("DELETE FROM items WHERE length(id) NOT IN (3, 4); UPDATE items SET size = '9', body = ''")
    await pipeline.wait_in_sync()
    await wait_until(lambda: pipeline.worker.report().rejected == 0, "none is left")


async def test_a_lost_slot_or_index_causes_a_copy_that_also_removes_documents(pipeline):
    await pipeline.execute(ITEMS.format(rows=3000))
    pipeline.definition = {"mappings": {"properties": {"title": {"type": "keyword"}}}}
    await pipeline.start()
    pipeline.worker.kill()
    await pipeline.execute("DELETE FROM items WHERE id % 3 = 0; UPDATE items SET n = 1 WHERE id < 100")
    await pipeline.as_operator(drop_slot)
    await pipeline.start_worker().wait_reason("Streaming")
    await pipeline.wait_in_sync()

    for change in ("UPDATE items SET n = 2", "DELETE FROM items WHERE id < 50"):
        copies = pipeline.copies()
        pipeline.engine.request("DELETE", f"/{pipeline.index}")
        await pipeline.execute(change)
        await wait_until(lambda before=copies: pipeline.copies() > before, "a new copy")
        await pipeline.worker.wait_reason("Streaming")
        await pipeline.wait_in_sync()
        ((name, index),) = pipeline.engine.request("GET", f"/{pipeline.index}*/_mapping").items()
        assert (name, index["mappings"]["properties"]["title"]) == (pipeline.index, {"type": "keyword"})

    # As after a failover that lost writes: the index has a row that the table and the slot never had.
    pipeline.engine.request("PUT", f"/{pipeline.index}/_doc/99999", {"id": 99999})
    await pipeline.as_operator(publication.install, "2")
    await pipeline.wait_in_sync()


async def test_a_second_worker_waits_and_takes_over_from_a_frozen_one(pipeline):
    await pipeline.execute(ITEMS.format(rows=500))
    await pipeline.start()
    stop = asyncio.Event()
    first = pipeline.worker
    writing = asyncio.create_task(pipeline.write(500, 500, stop))
    await pipeline.start_worker().wait_reason("SlotInUse")
    first.process.send_signal(signal.SIGSTOP)
    await pipeline.execute("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots")
    await pipeline.worker.wait_reason("Streaming")
    stop.set()
    await writing
    await pipeline.wait_in_sync()
    first.process.send_signal(signal.SIGCONT)
    await first.wait_reason("SlotInUse")
    await pipeline.wait_in_sync()
    assert pipeline.copies() == 1


async def test_only_its_own_index_is_used_or_deleted(pipeline):
    await pipeline.execute(ITEMS.format(rows=5))
    await pipeline.as_operator(publication.install, "1")
    engine = pipeline.engine
    path = f"/{pipeline.index}"
    pipeline.definition = {"mappings": {"properties": {"title": {"type": "txet"}}}}
    await pipeline.start_worker().wait_reason("TargetRefused")
    assert "txet" in pipeline.worker.report().message
    pipeline.worker.kill()
    engine.request("PUT", f"{path}/_doc/theirs", {"a": 1})
    await pipeline.start_worker().wait_reason("IndexTaken")
    pipeline.worker.kill()
    await pipeline.start_worker(delete=True).wait_reason("IndexDeleted")
    pipeline.worker.kill()
    assert engine.documents(pipeline.index) == {"theirs": {"a": 1}}
    assert await pipeline.as_operator(read_slot) is None

    engine.request("DELETE", f"{path}/_doc/theirs")
    await pipeline.start()
    await pipeline.wait_in_sync()
    pipeline.worker.kill()
    original_source = pipeline.source
    pipeline.source = replace(pipeline.source, resource="test/other")
    await pipeline.start_worker().wait_reason("IndexTaken")
    pipeline.worker.kill()
    pipeline.source = original_source
    await pipeline.start_worker(delete=True).wait_reason("IndexDeleted")
    assert engine.request("GET", f"{path}*") == {}


async def test_tls_credentials_and_back_pressure(pipeline):
    """A proxy adds what this OpenSearch lacks: TLS, a password, a size limit and HTTP 429."""
    busy = 0

    async def forward(request):
        nonlocal busy
        body = await request.read()
        if request.headers.get("Authorization") != "Basic c3luYzpzM2NyZXQ=":
            return web.Response(status=401)
        if len(body) > 50_000:
            return web.Response(status=413)
        if request.path.endswith("_bulk") and (busy := busy + 1) % 4 == 0:
            return web.Response(status=429)
        if request.path.endswith("_bulk") and busy % 4 == 2:
            count = body.count(b"external_gte")
            return web.json_response({"items": [{"index": {"status": 429, "error": {"type": "rejected"}}}] * count})
        url = pipeline.engine.endpoint + request.path_qs
        headers = {"Content-Type": request.content_type}
        async with aiohttp.request(request.method, url, data=body or None, headers=headers) as response:
            return web.Response(status=response.status, body=await response.read())

    folder = pipeline.folder
    port = free_port("127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pipeline.server.box.ca.issue("proxy", folder / "proxy")
    tls.load_cert_chain(folder / "proxy/tls.crt", folder / "proxy/tls.key")
    runner = web.ServerRunner(web.Server(forward))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port, ssl_context=tls).start()
    try:
        pipeline.url = f"https://127.0.0.1:{port}/"
        await pipeline.execute(ITEMS.format(rows=1500))
        await pipeline.as_operator(publication.install, "1")
        await pipeline.start_worker().wait_reason("TargetRefused")
        (folder / "proxy").rename(folder / "target-ca")
        await wait_until(lambda: "401" in pipeline.worker.report().message, "the certificate is trusted")
        (folder / "credentials").mkdir()
        (folder / "credentials/username").write_text("sync")
        (folder / "credentials/password").write_text("s3cret\n")
        await pipeline.worker.wait_reason("Streaming")
        await pipeline.wait_in_sync()
        assert busy > 8
    finally:
        await runner.cleanup()


async def test_the_logins_have_no_further_privileges(pipeline):
    await pipeline.execute(
        ITEMS.format(rows=3) + "; CREATE TABLE other (); ALTER TABLE items ENABLE ROW LEVEL SECURITY"
    )
    await pipeline.start(bypass_row_security=True)
    await pipeline.wait_in_sync()
    for role, statement in (
        (pipeline.source.slot, "TABLE items"),
        (pipeline.source.reader, "TABLE other"),
        (pipeline.source.reader, "DELETE FROM items"),
        (pipeline.source.reader, "SELECT pg_create_logical_replication_slot('x', 'pgoutput')"),
    ):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await pipeline.execute(f"SET ROLE {role}; {statement}")
