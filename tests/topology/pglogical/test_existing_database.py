"""Sequences and triggers that a database had before it became the first writer."""

from __future__ import annotations

from dataclasses import replace

from matriarch.topology.pglogical.advice import read_warnings
from matriarch.topology.pglogical.conversion import find_obstacles
from tests.topology.exports import export
from tests.topology.ordinary import execute, ordinary_database
from tests.topology.pglogical.helpers import run
from tests.topology.servers import Servers

SEQUENCES = """
CREATE SEQUENCE invoice; CREATE SEQUENCE restarted; CREATE SEQUENCE down INCREMENT -1;
CREATE SEQUENCE lowest MINVALUE -9223372036854775808;
CREATE TABLE job (id serial PRIMARY KEY)
"""
USE = """
SELECT nextval('invoice'), nextval('down') FROM generate_series(1, 100); ALTER SEQUENCE restarted RESTART 101;
INSERT INTO job SELECT FROM generate_series(1, 100); DELETE FROM job WHERE id > 3
"""
DRAW = "SELECT ARRAY[nextval('invoice'), nextval('restarted'), -nextval('down'), nextval('job_id_seq')]"
TRIGGERS = """
CREATE TABLE item (id int PRIMARY KEY, changed timestamptz);
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.changed := now(); RETURN NEW; END';
CREATE TRIGGER ordinary BEFORE INSERT ON item FOR EACH ROW EXECUTE FUNCTION touch();
CREATE TRIGGER stamp BEFORE UPDATE ON item FOR EACH ROW EXECUTE FUNCTION touch();
ALTER TABLE item ENABLE ALWAYS TRIGGER stamp
"""


async def test_no_value_is_drawn_again_after_a_conversion_or_an_export(servers: Servers) -> None:
    await servers.start("pglogical", "w1", "w2", converting=True)
    await run(servers, "w1", SEQUENCES, USE)
    await servers.settle()
    writers = [servers.url("w1"), servers.url("w2")]
    target = await ordinary_database(servers, SEQUENCES)
    await execute(target, "DROP TABLE _matriarch_migrations")
    await export(writers, target)
    drawn = [await execute(url, DRAW) for url in (*writers, target)]
    assert all(100 < value < 110 for values in drawn for value in values), drawn


async def test_a_trigger_that_fires_for_incoming_changes_is_reported(servers: Servers) -> None:
    await servers.start("pglogical", "w1", "w2", converting=True)
    await run(servers, "w1", TRIGGERS)
    async with servers.connect("w1") as session:
        assert ["stamp" in each.message for each in await find_obstacles(session, servers.topology)] == [True]
        await servers.settle()
        topology = replace(servers.topology, converting=False)
        assert [each.reason for each in await read_warnings([session], topology)] == ["ReplicaTriggers"]
        await session.execute("ALTER TABLE public.item ENABLE TRIGGER stamp")
        assert not await read_warnings([session], topology)
        await session.execute("SELECT lo_create(0); CREATE SEQUENCE public.blocks INCREMENT 50")
        assert [each.reason for each in await read_warnings([session], topology)] == ["LargeObjects", "SequenceBlocks"]
