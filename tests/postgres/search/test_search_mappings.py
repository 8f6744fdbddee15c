"""Searches on real OpenSearch find the rows that SQL finds, and an error in the index costs no document."""

import pytest

from tests.postgres.search.pipeline import ITEMS, wait_until

pytestmark = pytest.mark.timeout(300, func_only=True)


@pytest.mark.parametrize("templates", [[], [{"other": {"match": "other", "mapping": {"type": "keyword"}}}]])
async def test_the_first_row_does_not_decide_a_type(pipeline, templates):
    pipeline.definition = {"mappings": {"dynamic_templates": templates}}
    await pipeline.execute("""
        CREATE DOMAIN amount AS numeric(12, 2); CREATE DOMAIN amounts AS amount[]; CREATE EXTENSION hstore;
        CREATE TYPE release AS ENUM ('2024-05-01', 'next'); CREATE TYPE size AS (width float8);
        CREATE TABLE items (id int PRIMARY KEY, price numeric, "wei.ght (*)" float8, ratio real, history amounts,
            big numeric(18), note text, release release, due timestamptz, data jsonb, size size, tags hstore, p point);
        INSERT INTO items VALUES (1, 10, 10, 'NaN', '{1234567.01}', 9007199254740992, '2024-05-01', '2024-05-01',
            'infinity', '{"a": {"n": 10}, "day": "2024-05-01"}', ROW(10), 'a=>b', '(1,2)')
    """)
    await pipeline.start()
    await pipeline.execute("""
        INSERT INTO items VALUES (2, 10.75, 10.75, 10.75, '{1234567.02}', 9007199254740993, 'hello you', 'next',
            '2026-01-01 12:00:00.123456+02', '{"a": {"n": 10.75}, "day": "soon", "list": [1, 2.5]}', ROW(10.75));
        INSERT INTO items VALUES (3, 'NaN', '-Infinity', 9, '{NaN,NULL}', 'NaN', '', NULL, '0044-03-15 BC',
            '{"a": {"n": "none"}}');
        ALTER TABLE items ADD later float8 DEFAULT 10
    """)
    await pipeline.wait_in_sync()
    await pipeline.execute("UPDATE items SET later = 10.75 WHERE id = 2")
    await pipeline.wait_in_sync()
    limits = dict.fromkeys(("price", "wei.ght (*)", "ratio", "data.a.n", "size.width", "later"), 10.5)
    for field, limit in (limits | {"history": 1234567.01, "big": 2**53, "due": "2026-01-01T09:59:00Z"}).items():
        assert pipeline.find(range={field: {"gt": limit}}) == [2], field
    for field, value in {"note": "hello you", "release": "next", "data.day": "soon", "price": "10.75"}.items():
        assert pipeline.find(term={f"{field}.keyword": value}) == [2], field
    assert pipeline.find(match={"note": "hello"}) == [2]
    assert pipeline.find(term={"_ignored": "due"}) == [1, 3]
    await pipeline.worker.wait_reason("Streaming")
    assert (pipeline.worker.report().rejected, pipeline.worker.report().lossy_fields) == (0, "")


async def test_the_users_mappings_and_templates_win(pipeline):
    rule = {"codes": {"match": "*_code", "mapping": {"type": "keyword"}}}
    mappings = {"properties": {"b": {"type": "long"}}, "dynamic_templates": [rule]}
    template = {"index_patterns": [pipeline.index], "template": {"mappings": mappings}}
    pipeline.engine.request("PUT", f"/_index_template/{pipeline.index}", template)
    pipeline.definition = {"mappings": {"properties": {"a": {"type": "float"}}}}
    await pipeline.execute("""
        CREATE TABLE items (id int PRIMARY KEY, a numeric, b numeric, c numeric, zip_code numeric);
        INSERT INTO items VALUES (1, 1, 1, 1, 1)
    """)
    await pipeline.start()
    assert pipeline.types() == {"id": "long", "a": "float", "b": "long", "c": "double", "zip_code": "keyword"}
    assert pipeline.worker.report().lossy_fields == ""

    pipeline.engine.request("PUT", f"/{pipeline.index}/_mapping", {"dynamic": False})
    await pipeline.execute("ALTER TABLE items ADD hidden numeric DEFAULT 1")
    await pipeline.wait_in_sync()
    assert "hidden" not in pipeline.types()


async def test_a_released_index_with_lossy_mappings_is_reported_and_can_be_rebuilt(pipeline):
    engine = pipeline.engine
    path = f"/{pipeline.index}"
    old = {"id": 1, "price": 10, "note": "2024-05-01", "data": {"private": 1}}
    engine.request("PUT", path, {"mappings": {"_meta": {"matriarch": {"owner": "test/items", "session": 5}}}})
    engine.request("PUT", f"{path}/_doc/1", old)
    await pipeline.execute("""
        CREATE TABLE items (id int PRIMARY KEY, price numeric, note text, data json);
        INSERT INTO items VALUES (1, 10, 'hello'), (2, 10.75, NULL)
    """)
    await pipeline.start()
    report = pipeline.worker.report()
    assert {"id", "price", "note", "data"} & set(report.lossy_fields.split()) == {"price", "note", "data"}
    assert "private" not in report.lossy_fields
    assert (report.rejected, engine.documents(pipeline.index)["1"]) == (1, old)

    await pipeline.execute("INSERT INTO items SELECT n, 0, 'word' FROM generate_series(3, 1100) n")
    await pipeline.worker.wait_reason("TargetRefused")
    engine.request("DELETE", path)
    await pipeline.worker.wait_reason("Streaming")
    await pipeline.wait_in_sync()
    assert pipeline.find(range={"price": {"gt": 10.5}}) == [2]
    assert (pipeline.worker.report().rejected, pipeline.worker.report().lossy_fields) == (0, "")


async def test_an_error_in_the_index_deletes_no_document(pipeline):
    await pipeline.execute(ITEMS.format(rows=3))
    await pipeline.start()
    engine = pipeline.engine
    path = f"/{pipeline.index}"
    worker = pipeline.worker
    for endpoint, setting, broken, repaired, change in (
        ("_settings", "index.default_pipeline", "absent", None, "UPDATE items SET n = 1"),
        ("_mapping", "dynamic", "strict", True, "ALTER TABLE items ADD a int DEFAULT 1"),
        ("_settings", "index.mapping.total_fields.limit", 5, None, "ALTER TABLE items ADD b text DEFAULT 'b'"),
    ):
        before = engine.documents(pipeline.index)
        engine.request("PUT", f"{path}/{endpoint}", {setting: broken})
        await pipeline.execute(change)
        await wait_until(lambda: (r := worker.report()).stalled or (r.reason, r.rejected) == ("Streaming", 3), setting)
        assert engine.documents(pipeline.index) == before
        engine.request("PUT", f"{path}/{endpoint}", {setting: repaired})
        await pipeline.wait_in_sync()
        await worker.wait_reason("Streaming")

    await pipeline.execute("ALTER TABLE items ADD _id int DEFAULT 1")
    await worker.wait_reason("TargetRefused")
    assert len(engine.documents(pipeline.index)) == 3


async def test_unusual_json_does_not_stop_other_rows(pipeline):
    await pipeline.execute("""
        CREATE TABLE items (id serial PRIMARY KEY, data json);
        INSERT INTO items (data) VALUES ('{"object": {"a": 1}, "word": "a", "flag": true, "n": 1}')
    """)
    await pipeline.start()
    await pipeline.execute(r"""
        INSERT INTO items (data) VALUES ('1'), ('{"object": 1}'), ('{"word": {"a": 1}}'), ('{"word.a": 1}'),
            ('{"flag": 7}'), ('{"": 1}'), ('{".": 1}'), ('{"a..b": 1}'), ('{" ": {"a": 1}}'), ('{"k": 1, "k": 2}'),
            ('{"mixed": [1, "a"]}'), ('{"shapes": [1, {"a": 1}]}'), ('{"others": [{"a": 1}, 1]}'), ('{"n": {"a": 1}}'),
            ('{"huge": 1e999}'), ('{"long": 123456789012345678901234567890}'), ('{"word": "\ud800"}'),
            ((repeat('{"a":', 30) || '1' || repeat('}', 30))::json),
            ((SELECT json_object_agg(n, true) FROM generate_series(1, 1100) n));
        INSERT INTO items VALUES (100, '{}')
    """)

    def is_accounted_for():
        documents = pipeline.engine.documents(pipeline.index)
        report = pipeline.worker.report()
        assert not report.stalled, report.message
        return "100" in documents and len(documents) + report.rejected == 21

    await wait_until(is_accounted_for, "every row is indexed or counted")
