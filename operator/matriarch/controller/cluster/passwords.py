"""The passwords of a cluster's credentials, kept a second time in the Secret of its authority, which the controller
alone reads.

So a Secret that somebody deletes comes back with the password that it had. With a new one every client would be
refused, and nobody would see it before the next connects.
"""

from __future__ import annotations

import base64
from collections.abc import Collection

from matriarch.common import pki
from matriarch.controller.cluster.desired import credential_secrets, password_of
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.facts import Ref
from matriarch.resources import names

ENTRIES = ("app.password", "superuser.password")


def kept(view: ClusterView, secret: str) -> str:
    """The password that this Secret had when it was seen last; empty where none is known."""
    return pki.text(view.authority, _entries(view)[secret])


def due(view: ClusterView, taken: Collection[Ref]) -> dict[str, str | None]:
    """What has to be written: entry → content, None for one that goes.

    A Secret that is gone, or lost its password, takes nothing along. One that the spec wants no more does, and one that
    somebody else made anew: Pods have the password of that one by now.
    """
    if view.authority is None:
        return {}
    wanted = credential_secrets(view.blueprint)
    found: dict[str, str | None] = {}
    for secret, entry in _entries(view).items():
        over = secret not in wanted or Ref("Secret", secret) in taken
        password = "" if over else password_of(view.existing.get(Ref("Secret", secret)))
        if password != kept(view, secret) and (password or over):
            found[entry] = base64.b64encode(password.encode()).decode() if password else None
    return found


async def keep(view: ClusterView, env: Env) -> None:
    """Write it."""
    if view.authority is None:
        return
    ref = Ref("Secret", names.authority(view.blueprint.name))
    merge = {"metadata": {"uid": view.authority["metadata"]["uid"]}, "data": due(view, view.facts.taken)}
    view.existing[ref] = await env.kube.patch(ref.kind, view.blueprint.namespace, ref.name, merge)


def _entries(view: ClusterView) -> dict[str, str]:
    cluster = view.blueprint.name
    return {names.app_secret(cluster): ENTRIES[0], names.superuser_secret(cluster): ENTRIES[1]}
