"""Let other reconcilers find out whether an Import holds their cluster."""

from __future__ import annotations

from matriarch.controller.env import Env
from matriarch.decide.online_import.holds import hold
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, NotFound


async def list_imports(env: Env, namespace: str) -> list[Object]:
    try:
        return await env.kube.list("Import", namespace)
    except (NotFound, Forbidden):  # the CRD and its permissions are not installed yet
        return []


async def import_hold(env: Env, namespace: str, cluster: str, *, only_if_closed: bool = False) -> Verdict | None:
    return hold(await list_imports(env, namespace), cluster, only_if_closed=only_if_closed)
