"""Without `unlistedTables`, the migrations and tables that 0.5.0 accepted keep working."""

import asyncpg
import pytest

from matriarch.jobs.topology_spec import Table

pytestmark = pytest.mark.asyncio(loop_scope="module")

TABLES = (Table(name="item", key="id", unenforced=True), Table(name="event", key="id", unenforced=True))
ITEM = "CREATE TABLE item (id int PRIMARY KEY);"


async def test_partition_can_be_attached_to_a_table_with_unenforced_keys(empty, tmp_path):
    empty.declare(*TABLES)
    await empty.migrate(tmp_path, "")
    await empty.run(f"{ITEM} CREATE TABLE event (id int, item int REFERENCES item, other int) PARTITION BY RANGE (id)")
    await empty.settle()
    script = """
        ALTER TABLE event ADD FOREIGN KEY (other) REFERENCES item;
        CREATE TABLE event_rest (LIKE event);
        ALTER TABLE event ATTACH PARTITION event_rest DEFAULT;
        INSERT INTO event VALUES (1, 2, 3)
    """
    await empty.migrate(tmp_path, script)
    assert await empty.value("co", "SELECT count(*) FROM event_rest") == 1


async def test_column_can_have_several_unnamed_keys(empty, tmp_path):
    empty.declare(*TABLES)
    await empty.migrate(tmp_path, f"{ITEM} CREATE TABLE event (id int, item int REFERENCES item)")
    await empty.migrate(tmp_path, "ALTER TABLE event ADD FOREIGN KEY (item) REFERENCES item ON DELETE CASCADE")
    await empty.migrate(tmp_path, "ALTER TABLE event DROP CONSTRAINT event_item_fkey")
    names = "SELECT array_agg(conname) FROM pg_constraint WHERE conrelid = 'public.event'::regclass"
    assert await empty.value("co", names) == ["event_item_fkey1"]


async def test_unlisted_partitioned_table_keeps_its_key_to_a_sharded_one(empty, tmp_path):
    empty.declare(*TABLES)
    await empty.migrate(tmp_path, ITEM)
    script = """
        CREATE TABLE log (item int REFERENCES item) PARTITION BY RANGE (item);
        CREATE TABLE log_rest PARTITION OF log DEFAULT
    """
    await empty.migrate(tmp_path, script)
    await empty.settle()
    with pytest.raises(asyncpg.ForeignKeyViolationError):
        await empty.run("INSERT INTO log VALUES (1)")
