"""Which image and engine a sharded cluster gets, against a real API server and without running Pods."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from matriarch.api.restore import CheckedBackup, Restore
from matriarch.controller import sql
from matriarch.controller.cluster.spec import parse
from matriarch.controller.jobs import template
from matriarch.controller.queue import Key
from matriarch.controller.restore.new_cluster import new_cluster_manifest
from matriarch.controller.restore.reconcile import reconcile_restore
from matriarch.decide.restore.facts import RestoreStep
from matriarch.topology.citus.engine import parameters
from tests.apiserver.cluster_world import IMAGE, cluster_world
from tests.apiserver.topology.scripted import create, engine, members, settle
from tests.specs.api_manifests import S3

__all__ = ["cluster_world", "engine"]

CITUS_IMAGE = "localhost/matriarch/postgres-citus:1"
NEXT_IMAGE = "localhost/matriarch/postgres-citus:2"
OWN_IMAGE = "localhost/own/citus:1"
CITUS = {"mode": "sharded", "sharded": {"engine": "citus", "shards": 1}}


@pytest.fixture
def world(cluster_world, engine, monkeypatch):
    """An operator with a Citus image. A server reports the extension if the name of its image has that word."""

    def connect(env, cluster, database):
        has_citus = "citus" in template.image(env, parse(cluster))
        return contextlib.nullcontext(SimpleNamespace(fetchval=AsyncMock(return_value=has_citus)))

    monkeypatch.setattr(sql, "connect", connect)
    engine.parameters = parameters
    upgrade_operator(cluster_world, citus_image=CITUS_IMAGE)
    return cluster_world


def upgrade_operator(world, **settings):
    world.env = replace(world.env, settings=replace(world.env.settings, **settings))


async def images_in_use(world):
    """Reconcile the members, and return the images for their instances and Jobs."""
    found = set()
    for name in await members(world):
        member = replace(world, name=name)
        await member.reconcile(3)
        assert await member.condition("Stalled") is None
        stored = await member.resource()
        found |= {stored["status"]["effective"]["image"], template.image(world.env, parse(stored))}
    return found


async def test_members_follow_the_operators_image_without_a_change_of_their_spec(world):
    await world.create(replication=CITUS, parameters={"citus.enable_unsafe_triggers": "on"})
    await settle(world)
    assert (await world.status())["phase"] == "Ready"
    assert await world.condition("Advice") is None
    assert await images_in_use(world) == {CITUS_IMAGE}
    pods = await world.kube.list("Pod", world.namespace)
    assert {container["image"] for pod in pods for container in pod["spec"]["containers"]} == {CITUS_IMAGE}
    assert template.image(world.env, parse(await world.resource())) == CITUS_IMAGE
    specs = [member["spec"] for member in (await members(world)).values()]

    upgrade_operator(world, citus_image=NEXT_IMAGE)
    await settle(world)
    await world.env.image_canary.choose_successor(NEXT_IMAGE, world.env.now(), world.kube, world.env.settings)
    other = Key("DatabaseCluster", world.namespace, "other")
    assert world.env.image_canary.tried_by(other, NEXT_IMAGE, world.env.now()) != f"{world.namespace}/orders"
    assert await images_in_use(world) == {NEXT_IMAGE}
    assert [member["spec"] for member in (await members(world)).values()] == specs


@pytest.mark.parametrize("own", [None, OWN_IMAGE])
async def test_members_never_fall_back_to_an_image_without_citus(world, own):
    await world.create(replication=CITUS, image=own)
    await settle(world)
    assert await images_in_use(world) == {own or CITUS_IMAGE}

    upgrade_operator(world, citus_image="")
    await world.change(image=None)
    await settle(world)
    assert await images_in_use(world) == {own or CITUS_IMAGE}
    assert (await world.condition("Advice"))["reason"] == "ExtensionMissing"

    await world.change(replication={"sharded": {"shards": 2}})
    await world.reconcile()
    new_shard = replace(world, name="orders-s2")
    await new_shard.reconcile(3)
    assert "citus.image" in (await new_shard.condition("Stalled"))["message"]
    upgrade_operator(world, citus_image=NEXT_IMAGE)
    assert await images_in_use(world) == {NEXT_IMAGE}


async def test_a_cluster_stalls_until_the_operator_has_an_image(world):
    upgrade_operator(world, citus_image="")
    await world.create(replication=CITUS)
    await settle(world)
    assert (await world.condition("Stalled"))["reason"] == "ExtensionMissing"
    assert list(await members(world)) == ["orders-co"]

    upgrade_operator(world, citus_image=CITUS_IMAGE)
    await settle(world)
    assert (await world.status())["phase"] == "Ready"
    assert await images_in_use(world) == {CITUS_IMAGE}


async def test_a_default_image_with_citus_still_gets_updates(world):
    upgrade_operator(world, citus_image="", postgres_images={"17": OWN_IMAGE})
    await world.create(replication={"mode": "sharded"})
    await settle(world)
    assert (await world.status())["topology"]["engine"] == "citus"
    assert await world.condition("Advice") is None
    assert await images_in_use(world) == {OWN_IMAGE}
    upgrade_operator(world, postgres_images={"17": NEXT_IMAGE})
    assert await images_in_use(world) == {NEXT_IMAGE}


async def test_an_unnamed_engine_is_citus(world):
    await world.create(replication={"mode": "sharded"})
    await settle(world)
    status = await world.status()
    assert (status["phase"], status["topology"]["engine"]) == ("Ready", "citus")
    assert await world.condition("Advice") is None
    assert await images_in_use(world) == {CITUS_IMAGE}


async def test_without_citus_an_unnamed_engine_stalls_until_fdw_is_named(world):
    upgrade_operator(world, citus_image="")
    await world.create(replication={"mode": "cluster"})
    await settle(world)
    stalled = await world.condition("Stalled")
    assert (stalled["reason"], "engine: fdw" in stalled["message"]) == ("ExtensionMissing", True)
    assert list(await members(world)) == ["orders-co"]

    await world.change(replication={"sharded": {"engine": "fdw"}})
    await settle(world)
    status = await world.status()
    assert (status["phase"], status["topology"]["engine"]) == ("Ready", "fdw")


async def test_a_recorded_fdw_stays_with_advice_until_it_is_named(world):
    await world.create(replication={"mode": "sharded", "sharded": {"engine": "fdw"}})
    await settle(world)
    await world.change(replication={"sharded": {"engine": None}})  # as 0.7 left it
    await settle(world)
    status = await world.status()
    assert (status["phase"], status["topology"]["engine"]) == ("Ready", "fdw")
    assert (await world.condition("Advice"))["reason"] == "EngineNotNamed"
    assert await images_in_use(world) == {IMAGE}

    await world.change(replication={"sharded": {"engine": "citus"}})
    await world.reconcile()
    assert (await world.condition("Stalled"))["reason"] == "InvalidSpec"
    await world.change(replication={"sharded": {"engine": "fdw"}})
    await settle(world)
    assert await world.condition("Advice") is None
    assert await images_in_use(world) == {IMAGE}


@pytest.mark.parametrize(("unlisted", "forwarding"), [("coordinator", "local"), (None, None)])
async def test_only_the_new_layout_forwards_settings_by_default(world, unlisted, forwarding):
    await world.create(replication={**CITUS, "sharded": {"engine": "citus", "unlistedTables": unlisted}})
    await settle(world)
    coordinator = await world.get("DatabaseCluster", "orders-co")
    assert coordinator["spec"]["parameters"].get("citus.propagate_set_commands") == forwarding


async def start_conversion(world, source, replication=CITUS):
    """Advance a converting Restore past the check of its backup, and return its status."""
    target = {"cluster": "orders", "overrides": {"replication": replication}}
    await create(world, "Restore", "in", {"source": source, "target": target})
    key = Key("Restore", world.namespace, "in")
    await reconcile_restore(key, world.env)
    checked = {"step": RestoreStep.CREATE, "checked": {"postgresVersion": "17.2"}}
    await world.kube.patch("Restore", world.namespace, "in-co", {"status": checked}, subresource="status")
    await reconcile_restore(key, world.env)
    return (await world.get("Restore", "in"))["status"]


@pytest.mark.parametrize("replication", [CITUS, {"mode": "sharded"}])
async def test_a_conversion_restores_its_data_in_the_citus_image(world, replication):
    await start_conversion(world, {"store": {"s3": S3}}, replication)
    await world.reconcile()
    assert await images_in_use(world) == {CITUS_IMAGE}


@pytest.mark.parametrize(("default", "reason"), [(IMAGE, "ExtensionMissing"), (OWN_IMAGE, None)])
async def test_a_conversion_without_citus_fails_before_it_copies_data(world, monkeypatch, default, reason):
    upgrade_operator(world, citus_image="", postgres_images={"17": default})
    source = SimpleNamespace(cluster=parse(await replace(world, name="old").create()), place=None)
    monkeypatch.setattr("matriarch.controller.conversion.restore.source_of", AsyncMock(return_value=source))
    status = await start_conversion(world, {"store": {"s3": S3}}, {"mode": "sharded"})
    assert status.get("error", {}).get("reason") == reason
    assert (await world.get("DatabaseCluster", "orders") is None) == (reason is not None)


async def test_a_shard_that_is_restored_on_its_own_keeps_the_image(world):
    await world.create(replication=CITUS)
    await settle(world)
    await images_in_use(world)
    await create(world, "Restore", "one", {"source": {"backup": {"name": "first-s1"}}, "target": {"cluster": "copy"}})
    restore = Restore.model_validate(await world.get("Restore", "one"))
    shard = parse(await world.get("DatabaseCluster", "orders-s1"))
    await world.kube.create(new_cluster_manifest(restore, shard, CheckedBackup()))
    assert await images_in_use(world) == {CITUS_IMAGE}
