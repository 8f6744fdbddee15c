"""A deleted credentials Secret is recreated with the password that clients already use."""

from __future__ import annotations

import base64
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, cast

from matriarch.common import pki
from matriarch.controller.cluster import actions
from matriarch.controller.cluster.credentials import certificates, passwords
from matriarch.controller.cluster.objects.mutated_objects import MutatedObjects
from matriarch.controller.cluster.view import ClusterView
from matriarch.decide.cluster.actions import Action, KeepPasswords, MakePassword
from matriarch.decide.cluster.certificates import CaRotationStep
from matriarch.decide.cluster.facts import Ref, SavedState
from tests.support.blueprints import blueprint

APP, SUPERUSER, CA = (Ref("Secret", f"orders-{name}") for name in ("app", "superuser", "ca"))
NOW = datetime(2026, 1, 1, tzinfo=UTC)


class World:
    """One cluster's Secrets, as the API server has them and as they were gathered."""

    def __init__(self, *, superuser: bool = True) -> None:
        facts: Any = SimpleNamespace(instances=(), taken=())
        self.view = ClusterView({}, NOW, blueprint(), facts, {}, {})
        self.superuser(superuser)
        self.put(CA, **{"tls.key": "k"})

    def superuser(self, enabled: bool) -> None:
        b = self.view.blueprint
        self.view.blueprint = replace(b, defaults=replace(b.defaults, superuser_access=enabled))

    def put(self, ref: Ref, **data: str) -> None:
        encoded = {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}
        self.view.existing[ref] = {"kind": "Secret", "metadata": {"uid": ref.name}, "type": "Opaque", "data": encoded}

    async def patch(self, kind: str, _: str, name: str, merge: Any) -> Any:
        found = self.view.existing[Ref(kind, name)]
        assert merge["metadata"]["uid"] == found["metadata"]["uid"]
        return {**found, "data": {k: v for k, v in {**found["data"], **merge["data"]}.items() if v is not None}}

    async def apply_new(self, obj: Any, **_: object) -> Any:
        return obj

    async def do(self, action: Action) -> None:
        env: Any = SimpleNamespace(kube=self, mutated_objects=MutatedObjects())
        await actions.execute_action(action, self.view, env, SavedState())

    def password(self, ref: Ref) -> str:
        return pki.text(self.view.existing.get(ref), "password")


async def test_deleted_secret_is_recreated_with_same_password() -> None:
    world = World()
    world.put(APP, password="chosen\n")
    world.put(SUPERUSER, password="made")
    await world.do(KeepPasswords())
    assert passwords.pending_changes(world.view, ()) == {}
    del world.view.existing[APP], world.view.existing[SUPERUSER]
    assert passwords.pending_changes(world.view, ()) == {}, "deleting a Secret keeps its saved password"
    for ref in (APP, SUPERUSER):
        await world.do(MakePassword(ref.name))
    assert (world.password(APP), world.password(SUPERUSER)) == ("chosen", "made")


async def test_a_new_password_is_kept_in_place_of_the_old_one() -> None:
    world = World()
    world.put(APP, password="old")
    await world.do(KeepPasswords())
    world.put(APP, password="new")
    assert passwords.pending_changes(world.view, ())
    await world.do(KeepPasswords())
    assert passwords.saved_password(world.view, APP.name) == "new"


async def test_reenabled_superuser_gets_new_password() -> None:
    world = World()
    world.put(SUPERUSER, password="leaked")
    await world.do(KeepPasswords())
    world.superuser(False)
    await world.do(KeepPasswords())
    world.superuser(True)
    del world.view.existing[SUPERUSER]
    await world.do(MakePassword(SUPERUSER.name))
    assert len(world.password(SUPERUSER)) == 32


async def test_ca_rotation_preserves_saved_passwords() -> None:
    world = World()
    world.put(APP, password="chosen")
    await world.do(KeepPasswords())
    assert certificates.next_ca_secret(CaRotationStep.PREPARE, world.view, NOW)["app.password"] == "chosen"


async def test_password_is_generated_but_not_saved_without_ca_secret() -> None:
    world = World()
    del world.view.existing[CA]
    world.put(APP, password="x")
    assert passwords.pending_changes(world.view, ()) == {}
    del world.view.existing[APP]
    await world.do(MakePassword(APP.name))
    assert len(world.password(APP)) == 32


async def test_saved_password_is_dropped_when_foreign_secret_takes_the_name() -> None:
    """Pods and clients use the password in that Secret, regardless of its owner."""
    world = World()
    world.put(APP, password="old")
    await world.do(KeepPasswords())
    del world.view.existing[APP]
    world.view.facts = cast("Any", SimpleNamespace(instances=(), taken=(APP,)))
    assert passwords.pending_changes(world.view, (APP,)) == {"app.password": None}
    await world.do(KeepPasswords())
    await world.do(MakePassword(APP.name))
    assert world.password(APP) != "old"


async def test_a_rotated_user_name_is_kept_with_its_password() -> None:
    world = World()
    world.put(APP, username="app_login_b", password="rotated")
    await world.do(KeepPasswords())
    assert passwords.pending_changes(world.view, ()) == {}
    del world.view.existing[APP]
    await world.do(MakePassword(APP.name))
    assert pki.text(world.view.existing[APP], "uri").startswith("postgresql://app_login_b:rotated@")

    world.put(APP, username="someone", password="chosen")
    await world.do(KeepPasswords())
    assert pki.text(world.view.existing[CA], "app.username") == "app"
