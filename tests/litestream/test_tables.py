"""A table from the shipped changes, restored while Litestream runs."""

from __future__ import annotations

import asyncio

from matriarch.backup.sqlite.litestream import jobs
from matriarch.jobs.litestream import ShippedTarget
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, TablesTask
from matriarch.repository.spec import ClusterIdentity
from tests.litestream.shipping import Shipping, execute, read_notes


def test_a_table_as_of_a_time_is_restored_and_shipped(to_directory: Shipping, monkeypatch, tmp_path) -> None:
    shipping = to_directory
    monkeypatch.setattr(jobs, "PROGRAM", str(shipping.program))
    with shipping.running():
        time = shipping.add("first").isoformat()
        execute(shipping.database, "UPDATE note SET text = 'mistake'")
        shipping.wait_shipped()
        task = TablesTask(
            backup="latest",
            names=("note",),
            into_schema="old",
            restore_id="test",
            folder=str(tmp_path),
            shipped=ShippedTarget(time=time, shipped_until=time),
        )
        cluster = ClusterIdentity(namespace="shop", name="app", uid="")
        file = str(shipping.database)
        spec = JobSpec(task="tables", cluster=cluster, store=shipping.store, sqlite_file=file, tables=task)
        result = asyncio.run(Job(spec).run())
        assert result.ok, result.message
        newest = shipping.restore(shipping.wait_shipped())
    assert (read_notes(newest), execute(newest, "SELECT text FROM old_note")) == (["mistake"], [("first",)])
