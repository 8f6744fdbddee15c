"""A table from the shipped changes, restored while Litestream runs."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from matriarch.backup.sqlite.litestream import jobs
from matriarch.common.errors import Refused
from matriarch.jobs.runner import Job
from matriarch.jobs.shipping_spec import ShippedTarget
from matriarch.jobs.spec import JobSpec, TablesTask, VerifyTask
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


def test_an_earlier_state_than_the_verified_one_is_refused(to_directory: Shipping, monkeypatch, tmp_path) -> None:
    shipping = to_directory
    monkeypatch.setattr(jobs, "PROGRAM", str(shipping.program))
    with shipping.running():
        first = shipping.add("first").isoformat()
        second = shipping.add("second").isoformat()
    cluster = ClusterIdentity(namespace="shop", name="app", uid="")
    job = Job(JobSpec(task="verify", cluster=cluster, store=shipping.store, verify=VerifyTask()))
    target = ShippedTarget(time=second, shipped_until=second)
    target = replace(target, verified=jobs.restore_file(job, target, tmp_path / "checked.db", "").state)
    assert jobs.restore_file(job, target, tmp_path / "same.db", "").rows == 2
    with pytest.raises(Refused) as caught:  # The earlier time has the effect of merged files.
        jobs.restore_file(job, replace(target, time=first), tmp_path / "earlier.db", "")
    assert caught.value.reason == "TargetNotReached"
