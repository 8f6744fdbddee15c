"""Comparisons and repairs against a real API server. The test plays the Backups and the Job."""

from __future__ import annotations

import contextlib
from datetime import timedelta

import pytest

from matriarch.controller.env import Env
from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.topology import journal
from matriarch.jobs.comparison_spec import Comparison, Finding
from matriarch.jobs.result import Result
from matriarch.resources.names import COMPARE, REPAIR
from matriarch.topology.engine import Operation
from tests.apiserver.backup_world import World, task_of
from tests.apiserver.cluster_world import ControllerCrash, cluster_world
from tests.apiserver.topology.scripted import engine, settle

__all__ = ["cluster_world", "engine"]

pytestmark = pytest.mark.usefixtures("engine")

EQUAL = Comparison(tables=3)
DIVERGED = Comparison(
    tables=3,
    divergent_tables=1,
    divergent_rows=2,
    findings=(Finding(table="User", type="Missing", writer="w2", rows=2),),
)


async def start(world, schedule="never"):
    await world.create(replication={"mode": "multi-primary", "multiPrimary": {"compareSchedule": schedule}})
    await settle(world)


async def annotate_cluster(world, annotation, value):
    await world.kube.patch(
        "DatabaseCluster", world.namespace, world.name, {"metadata": {"annotations": {annotation: value}}}
    )


async def reconcile_with_crashes(world, times):
    """In each round, the controller is killed before its second write, and then reconciles again."""
    for _ in range(times):
        world.kube.crash_before = world.kube.changes + 2
        with contextlib.suppress(ControllerCrash):
            await world.reconcile()
        world.kube.crash_before = None
        await world.reconcile()
    return (await world.status())["comparison"]["run"]


async def finish_job(world, name, comparison):
    job = await world.get("Job", name)
    result = Result(ok=True, task="compare", reason="Compared", message="Done.", comparison=comparison)
    await World(world.kube, world.env, world.namespace, None).complete_job(job, result)
    return task_of(job).compare


async def end_backup(world, name, phase):
    await world.kube.patch("Backup", world.namespace, name, {"status": {"phase": phase}}, subresource="status")


async def journaled_operation(world):
    return (await journal.read_journal(world.env, world.namespace, world.name)).operation


async def test_a_scheduled_comparison_reports_divergence(cluster_world, monkeypatch):
    await start(cluster_world, "0 3 * *")
    assert (await cluster_world.condition("WritersConsistent"))["reason"] == "InvalidSchedule"
    later = cluster_world.env.now().replace(minute=1) + timedelta(hours=1)
    monkeypatch.setattr(Env, "now", lambda _: later)
    await cluster_world.change(replication={"multiPrimary": {"compareSchedule": "@hourly"}})
    run = await reconcile_with_crashes(cluster_world, 2)
    assert (await finish_job(cluster_world, run["job"], DIVERGED)).repair_from is None
    assert (await reconcile_with_crashes(cluster_world, 2))["phase"] == "Complete"
    condition = await cluster_world.condition("WritersConsistent")
    assert (condition["status"], condition["reason"]) == ("False", "Diverged")
    assert cluster_gauges(await cluster_world.resource()).gauges["matriarch_writer_divergent_rows"] == 2
    assert len(await cluster_world.kube.list("Job", cluster_world.namespace)) == 1
    before = cluster_world.kube.changes
    await cluster_world.reconcile(2)
    assert cluster_world.kube.changes == before


async def test_a_repair_waits_its_turn_and_backs_up_every_writer_first(cluster_world):
    world = cluster_world
    other = Operation("backup")
    await start(world)
    await annotate_cluster(world, COMPARE, "now")
    comparing = await reconcile_with_crashes(world, 2)
    assert await journal.acquire(world.env, world.namespace, world.name, other)
    await annotate_cluster(world, REPAIR, "w2@1")
    assert (await reconcile_with_crashes(world, 2))["phase"] == "Waiting"
    assert await world.get("Job", comparing["job"]) is None
    assert not {COMPARE, REPAIR} & set((await world.resource())["metadata"].get("annotations") or ())

    await journal.release(world.env, world.namespace, world.name, other)
    run = await reconcile_with_crashes(world, 2)
    backups = await world.kube.list("Backup", world.namespace)
    assert sorted(backup["spec"]["cluster"] for backup in backups) == ["orders-w1", "orders-w2"]
    assert (await journaled_operation(world), (await world.condition("Ready"))["reason"]) == (
        Operation("repair"),
        "Repairing",
    )
    await end_backup(world, run["backups"][0], "Complete")
    await reconcile_with_crashes(world, 1)
    assert await world.kube.list("Job", world.namespace) == []

    await end_backup(world, run["backups"][1], "Complete")
    run = await reconcile_with_crashes(world, 2)
    assert (await finish_job(world, run["job"], EQUAL)).repair_from == "w2"
    assert (await reconcile_with_crashes(world, 2))["phase"] == "Complete"
    assert await journaled_operation(world) is None
    assert (await world.condition("WritersConsistent"))["status"] == "True"


async def test_nothing_is_repaired_without_a_backup_or_from_an_unknown_writer(cluster_world):
    await start(cluster_world)
    await annotate_cluster(cluster_world, REPAIR, "w3")
    assert (await reconcile_with_crashes(cluster_world, 2))["reason"] == "UnknownWriter"
    await annotate_cluster(cluster_world, REPAIR, "w1")
    await end_backup(cluster_world, (await reconcile_with_crashes(cluster_world, 2))["backups"][1], "Failed")
    assert (await reconcile_with_crashes(cluster_world, 2))["reason"] == "BackupFailed"
    assert await cluster_world.kube.list("Job", cluster_world.namespace) == []
    assert await journaled_operation(cluster_world) is None


async def test_a_repair_whose_job_cannot_start_releases_the_cluster(cluster_world, monkeypatch):
    world = cluster_world
    await start(world)
    await annotate_cluster(world, REPAIR, "w1")
    for name in (await reconcile_with_crashes(world, 2))["backups"]:
        await end_backup(world, name, "Complete")
    job = (await reconcile_with_crashes(world, 2))["job"]
    started = {"status": {"startTime": f"{world.env.now():%Y-%m-%dT%H:%M:%SZ}"}}
    await world.kube.patch("Job", world.namespace, job, started, subresource="status")
    later = world.env.now() + timedelta(minutes=11)
    monkeypatch.setattr(Env, "now", lambda _: later)
    await world.reconcile(2)
    assert (await world.status())["comparison"]["run"]["reason"] == "PodWaiting"
    assert (await world.get("Job", job), await journaled_operation(world)) == (None, None)
