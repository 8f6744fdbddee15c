"""A Secret of credentials that somebody deletes comes back with the password that clients have."""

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

APP, SUPERUSER, AUTHORITY = (Ref("Secret", f"orders-{name}") for name in ("app", "superuser", "ca"))
NOW = datetime(2026, 1, 1, tzinfo=UTC)


class World:
    """One cluster's Secrets, as the API server has them and as they were gathered."""

    def __init__(self, *, superuser: bool = True) -> None:
        facts: Any = SimpleNamespace(taken=())
        self.view = ClusterView({}, NOW, blueprint(), facts, {}, {})
        self.superuser(superuser)
        self.put(AUTHORITY, **{"tls.key": "k"})

    def superuser(self, wanted: bool) -> None:
        b = self.view.blueprint
        self.view.blueprint = replace(b, defaults=replace(b.defaults, superuser_access=wanted))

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
        env: Any = SimpleNamespace(kube=self, rewritten=MutatedObjects())
        await actions.execute_action(action, self.view, env, SavedState())

    def password(self, ref: Ref) -> str:
        return pki.text(self.view.existing.get(ref), "password")


async def test_what_was_deleted_has_the_same_password_again() -> None:
    w = World()
    w.put(APP, password="chosen\n")
    w.put(SUPERUSER, password="made")
    await w.do(KeepPasswords())
    assert passwords.pending_changes(w.view, ()) == {}
    del w.view.existing[APP], w.view.existing[SUPERUSER]
    assert passwords.pending_changes(w.view, ()) == {}, "what is gone takes nothing along"
    for ref in (APP, SUPERUSER):
        await w.do(MakePassword(ref.name))
    assert (w.password(APP), w.password(SUPERUSER)) == ("chosen", "made")


async def test_a_new_password_is_kept_in_place_of_the_old_one() -> None:
    w = World()
    w.put(APP, password="old")
    await w.do(KeepPasswords())
    w.put(APP, password="new")
    assert passwords.pending_changes(w.view, ())
    await w.do(KeepPasswords())
    assert passwords.saved_password(w.view, APP.name) == "new"


async def test_a_superuser_who_is_let_in_again_has_another_password() -> None:
    w = World()
    w.put(SUPERUSER, password="leaked")
    await w.do(KeepPasswords())
    w.superuser(False)
    await w.do(KeepPasswords())
    w.superuser(True)
    del w.view.existing[SUPERUSER]
    await w.do(MakePassword(SUPERUSER.name))
    assert len(w.password(SUPERUSER)) == 32


async def test_another_certificate_authority_takes_them_along() -> None:
    w = World()
    w.put(APP, password="chosen")
    await w.do(KeepPasswords())
    assert certificates.authority_after(CaRotationStep.PREPARE, w.view, NOW)["app.password"] == "chosen"


async def test_without_an_authority_there_is_no_place_and_a_password_all_the_same() -> None:
    w = World()
    del w.view.existing[AUTHORITY]
    w.put(APP, password="x")
    assert passwords.pending_changes(w.view, ()) == {}
    del w.view.existing[APP]
    await w.do(MakePassword(APP.name))
    assert len(w.password(APP)) == 32


async def test_where_somebody_else_made_the_secret_anew_the_old_password_is_forgotten() -> None:
    """Pods take the password of that one, whoever made it, and so do clients."""
    w = World()
    w.put(APP, password="old")
    await w.do(KeepPasswords())
    del w.view.existing[APP]
    w.view.facts = cast("Any", SimpleNamespace(taken=(APP,)))
    assert passwords.pending_changes(w.view, (APP,)) == {"app.password": None}
    await w.do(KeepPasswords())
    await w.do(MakePassword(APP.name))
    assert w.password(APP) != "old"


async def test_a_rotated_user_name_is_kept_with_its_password() -> None:
    w = World()
    w.put(APP, username="app_login_b", password="rotated")
    await w.do(KeepPasswords())
    assert passwords.pending_changes(w.view, ()) == {}
    del w.view.existing[APP]
    await w.do(MakePassword(APP.name))
    assert pki.text(w.view.existing[APP], "uri").startswith("postgresql://app_login_b:rotated@")

    w.put(APP, username="someone", password="chosen")
    await w.do(KeepPasswords())
    assert pki.text(w.view.existing[AUTHORITY], "app.username") == "app"
