"""`spec.passwords` on a real API server: the user's Secrets are awaited and followed, and never changed."""

from __future__ import annotations

from dataclasses import replace
from urllib.parse import unquote, urlsplit

import pytest

from matriarch.cli.kubernetes.connect import read_login
from matriarch.cli.kubernetes.superuser import superuser_credentials
from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.controller.protected_secrets import SecretGuard
from matriarch.decide.role.rotation import login_roles
from tests.apiserver.cluster_world import cluster_world
from tests.apiserver.topology.scripted import WRITERS, engine, members, settle

__all__ = ["cluster_world", "engine"]

ODD = "p@ss:w/ord?#% 'é\\$(x)"


def secret_references(**secrets):
    return {role: {"secretKeyRef": {"name": name}} for role, name in secrets.items()}


async def create_secret(world, name, **data):
    metadata = {"name": name, "namespace": world.namespace}
    secret = {"kind": "Secret", "type": "kubernetes.io/basic-auth", "metadata": metadata, "stringData": data}
    return await world.kube.create(secret)


async def secret_value(world, secret, key="password"):
    return pki.text(await world.get("Secret", secret), key)


@pytest.mark.parametrize(
    ("owner", "superuser", "suffix"), [("mine", "admin", ""), ("orders-app", "orders-superuser", "-connection")]
)
async def test_secrets_are_awaited_used_and_left_unchanged(cluster_world, owner, superuser, suffix):
    world = cluster_world
    await world.create(
        instances=1,
        superuserAccess=True,
        passwords=secret_references(owner=owner, superuser=superuser),
        pooler={"instances": 1},
        metadata=[{"labels": {"team": "a"}}],
        deletionPolicy="Delete",
    )
    given = [await create_secret(world, owner, username="app", password=f"{ODD}\n")]
    assert await world.reconcile() <= 10
    assert (await world.condition("Ready"))["reason"] == "PasswordMissing"
    assert await world.condition("Stalled") is None
    assert not await world.objects()

    given.append(await create_secret(world, superuser, username="postgres", password="root"))
    await world.reconcile(2)
    generated = (await world.status())["endpoints"]["secret"]
    assert generated == f"orders-app{suffix}"
    assert await secret_value(world, generated, "user") == "app"
    for key in ("uri", "pooler-uri"):
        assert unquote(urlsplit(await secret_value(world, generated, key)).password) == ODD
    assert (await read_login(world.kube, world.namespace, "orders")).password == ODD
    assert (await superuser_credentials(world.kube, world.namespace, "orders"))[0] == "root"
    volumes = {volume["name"]: volume for volume in (await world.get("Pod", "orders-1"))["spec"]["volumes"]}
    assert volumes["app"]["secret"]["secretName"] == generated
    assert volumes["superuser"]["secret"]["secretName"] == f"orders-superuser{suffix}"
    for protected in (superuser, f"orders-superuser{suffix}"):
        with pytest.raises(Refused):
            await SecretGuard(world.kube, world.namespace).check("password", protected, None, ["password"])

    await world.change(superuserAccess=False)
    await world.reconcile()
    assert await world.get("Secret", f"orders-superuser{suffix}") is None
    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    for _ in range(3):
        await world.reconcile()
        await world.release_claims()
    assert await world.get("Secret", generated) is None
    assert [await world.get("Secret", name) for name in (owner, superuser)] == given


async def test_existing_cluster_follows_the_secret_and_survives_its_loss(cluster_world):
    world = cluster_world
    await world.create(instances=1)
    await world.reconcile()
    rotated = {"stringData": {"username": login_roles("app")[0]}}
    await world.kube.patch("Secret", world.namespace, "orders-app", rotated)
    await create_secret(world, "mine", password="first")
    await world.change(passwords=secret_references(owner="mine"))
    await world.reconcile()
    assert (await secret_value(world, "orders-app", "username"), await secret_value(world, "orders-app")) == (
        "app",
        "first",
    )
    await world.kube.patch("Secret", world.namespace, "mine", {"stringData": {"password": "second"}})
    await world.reconcile(2)
    assert await secret_value(world, "orders-app") == "second"

    for kind, name in (("Secret", "mine"), ("Secret", "orders-app"), ("Pod", "orders-1")):
        await world.kube.delete(kind, world.namespace, name)
    await world.reconcile()
    assert await secret_value(world, "orders-app") == "second"
    assert await world.get("Pod", "orders-1") is not None
    assert "Secret mine" in (await world.condition("Advice"))["message"]

    await world.change(passwords=secret_references(owner="orders-app"))  # the generated one
    await world.reconcile()
    assert (await world.condition("Stalled"))["reason"] == "InvalidSpec"
    assert await world.get("Secret", "orders-app-connection") is None


async def test_members_get_the_parents_password(cluster_world, engine):
    world = cluster_world
    entry = {"secret": "app", "labels": {"copy": "yes"}}
    await world.create(replication=WRITERS, passwords=secret_references(owner="orders-app"), metadata=[entry])
    await world.reconcile()
    assert (await world.condition("Ready"))["reason"] == "PasswordMissing"
    assert not await members(world)
    await create_secret(world, "orders-app", password="first")
    await world.reconcile()
    given = await world.kube.patch("Secret", world.namespace, "orders-app", {"stringData": {"password": "second"}})
    await world.reconcile()
    await replace(world, name="orders-w2").reconcile()
    assert await secret_value(world, "orders-w2-app") == await secret_value(world, "orders-app-connection") == "second"
    assert await world.get("Secret", "orders-app") == given
    labelled = await world.kube.list("Secret", world.namespace, entry["labels"])
    assert [secret["metadata"]["name"] for secret in labelled] == ["orders-app-connection"]

    await world.kube.delete("Secret", world.namespace, "orders-app")
    await settle(world)
    assert await secret_value(world, "orders-w1-app") == "second"
    assert "Secret orders-app" in (await world.condition("Advice"))["message"]
