"""Empty a cluster's cache after an in-place Restore, by replacing its Pod.

Its keys describe rows that the restore has discarded. Sequences go back too, so a new row could meet another row's key.
"""

from __future__ import annotations

from dataclasses import replace

from matriarch.controller.env import Env
from matriarch.controller.restore.view import RestoreView
from matriarch.decide.objects import annotations_of, condition_of, has_ended
from matriarch.decide.restore.facts import RestorePlan
from matriarch.kube.client import Object
from matriarch.resources import cache

EMPTIED_BY = "matriarch.dev/emptied-by"
"""The annotation in the cache's Pod template that holds the uid of the last in-place Restore."""


async def empty_cache(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    """Start the replacement, once per Restore."""
    uid = view.restore.metadata.uid
    for deployment in await _list(env, view, "Deployment"):
        if annotations_of(deployment["spec"]["template"]).get(EMPTIED_BY) != uid:
            change = {"spec": {"template": {"metadata": {"annotations": {EMPTIED_BY: uid}}}}}
            await env.kube.patch("Deployment", view.context.namespace, deployment["metadata"]["name"], change)


async def read_cache(env: Env, view: RestoreView) -> None:
    """Add whether an earlier Pod still runs, or the new one is not ready."""
    if not await _list(env, view, "Deployment"):
        return
    pods = [pod for pod in await _list(env, view, "Pod") if not has_ended(pod)]
    is_empty = bool(pods) and all(_is_new_and_ready(pod, view.restore.metadata.uid) for pod in pods)
    view.facts = replace(view.facts, is_emptying_cache=not is_empty)


def _is_new_and_ready(pod: Object, uid: str) -> bool:
    return annotations_of(pod).get(EMPTIED_BY) == uid and condition_of(pod, "Ready").get("status") == "True"


async def _list(env: Env, view: RestoreView, kind: str) -> list[Object]:
    if not view.facts.has_cache:
        return []
    return await env.kube.list(kind, view.context.namespace, {cache.CACHE_OF: view.context.name})
