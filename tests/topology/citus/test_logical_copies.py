"""Logical backups and exports of a Citus coordinator have the rows of all shards."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import RestoreTask
from matriarch.jobs.topology_spec import Table
from matriarch.postgres.providers import LeftOut
from matriarch.sql.server import Server
from matriarch.topology.export.run import export
from tests.postgres.backup.bed import local_store
from tests.topology.ordinary import back_up, deploy_to_members, execute, ordinary_database

SCHEMA = """
CREATE TABLE kind (id int PRIMARY KEY, price money);
CREATE TABLE item (id bigserial PRIMARY KEY, kind int REFERENCES kind, note text);
CREATE TABLE offer (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, kind int REFERENCES kind);
INSERT INTO kind VALUES (1, 5);
INSERT INTO offer (kind) VALUES (1), (1);
"""


async def check_restore(servers, folder, *, with_citus):
    """Restore a logical backup on a single server."""
    parameters = servers.engine.parameters("shard") if with_citus else {}
    target = await servers.new_box().primary(parameters={"shared_buffers": "16MB", **parameters})
    address = {"host": str(target.paths.socket_dir), "port": str(target.box.port), "user": "postgres"}
    left_out = None if with_citus else LeftOut(extensions=("citus",))
    task = RestoreTask(backup="latest", mode="new", restore_id="r", allow_unencrypted=True, left_out=left_out)
    await restore(RestoreRequest(store=local_store(folder), servers=[Server(address)], keys=(), task=task))
    assert await target.value("SELECT count(*) FROM item") == 5000
    assert await target.value("INSERT INTO offer (kind) VALUES (1) RETURNING id") == 3


@pytest.mark.usefixtures("layout")
async def test_all_rows_are_copied(servers, tmp_path, monkeypatch):
    await servers.start("citus", "co", "s1", "s2", tables=(Table(name="item", key="id"),), buckets=4)
    await servers.settle()
    await deploy_to_members(servers, SCHEMA)
    owner = servers.url("co")
    superuser = servers.url("co", "postgres", servers.superuser_password)
    await execute(owner, "INSERT INTO item (kind, note) SELECT 1, 'sharded row' FROM generate_series(1, 5000)")
    # The coordinator can keep the pages of a table from before its distribution, so that it counts as large.
    monkeypatch.setattr(large_tables, "LEAST", 0)
    for number, (url, form) in enumerate([(owner, "plain"), (superuser, "plain"), (superuser, "directory")]):
        (folder := tmp_path / str(number)).mkdir()
        opened = await back_up(servers, url, folder, monkeypatch, form=form, compression=False)
        rows = {table.name: table.rows for table in opened.details.databases[0].tables}
        assert rows.keys() == {"item", "kind", "offer", "_matriarch_migrations"}
        assert (rows["item"], rows["kind"], rows["offer"]) == (5000, 1, 2)
        files = [file for file in (folder / "store").rglob("*") if file.is_file()]
        assert sum(file.read_bytes().count(b"\tsharded row\n") for file in files) == 5000
        assert not any(b"offer_102" in file.read_bytes() for file in files), "a hidden shard is in the backup"

    await check_restore(servers, tmp_path / "1/store", with_citus=False)
    await check_restore(servers, tmp_path / "1/store", with_citus=True)

    target = await ordinary_database(servers, SCHEMA)
    await export([Server.from_url(owner)], Server.from_url(target), ProgressTracker(), replace=True)
    assert await execute(target, "SELECT count(*) FROM item") == 5000
    assert await execute(target, "INSERT INTO item DEFAULT VALUES RETURNING id") > 5000
    assert await execute(target, "INSERT INTO offer DEFAULT VALUES RETURNING id") == 3
