"""A planned site switch gives the second site the application's current login."""

import pytest

from matriarch.cli.recover.context import Context
from matriarch.cli.recover.sites import share_password
from matriarch.common import pki
from matriarch.decide.recover.steps import Action, RecoveryStep


@pytest.mark.parametrize(
    ("first", "second", "copied"),
    [("app", "app", True), ("app_login_b", "app", True), ("app", "app_login_a", True), ("shop_login_a", "app", False)],
)
async def test_a_login_of_the_same_owner_is_copied(world, first, second, copied):
    for site, username in (("first", first), ("second", second)):
        metadata = {"name": f"{site}-app", "namespace": world.namespace}
        data = {"username": username, "password": site}
        await world.kube.create({"kind": "Secret", "metadata": metadata, "stringData": data})
    step = RecoveryStep(
        Action.SHARE_PASSWORD, "second", {"peer": {"context": None, "namespace": world.namespace, "name": "first"}}
    )

    await share_password(Context(kube=world.kube, namespace=world.namespace, cluster="second", timeout=10), step)

    secret = await world.kube.get("Secret", world.namespace, "second-app")
    login = (pki.text(secret, "username"), pki.text(secret, "password"))
    assert login == ((first, "first") if copied else (second, "second"))
