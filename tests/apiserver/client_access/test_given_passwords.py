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


def references(**secrets):
    return {role: {"secretKeyRef": {"name": name}} for role, name in secrets.items()}


async def provide(world, name, **data):
    metadata = {"name": name, "namespace": world.namespace}
    secret = {"kind": "Secret", "type": "kubernetes.io/basic-auth", "metadata": metadata, "stringData": data}
    return await world.kube.create(secret)


async def value(world, secret, key="password"):
    return pki.text(await world.get("Secret", secret), key)


@pytest.mark.parametrize(
    ("owner", "superuser", "suffix"), [("mine", "admin", ""), ("orders-app", "orders-superuser", "-connection")]
)
async def test_secrets_are_awaited_used_and_left_unchanged(cluster_world, owner, superuser, suffix):
    w = cluster_world
    await w.create(
        instances=1,
        superuserAccess=True,
        passwords=references(owner=owner, superuser=superuser),
        pooler={"instances": 1},
        metadata=[{"labels": {"team": "a"}}],
        deletionPolicy="Delete",
    )
    given = [await provide(w, owner, username="app", password=f"{ODD}\n")]
    assert await w.reconcile() <= 10
    assert (await w.condition("Ready"))["reason"] == "PasswordMissing"
    assert await w.condition("Stalled") is None
    assert not await w.objects()

    given.append(await provide(w, superuser, username="postgres", password="root"))
    await w.reconcile(2)
    generated = (await w.status())["endpoints"]["secret"]
    assert generated == f"orders-app{suffix}"
    assert await value(w, generated, "user") == "app"
    for key in ("uri", "pooler-uri"):
        assert unquote(urlsplit(await value(w, generated, key)).password) == ODD
    assert (await read_login(w.kube, w.namespace, "orders")).password == ODD
    assert (await superuser_credentials(w.kube, w.namespace, "orders"))[0] == "root"
    volumes = {each["name"]: each for each in (await w.get("Pod", "orders-1"))["spec"]["volumes"]}
    assert volumes["app"]["secret"]["secretName"] == generated
    assert volumes["superuser"]["secret"]["secretName"] == f"orders-superuser{suffix}"
    for protected in (superuser, f"orders-superuser{suffix}"):
        with pytest.raises(Refused):
            await SecretGuard(w.kube, w.namespace).check("password", protected, None, ["password"])

    await w.change(superuserAccess=False)
    await w.reconcile()
    assert await w.get("Secret", f"orders-superuser{suffix}") is None
    await w.kube.delete("DatabaseCluster", w.namespace, "orders")
    for _ in range(3):
        await w.reconcile()
        await w.release_claims()
    assert await w.get("Secret", generated) is None
    assert [await w.get("Secret", name) for name in (owner, superuser)] == given


async def test_existing_cluster_follows_the_secret_and_survives_its_loss(cluster_world):
    w = cluster_world
    await w.create(instances=1)
    await w.reconcile()
    rotated = {"stringData": {"username": login_roles("app")[0]}}
    await w.kube.patch("Secret", w.namespace, "orders-app", rotated)
    await provide(w, "mine", password="first")
    await w.change(passwords=references(owner="mine"))
    await w.reconcile()
    assert (await value(w, "orders-app", "username"), await value(w, "orders-app")) == ("app", "first")
    await w.kube.patch("Secret", w.namespace, "mine", {"stringData": {"password": "second"}})
    await w.reconcile(2)
    assert await value(w, "orders-app") == "second"

    for kind, name in (("Secret", "mine"), ("Secret", "orders-app"), ("Pod", "orders-1")):
        await w.kube.delete(kind, w.namespace, name)
    await w.reconcile()
    assert await value(w, "orders-app") == "second"
    assert await w.get("Pod", "orders-1") is not None
    assert "Secret mine" in (await w.condition("Advice"))["message"]

    await w.change(passwords=references(owner="orders-app"))  # the generated one
    await w.reconcile()
    assert (await w.condition("Stalled"))["reason"] == "InvalidSpec"
    assert await w.get("Secret", "orders-app-connection") is None


async def test_members_get_the_parents_password(cluster_world, engine):
    w = cluster_world
    entry = {"secret": "app", "labels": {"copy": "yes"}}
    await w.create(replication=WRITERS, passwords=references(owner="orders-app"), metadata=[entry])
    await w.reconcile()
    assert (await w.condition("Ready"))["reason"] == "PasswordMissing"
    assert not await members(w)
    await provide(w, "orders-app", password="first")
    await w.reconcile()
    given = await w.kube.patch("Secret", w.namespace, "orders-app", {"stringData": {"password": "second"}})
    await w.reconcile()
    await replace(w, name="orders-w2").reconcile()
    assert await value(w, "orders-w2-app") == await value(w, "orders-app-connection") == "second"
    assert await w.get("Secret", "orders-app") == given
    labelled = await w.kube.list("Secret", w.namespace, entry["labels"])
    assert [each["metadata"]["name"] for each in labelled] == ["orders-app-connection"]

    await w.kube.delete("Secret", w.namespace, "orders-app")
    await settle(w)
    assert await value(w, "orders-w1-app") == "second"
    assert "Secret orders-app" in (await w.condition("Advice"))["message"]
