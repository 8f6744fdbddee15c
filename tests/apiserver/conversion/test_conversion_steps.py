"""A converting Restore and the home Service against a real API server, with a scripted engine and no Pods."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from matriarch.cli.kubernetes.writers import move_home
from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.controller.conversion import restore as conversion
from matriarch.controller.queue import Key
from matriarch.controller.restore.reconcile import reconcile_restore
from matriarch.controller.topology import home
from matriarch.resources import names
from matriarch.topology.engine import Obstacle
from tests.apiserver.cluster_world import cluster_world
from tests.apiserver.topology.scripted import engine, members, serves, settle
from tests.specs.api_manifests import S3

__all__ = ["cluster_world", "engine"]

WRITERS = {"mode": "multi-primary", "multiPrimary": {"homeWriter": "w1"}}


async def start(world, replication=WRITERS):
    spec = {"source": {"store": {"s3": S3}}, "target": {"cluster": "orders", "overrides": {"replication": replication}}}
    await world.kube.create({"kind": "Restore", "metadata": {"name": "in", "namespace": world.namespace}, "spec": spec})
    return await advance_restore(world)


async def advance_restore(world, member="w1", **of_member):
    if of_member:
        await world.kube.patch("Restore", world.namespace, f"in-{member}", {"status": of_member}, subresource="status")
    for _ in range(2):
        await reconcile_restore(Key("Restore", world.namespace, "in"), world.env)
    return (await world.get("Restore", "in"))["status"]


async def restore_first_member(world, monkeypatch, obstacles):
    monkeypatch.setattr(conversion, "sql", SimpleNamespace(connect=lambda *_: contextlib.nullcontext()))
    monkeypatch.setattr(conversion, "read_obstacles", AsyncMock(return_value=obstacles))
    await start(world)
    await advance_restore(world, step=conversion.RestoreStep.CREATE, checked={"postgresVersion": "17.2"})
    await settle(world)
    status = await advance_restore(world, phase="Complete")
    await settle(world)
    return status


@pytest.mark.core
@pytest.mark.parametrize("succeeds", [True, False])
async def test_clients_are_admitted_only_after_the_job_has_succeeded(cluster_world, engine, monkeypatch, succeeds):
    world = cluster_world
    await restore_first_member(world, monkeypatch, [])
    assert await world.get("Job", (await advance_restore(world))["job"])
    assert engine.seen.converting
    assert [serves(member) for member in (await members(world)).values()] == [False, False]
    assert (await world.condition("Available"))["status"] == "False"
    state = conversion.WaitState.SUCCEEDED if succeeds else conversion.WaitState.FAILED
    ended = SimpleNamespace(state=state, reason="ConversionIncomplete", message="")
    monkeypatch.setattr(conversion, "await_job", lambda *_, **__: ended)
    await advance_restore(world)
    await settle(world)
    assert (await advance_restore(world))["phase"] == ("Complete" if succeeds else "Failed")
    assert [serves(member) for member in (await members(world)).values()] == [succeeds, succeeds]


async def test_obstacles_fail_the_restore_before_the_engine_starts(cluster_world, engine, monkeypatch):
    status = await restore_first_member(cluster_world, monkeypatch, [Obstacle("Table a."), Obstacle("Table b.")])
    assert status["error"]["reason"] == "ConversionBlocked"
    assert "Table a. Table b." in status["error"]["message"]
    assert (engine.seen, list(await members(cluster_world))) == (None, ["orders-w1"])


@pytest.mark.parametrize("member", ["w1", "co"])
async def test_the_cluster_gets_all_settings_of_the_restore(cluster_world, member):
    table = {"name": "token", "schemaName": "auth"}
    writers = {
        "compareSchedule": "never",
        "conflictResolution": "last-write-wins",
        "tables": [table | {"uniqueKeys": "random"}],
    }
    sharded = {"engine": "fdw", "serializable": False, "tables": [table | {"key": "id"}]}
    replication = {
        "w1": {"mode": "multi-primary", "multiPrimary": writers},
        "co": {"mode": "sharded", "sharded": sharded},
    }[member]
    await start(cluster_world, replication)
    await advance_restore(
        cluster_world, member, step=conversion.RestoreStep.CREATE, checked={"postgresVersion": "17.2"}
    )
    assert (await cluster_world.resource())["spec"]["replication"] == replication


async def test_an_existing_cluster_is_left_alone(cluster_world):
    before = await cluster_world.create()
    assert (await start(cluster_world))["error"]["reason"] == "TargetExists"
    assert await cluster_world.resource() == before


async def test_a_bad_backup_creates_no_cluster(cluster_world):
    await start(cluster_world)
    assert (await advance_restore(cluster_world, phase="Failed"))["error"]["reason"] == "MemberFailed"
    assert await cluster_world.get("DatabaseCluster", "orders") is None


async def test_the_service_follows_the_engine_and_the_status_waits_for_the_clients(cluster_world, engine, monkeypatch):
    world = cluster_world
    scripted = engine.reconcile
    effective = "w1"
    disconnect = AsyncMock(return_value=False)

    async def reconcile(*arguments):
        return replace(await scripted(*arguments), home_writer=effective)

    async def routed_and_reported():
        await settle(world)
        selector = (await world.get("Service", "orders-home"))["spec"]["selector"]
        return selector.get(names.CLUSTER_LABEL), (await world.status())["topology"].get("homeWriter")

    engine.reconcile = reconcile
    monkeypatch.setattr(home, "ROUTING_SECONDS", 0)
    monkeypatch.setattr(home, "_disconnect", disconnect)
    await world.create(replication=WRITERS)
    assert await routed_and_reported() == ("orders-w1", "w1")
    assert "@orders-home." in pki.text(await world.get("Secret", "orders-app"), "home-uri")
    assert "@orders-rw." in pki.text(await world.get("Secret", "orders-app"), "uri")
    assert (await world.status())["endpoints"]["home"] == f"orders-home.{world.namespace}.svc"
    with pytest.raises(Refused):
        await move_home(world.kube, await world.resource(), "w3", 1)
    await world.change(replication={"multiPrimary": {"homeWriter": "w2"}})
    assert await routed_and_reported() == ("orders-w1", "w1")
    effective = "w2"
    assert await routed_and_reported() == ("orders-none", "w1")
    monkeypatch.setattr(home, "CLOSED_SECONDS", 0)
    assert await routed_and_reported() == ("orders-w2", "w1")
    monkeypatch.setattr(home, "CLOSED_SECONDS", 600)
    disconnect.return_value = True
    assert await routed_and_reported() == ("orders-w2", "w2")
    assert {call.args[2] for call in disconnect.call_args_list} == {"w1"}
    await world.change(replication={"multiPrimary": {"homeWriter": None}})
    assert await routed_and_reported() == (None, None)
