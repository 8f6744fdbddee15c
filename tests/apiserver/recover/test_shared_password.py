"""A planned site switch gives the second site the current logins."""

import pytest

from matriarch.cli.recover.context import Context
from matriarch.cli.recover.sites import share_password
from matriarch.common import pki
from matriarch.decide.objects import secret_data
from matriarch.decide.recover.steps import Action, RecoveryStep
from matriarch.decide.role.promotion import OUTDATED, PROMOTION_KEY
from matriarch.resources import role_secret
from matriarch.resources.role_secret import ROLE, STATE


async def share(world):
    peer = {"context": None, "namespace": world.namespace, "name": "first"}
    context = Context(kube=world.kube, namespace=world.namespace, cluster="second", timeout=10)
    return await share_password(context, RecoveryStep(Action.SHARE_PASSWORD, "second", {"peer": peer}))


@pytest.mark.parametrize(
    ("first", "second", "copied"),
    [("app", "app", True), ("app_login_b", "app", True), ("app", "app_login_a", True), ("shop_login_a", "app", False)],
)
async def test_a_login_of_the_same_owner_is_copied(world, first, second, copied):
    for site, username in (("first", first), ("second", second)):
        metadata = {"name": f"{site}-app", "namespace": world.namespace}
        data = {"username": username, "password": site}
        await world.kube.create({"kind": "Secret", "metadata": metadata, "stringData": data})

    await share(world)

    secret = await world.kube.get("Secret", world.namespace, "second-app")
    login = (pki.text(secret, "username"), pki.text(secret, "password"))
    assert login == ((first, "first") if copied else (second, "second"))


async def test_each_declared_role_gets_its_secret_with_the_rotation_state(world):
    async def create_secret(name, cluster, role, state, **data):
        annotations = {ROLE: role, STATE: state}
        await world.kube.create(role_secret.manifest(name, world.namespace, cluster, annotations, secret_data(data)))

    for site in ("first", "second"):
        await world.create("Secret", f"{site}-app", stringData={"username": "app", "password": site, "dbname": "app"})
    for role in ("absent", "stale", "outdated", "taken", "given"):
        record = {PROMOTION_KEY: OUTDATED if role == "outdated" else "of the first site"}
        await create_secret(f"first-{role}", "first", role, "new", username=f"{role}_login_a", password="new", **record)
        password = {"secretKeyRef": {"name": "mine"}} if role == "given" else {}
        await world.create("DatabaseRole", role, {"cluster": "second", "name": role, "password": password})
    for role in ("stale", "outdated", "given"):
        await create_secret(f"{role}-credentials", "second", role, "old", password="old", promotion="earlier")
    await create_secret("taken-credentials", "another", "taken", "old", password="old")
    await create_secret("first-undeclared", "first", "undeclared", "new", password="new")

    result = await share(world)

    for role in ("absent", "stale"):
        secret = await world.kube.get("Secret", world.namespace, f"{role}-credentials")
        assert role_secret.is_for(secret, "second", role)
        assert pki.text(secret, "uri") == f"postgresql://{role}_login_a:new@second-rw.{world.namespace}.svc:5432/app"
        assert (secret["metadata"]["annotations"][STATE], pki.text(secret, PROMOTION_KEY)) == ("new", "")
    for role in ("outdated", "taken", "given"):
        assert pki.text(await world.kube.get("Secret", world.namespace, f"{role}-credentials"), "password") == "old"
    assert len(result.notes) == len(("outdated", "taken", "undeclared"))
