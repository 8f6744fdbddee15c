"""A multi-primary or sharded parent against a real API server, with a scripted engine. tests/topology has the real."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.common import pki
from matriarch.controller.topology import journal
from matriarch.topology.engine import Operation, Problem
from tests.apiserver.cluster_world import ControllerCrash, cluster_world
from tests.apiserver.topology.scripted import WRITERS, engine, members, serves, settle

__all__ = ["cluster_world", "engine"]


@pytest.mark.core
async def test_members_are_valid_clusters_that_share_the_parents_credentials(cluster_world, engine):
    await cluster_world.create(replication=WRITERS, parameters={"shared_preload_libraries": "pgaudit"})
    await cluster_world.reconcile()
    assert set(await members(cluster_world)) == {"orders-w1", "orders-w2"}
    writer = replace(cluster_world, name="orders-w2")
    await writer.reconcile(3)
    assert await writer.condition("Stalled") is None
    assert (await writer.condition("OwnCertificate"))["status"] == "True"
    assert (await writer.resource())["spec"]["parameters"]["shared_preload_libraries"] == "pglogical,pgaudit"
    for kind in ("app", "superuser"):
        writer_secret = await writer.get("Secret", f"orders-w2-{kind}")
        parents = await writer.get("Secret", f"orders-{kind}")
        assert pki.text(writer_secret, "password") == pki.text(parents, "password") != ""
        assert pki.text(parents, "ca.crt") in pki.text(writer_secret, "ca.crt")


async def test_only_active_writers_get_clients_and_a_settled_cluster_is_not_written(cluster_world, engine):
    engine.states["w2"] = "Joining"
    await cluster_world.create(replication=WRITERS)
    await settle(cluster_world)
    assert {name: serves(m) for name, m in (await members(cluster_world)).items()} == {
        "orders-w1": True,
        "orders-w2": False,
    }
    assert (await cluster_world.condition("Ready"))["reason"] == "Joining"
    engine.states.clear()
    await settle(cluster_world)
    status = await cluster_world.status()
    assert (status["phase"], status["readyInstances"], status["primary"]) == ("Ready", 6, "orders-w1-1")
    before = cluster_world.kube.changes
    await cluster_world.reconcile(2)
    assert cluster_world.kube.changes == before


async def test_a_member_is_deleted_only_after_its_engine_has_emptied_it(cluster_world, engine):
    await cluster_world.create(replication={"mode": "sharded", "sharded": {"engine": "fdw", "shards": 3}})
    await settle(cluster_world)
    shard = replace(cluster_world, name="orders-s3")
    await shard.reconcile(3)
    engine.states["s3"] = "Leaving"
    await cluster_world.change(replication={"sharded": {"shards": 2}})
    await settle(cluster_world)
    assert [m.name for m in engine.seen.members if m.leaving] == ["s3"]
    assert "deletionPolicy" not in (await shard.resource())["spec"]
    engine.states["s3"] = "Removed"
    await settle(cluster_world)
    assert (await shard.resource())["spec"]["deletionPolicy"] == "Delete"  # its volumes do not say so yet
    await shard.reconcile(2)
    await settle(cluster_world)
    assert set(await members(cluster_world)) == {"orders-co", "orders-s1", "orders-s2"}
    assert (await cluster_world.status())["phase"] == "Ready"


@pytest.mark.parametrize(
    ("replication", "down", "available"),
    [(WRITERS, "orders-w1", "True"), ({"mode": "sharded", "sharded": {"engine": "fdw"}}, "orders-s2", "False")],
)
async def test_availability_without_one_member(cluster_world, engine, replication, down, available):
    await cluster_world.create(replication=replication)
    await settle(cluster_world, unavailable=[down])
    assert (await cluster_world.condition("Available"))["status"] == available
    assert (await cluster_world.condition("Ready"))["status"] == "False"


async def test_an_engines_problem_stalls_the_cluster(cluster_world, engine):
    engine.problems = (Problem("TableRefused", "Table User has a second unique key.", needs_user=True),)
    await cluster_world.create(replication=WRITERS)
    await settle(cluster_world)
    assert (await cluster_world.condition("Stalled"))["reason"] == "TableRefused"


@pytest.mark.parametrize(
    "spec",
    [
        {"parameters": {"track_commit_timestamp": "off"}},
        {"parameters": {"shared_preload_libraries": "missing"}},
        {"replication": {**WRITERS, "multiPrimary": {"tables": [{"name": "User", "homeWriter": "w3"}]}}},
        {"replication": {**WRITERS, "multiPrimary": {"tables": [{"name": "User"}, {"name": "User"}]}}},
    ],
)
async def test_a_bad_spec_creates_no_member(cluster_world, engine, spec):
    await cluster_world.create(**{"replication": WRITERS, **spec})
    await cluster_world.reconcile()
    assert (await cluster_world.condition("Stalled"))["reason"] == "InvalidSpec"
    assert await members(cluster_world) == {}


async def test_a_users_cluster_with_a_members_name_is_left_alone(cluster_world, engine):
    other = await replace(cluster_world, name="orders-w1").create()
    await cluster_world.create(replication=WRITERS)
    await cluster_world.reconcile()
    assert (await cluster_world.condition("Stalled"))["reason"] == "NameTaken"
    assert await members(cluster_world) == {"orders-w1": other}


async def test_one_operation_runs_at_a_time_and_ends_with_its_resource(cluster_world, engine):
    await cluster_world.create(replication=WRITERS)
    await settle(cluster_world)
    place = cluster_world.env, cluster_world.namespace, "orders"
    assert await journal.acquire(*place, Operation("migrate", "Migration/deleted"))
    assert not await journal.acquire(*place, Operation("join", "w3"))
    await cluster_world.reconcile()
    assert await journal.acquire(*place, Operation("join", "w3"))


async def test_the_deletion_policy_decides_whether_credentials_and_journal_outlive_the_parent(cluster_world, engine):
    await cluster_world.create(replication=WRITERS, deletionPolicy="Delete")
    for policy, kept in (("Delete", set()), ("Retain", {"ca", "app", "superuser", "topology"})):
        await cluster_world.change(deletionPolicy=policy)
        await cluster_world.reconcile()
        objects = await cluster_world.objects()
        unowned = {name for (_, name), obj in objects.items() if "ownerReferences" not in obj["metadata"]}
        assert unowned == {f"orders-{name}" for name in kept}


async def test_creation_continues_after_a_kill_before_every_write(cluster_world, engine):
    await cluster_world.create(replication=WRITERS)
    for _ in range(40):
        cluster_world.kube.crash_before = cluster_world.kube.changes + 2
        try:
            await cluster_world.reconcile()
        except ControllerCrash:
            continue
        break
    cluster_world.kube.crash_before = None
    await settle(cluster_world)
    assert (await cluster_world.status())["phase"] == "Ready"


async def test_a_new_fdw_coordinator_is_serializable_and_backups_run_beside_its_rebalance(cluster_world, engine):
    await cluster_world.create(replication={"mode": "sharded", "sharded": {"engine": "fdw", "shards": 1}})
    await cluster_world.reconcile()
    parameters = {name: member["spec"]["parameters"] for name, member in (await members(cluster_world)).items()}
    levels = {name: each.get("default_transaction_isolation") for name, each in parameters.items()}
    assert levels == {"orders-co": "serializable", "orders-s1": None}
    coordinator = replace(cluster_world, name="orders-co")
    await coordinator.reconcile(3)
    assert await coordinator.condition("Stalled") is None

    place = (cluster_world.env, cluster_world.namespace, "orders")
    backup = Operation("backup", "Backup/nightly")
    assert await journal.acquire(*place, Operation("rebalance"))
    assert await journal.acquire(*place, backup)
    await journal.release(*place, backup)
    assert not await journal.acquire(*place, Operation("migrate", "Migration/shop"))
