"""Carries out a plan: one small, repeatable step after the other, stopping at the first that fails.

Whatever was done stays done; the next round sees it and derives the rest. What each action does is in `actions.py`.
"""

from __future__ import annotations

import asyncio
from itertools import groupby

from matriarch.controller.cluster.actions import step
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.actions import (
    Action,
    Apply,
    Certify,
    CreateClaim,
    CreatePod,
    DeletePod,
    GrowClaim,
    KeepPasswords,
    Label,
    MakePassword,
    Plan,
    Remove,
)
from matriarch.decide.cluster.facts import Ref, SavedState
from matriarch.kube.errors import ApiError, Forbidden, Invalid, WebhookUnavailable
from matriarch.resources import names


class NotGrown(ApiError):  # noqa: N818 - reads as the outcome it is
    """The volume of `instance` may not grow."""

    def __init__(self, instance: str, error: ApiError) -> None:
        super().__init__(str(error), status=error.status, reason=error.reason, said=error.said)
        self.instance = instance


async def execute(plan: Plan, view: ClusterView, env: Env) -> tuple[SavedState, ApiError | None]:
    """Carry out all actions; returns the plan's memory, corrected by what the agents said, and why an object is not
    taken, volumes may not grow, or a Pod is not replaced: that holds up nothing else.

    Raises whatever stopped it; what was done before stands.
    """
    memory, refused = plan.memory, None
    for independent, group in groupby(plan.actions, key=lambda a: _is_independent(a, view)):
        if independent:
            refused = await _side_by_side(list(group), view, env, refused)
            continue
        for action in group:
            try:
                memory = await step(action, view, env, memory)
            except (Forbidden, Invalid, WebhookUnavailable) as e:
                if not (isinstance(action, DeletePod) and action.replaced):
                    raise
                refused = e
    return memory, refused


async def _side_by_side(
    actions: list[Action], view: ClusterView, env: Env, refused: ApiError | None
) -> ApiError | None:
    """Objects that do not need each other are written at once; a binding needs its Role, a Pod all before it. A webhook
    that is silent costs its time once, not once for each object: the run has to come to the lost Pods.

    Returns what a policy or a quota refused, if the others can do without, or what was `refused` before: a Pod that was
    lost comes back although the pooler may not be changed.
    """

    def rank(action: Action) -> int:
        match action:
            case Label() | KeepPasswords():  # first: certificates are written over what was read
                return 0
            case Apply(Ref("RoleBinding", _)):
                return 2
            case CreateClaim():
                return 3
            case CreatePod():
                return 4
            case GrowClaim():
                return 5
        return 1

    for _, group in groupby(sorted(actions, key=rank), key=rank):
        together = [a for a in group if not _lacks_volume(a, view)]
        results = await asyncio.gather(*(step(a, view, env, SavedState()) for a in together), return_exceptions=True)
        for action, result in zip(together, results, strict=True):
            if isinstance(result, Forbidden | Invalid | WebhookUnavailable) and not _is_needed(action, view):
                if isinstance(action, GrowClaim) and not isinstance(result, WebhookUnavailable):
                    refused = refused or NotGrown(action.instance, result)  # what else there is to say goes first
                else:
                    refused = result
            elif isinstance(result, BaseException):
                raise result
    return refused


def _is_independent(action: Action, view: ClusterView) -> bool:
    """Whether it is one of those that are carried out side by side."""
    return isinstance(action, Apply | CreateClaim | CreatePod | GrowClaim) or _is_for_some(action, view)


def _is_for_some(action: Action, view: ClusterView) -> bool:
    """What nobody has to wait for, or only some Pod or some client: the others go on. A new cluster has no others."""
    match action:
        case Label() | Remove():
            return view.lease is not None
        case Certify() | KeepPasswords() | MakePassword():
            return view.lease is not None and view.authority is not None
    return False


def _lacks_volume(action: Action, view: ClusterView) -> bool:
    """Its claim was refused a moment ago."""
    return isinstance(action, CreatePod) and Ref("PersistentVolumeClaim", action.instance) not in view.existing


_OF_PODS = ("ServiceAccount", "Role", "RoleBinding", "ConfigMap", "Secret")


def _is_needed(action: Action, view: ClusterView) -> bool:
    """Whether what is carried out after this one would come to nothing without it."""
    match action:
        case Apply(ref):
            if ref.kind not in _OF_PODS or ref.name.startswith(names.pooler(view.blueprint.name)):
                return False
            before = view.existing.get(ref)
            # A binding to another Role can't be corrected, and gives the agents nothing.
            return before is None or before.get("roleRef") != view.wanted[ref].get("roleRef")
    return False
